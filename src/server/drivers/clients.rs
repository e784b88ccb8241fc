//! The client side of a driver's slow path: it validates requests, routes them to the right shard,
//! and passes the replies back.
//!
//! A client's frame header is not trusted: the slot and the ring token are computed from the key,
//! and only a node may mark a request as forwarded.
//!
//! Invariant: a client that sends an invalid request is told the reason and disconnected, and other
//! clients are not affected. Not here: the effect of requests (`shard`).

use bytes::BytesMut;
use ringdove_core::document::is_about_document;
use ringdove_core::shard::event::{Event, Origin, ReservedConnection};
use ringdove_protocol::key::KeyError;
use ringdove_protocol::wire::{self, FailureReason, Frame, HEARTBEAT_ID, Request, Response};

use super::connection::{Connection, Role};
use super::driver::Driver;
use super::in_flight::{InFlight, MAX_CLIENT_WAITS, RequestKey};
use crate::server::auth::access::audit;
use crate::server::memory::client_buffers::limit_reply;
use crate::server::queues::inbox::{Completion, DrainGuard, frame_of};
use crate::server::requests::validation::{Destination, validate};

/// A decoder's error may quote megabytes of a frame. It is cut to this length to fit into a reply.
const PROBLEM_CHARS_MAX: usize = 1_024;

impl Driver {
    /// Handles a complete frame from a client that the fast path did not take.
    pub(in crate::server) fn client_frame(&mut self, at: usize, mut bytes: BytesMut) {
        self.context.counters.client_frames.add_single_writer(1);
        let len = bytes.len();
        // If only the body is invalid, the header can be read, and the client can be told which
        // request failed.
        let request = wire::peek(&bytes).ok().flatten().map_or(0, |header| header.request);
        let mut frame = match Frame::<Request>::split(&mut bytes) {
            Ok(Some(frame)) => frame,
            Ok(None) => return self.malformed(at, 0, "a frame is shorter than its header says"),
            Err(error) => {
                let request = if error.is_about_body() { request } else { 0 };
                return self.malformed(at, request, &error.to_string());
            }
        };
        if frame.is_heartbeat() {
            return self.answer_heartbeat(at);
        }
        let id = self.sockets.connections.id(at);
        let Some(Connection { role: Role::Client(in_flight), access, .. }) =
            self.sockets.connections.get_mut(at)
        else {
            return;
        };
        access.limit_wait(&mut frame.message, self.now.wall_ms);
        limit_reply(&mut frame.message, 0);
        let spec = frame.message.spec();
        let allowed = access.check(&spec, self.now.wall_ms);
        // The request is registered before any refusal, because `reply` expects every request to be
        // in flight.
        let key = RequestKey::of(spec.keyed().map_or(&[][..], |it| it.key.as_bytes()));
        let entry = InFlight { bytes: len, kind: spec.label, at: self.now.elapsed, key };
        if !in_flight.begin(request, entry) {
            let why = format!("request {request} is already in flight on this connection");
            return self.malformed(at, request, &why);
        }
        in_flight.repeatable.keep(request, &frame.message);
        let has_too_many_waits = in_flight.has_too_many_waits();
        let origin = Origin { driver: self.context.number, connection: id, request };
        if self.stopping {
            return self.fail(origin, FailureReason::Stopping);
        }
        if let Err(denied) = allowed {
            return self.fail(origin, FailureReason::Forbidden(denied));
        }
        if has_too_many_waits {
            return self.fail(origin, FailureReason::TooManyWatchers { limit: MAX_CLIENT_WAITS });
        }
        if let Some(client) = self.sockets.connections.get_mut(at) {
            audit(&client.access, || client.socket.peer_addr().ok(), &frame.message);
        }
        self.sample(&frame.message);
        match validate(request, frame.message) {
            // The fast path has already declined this frame, so it is not tried again. It may take a
            // document once that is annotated.
            Ok(Destination::Key(frame))
                if frame.slot.shard(self.shards) == self.context.number
                    && !is_about_document(&frame.message) =>
            {
                self.step(Event::Client(origin, frame));
            }
            Ok(destination) => self.dispatch(origin, destination),
            Err(reason) => {
                self.fail(origin, reason);
            }
        }
    }

    /// Answers a client's heartbeat. It is not registered as a request, so that the metrics do not
    /// count it as a refused one.
    fn answer_heartbeat(&mut self, at: usize) {
        // By the epoch, an idle client notices that the members may have changed.
        let epoch = self.lanes.view().map(|view| view.ring.epoch).unwrap_or_default();
        let Some(connection) = self.sockets.connections.get_mut(at) else { return };
        let answer =
            Frame { epoch, ..frame_of(HEARTBEAT_ID, Response::Failure(KeyError::Empty.into())) };
        assert!(connection.queue(&answer).is_ok(), "a few words fit into a frame");
        self.answered(at);
    }

    pub(in crate::server) fn dispatch(&mut self, origin: Origin, destination: Destination) {
        match destination {
            Destination::Key(frame) => {
                let shard = frame.slot.shard(self.shards);
                if shard == self.context.number {
                    return self.step_request(origin, frame);
                }
                self.context.counters.handoffs.increment();
                let other = &self.context.drivers[usize::from(shard)];
                if !other.request(origin, frame) {
                    self.fail(origin, FailureReason::ShardQueueFull);
                }
            }
            Destination::Wait(frame) => self.dispatch_wait(origin, frame),
            Destination::Shards(question, parts) => self.gather(origin, question, parts),
            Destination::Batches(request) => self.delete_keys(origin, request),
            Destination::Activity(query) => self.gather_activity(origin, query),
            Destination::Control(question) => {
                if !self.context.control.ask(origin, question) {
                    self.fail(origin, FailureReason::ControlQueueFull);
                }
            }
        }
    }

