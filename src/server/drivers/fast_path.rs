//! The driver's side of the fast path: common frames are handled in place in the read buffer, and
//! their replies are copied to the sockets as encoded bytes.
//!
//! Invariant: everything that the slow path checks is checked here, too. A frame that does not
//! qualify has no effect here, and takes the slow path (`frames.rs`). Not here: which frames
//! qualify (`shard`).

use bytes::Bytes;
use ringdove_core::shard::event::{Effect, Event, Origin, ReservedConnection};
use ringdove_core::shard::{Sender, To};
use ringdove_protocol::key::is_document;
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::{
    self, Content, Frame, Header, HeaderSpec, Kind, LaneCheck, MetricLabel, Request, RequestOutcome,
};

use super::connection::{Connection, Role};
use super::driver::Driver;
use super::in_flight::{InFlight, RequestKey};
use super::large_replies::TINY_REPLY_BYTES;
use crate::server::actor_gc::retirement_notices;
use crate::server::memory::client_buffers::SMALL_CLIENT_BYTES;
use crate::server::network::lanes::Direction;
use crate::server::queues::inbox::Completion;

impl Driver {
    /// Tries to handle a complete frame on the fast path, and returns whether it did. Its replies
    /// are queued by [`Driver::flush_send_buffer`].
    pub(in crate::server) fn fast_frame(
        &mut self,
        at: usize,
        header: &Header,
        frame: &[u8],
    ) -> bool {
        // Every refusal here only returns `false`. The slow path repeats the check, and produces
        // the error.
        if !header.kind.may_take_fast_path() || !wire::is_intact(header, frame) {
            return false;
        }
        let id = self.sockets.connections.id(at);
        let Some(connection) = self.sockets.connections.get_mut(at) else { return false };
        match &mut connection.role {
            Role::Client(in_flight) => {
                let Some(HeaderSpec { role, label }) = HeaderSpec::of(header.kind) else {
                    return false;
                };
                let body = wire::MessageRef::read(header.kind, &frame[wire::HEADER_BYTES..]);
                let Some(key) = body.and_then(|it| it.key()).filter(|it| !is_document(it)) else {
                    return false;
                };
                if !connection.access.allows_key(role, || Some(key), self.now.wall_ms) {
                    return false;
                }
                let entry = InFlight {
                    bytes: frame.len(),
                    kind: label,
                    at: self.now.elapsed,
                    key: match label {
                        MetricLabel::Get => RequestKey::in_frame(key, frame),
                        _ => RequestKey::of(key),
                    },
                };
                let request = header.request;
                if self.stopping || !in_flight.begin(request, entry) {
                    return false;
                }
                let origin = Origin { driver: self.context.number, connection: id, request };
                let taken = self.try_fast_path(Sender::Client(origin), header, frame);
                if taken {
                    self.context.counters.client_frames.add_single_writer(1);
                    if let Some(weight) = self.sampler.sample() {
                        self.activity().hot_keys().add(self.now.elapsed, key, weight);
                    }
                } else if let Some(Connection { role: Role::Client(in_flight), .. }) =
                    self.sockets.connections.get_mut(at)
                {
                    // The slow path registers the request again, and would take it for a duplicate.
                    in_flight.end(request);
                }
                taken
            }
            Role::Lane(lane) => {
                let member = lane.member;
                let taken = !lane.is_abandoned
                    && LaneCheck::serial_of(header.request).is_none()
                    && self.link_allows(at, member, Direction::From)
                    && self.try_fast_path(Sender::Member(member), header, frame);
                if taken {
                    self.context.counters.lane_frames.add_single_writer(1);
                }
                taken
            }
            Role::Redis(_) => false,
        }
    }

    fn try_fast_path(&mut self, from: Sender, header: &Header, frame: &[u8]) -> bool {
        self.shard.try_fast_path(self.now, from, header, &frame[wire::HEADER_BYTES..])
    }

    /// Copies the frames in the shard's send buffer to the output buffers of their sockets, and
    /// applies any effects that came with them.
    pub(in crate::server) fn flush_send_buffer(&mut self) {
        if self.shard.has_effects() {
            let mut effects = std::mem::take(&mut self.effects);
            self.shard.take_effects(&mut effects);
            return self.apply_effects(effects);
        }
        if self.shard.send_buffer().is_empty() {
            return;
        }
        // The buffer is taken out and put back, so that its allocation is reused.
        let mut send_buffer = std::mem::take(self.shard.send_buffer());
        send_buffer.iter().for_each(|(to, frame, _)| self.deliver_frame(to, frame));
        send_buffer.clear();
        *self.shard.send_buffer() = send_buffer;
    }

    fn deliver_frame(&mut self, to: To, frame: &[u8]) {
        match to {
            To::Member(member) => self.deliver_to_member(member, frame),
            To::Client(origin) => self.deliver_reply(origin, frame),
        }
    }

    fn deliver_to_member(&mut self, member: MemberNumber, frame: &[u8]) {
        // The write was admitted because enough other replicas have room.
        if self.shard.full_lanes().for_all.contains(&member) && is_copy_of_write(frame) {
            return self.context.counters.frames_lost.increment();
        }
        let Some(at) = self.connection_to(member, wire::slot_of(frame)) else { return };
        let Some(connection) = self.sockets.connections.get_mut(at) else { return };
        connection.push(frame);
        self.context.counters.frames_out.add_single_writer(1);
        self.sockets.mark_dirty(at);
    }

