//! Room for large replies, whose size is known only when a shard has answered.
//!
//! The shard's driver admits a reply before it passes it to another thread. If there is no room and
//! the request had no effect, the reply is dropped. The front then reserves the size that it now
//! knows, and repeats the request. So small reads reserve nothing, and waiting reads hold nothing.
//!
//! The reply to a write cannot be dropped. So a write says how much room it has, and its coordinator
//! refuses it beforehand if that is too little. The front then goes on in the same way.
//!
//! Invariant: each entry of the table is removed, by the receiver of its reply or by its
//! [`ExpectedReply`].

use std::collections::HashMap;
use std::sync::{Arc, MutexGuard, PoisonError};

use ringdove_core::shard::event::{Origin, ReservedConnection};
use ringdove_protocol::wire::{CommandResult, Commands, FailureReason, Request, Response};

use super::{Account, ClientBuffers, Share};

/// A reply of more bytes than this needs room before it leaves the shard's driver.
pub(in crate::server) const LARGE_REPLY_BYTES: usize = 16 << 10;

/// The most bytes that a write returns without a reservation. All clients together may take that much.
const UNRESERVED_REPLY_BYTES: usize = 32 << 10;

pub(super) type Table = HashMap<Origin, ReplyRoom>;

/// The room of one reply.
#[derive(Debug)]
pub(in crate::server) struct ReplyRoom {
    /// Counts the reply on its way.
    pub(in crate::server) share: Share,
    /// The room that its client has reserved elsewhere.
    reserved: usize,
    /// The size of the reply, if it was dropped for lack of room.
    pub(in crate::server) dropped: Option<usize>,
}

/// Keeps the room for a reply until the reply has arrived, or is no longer wanted.
#[derive(Debug)]
pub(in crate::server) struct ExpectedReply {
    buffers: Arc<ClientBuffers>,
    origin: Origin,
}

/// Whether the reply to a request may be dropped, so that the front must keep a copy of the request.
#[inline]
pub(in crate::server) fn may_return_values(request: &Request) -> bool {
    match request {
        Request::Get(_) | Request::Operation(_) => true,
        Request::Put(_) | Request::Question(_) | Request::Cluster(_) => false,
    }
}

/// Tells the coordinator of a write how much it may return, if `reserved` bytes of room await its reply.
#[inline]
pub(in crate::server) fn limit_reply(request: &mut Request, reserved: usize) {
    let operation = match request {
        Request::Operation(operation) => operation,
        Request::Put(_) | Request::Get(_) | Request::Question(_) | Request::Cluster(_) => return,
    };
    let writes = operation.commands().is_some_and(Commands::writes);
    // The next element of a list may be a little larger than the one that was measured.
    let bytes = UNRESERVED_REPLY_BYTES.max(2 * reserved);
    operation.reply_bytes_max = u32::try_from(bytes).ok().filter(|_| writes);
}

/// The room that a write needs before it is repeated, if it was refused for the size of its reply.
#[inline]
pub(in crate::server) fn needed_room(reply: &Response) -> Option<usize> {
    match reply {
        Response::Failure(FailureReason::ReplyNeedsRoom { bytes, .. }) => Some(*bytes as usize),
        _ => None,
    }
}

/// The bytes of the values in a reply whose request had no effect. It is 0 for any other reply.
#[inline]
pub(in crate::server) fn repeatable_bytes(reply: &Response) -> usize {
    match reply {
        Response::GetReply(got) => got.values.iter().map(|(_, value)| value.bytes.len()).sum(),
        Response::Results(answer) if !answer.wrote => {
            answer.results.iter().map(CommandResult::size).sum()
        }
        Response::Watched(watched) => {
            watched.changed.iter().flat_map(|it| &it.values).map(|it| it.bytes.len()).sum()
        }
        _ => 0,
    }
}

/// In-process requests are numbered for the whole node, and their senders do not know the driver.
fn key_of(origin: Origin) -> Origin {
    let is_local = origin.connection == ReservedConnection::Local.id();
    Origin { driver: if is_local { 0 } else { origin.driver }, ..origin }
}

impl ClientBuffers {
    /// Announces a request. Its reply will count in `share`, unless it is within `reserved`.
    pub(in crate::server) fn expect_reply(
        self: &Arc<Self>,
        origin: Origin,
        share: Share,
        reserved: usize,
    ) -> ExpectedReply {
        let origin = key_of(origin);
        self.replies().insert(origin, ReplyRoom { share, reserved, dropped: None });
        ExpectedReply { buffers: Arc::clone(self), origin }
    }

    /// Takes room for a large reply, or records that it must be dropped. Returns whether it has room.
    pub(in crate::server) fn admit_reply(self: &Arc<Self>, origin: Origin, bytes: usize) -> bool {
        let mut replies = self.replies();
        let origin = key_of(origin);
        // Only a driver removes an entry that nobody has announced.
        if ReservedConnection::includes(origin.connection) && !replies.contains_key(&origin) {
            return true;
        }
        let unannounced =
            || ReplyRoom { share: Account::new(self).share(), reserved: 0, dropped: None };
        let entry = replies.entry(origin).or_insert_with(unannounced);
        let has_room =
            bytes <= entry.reserved.max(entry.share.bytes()) || entry.share.try_set(bytes);
        entry.dropped = (!has_room).then_some(bytes);
        has_room
    }

    /// Takes the room of a reply that has arrived.
    pub(in crate::server) fn take_reply_room(&self, origin: Origin) -> Option<ReplyRoom> {
        self.replies().remove(&key_of(origin))
    }

    fn replies(&self) -> MutexGuard<'_, Table> {
        self.replies.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ExpectedReply {
    /// Takes the room of the reply, which has arrived.
    pub(in crate::server) fn take(&self) -> Option<ReplyRoom> {
        self.buffers.take_reply_room(self.origin)
    }
}

impl Drop for ExpectedReply {
    fn drop(&mut self) {
        self.take();
    }
}
