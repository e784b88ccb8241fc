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

use crate::shard::anti_entropy::position;
use crate::shard::core::Core;
use crate::shard::event::Event;
use crate::shard::in_flight::gate::{Held, HeldRequest};
use crate::shard::keys::warm_list;
use crate::shard::replies::ReplyTo;
use crate::storage::ReadTicket;

/// The rows that a member's message needs.
enum Rows<'a> {
    /// Those of its key, if it has one.
    Key,
    /// Those of a page of anti-entropy, which begins after this key.
    Page(Option<&'a Key>),
    List(&'a List),
}

fn rows_of(message: &PeerMessage) -> Rows<'_> {
    match message {
        PeerMessage::Ask(ask) => Rows::Page(ask.after.as_ref()),
        PeerMessage::Page(page) => Rows::Page(page.after.as_ref()),
        PeerMessage::List(list) => Rows::List(list),
        PeerMessage::Store(_)
        | PeerMessage::KeepHint(_)
        | PeerMessage::Stored
        | PeerMessage::StoredBeside(_)
        | PeerMessage::Declined(_)
        | PeerMessage::Fetch(_)
        | PeerMessage::Fetched(_)
        | PeerMessage::Kept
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
        self.gate.requests.insert(id, deadline, bytes, HeldRequest { event, deadline });
        self.gate.hold(token, Held::Request(id));
    }

    /// Lets a request that has waited go on with the rest of its timeout, or refuses it if none is
    /// left. It may have been refused already.
    pub(in crate::shard) fn release_request(&mut self, id: u64) {
        let Some(HeldRequest { mut event, deadline }) = self.gate.requests.take(id) else { return };
        self.gate.requests.remove(id);
        let (reply_to, request) = request_in(&mut event).expect("it is a request");
        let token = Token::of(request.keyed().expect("it has a key").key);
        match deadline.saturating_sub(self.now.elapsed).as_millis() as u32 {
            0 => self.refuse(reply_to, token, FailureReason::Overloaded),
            left_ms => {
                *request.hop_mut().expect("it has a key").timeout_ms = left_ms;
                self.gate.released.push_back(event);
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
        let key = request.keyed()?.key;
        let commands = match request {
            Request::Operation(operation) => match &operation.action {
                Action::Commands(commands) => &commands.commands[..],
                Action::Renew(_) | Action::Watch(_) => &[],
            },
            Request::Put(_) | Request::Get(_) | Request::Question(_) | Request::Cluster(_) => &[],
        };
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
        if token.is_some() || self.retention(key.as_bytes()).is_none() || is_read() {
            return token;
        }
        let history = key.history();
        let written = members().chain([key.clone()]);
        self.gate_of_key(&history, written.map(|it| Subject::of(&it).position(&history, u64::MAX)))
    }

    fn gate_of_frame(&mut self, frame: &Frame<Payload>) -> Option<Token> {
        let rows = match &frame.message {
            Payload::Request(request) => return self.gate_of_request(request),
            Payload::WriteBatch(batch) => {
                let keys = batch.deltas.iter().map(|(key, _)| key.clone());
                let token =
                    self.gate_of_key(&batch.key, keys.clone().filter(|it| !it.is_history()));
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
        if self.gate.holds_frames(token) {
            return Some(token);
        }
        let mut tickets = Vec::new();
        let is_loaded = self.store.load_at_once(token, key.as_bytes());
        if !is_loaded && self.may_hold() {
            tickets = self.store.warm_key(token, key);
        }
        if self.store.is_partly_cached(token, key.as_bytes()) && self.may_hold() {
            for subkey in subkeys.take(self.config.members_per_step) {
                tickets.extend(self.store.warm_subkey(token, subkey.as_bytes()));
            }
        }
        if !is_loaded && tickets.is_empty() {
            self.store.load(token, key.as_bytes());
        }
        self.close_gate(token, tickets)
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
