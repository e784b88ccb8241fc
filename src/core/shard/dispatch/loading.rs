//! Loads the index entries that a frame needs before it is handled. If they are not in the page
//! cache, the frame waits at the gate while other threads read them.
//!
//! Invariant: a frame that waits has had no effect, and later ones for its token wait behind it. It
//! is then handled from its beginning, as if it had just arrived. The wait counts against a
//! request's timeout.

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::types::{Subject, Subkey};
use ringdove_protocol::wire::{
    Action, FailureReason, Frame, List, Payload, PeerMessage, Request, SideEffect,
};

use crate::document::explained_key;
use crate::shard::Shard;
use crate::shard::anti_entropy::position;
use crate::shard::core::Core;
use crate::shard::event::Event;
use crate::shard::in_flight::continuations::Ready;
use crate::shard::in_flight::gate::{Attempt, BlockingReads, Held, HeldRequest, RequestStage};
use crate::shard::keys::warm_list;
use crate::shard::replies::ReplyTo;
use crate::storage::{ColdRows, READS_PER_STEP, ReadTicket};

/// The rows that a member's message needs.
enum Rows<'a> {
    /// Those of its key, if it has one.
    Key,
    /// Those of a key that gets a renewal, and the values of its siblings.
    Renewed(&'a Key),
    /// Those of a page of anti-entropy, which begins after this key.
    Page(Option<&'a Key>),
    List(&'a List),
}

fn rows_of(message: &PeerMessage) -> Rows<'_> {
    match message {
        PeerMessage::Ask(ask) => Rows::Page(ask.after.as_ref()),
        PeerMessage::Page(page) => Rows::Page(page.after.as_ref()),
        PeerMessage::List(list) => Rows::List(list),
        PeerMessage::Store(store) if !store.delta.renewals.is_empty() => Rows::Renewed(&store.key),
        PeerMessage::Store(_)
        | PeerMessage::KeepHint(_)
        | PeerMessage::Stored
        | PeerMessage::StoredBeside(_)
        | PeerMessage::Declined(_)
        | PeerMessage::Fetch(_)
        | PeerMessage::Fetched(_)
        | PeerMessage::Kept
        | PeerMessage::Remember(_)
        | PeerMessage::Summary(_)
        | PeerMessage::SlotHashes(_)
        | PeerMessage::ClocksWanted(_)
        | PeerMessage::Clocks(_)
        | PeerMessage::ClosingWanted(_)
        | PeerMessage::Closing(_)
        | PeerMessage::Inspect(_)
        | PeerMessage::Inspected(_)
        | PeerMessage::Count(_)
        | PeerMessage::Counted(_)
        | PeerMessage::Listed(_) => Rows::Key,
    }
}

/// The request in an event, and where its reply goes.
fn request_in(event: &mut Event) -> Option<(ReplyTo, &mut Request)> {
    match event {
        Event::Client(origin, frame) => Some((ReplyTo::Client(*origin), &mut frame.message)),
        Event::Peer(from, frame) => match &mut frame.message {
            Payload::Request(request) => Some((ReplyTo::Member(*from, frame.request), request)),
            Payload::WriteBatch(_)
            | Payload::Peer(_)
            | Payload::Response(_)
            | Payload::Relay(_)
            | Payload::Relayed(_)
            | Payload::Publish(_)
            | Payload::Activity(_)
            | Payload::Batched(_)
            | Payload::Time(_)
            | Payload::Copy(_)
            | Payload::Wait(_) => None,
        },
        _ => None,
    }
}

impl Shard {
    /// How often the shard has blocked on a read, although its work could have waited at a gate.
    pub fn unforeseen_reads(&self) -> BlockingReads {
        self.core.blocking_reads().since(self.core.gate.allowed_reads)
    }
}

impl Core {
    /// Whether a batch on the fast path can go on at once. `key` is the bytes of a key or subkey.
    #[inline]
    pub(in crate::shard) fn passes_gate(&mut self, token: Token, key: &[u8]) -> bool {
        !self.store.has_index_on_disk()
            || !self.gate.holds_frames(token) && self.store.load_at_once(token, key)
    }

    /// Holds back a frame at the closed gate of a token.
    pub(in crate::shard) fn hold_frame(&mut self, token: Token, event: Event) {
        let mut event = Box::new(event);
        let spec = request_in(&mut event).map(|(_, request)| request.spec());
        let terms = spec.and_then(|it| Some((it.keyed()?.timeout_ms, it.bytes as u64)));
        let Some((timeout_ms, bytes)) = terms else {
            return self.gate.hold(token, Held::Frame(event));
        };
        let id = self.ids.draw();
        let deadline = self.now.elapsed + self.config.timeout(timeout_ms);
        let stage = RequestStage::Arrived(event);
        self.gate.requests.insert(id, deadline, bytes, HeldRequest { stage, deadline });
        self.gate.hold(token, Held::Request(id));
    }

    /// Loads the key of a request that has been admitted, and returns the request unless it must wait. It
    /// may have passed no gate, as a batched command, or its key may have been evicted since.
    pub(in crate::shard) fn load_admitted(
        &mut self,
        reply_to: ReplyTo,
        request: Box<Request>,
    ) -> Option<Box<Request>> {
        let spec = request.spec();
        let keyed = spec.keyed().expect("a request about a key");
        let token = Token::of(keyed.key);
        // The frames that wait for the same key have arrived after it.
        if !self.gate.holds_admitted(token) {
            let tickets = self.load_or_warm(token, keyed.key);
            if self.close_gate(token, tickets).is_none() {
                return Some(request);
            }
        }
        let id = self.ids.draw();
        let deadline = self.now.elapsed + self.config.timeout(keyed.timeout_ms);
        let bytes = spec.bytes as u64;
        let stage = RequestStage::Admitted(reply_to, request);
        self.gate.requests.insert(id, deadline, bytes, HeldRequest { stage, deadline });
        self.gate.hold(token, Held::Admitted(id));
        None
    }

    /// Lets a request that has waited go on with the rest of its timeout, or refuses it if none is
    /// left. It may have been refused already.
    pub(in crate::shard) fn release_request(&mut self, id: u64) {
        let Some(HeldRequest { mut stage, deadline }) = self.gate.requests.take(id) else { return };
        self.gate.requests.remove(id);
        let (reply_to, request) = match &mut stage {
            RequestStage::Arrived(event) => request_in(event).expect("it is a request"),
            RequestStage::Admitted(reply_to, request) => (*reply_to, &mut **request),
        };
        let token = Token::of(request.keyed().expect("it has a key").key);
        let left_ms = deadline.saturating_sub(self.now.elapsed).as_millis() as u32;
        if left_ms == 0 {
            return self.refuse(reply_to, token, FailureReason::DiskReadTimedOut);
        }
        *request.hop_mut().expect("it has a key").timeout_ms = left_ms;
        match stage {
            RequestStage::Arrived(event) => self.gate.released.push_back(event),
            RequestStage::Admitted(reply_to, request) => {
                self.store.load(token, request.keyed().expect("it has a key").key.as_bytes());
                self.ready.push_back(Ready::CoordinateLoaded(reply_to, request));
            }
        }
    }

    /// Takes the next frame that has waited, and loads its key.
    pub(in crate::shard) fn next_released(&mut self) -> Option<Event> {
        let event = *self.gate.released.pop_front()?;
        let key = match &event {
            Event::Client(_, frame) => frame.message.keyed().map(|it| it.key),
            Event::Peer(_, frame) => frame.message.spec().key,
            _ => None,
        };
        key.into_iter().for_each(|key| self.store.load(Token::of(key), key.as_bytes()));
        self.gate.has_waited = true;
        Some(event)
    }

    /// The token for which an event must wait, if any.
    #[inline]
    pub(in crate::shard) fn gate_of(&mut self, event: &Event) -> Option<Token> {
        if !self.store.has_index_on_disk() || std::mem::take(&mut self.gate.has_waited) {
            return None;
        }
        match event {
            Event::Client(_, frame) => self.gate_of_request(&frame.message),
            Event::Peer(_, frame) => self.gate_of_frame(frame),
            _ => None,
        }
    }

    fn gate_of_request(&mut self, request: &Request) -> Option<Token> {
        // The end of a wait must not overtake its request.
        if request.wait_ms().is_some() {
            return None;
        }
        let is_renewal = match request {
            Request::Operation(operation) => match operation.action {
                Action::Renew(_) => true,
                Action::Commands(_) | Action::Watch(_) => false,
            },
            Request::Question(question) => {
                return self.gate_of_key(&explained_key(question)?, std::iter::empty());
            }
            Request::Put(_) | Request::Get(_) | Request::Cluster(_) => false,
        };
        let key = request.keyed()?.key;
        let commands = request.commands().map_or(&[][..], |it| &it.commands);
        let members = || {
            commands.iter().flat_map(|command| {
                let data_type = command.type_of_names();
                command
                    .names()
                    .filter_map(move |name| Some(Subkey::member(data_type?, name).key(key)))
            })
        };
        let is_read = || request.spec().effect == SideEffect::None;
        let token = self.gate_of_key(key, members());
        let token = token.or_else(|| is_renewal.then(|| self.gate_of_siblings(key)).flatten());
        if token.is_some() || self.retention(key.as_bytes()).is_none() || is_read() {
            return token;
        }
        let history = key.history();
        let written = members().chain([key.clone()]);
        self.gate_of_key(&history, written.map(|it| Subject::of(&it).position(&history, u64::MAX)))
    }

    /// The token for which a member's frame must wait, if any.
    pub(in crate::shard) fn gate_of_frame(&mut self, frame: &Frame<Payload>) -> Option<Token> {
        if !self.store.has_index_on_disk() {
            return None;
        }
        let rows = match &frame.message {
            Payload::Request(request) => return self.gate_of_request(request),
            Payload::WriteBatch(batch) => {
                let keys = batch.deltas.iter().map(|(key, _)| key.clone());
                let is_own = |key: &Key| key.parts() == batch.key.parts();
                let token = self.gate_of_key(&batch.key, keys.clone().filter(is_own));
                // A serial operation also changes the marks of its slot, and perhaps other keys.
                let others = keys.clone().filter(|it| !is_own(it) && !it.is_history());
                let tickets = self.warm_other_keys(others);
                let token = self.close_gate(Token::of(&batch.key), tickets).or(token);
                let mut versions = keys.filter(Key::is_history).peekable();
                return match token.is_none() && versions.peek().is_some() {
                    true => self.gate_of_key(&batch.key.history(), versions),
                    false => token,
                };
            }
            Payload::Peer(message) => rows_of(message),
            Payload::Response(_)
            | Payload::Relay(_)
            | Payload::Relayed(_)
            | Payload::Publish(_)
            | Payload::Activity(_)
            | Payload::Batched(_)
            | Payload::Time(_)
            | Payload::Copy(_)
            | Payload::Wait(_) => Rows::Key,
        };
        let after = match rows {
            Rows::Key => return self.gate_of_key(frame.message.spec().key?, std::iter::empty()),
            Rows::Renewed(key) => {
                let token = self.gate_of_key(key, std::iter::empty());
                return token.or_else(|| self.gate_of_siblings(key));
            }
            Rows::List(list) => return warm_list(self, frame.request, list),
            Rows::Page(after) => after,
        };
        let token = frame.slot.first_token();
        if !self.gate.holds_frames(token) && self.may_hold() {
            let tickets = self.store.warm_slot(frame.slot, after.map(position).as_ref());
            return self.close_gate(token, tickets);
        }
        self.gate.holds_frames(token).then_some(token)
    }

    /// Beyond this limit the shard waits for the disk itself, which slows down the senders.
    pub(in crate::shard) fn may_hold(&self) -> bool {
        self.gate.reads() < self.config.loads_max
    }

    /// `subkeys` are those that the frame names. They matter only if the key is large.
    fn gate_of_key(&mut self, key: &Key, subkeys: impl Iterator<Item = Key>) -> Option<Token> {
        let token = Token::of(key);
        // The first frame that waits is loading the key.
        let is_behind = self.gate.holds_frames(token);
        let mut tickets = if is_behind { Vec::new() } else { self.load_or_warm(token, key) };
        if self.store.is_partly_cached(token, key.as_bytes()) && self.may_hold() {
            tickets
                .extend(self.store.warm_subkeys(token, subkeys.take(self.config.members_per_step)));
        }
        self.close_gate(token, tickets).or(is_behind.then_some(token))
    }

    /// The token for which the renewal of a loaded key must wait. It is passed on to the siblings that
    /// keep the TTL, and only their values tell which do.
    fn gate_of_siblings(&mut self, key: &Key) -> Option<Token> {
        let token = Token::of(key);
        let has_siblings = self.local_entry(token.slot(), key).values().len() > 1;
        let tickets =
            if has_siblings && self.may_hold() { self.store.warm_entry(key) } else { Vec::new() };
        self.close_gate(token, tickets)
    }

    /// Begins the reads that these keys or subkeys need.
    fn warm_other_keys(&mut self, keys: impl Iterator<Item = Key>) -> Vec<ReadTicket> {
        let keys = Vec::from_iter(keys);
        let mut tickets = Vec::new();
        let mut last = None;
        for (index, key) in keys.iter().enumerate() {
            // The frame waits only once, so the rest is read too, but only by other threads.
            if tickets.len() >= READS_PER_STEP {
                tickets.extend(self.store.warm_keys(keys[index..].iter()));
                break;
            }
            let token = Token::of(key);
            if last.replace(token) != Some(token) {
                tickets.extend(self.load_or_warm(token, key));
            }
        }
        tickets
    }

    /// Whether the commands that wait at the gate of `token` must do so until a key has been read. They
    /// may have passed no gate, as those of expiry, or the key may have been evicted since.
    #[inline]
    pub(in crate::shard) fn awaits_key(&mut self, token: Token, key: &Key) -> bool {
        let rows = self.store.cold_key(Token::of(key), key);
        !rows.is_empty() && self.awaits_rows(token, rows)
    }

    /// The same for the entry of a subkey, and for its values.
    pub(in crate::shard) fn awaits_entry(&mut self, token: Token, key: &Key) -> bool {
        let own = Token::of(key);
        if self.awaits_key(token, key) {
            return true;
        }
        let mut attempt = Attempt::default();
        for &(dot, pointer) in self.local_entry(own.slot(), key).values() {
            if self.gate.may_wait_for(token, dot)
                && let Some(ticket) = self.store.warm_value(pointer)
            {
                self.gate.close_for(token, ticket);
                attempt.values.insert(dot);
                attempt.reads += 1;
            }
        }
        self.gate.note_attempt(token, attempt)
    }

    fn awaits_rows(&mut self, token: Token, rows: Vec<ColdRows>) -> bool {
        let mut attempt = Attempt::default();
        self.warm_rows_for(token, rows, &mut attempt);
        self.gate.note_attempt(token, attempt)
    }

    /// Adds rows to an attempt of the commands that wait at `token`. Returns whether it waits for any of them.
    pub(in crate::shard) fn warm_rows_for(
        &mut self,
        token: Token,
        cold: Vec<ColdRows>,
        attempt: &mut Attempt,
    ) -> bool {
        let mut is_awaited = false;
        for rows in cold {
            if !attempt.rows.contains(&rows)
                && self.gate.may_wait_for_rows(token, &rows)
                && let Some(ticket) = self.store.warm_rows(&rows)
            {
                self.gate.close_for(token, ticket);
                attempt.reads += 1;
                attempt.rows.insert(rows.clone());
            }
            is_awaited |= attempt.rows.contains(&rows);
        }
        is_awaited
    }

    /// Runs work that cannot wait at a gate. The shard's README lists all that does so.
    pub(in crate::shard) fn allow_blocking<R>(&mut self, work: impl FnOnce(&mut Self) -> R) -> R {
        let unforeseen = self.blocking_reads().since(self.gate.allowed_reads);
        let result = work(self);
        self.gate.allowed_reads = self.blocking_reads().since(unforeseen);
        result
    }

    fn blocking_reads(&self) -> BlockingReads {
        let rows = self.store.index_stats().blocking_reads;
        BlockingReads { rows, values: self.store.blocking_reads() - rows }
    }

    /// Loads a key, unless its rows are not in the page cache. Returns the reads that bring them there.
    pub(in crate::shard) fn load_or_warm(&mut self, token: Token, key: &Key) -> Vec<ReadTicket> {
        if self.store.load_at_once(token, key.as_bytes()) {
            return Vec::new();
        }
        let tickets = if self.may_hold() { self.store.warm_key(token, key) } else { Vec::new() };
        if tickets.is_empty() {
            self.store.load(token, key.as_bytes());
        }
        tickets
    }

    /// Closes the gate of a token until these reads have finished. Returns the token if there are any.
    pub(in crate::shard) fn close_gate(
        &mut self,
        token: Token,
        tickets: Vec<ReadTicket>,
    ) -> Option<Token> {
        tickets.iter().for_each(|ticket| self.gate.close_for(token, *ticket));
        (!tickets.is_empty()).then_some(token)
    }
}
