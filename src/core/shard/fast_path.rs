//! Where the paths part: usual requests are handled where their frames lie, all others as messages.
//!
//! ```text
//! frame ─▶ usual? ── yes ─▶ its key, its partition, this node: is anything unusual? ── no ─▶ done: posts
//!            │ no                                        │ yes
//!            └──────────────▶ message ─▶ routing ◀───────┘        every rule is written there, and only there
//! ```
//!
//! A usual request that waits for answers becomes a general one as soon as anything unusual happens to it
//! ([`Shard::make_general`]). So the parts below need not know of these requests.
//!
//! | usual | otherwise |
//! |---|---|
//! | this node is a replica that counts, and enough others are up | this node is new to the partition, or a write leaves a hint |
//! | no replica settles, or the level is quorum | the general path decides whether that replica counts |
//! | a write of up to 16 KiB that replaces what is there, not a retry | any other write |
//! | a read at level one or quorum of three, without a floor | any other read |
//! | the key has one value or none, and no clock involved has a gap | siblings; a read of an expired value; a write was missed, or overtook another |
//! | there is room on the disk and in memory | the general path says why not |
//!
//! Invariant: a usual request has exactly the effects that it would have as a message, in the same order. A test runs the
//! same histories both ways. Not here: the work itself (`put::usual`, `get::usual`, `store`, `get::fetch`).

use std::time::Duration;

use super::Shard;
use super::event::{Effect, Event, Now, Origin};
use super::get::fetch_fast;
use super::replica_write::store_fast;
use super::replies::{Head, ReplyTo};
use super::send_buffer::To;
use crate::causality::Resolve;
use crate::ring::{MemberNumber, Token};
use crate::rules;
use crate::storage::Disk;
use crate::wire::{self, Content, FailureCode, Frame, Header, Kind, MessageRef, Payload, Response};

/// The sender of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sender {
    /// A client of this node.
    Client(Origin),
    /// A member's shard.
    Member(MemberNumber),
}

/// Frames that are prepared for at a time: with more, the first would be forgotten again.
const PREFETCH_FRAMES: usize = 32;
/// Most frames fit into so many bytes.
const FRAME_BYTES: usize = 512;

/// Whether usual requests are handled here at all. Always, but for tests: they break rules of the general path, or compare
/// the two.
#[inline]
fn is_enabled() -> bool {
    #[cfg(test)]
    if SLOW_PATH_ONLY.get() {
        return false;
    }
    rules::all_hold()
}