    pub(in crate::server) fn fail(&mut self, origin: Origin, failure: FailureReason) {
        self.reply(origin, frame_of(origin.request, Response::Failure(failure)));
    }

    /// Passes a reply to the driver that received the request, and from there to the client.
    pub(in crate::server) fn reply(&mut self, origin: Origin, mut frame: Frame<Response>) {
        if self.documents.awaits(origin) {
            return self.on_document_reply(origin, frame);
        }
        let bytes = self.admit_reply(origin, &mut frame);
        // Replies are queued, not sent: nothing may leave before the append at the end of the
        // round.
        if origin.connection == ReservedConnection::Local.id() {
            return self.local_replies.push((origin.request, frame.message));
        }
        if origin.is_step() {
            let answer = Completion::StepAnswered(origin.request, Box::new(frame.message));
            return self.outbox.push((origin.driver, answer));
        }
        if origin.driver != self.context.number {
            self.context.counters.handoffs.increment();
            return self.outbox.push((origin.driver, Completion::Reply(origin, Box::new(frame))));
        }
        if origin.connection == ReservedConnection::Gather.id() {
            return self.gather_reply(origin, frame.message);
        }
        if origin.connection == ReservedConnection::Feed.id() {
            let Response::Failure(reason) = frame.message else {
                unreachable!("a part is an effect")
            };
            return self.on_feed_part(origin, Err(reason));
        }
        // This counts the reply until the connection's own usage includes it.
        let mut reply_room = self.take_reply_room(origin, &frame.message, bytes);
        // A client that has closed meanwhile gets no reply.
        let Some(at) = self.sockets.connections.index_of(origin.connection) else { return };
        frame.request = origin.request;
        if self.postpone_reply(at, &mut frame, bytes, &mut reply_room) {
            return;
        }
        let Some(connection) = self.sockets.connections.get_mut(at) else { return };
        if connection.as_redis().is_some() {
            return self.redis_answer(at, origin.request, frame.message);
        }
        let Role::Client(in_flight) = &mut connection.role else { return };
        let Some(entry) = in_flight.end(origin.request) else { return };
        // The requests in flight cannot be taken back, so dropping large replies is the only way to
        // bound the memory of a client that does not read.
        let frame = if connection.overfull() && frame.message.spec().is_large {
            frame_of(0, Response::Failure(FailureReason::UnreadReplies))
        } else {
            frame
        };
        let mailbox = &self.context.drivers[usize::from(self.context.number)];
        let took = self.now.elapsed.saturating_sub(entry.at);
        mailbox.timings().record(entry.kind, frame.message.spec().outcome, took);
        mailbox.activity().slow_log.note(entry.answered(took, self.now.wall_ms));
        if let Err(error) = connection.queue(&Frame { request: origin.request, ..frame }) {
            let failure =
                Response::Failure(FailureReason::ReplyTooLarge { problem: error.to_string() });
            let queued = connection.queue(&frame_of(origin.request, failure));
            assert!(queued.is_ok(), "a few words fit into a frame");
        }
        self.answered(at);
    }

    /// Does the bookkeeping after a reply has been queued on a client's connection.
    pub(in crate::server) fn answered(&mut self, at: usize) {
        self.sockets.account_memory(at);
        self.context.counters.frames_out.add_single_writer(1);
        self.sockets.mark_dirty(at);
        self.sockets.resume(at);
        self.report_drained();
    }

    /// Tells a client why its frame is invalid, and closes the connection. A member's connection is
    /// closed without a message.
    pub(in crate::server) fn malformed(&mut self, at: usize, request: u64, why: &str) {
        let Some(connection) = self.sockets.connections.get_mut(at) else { return };
        if matches!(connection.role, Role::Lane(_)) {
            return self.close(at, why);
        }
        self.context.counters.clients_refused.increment();
        let problem = why.chars().take(PROBLEM_CHARS_MAX).collect();
        let failure = FailureReason::MalformedFrame { problem };
        let queued = connection.queue(&frame_of(request, Response::Failure(failure)));
        assert!(queued.is_ok(), "a few words fit into a frame");
        self.sockets.close_after_replies(at, self.now.elapsed);
    }

    /// Refuses requests from now on.
    pub(in crate::server) fn on_stop(&mut self, guard: DrainGuard) {
        self.stopping = true;
        self.drain_guard = Some(guard);
        self.flush_send_buffer();
        self.shard.begin_drain();
        self.step(Event::EndAllWaits);
        self.report_drained();
    }

    /// While stopping, drops the drain guard once no client or peer waits for a reply. That wakes
    /// the thread that is stopping the node.
    pub(in crate::server) fn report_drained(&mut self) {
        if self.drain_guard.is_none() || !self.shard.is_drained() || self.batches.has_commands() {
            return;
        }
        let waits = |connection: &Connection| match &connection.role {
            Role::Client(in_flight) => in_flight.len() > 0,
            Role::Redis(redis) => redis.in_flight.len() > 0 || redis.has_work(),
            Role::Lane(_) => false,
        };
        if !self.sockets.connections.iter().any(|(_, connection)| waits(connection)) {
            self.drain_guard = None;
        }
    }
}
