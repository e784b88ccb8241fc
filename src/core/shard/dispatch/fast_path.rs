//! The fast path. Common requests are served straight from the receive buffer. All others are
//! decoded and routed.
//!
//! ```text
//! frame ─▶ a common kind? ── yes ─▶ a simple case? ── yes ─▶ encoded into the send buffer
//!               │ no                     │ no
//!               └────────────────────────┴─▶ decoded ─▶ routing (the slow path)
//! ```
//!
//! The fast path applies if all of the following hold:
//!
//! - The bucket is not serial.
//! - This node is a replica that counts, enough other replicas are up, and no hint is needed.
//! - The level is within reach, so that an available request needs no short answer yet.
//! - No replica is settling, or the level is quorum.
//! - A write has at most 16 KiB, replaces the existing value, is not a retry, and gets no version.
//! - A read needs one or two replicas, has no floor, and meets no expired or large value.
//! - The key has one value or none, and no clock involved has a gap.
//! - There is room on the disk, in memory and in the lanes, and the key is cached or in the page cache.
//! - A routed write goes to its preferred replica, which has caught up, and its key has no queue there.
//!
//! A node that does not coordinate such a request forwards it and its reply without decoding them.
//!
//! The commands on data types are always decoded, but their surveys and batches are reads and
//! writes, and take the fast path under the same conditions.
//!
//! A request that waits for answers moves to the slow path as soon as anything else happens to it
//! ([`Shard::move_to_slow_path`]). So every rule is written only once, on the slow path, and the
//! other parts need not know about the fast path.
//!
//! Invariant: a request has exactly the same effects on both paths, in the same order. A test runs
//! the same histories on both. Not here: the work itself (`put::fast_path`, `get::fast_path`,
//! `forward::fast_path`, `replica_write`, `relay`, `get::fetch`, `commands::replica`).

use std::time::Duration;

use ringdove_protocol::causality::Resolve;
use ringdove_protocol::key::is_serial;
use ringdove_protocol::ring::{MemberNumber, Token};
use ringdove_protocol::wire::{
    self, BatchRef, FailureCode, Frame, Header, Kind, MessageRef, Options, Payload, PutRef, Relay,
    RelayRef, Relayed, Request, Response,
};

use crate::shard::Shard;
use crate::shard::event::{Effect, Event, Now, Origin};
use crate::shard::fast_path_switch::is_enabled;
use crate::shard::forward::detour::is_on_detour;
use crate::shard::forward::{Preference, can_coordinate};
use crate::shard::get::fetch_fast;
use crate::shard::in_flight::send_buffer::To;
use crate::shard::put::relay::pass_on_fast;
use crate::shard::put::replica_write::store_fast;
use crate::shard::replies::{Head, ReplyTo};

/// The sender of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sender {
    /// A client of this node.
    Client(Origin),
    /// A member's shard.
    Member(MemberNumber),
}

/// How many frames are prefetched at a time. With more, the first would leave the CPU cache before
/// it is used.
const PREFETCH_FRAMES: usize = 32;
/// The initial capacity of a buffer for one frame. Most frames fit.
const FRAME_BYTES: usize = 512;

impl Shard {
    /// Handles a frame on the fast path if it qualifies. The caller must have verified its
    /// checksum. The resulting frames are in [`Shard::send_buffer`]. If the frame lets commands on
    /// a data type go on, there may be effects too: see [`Shard::take_effects`].
    ///
    /// Returns `false` if the frame needs the slow path. It has had no effect then, and the caller
    /// must decode it and pass it to [`Shard::handle`].
    pub fn try_fast_path(&mut self, now: Now, from: Sender, header: &Header, body: &[u8]) -> bool {
        if !header.kind.may_take_fast_path() {
            return false;
        }
        assert!(now.elapsed >= self.core.now.elapsed, "time does not go back");
        self.core.now = now;
        let Some(message) = MessageRef::read(header.kind, body).filter(|_| is_enabled()) else {
            return match header.kind {
                Kind::WriteBatch => self.try_batch_frame(from, header, body),
                Kind::PutReply | Kind::GetReply => self.try_reply_frame(from, header, body),
                _ => self.try_relay_frame(from, header, body),
            };
        };
        let taken = match from {
            Sender::Client(origin) => {
                self.try_client_request(origin, Options::from_flags(header.flags), message)
            }
            Sender::Member(member) => self.try_peer_frame(member, header, message),
        };
        self.finish_step(taken)
    }

