//! Copies of a client's requests in flight, for those whose reply may have to wait for room.
//!
//! Not here: when a request is repeated (`large_replies.rs`).

use std::collections::BTreeMap;

use foldhash::HashMap;
use ringdove_protocol::wire::Request;

use crate::server::memory::client_buffers::{ExpectedReply, may_return_values};

/// The requests of one client that can be repeated if they had no effect.
#[derive(Debug, Default)]
pub(in crate::server) struct RepeatableRequests {
    requests: HashMap<u64, Box<Request>>,
    /// The sizes of the replies that were dropped, by the IDs of their requests.
    postponed: BTreeMap<u64, usize>,
    /// The repeated requests, each with the room for its reply.
    repeated: BTreeMap<u64, Repeated>,
    reserved_bytes: usize,
}

#[derive(Debug)]
struct Repeated {
    bytes: usize,
    expected: Option<ExpectedReply>,
}

impl RepeatableRequests {
    /// Keeps a copy of a request, unless its reply is never dropped.
    #[inline]
    pub(super) fn keep(&mut self, id: u64, request: &Request) {
        if may_return_values(request) {
            self.requests.insert(id, Box::new(request.clone()));
        }
    }

    /// Forgets a request that has been answered.
    #[inline]
    pub(super) fn end(&mut self, id: u64) {
        if !self.requests.is_empty() {
            self.requests.remove(&id);
            self.release(id);
        }
    }

    /// Notes that a reply of this size was dropped. Returns `false` if there is no copy of its request.
    pub(super) fn postpone(&mut self, id: u64, bytes: usize) -> bool {
        let is_kept = self.requests.contains_key(&id);
        if is_kept {
            self.release(id);
            self.postponed.insert(id, bytes);
        }
        is_kept
    }

    /// Whether any request waits for room for its reply.
    #[inline]
    pub(super) fn has_postponed(&self) -> bool {
        !self.postponed.is_empty()
    }

    /// Ends the wait of the postponed requests that meet a condition, and returns their IDs.
    pub(super) fn take_postponed_if(
        &mut self,
        is_taken: impl Fn(u64, &Request) -> bool,
    ) -> Vec<u64> {
        let postponed = self.postponed.keys().copied();
        let taken = Vec::from_iter(postponed.filter(|id| is_taken(*id, &self.requests[id])));
        taken.iter().for_each(|id| _ = self.postponed.remove(id));
        taken
    }

    /// Counts the reply of the first postponed request as reserved. Returns its ID and its size.
    pub(super) fn reserve_first(&mut self) -> Option<(u64, usize)> {
        let (id, bytes) = self.postponed.pop_first()?;
        self.repeated.insert(id, Repeated { bytes, expected: None });
        self.reserved_bytes += bytes;
        Some((id, bytes))
    }

    /// The request to send again, now that its reply is expected.
    pub(super) fn repeat(&mut self, id: u64, expected: ExpectedReply) -> Option<Request> {
        self.repeated.get_mut(&id)?.expected = Some(expected);
        self.requests.get(&id).map(|it| Request::clone(it))
    }

    /// Whether the reply to this request has room.
    pub(super) fn is_reserved(&self, id: u64) -> bool {
        self.repeated.contains_key(&id)
    }

    /// The room that is reserved for replies.
    #[inline]
    pub(super) fn reserved_bytes(&self) -> usize {
        self.reserved_bytes
    }

    /// The memory of the copies, apart from their keys and values.
    #[inline]
    pub(super) fn memory(&self) -> usize {
        self.requests.capacity() * size_of::<(u64, Box<Request>)>()
            + self.requests.len() * size_of::<Request>()
    }

    pub(super) fn shrink_to(&mut self, capacity: usize) {
        self.requests.shrink_to(capacity);
    }

    fn release(&mut self, id: u64) {
        self.reserved_bytes -= self.repeated.remove(&id).map_or(0, |it| it.bytes);
    }
}