    fn deliver_reply(&mut self, origin: Origin, frame: &[u8]) {
        let here = origin.driver == self.context.number
            && !ReservedConnection::includes(origin.connection);
        let is_low = self.sockets.pressure().low_memory;
        let unchecked_bytes = if is_low { TINY_REPLY_BYTES } else { SMALL_CLIENT_BYTES };
        // A client that has closed meanwhile gets no reply.
        let at = self.sockets.connections.index_of(origin.connection).filter(|_| here);
        let connection = at.and_then(|at| self.sockets.connections.get_mut(at));
        if !here || self.documents.awaits(origin) {
            return self.reply(origin, as_message(frame));
        }
        let Some((at, connection)) = at.zip(connection) else { return };
        let full = connection.overfull() || frame.len() > unchecked_bytes;
        let Role::Client(in_flight) = &mut connection.role else {
            return self.reply(origin, as_message(frame));
        };
        // The slow path decides whether this reply must wait, or be replaced by an error.
        if full {
            return self.reply(origin, as_message(frame));
        }
        let Some(entry) = in_flight.end(origin.request) else { return };
        let took = self.now.elapsed.saturating_sub(entry.at);
        connection.push(frame);
        let end =
            if wire::is_failure(frame) { RequestOutcome::Refused } else { RequestOutcome::Ok };
        let mailbox = &self.context.drivers[usize::from(self.context.number)];
        mailbox.timings().record_single_writer(entry.kind, end, took);
        mailbox.activity().slow_log.note(entry.answered(took, self.now.wall_ms));
        self.answered(at);
    }

    /// Steps the shard and applies its effects.
    pub(in crate::server) fn step(&mut self, mut event: Event) {
        if let Event::Client(origin, frame) = &mut event
            && !self.prepare_request(*origin, &mut frame.message)
        {
            return;
        }
        // Frames from earlier fast-path requests go first, so that each lane keeps its order.
        self.flush_send_buffer();
        let mut effects = std::mem::take(&mut self.effects);
        self.shard.handle(self.now, event, &mut effects);
        self.apply_effects(effects);
    }

    /// Applies effects, and delivers the frames in the send buffer.
    fn apply_effects(&mut self, mut effects: Vec<Effect>) {
        let mut send_buffer = std::mem::take(self.shard.send_buffer());
        let mut encoded = send_buffer.iter().peekable();
        // A step yields both effects and encoded frames. They are merged in the order in which the
        // shard produced them.
        for (index, effect) in effects.drain(..).enumerate() {
            while let Some((to, frame, _)) = encoded.next_if(|(_, _, after)| *after <= index) {
                self.deliver_frame(to, frame);
            }
            self.apply_effect(effect);
        }
        encoded.for_each(|(to, frame, _)| self.deliver_frame(to, frame));
        send_buffer.clear();
        // `reply` and `send` only queue bytes and never step the shard, so both buffers are still
        // empty.
        assert!(self.effects.is_empty() && self.shard.send_buffer().is_empty());
        self.effects = effects;
        *self.shard.send_buffer() = send_buffer;
    }

    /// Gives the shard a client's request that is already decoded. It may still take the fast path.
    pub(in crate::server) fn step_request(&mut self, origin: Origin, mut frame: Frame<Request>) {
        if !self.prepare_request(origin, &mut frame.message) {
            return;
        }
        let event = Event::Client(origin, frame);
        if self.shard.take_event(self.now, &event) {
            self.flush_send_buffer();
        } else {
            self.step(event);
        }
    }

    fn apply_effect(&mut self, effect: Effect) {
        match effect {
            Effect::Send(member, frame) => self.send(member, frame),
            Effect::Reply(origin, frame) => self.reply(origin, frame),
            Effect::Replies(origin, replies) => self.on_replies(origin, replies),
            Effect::Step(origin, frame) => {
                let shard = frame.slot.shard(self.shards);
                self.outbox.push((shard, Completion::Step(origin, Box::new(frame))));
            }
            Effect::Gathered(origin, gathered) => self.gathered(origin, gathered),
            Effect::FeedPart(origin, part) => self.on_feed_part(origin, Ok(part)),
            Effect::Notify(notifications) => self.notify(&notifications),
            Effect::Report(report) => {
                self.context.control.transition_reported(self.context.number, report)
            }
            Effect::Seen(actors) => self.context.control.actors_seen(self.context.number, actors),
            Effect::Refused(votes) => {
                self.context.control.retirement_votes(self.context.number, votes)
            }
            Effect::Retired(old, new) => {
                self.outbox.extend(retirement_notices(&self.context, old, new))
            }
        }
    }
}

/// Whether a frame of the fast path brings a write to a replica.
fn is_copy_of_write(frame: &[u8]) -> bool {
    let header = wire::peek(frame).ok().flatten().expect("a shard writes whole frames");
    [Kind::Store, Kind::WriteBatch, Kind::Relay, Kind::Relayed].contains(&header.kind)
}

/// Decodes a frame for a receiver that cannot take the encoded bytes: a client of another
/// protocol, or another thread.
fn as_message<M: Content>(frame: &[u8]) -> Frame<M> {
    let header = wire::peek(frame).ok().flatten().expect("a shard writes whole frames");
    let body = Bytes::copy_from_slice(&frame[wire::HEADER_BYTES..]);
    Frame::decode(header, &body).expect("it writes valid ones")
}