    #[inline]
    fn try_client_request(
        &mut self,
        origin: Origin,
        options: Options,
        message: MessageRef<'_>,
    ) -> bool {
        let reply_to = ReplyTo::Client(origin);
        message.token().is_some_and(|token| self.try_request(reply_to, token, options, message))
    }

    /// Runs what a message has made ready, if the fast path has taken it. Returns whether it has.
    #[inline]
    fn finish_step(&mut self, taken: bool) -> bool {
        if taken {
            self.core.metrics.fast += 1;
            self.run_ready();
        }
        taken
    }

    /// Tries the fast path for a batch that writes one member or one increment.
    #[inline(never)]
    fn try_batch_frame(&mut self, from: Sender, header: &Header, body: &[u8]) -> bool {
        let batch = BatchRef::read(body).filter(|_| is_enabled());
        let (Sender::Member(sender), Some(batch)) = (from, batch) else { return false };
        let Header { slot, token, request, epoch, .. } = *header;
        // The slow path logs and drops a frame that is misaddressed.
        let fits = Token::of_bytes(batch.key) == token && token.slot() == slot;
        if !self.core.is_peer(sender) || !self.core.is_in_shard(slot) || !fits {
            return false;
        }
        if !self.core.passes_gate(token, batch.store.key) {
            return false;
        }
        self.core.peers.on_message(sender, header.request, self.core.now.elapsed);
        self.newest_ring_of(sender, slot, epoch);
        let scope = Options::from_flags(header.flags).scope();
        let taken = self.coordinator().on_batch_fast(
            sender,
            Head { slot, token, request, epoch, scope },
            &batch,
        );
        self.finish_step(taken)
    }

    /// Tries the fast path for a replica's reply to a request that this node has forwarded.
    #[inline(never)]
    fn try_reply_frame(&mut self, from: Sender, header: &Header, body: &[u8]) -> bool {
        let Sender::Member(sender) = from else { return false };
        let taken = is_enabled()
            && self.core.is_peer(sender)
            && self.core.is_in_shard(header.slot)
            && self.forwards.on_reply_fast(&mut self.core, sender, header, body);
        if taken {
            self.core.peers.on_message(sender, header.request, self.core.now.elapsed);
            self.newest_ring_of(sender, header.slot, header.epoch);
            self.core.metrics.fast += 1;
        }
        taken
    }

    /// Tries the fast path for a write that comes to this node as a relay, or from one.
    #[inline(never)]
    fn try_relay_frame(&mut self, from: Sender, header: &Header, body: &[u8]) -> bool {
        let (Sender::Member(sender), Some(relay)) = (from, RelayRef::read(header.kind, body))
        else {
            return false;
        };
        if !self.core.is_peer(sender) || !self.core.is_in_shard(header.slot) {
            return false;
        }
        self.core.peers.on_message(sender, header.request, self.core.now.elapsed);
        self.newest_ring_of(sender, header.slot, header.epoch);
        let (coordinator, epoch) = relay.origin.unwrap_or((sender, header.epoch));
        let (now, store) = (self.core.now, Header { kind: Kind::Store, epoch, ..*header });
        // The write is applied first, so that nothing has been sent if it needs the slow path. The
        // answer still comes last, because it waits for the fsync.
        let taken = self.try_fast_path(now, Sender::Member(coordinator), &store, relay.store);
        if taken {
            pass_on_fast(&mut self.core, coordinator, header, &relay);
        }
        taken
    }

    /// Prefetches the index entries and values for the frames at the front of `bytes`, so that the
    /// cache misses overlap. Returns how many bytes those frames have.
    pub fn prefetch(&self, bytes: &[u8]) -> usize {
        let (mut end, mut keys) = (0, 0);
        let (mut tokens, mut pointers) = ([Token(0); PREFETCH_FRAMES], [None; PREFETCH_FRAMES]);
        for pointer in &mut pointers {
            let whole = |header: &Header| header.frame_bytes() <= bytes.len() - end;
            let Some(header) = wire::peek(&bytes[end..]).ok().flatten().filter(whole) else {
                break;
            };
            end += header.frame_bytes();
            match header.kind {
                // An acknowledgement or a reply touches no key.
                Kind::Stored | Kind::PutReply | Kind::GetReply => {}
                Kind::Fetched => {
                    *pointer =
                        self.gets.fast.get(header.request).and_then(|get| get.value_pointer())
                }
                // The token in a client's frame is not verified. A wrong one only wastes a
                // prefetch.
                _ => (tokens[keys], keys) = (header.token, keys + 1),
            }
        }
        self.core.store.prefetch(&tokens[..keys]);
        self.core.store.prefetch_values(&pointers);
        end
    }

