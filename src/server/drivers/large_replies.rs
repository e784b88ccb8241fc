//! Lets replies wait for room in the client buffers: a reply without room is dropped, and its request
//! is repeated once its size has been reserved. So is a write that was refused for the size of its reply.
//!
//! Invariant: only a request that had no effect is repeated, and its client gets one reply. It stays
//! in flight meanwhile, so a Redis command keeps its place among those of its connection. Not here:
//! the replies of HTTP clients (`http`).

use std::time::Duration;

use ringdove_core::shard::event::{BatchOrigin, Event, Origin};
use ringdove_protocol::wire::{
    BatchedReply, CommandBatch, FailureReason, Frame, KeyAccess, ReplyBatch, ReplyBatchBuilder,
    Response,
};

use super::client_room::CLIENT_KEEP_BYTES;
use super::connection::Role;
use super::driver::Driver;
use super::load_shedding::NATIVE_WAIT_MAX;
use super::room_queue::IfFull;
use crate::server::memory::client_buffers::{
    Account, LARGE_REPLY_BYTES, ReplyRoom, SMALL_CLIENT_BYTES, Share, limit_reply, needed_room,
    repeatable_bytes,
};
use crate::server::requests::validation::validate;

/// A reply of at most this many bytes never waits, because it is no larger than its request's state.
pub(super) const TINY_REPLY_BYTES: usize = 256;
/// Stands for a reply that was dropped. A client gets it if its request cannot be repeated.
const DROPPED: Response = Response::Failure(FailureReason::TooManyLargeBodies);

/// A request to repeat.
#[derive(Debug, Clone, Copy)]
pub(super) struct Repeat {
    request: u64,
    /// The room for its reply.
    reserved: usize,
}

impl Driver {
    /// Drops a large reply unless there is room for it. Returns the size of the values that it had.
    #[inline]
    pub(super) fn admit_reply(&self, origin: Origin, frame: &mut Frame<Response>) -> usize {
        let bytes = repeatable_bytes(&frame.message);
        if bytes > LARGE_REPLY_BYTES && !self.sockets.buffers.admit_reply(origin, bytes) {
            frame.message = DROPPED;
        }
        bytes
    }

    /// Takes the room that a reply has had on its way to its client's driver.
    #[inline]
    pub(super) fn take_reply_room(
        &self,
        origin: Origin,
        reply: &Response,
        bytes: usize,
    ) -> Option<ReplyRoom> {
        let was_dropped = matches!(reply, Response::Failure(FailureReason::TooManyLargeBodies));
        if bytes > LARGE_REPLY_BYTES || was_dropped {
            self.sockets.buffers.take_reply_room(origin)
        } else {
            None
        }
    }

    /// Makes a request wait if its reply, with values of this size, has no room. Returns whether it
    /// waits. A request that cannot wait is refused instead.
    #[inline]
    pub(super) fn postpone_reply(
        &mut self,
        at: usize,
        frame: &mut Frame<Response>,
        bytes: usize,
        reply_room: &mut Option<ReplyRoom>,
    ) -> bool {
        let request = frame.request;
        // The room for small clients must not be taken by the many small replies of a large one.
        reply_room.take_if(|it| it.dropped.is_none() && bytes <= SMALL_CLIENT_BYTES);
        let missing = match reply_room {
            Some(reply_room) => reply_room.dropped,
            None if self.has_room_for_small_reply(at, Some(request), bytes) => None,
            None => Some(bytes),
        };
        let Some(missing) = needed_room(&frame.message).or(missing) else { return false };
        let in_flight = self.sockets.connections.get_mut(at).and_then(|it| it.in_flight_mut());
        if !in_flight.is_some_and(|it| it.postpone(request, missing)) {
            frame.message = DROPPED;
            return false;
        }
        self.sockets.account_memory(at);
        true
    }

    /// Counts a large batch of replies until the driver of its clients has handled it.
    pub(super) fn count_batched_replies(&self, replies: &ReplyBatch) -> Option<Share> {
        let bytes = replies.as_bytes().len();
        (bytes > LARGE_REPLY_BYTES).then(|| {
            let mut share = self.context.memory.batched_replies.share();
            share.set(bytes);
            share
        })
    }

    /// Runs a batch of commands, unless the replies to earlier ones pile up between the drivers. Then
    /// its commands are declined, and run as requests, which can wait.
    pub(super) fn run_batch_of_other_driver(
        &mut self,
        origin: BatchOrigin,
        commands: CommandBatch,
    ) {
        let buffers = &self.sockets.buffers;
        let is_declined = buffers.is_low()
            && self.context.memory.batched_replies.bytes() > buffers.limit() / 8
            && commands.iter().any(|it| !it.access.writes());
        if !is_declined {
            return self.step(Event::Commands(origin, commands));
        }
        let mut replies = ReplyBatchBuilder::default();
        (0..commands.count()).for_each(|index| replies.push(index, BatchedReply::Declined));
        self.on_replies(origin, replies.finish());
    }