#[cfg(test)]
thread_local! {
    /// Whether this thread handles all requests as messages.
    pub(super) static SLOW_PATH_ONLY: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

impl<D: Disk> Shard<D> {
    /// Handles a frame whose checksum was right, if nothing about it is unusual. Its answers are among the
    /// [`Shard::posts`]. Otherwise returns `false`: nothing has changed, and [`Shard::handle`] must get the message.
    pub fn try_fast_path(&mut self, now: Now, from: Sender, header: &Header, body: &[u8]) -> bool {
        if !header.kind.may_take_fast_path() {
            return false;
        }
        assert!(now.elapsed >= self.core.now.elapsed, "time does not go back");
        self.core.now = now;
        let message = MessageRef::read(header.kind, body).filter(|_| is_enabled());
        let taken = message.is_some_and(|message| match from {
            Sender::Client(origin) => message
                .token()
                .is_some_and(|token| self.try_request(ReplyTo::Client(origin), token, message)),
            Sender::Member(member) => self.try_peer_frame(member, header, message),
        });
        if taken {
            self.core.metrics.fast += 1;
            self.run_ready();
        }
        taken
    }

    /// Prepares for the frames at the front of `bytes`, which will be handled next. Returns how many bytes they have.
    pub fn prefetch(&self, bytes: &[u8]) -> usize {
        let (mut end, mut keys) = (0, 0);
        let (mut tokens, mut places) = ([Token(0); PREFETCH_FRAMES], [None; PREFETCH_FRAMES]);
        for place in &mut places {
            let whole = |header: &Header| header.frame_bytes() <= bytes.len() - end;
            let Some(header) = wire::peek(&bytes[end..]).ok().flatten().filter(whole) else {
                break;
            };
            end += header.frame_bytes();
            match header.kind {
                Kind::Stored => {}
                Kind::Fetched => {
                    *place = self.gets.fast.get(header.request).and_then(|get| get.value_pointer())
                }
                // The token of a client's frame may be wrong, and then this was of no use.
                _ => (tokens[keys], keys) = (header.token, keys + 1),
            }
        }
        self.core.store.prefetch(&tokens[..keys]);
        self.core.store.prefetch_values(&places);
        end
    }

    fn try_request(&mut self, reply_to: ReplyTo, token: Token, message: MessageRef<'_>) -> bool {
        let (key, value) = match &message {
            MessageRef::Put(put) => (put.key, put.value),
            MessageRef::Get(get) => (get.key, &[][..]),
            _ => return false,
        };
        match self.admit(token, key.len() + value.len()) {
            Ok(()) => {}
            Err(reason) if reason.code() == FailureCode::Overloaded => {
                self.core.send_refusal(reply_to, token, &reason);
                return true;
            }
            Err(_) => return false,
        }
        let core = &mut self.core;
        match message {
            MessageRef::Put(put) => self.puts.write_fast(core, reply_to, token, &put),
            MessageRef::Get(get) => self.gets.read_fast(core, reply_to, token, &get),
            _ => false,
        }
    }

    fn try_peer_frame(
        &mut self,
        from: MemberNumber,
        header: &Header,
        message: MessageRef<'_>,
    ) -> bool {
        let Header { slot, token, request, epoch, .. } = *header;
        let fits = message.token().is_none_or(|found| found == token && token.slot() == slot);
        if !self.core.is_peer(from) || !self.core.is_in_shard(slot) || !fits {
            return false;
        }
        self.core.silent.on_message(from);
        let newest = self.newest_ring_of(from, slot, epoch);
        let (core, head) = (&mut self.core, Head { slot, token, request, epoch });
        match message {
            MessageRef::Put(_) | MessageRef::Get(_) => {
                self.try_request(ReplyTo::Member(from, request), token, message)
            }
            MessageRef::Store(store) => store_fast(core, from, head, &store),
            MessageRef::Fetch(fetch) => fetch_fast(core, from, head, &fetch),
            MessageRef::Stored => {
                // Most writes have been answered when the last replica has them.
                self.puts.on_stored_fast(core, request, from)
                    || !self.puts.waiting.has(request) && !self.hints.deliveries.has(request)
            }
            MessageRef::Fetched(fetched) => {
                let folded = |(actor, _)| core.store.clock(slot).covers_all_of(actor);
                let is_behind =
                    epoch < newest || epoch < core.epoch() && fetched.clock.by_actor().any(folded);
                !is_behind && self.gets.on_fetched_fast(core, request, from, &fetched)
            }
        }
    }

    /// Goes on with a usual request as with any other, if this is the ID of one.
    pub(super) fn move_to_slow_path(&mut self, id: u64) {
        self.puts.move_to_slow_path(&self.core, id);
        self.gets.move_to_slow_path(&self.core, id);
    }

    /// The same for all usual requests.
    pub(super) fn move_all_to_slow_path(&mut self) {
        let ids = [self.puts.fast.all(), self.gets.fast.all()].concat();
        ids.into_iter().for_each(|id| self.move_to_slow_path(id));
    }

    /// The same for those that have waited too long. Returns whether there are any.
    pub(super) fn move_late_to_slow_path(&mut self) -> bool {
        let now = self.core.now.elapsed;
        let late = [self.puts.fast.take_due(now), self.gets.fast.take_due(now)].concat();
        late.iter().for_each(|id| self.move_to_slow_path(*id));
        !late.is_empty()
    }

    /// When a usual request may have waited too long.
    pub(super) fn next_fast_path_timer(&self) -> Option<Duration> {
        [self.puts.fast.next(), self.gets.fast.next()].into_iter().flatten().min()
    }

    /// Handles one event, and adds the resulting effects. For drivers that have messages and not bytes; it costs more than
    /// [`Shard::take`] and [`Shard::handle`].
    pub fn step(&mut self, now: Now, event: Event, effects: &mut Vec<Effect>) {
        let mut general = Vec::new();
        if !self.take_event(now, &event) {
            self.handle(now, event, &mut general);
        }
        let posts = std::mem::take(&mut self.core.posts);
        let mut posted = posts.iter().peekable();
        for (index, effect) in general.into_iter().enumerate() {
            while let Some((to, frame, _)) = posted.next_if(|(_, _, after)| *after <= index) {
                effects.push(self.as_effect(to, frame));
            }
            effects.push(effect);
        }
        effects.extend(posted.map(|(to, frame, _)| self.as_effect(to, frame)));
    }

    /// The same as [`Shard::take`] for an event with a message.
    pub fn take_event(&mut self, now: Now, event: &Event) -> bool {
        match event {
            Event::Client(origin, frame) if frame.message.kind().may_take_fast_path() => {
                self.take_frame(now, Sender::Client(*origin), frame)
            }
            Event::Peer(member, frame) if frame.message.kind().may_take_fast_path() => {
                self.take_frame(now, Sender::Member(*member), frame)
            }
            _ => false,
        }
    }

    fn take_frame<M: Content>(&mut self, now: Now, from: Sender, frame: &Frame<M>) -> bool {
        let mut bytes = Vec::with_capacity(FRAME_BYTES);
        let header = wire::encode(frame, &mut bytes).and_then(|()| wire::peek(&bytes));
        let Ok(Some(header)) = header else { return false };
        self.try_fast_path(now, from, &header, &bytes[wire::HEADER_BYTES..])
    }

    fn as_effect(&self, to: To, frame: &[u8]) -> Effect {
        let frame = Frame::<Payload>::split(&mut frame.into()).expect("a frame of this shard");
        let mut frame = frame.expect("all of it");
        let retired = self.core.store.retired();
        let resolved = match &mut frame.message {
            Payload::Response(Response::GetReply(reply)) => {
                reply.values.iter_mut().try_for_each(|(_, value)| value.resolve(retired))
            }
            Payload::Peer(message) => message.resolve(retired),
            Payload::Request(_) | Payload::Response(_) => Ok(()),
        };
        resolved.expect("the list of retired actors only grows");
        match to {
            To::Member(member) => Effect::Send(member, frame),
            To::Client(origin) => Effect::Reply(
                origin,
                frame.map(|payload| match payload {
                    Payload::Response(response) => response,
                    Payload::Request(_) | Payload::Peer(_) => unreachable!("clients get responses"),
                }),
            ),
        }
    }
}