    /// Tries the fast path for a read or a write, which this node coordinates or forwards.
    fn try_request(
        &mut self,
        reply_to: ReplyTo,
        token: Token,
        mut options: Options,
        mut message: MessageRef<'_>,
    ) -> bool {
        if !self.apply_policy_fast(reply_to, &mut options, &mut message) {
            return false;
        }
        let bytes = match &message {
            MessageRef::Put(put) if self.core.retention(put.key).is_some() => return false,
            MessageRef::Put(put) if is_serial(put.key) => return false,
            MessageRef::Get(get) if is_serial(get.key) => return false,
            MessageRef::Put(put) => put.size(),
            MessageRef::Get(get) => get.key.len(),
            MessageRef::Store(_)
            | MessageRef::Stored
            | MessageRef::Fetch(_)
            | MessageRef::Fetched(_) => return false,
        };
        if self.core.gate.holds_frames(token)
            || self.reconnect.len() > 0
            || self.core.is_actor_unchecked
        {
            return false;
        }
        match self.admit(token, bytes) {
            Ok(()) => {}
            // An overloaded node must not spend the slow path's time on a rejection.
            Err(reason) if reason.code() == FailureCode::Overloaded => {
                self.core.send_refusal(reply_to, token, &reason);
                return true;
            }
            Err(_) => return false,
        }
        if !self.core.room.is_ample()
            && !self.has_room_on_fast_path(reply_to, token, options, &message)
        {
            return false;
        }
        if options.is_local_or_available() && !self.accepts_options(reply_to, options) {
            return false;
        }
        if options.routed {
            return self.try_routed_write(reply_to, token, options, &message);
        }
        let core = &mut self.core;
        let is_coordinated = match &message {
            MessageRef::Put(put) => self.puts.write_fast(core, reply_to, token, options, put),
            MessageRef::Get(get) => self.gets.read_fast(core, reply_to, token, options, get, false),
            MessageRef::Store(_)
            | MessageRef::Stored
            | MessageRef::Fetch(_)
            | MessageRef::Fetched(_) => false,
        };
        match reply_to {
            ReplyTo::Client(origin) if !is_coordinated => {
                self.forwards.forward_fast(core, origin, (token, options), &message)
            }
            _ => is_coordinated,
        }
    }

    /// Tries the fast path for a routed write, which goes to its preferred replica or has come
    /// there.
    #[inline(never)]
    fn try_routed_write(
        &mut self,
        reply_to: ReplyTo,
        token: Token,
        options: Options,
        message: &MessageRef<'_>,
    ) -> bool {
        let core = &mut self.core;
        let MessageRef::Put(put) = message else { return false };
        if let ReplyTo::Client(origin) = reply_to {
            let preference = Preference { slot: token.slot(), scope: options.scope(), options };
            let Some(preferred) = preference.ready_replica(core) else { return false };
            if !core.is_me(preferred) {
                return self.forwards.forward_fast(core, origin, (token, options), message);
            }
        }
        self.write_routed_fast(reply_to, token, options, put)
    }

    /// Tries the fast path for a routed write that this node is to coordinate.
    #[inline]
    pub(in crate::shard) fn write_routed_fast(
        &mut self,
        reply_to: ReplyTo,
        token: Token,
        options: Options,
        put: &PutRef<'_>,
    ) -> bool {
        can_coordinate(&self.core, token.slot(), options.scope())
            && !self.commands.has_queue(token)
            && !self.anti_entropy.may_be_behind()
            && self.puts.write_fast(&mut self.core, reply_to, token, options, put)
    }