    /// Declines the reply to a batched read if it has no room. The command then runs as a request,
    /// which can wait.
    #[inline]
    pub(super) fn admit_batched_reply<'a>(
        &mut self,
        at: usize,
        access: KeyAccess,
        reply: BatchedReply<'a>,
    ) -> BatchedReply<'a> {
        match reply {
            BatchedReply::Done(bytes)
                if !access.writes() && !self.has_room_for_small_reply(at, None, bytes.len()) =>
            {
                BatchedReply::Declined
            }
            other => other,
        }
    }

    /// Small replies add up in pipelines, so they need room too once memory is low.
    #[inline]
    pub(super) fn has_room_for_small_reply(
        &mut self,
        at: usize,
        request: Option<u64>,
        bytes: usize,
    ) -> bool {
        if bytes <= TINY_REPLY_BYTES || !self.sockets.pressure().low_memory {
            return true;
        }
        let Some(connection) = self.sockets.connections.get_mut(at) else { return true };
        let variable = connection.usage().variable;
        let is_reserved = connection
            .in_flight()
            .zip(request)
            .is_some_and(|(it, id)| it.repeatable.is_reserved(id));
        let Some(room) = &mut connection.room else { return true };
        is_reserved
            || variable == 0 && bytes <= CLIENT_KEEP_BYTES
            || room.claim.has_overdraft() && bytes <= SMALL_CLIENT_BYTES
            || room.claim.try_grow(variable + bytes)
    }

    /// Repeats the postponed requests of the clients that may have room for their replies now.
    pub(super) fn repeat_postponed_requests(&mut self) {
        for at in self.sockets.take_to_repeat() {
            let repeats = self.reserve_postponed_replies(at);
            self.repeat_requests(at, repeats);
        }
    }

    /// Refuses the writes that wait for room although their client may no longer get the reply: it has
    /// closed its side, or its timeout could end while they run. Returns whether other requests still wait.
    pub(super) fn refuse_late_writes(&mut self, at: usize) -> bool {
        let connection = self.sockets.connections.id(at);
        let Some(client) = self.sockets.connections.get_mut(at) else { return false };
        let wait_max = match &client.role {
            Role::Client(_) => Some(NATIVE_WAIT_MAX * self.context.timeout_factor),
            Role::Redis(redis) => redis.session.has_hung_up().then_some(Duration::ZERO),
            Role::Lane(_) => None,
        };
        let Some(in_flight) = client.in_flight_mut() else { return false };
        let late = wait_max.map(|most| in_flight.take_late_writes(self.now.elapsed, most));
        let has_others = in_flight.repeatable.has_postponed();
        for request in late.into_iter().flatten() {
            let origin = Origin { driver: self.context.number, connection, request };
            self.fail(origin, FailureReason::Overloaded);
        }
        has_others
    }

    /// Reserves room for as many of a client's postponed replies as fit, the oldest first.
    pub(super) fn reserve_postponed_replies(&mut self, at: usize) -> Vec<Repeat> {
        let mut repeats = Vec::new();
        while let Some(connection) = self.sockets.connections.get_mut(at) {
            let if_full = if connection.has_replies_on_their_way() {
                IfFull::AskLater
            } else {
                IfFull::Queue
            };
            let first = connection.in_flight_mut().and_then(|it| it.repeatable.reserve_first());
            let Some((request, reserved)) = first else { break };
            if !self.cover_usage(at, if_full) {
                let connection = self.sockets.connections.get_mut(at);
                if let Some(in_flight) = connection.and_then(|it| it.in_flight_mut()) {
                    in_flight.repeatable.postpone(request, reserved);
                }
                break;
            }
            repeats.push(Repeat { request, reserved });
        }
        repeats
    }

    pub(super) fn repeat_requests(&mut self, at: usize, repeats: Vec<Repeat>) {
        let connection = self.sockets.connections.id(at);
        for Repeat { request, reserved } in repeats {
            let origin = Origin { driver: self.context.number, connection, request };
            let buffers = &self.sockets.buffers;
            let expected = buffers.expect_reply(origin, Account::new(buffers).share(), reserved);
            let in_flight = self.sockets.connections.get_mut(at).and_then(|it| it.in_flight_mut());
            let Some(mut message) =
                in_flight.and_then(|it| it.repeatable.repeat(request, expected))
            else {
                return;
            };
            limit_reply(&mut message, reserved);
            match validate(request, message) {
                _ if self.stopping => self.fail(origin, FailureReason::Stopping),
                Ok(destination) => self.dispatch(origin, destination),
                Err(reason) => self.fail(origin, reason),
            }
        }
    }
}