    /// Whether a local request comes from this node's zone. The slow path explains the refusal
    /// otherwise.
    fn accepts_options(&self, reply_to: ReplyTo, options: Options) -> bool {
        self.core.view.as_ref().is_some_and(|view| {
            let is_from_afar = matches!(reply_to, ReplyTo::Member(from, _) if !view.is_near(from));
            !(options.local && is_from_afar)
        })
    }

    /// Tries the fast path for a member's frame.
    fn try_peer_frame(
        &mut self,
        from: MemberNumber,
        header: &Header,
        message: MessageRef<'_>,
    ) -> bool {
        let Header { slot, token, request, epoch, .. } = *header;
        // The slow path logs and drops a frame that is misaddressed.
        let fits = message.token().is_none_or(|found| found == token && token.slot() == slot);
        if !self.core.is_peer(from) || !self.core.is_in_shard(slot) || !fits {
            return false;
        }
        self.core.peers.on_message(from, request, self.core.now.elapsed);
        self.core.note_contact(from);
        let newest = self.newest_ring_of(from, slot, epoch);
        let scope = Options::from_flags(header.flags).scope();
        let (core, head) = (&mut self.core, Head { slot, token, request, epoch, scope });
        match message {
            MessageRef::Put(_) if is_on_detour(header) => false,
            MessageRef::Put(_) | MessageRef::Get(_) => {
                let options = Options::from_flags(header.flags);
                self.try_request(ReplyTo::Member(from, request), token, options, message)
            }
            MessageRef::Store(store) => {
                !core.gate.holds_frames(token) && store_fast(core, from, head, &store)
            }
            MessageRef::Fetch(fetch) => {
                !core.gate.holds_frames(token) && fetch_fast(core, from, head, &fetch)
            }
            MessageRef::Stored => {
                core.relays.on_answer(from, request, core.now.elapsed);
                // A write is usually answered before its last acknowledgement arrives. If nothing
                // waits under this ID on the slow path either, the frame is dropped here.
                self.puts.on_stored_fast(core, request, from)
                    || !self.puts.waiting.has(request) && !self.hints.deliveries.has(request)
            }
            MessageRef::Fetched(fetched) => {
                // The answer of a replica whose ring went back in time must not be used. The slow
                // path deals with it (see `actor_gc`).
                let folded = |(actor, _)| core.store.clock(slot).covers_all_of(actor);
                let is_behind =
                    epoch < newest || epoch < core.epoch() && fetched.clock.by_actor().any(folded);
                !is_behind && self.gets.on_fetched_fast(core, request, from, &fetched)
            }
        }
    }

    /// Moves the request with this ID to the slow path, if it is on the fast path.
    pub(in crate::shard) fn move_to_slow_path(&mut self, id: u64) {
        self.puts.move_to_slow_path(&self.core, id);
        self.gets.move_to_slow_path(&self.core, id);
        self.forwards.move_to_slow_path(&mut self.core, id);
    }

    /// Moves all requests on the fast path to the slow path.
    pub(in crate::shard) fn move_all_to_slow_path(&mut self) {
        let ids = [self.puts.fast.all(), self.gets.fast.all(), self.forwards.fast.all()].concat();
        ids.into_iter().for_each(|id| self.move_to_slow_path(id));
    }

    /// Moves the requests whose replicas are overdue to the slow path. Returns `false` if the tick is
    /// only for the timer of a request that has finished. The slow path would not have had such a
    /// tick, so it must not even advance the time, from which other timers are counted.
    pub(in crate::shard) fn prepare_tick(&mut self, now: Duration) -> bool {
        if self.next_fast_path_timer().is_none_or(|due| due > now) {
            return true;
        }
        let overdue = [
            self.puts.fast.take_due(now),
            self.gets.fast.take_due(now),
            self.forwards.fast.take_due(now),
        ]
        .concat();
        overdue.iter().for_each(|id| self.move_to_slow_path(*id));
        !overdue.is_empty() || self.next_deadline().is_some_and(|due| due <= now)
    }

    /// The earliest time at which a request on the fast path may become overdue.
    pub(in crate::shard) fn next_fast_path_timer(&self) -> Option<Duration> {
        [self.puts.fast.next(), self.gets.fast.next(), self.forwards.fast.next()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Handles one event on either path, and appends all resulting effects.
    ///
    /// This is for drivers that have messages instead of bytes, such as the simulator. It costs
    /// more than [`Shard::try_fast_path`] and [`Shard::handle`].
    pub fn step(&mut self, now: Now, event: Event, effects: &mut Vec<Effect>) {
        let mut slow = Vec::new();
        match self.take_event(now, &event) {
            true if self.has_effects() => self.take_effects(&mut slow),
            true => {}
            false => self.handle(now, event, &mut slow),
        }
        // Encoded frames and effects are merged in the order in which they were made.
        let buffer = std::mem::take(&mut self.core.send_buffer);
        let mut encoded = buffer.iter().peekable();
        for (index, effect) in slow.into_iter().enumerate() {
            while let Some((to, frame, _)) = encoded.next_if(|(_, _, after)| *after <= index) {
                effects.push(self.as_effect(to, frame));
            }
            effects.push(effect);
        }
        effects.extend(encoded.map(|(to, frame, _)| self.as_effect(to, frame)));
    }

    /// Like [`Shard::try_fast_path`], but for an event with a decoded message.
    pub fn take_event(&mut self, now: Now, event: &Event) -> bool {
        match event {
            Event::Client(origin, frame) => self.take_request(now, *origin, &frame.message),
            Event::Peer(member, frame) if frame.message.kind().may_take_fast_path() => {
                self.take_frame(now, Sender::Member(*member), frame)
            }
            _ => false,
        }
    }

    /// Tries the fast path for a request that has not come in a frame, such as one of the Redis or the
    /// HTTP front.
    fn take_request(&mut self, now: Now, origin: Origin, request: &Request) -> bool {
        let Some(message) = MessageRef::of(request).filter(|_| is_enabled()) else { return false };
        assert!(now.elapsed >= self.core.now.elapsed, "time does not go back");
        self.core.now = now;
        let taken = self.try_client_request(origin, request.options(), message);
        self.finish_step(taken)
    }

    /// Encodes a message, and tries the fast path on its bytes.
    fn take_frame(&mut self, now: Now, from: Sender, frame: &Frame<Payload>) -> bool {
        let mut bytes = Vec::with_capacity(FRAME_BYTES);
        let header = wire::encode(frame, &mut bytes).and_then(|()| wire::peek(&bytes));
        let Ok(Some(header)) = header else { return false };
        self.try_fast_path(now, from, &header, &bytes[wire::HEADER_BYTES..])
    }

    /// Decodes a frame from the send buffer into the effect that the slow path would have returned.
    fn as_effect(&self, to: To, frame: &[u8]) -> Effect {
        let frame = Frame::<Payload>::split(&mut frame.into()).expect("a frame of this shard");
        let mut frame = frame.expect("all of it");
        let retired = self.core.store.retired();
        // An encoded context only counts the retired actors that it covers. The list names them.
        let resolved = match &mut frame.message {
            Payload::Response(Response::GetReply(reply)) => {
                // A reply that is passed on may come from a replica with a longer list.
                reply.values.iter_mut().for_each(|(_, value)| _ = value.resolve(retired));
                Ok(())
            }
            Payload::Peer(message) => message.resolve(retired),
            Payload::Relay(Relay { store, .. }) | Payload::Relayed(Relayed { store, .. }) => {
                store.delta.resolve(retired)
            }
            batch @ Payload::WriteBatch(_) => batch.resolve(retired),
            Payload::Request(_)
            | Payload::Response(_)
            | Payload::Publish(_)
            | Payload::Activity(_)
            | Payload::Wait(_)
            | Payload::Batched(_)
            | Payload::Time(_)
            | Payload::Copy(_) => Ok(()),
        };
        resolved.expect("the list of retired actors only grows");
        match to {
            To::Member(member) => Effect::Send(member, frame),
            To::Client(origin) => Effect::Reply(
                origin,
                frame.map(|payload| match payload {
                    Payload::Response(response) => response,
                    Payload::Request(_)
                    | Payload::Peer(_)
                    | Payload::Publish(_)
                    | Payload::Activity(_)
                    | Payload::Wait(_)
                    | Payload::Batched(_)
                    | Payload::Time(_)
                    | Payload::Copy(_)
                    | Payload::Relay(_)
                    | Payload::Relayed(_)
                    | Payload::WriteBatch(_) => unreachable!("clients get responses"),
                }),
            ),
        }
    }
}
