//! In-process requests: everything that a native client can ask for, without a connection.
//!
//! Async tasks, such as those of the HTTP front, use it to serve their callers. A request goes to
//! the shard of its key, or to the first driver, and the reply comes back to the task that sent it.
//!
//! Invariant: each request is answered once, at the latest when the node has stopped. A write that
//! ends in that way has an unknown outcome. Not here: routing (`state/local_dispatch.rs`),
//! and limits on callers.

use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringdove_core::shard::event::Origin;
use ringdove_protocol::wire::{Frame, Request, Response};

use super::inbox::{Completion, Mailbox};

/// How many requests may be in flight before callers stop pipelining theirs. It is far below the capacity
/// of a driver's inbox, and of the memory for requests on the smallest node.
#[cfg(feature = "http")]
const PIPELINED_REQUESTS_MAX: usize = 2_048;

/// The in-process requests that are in flight.
#[derive(Debug, Default)]
pub(in crate::server) struct LocalClient(Mutex<PendingRequests>);

#[derive(Debug, Default)]
struct PendingRequests {
    last: u64,
    waiting: HashMap<u64, async_channel::Sender<Response>>,
    /// Those of the requests that wait for a change.
    waits: HashSet<u64>,
    closed: bool,
}

/// The future reply to a request in flight. Dropping it ends a wait for a change.
#[derive(Debug)]
pub(in crate::server) struct PendingReply {
    answer: async_channel::Receiver<Response>,
    /// The driver at which the request waits for a change, if it does.
    waits_at: Option<(Mailbox, Origin)>,
}

impl Drop for PendingReply {
    fn drop(&mut self) {
        // The channel is closed once the request has been answered.
        if let Some((driver, origin)) = self.waits_at.take().filter(|_| !self.answer.is_closed()) {
            driver.complete(Completion::EndWaits([origin].into()));
        }
    }
}

impl PendingReply {
    /// Waits for the reply. If the call is cancelled, the next call still gets the reply.
    pub(in crate::server) async fn reply(&self) -> Result<Response, Stopped> {
        self.answer.recv().await.map_err(|_| Stopped)
    }

    /// Sends this reply's request, which waits for a change, to the driver of its origin.
    pub(in crate::server) fn send_wait(
        &mut self,
        drivers: &[Mailbox],
        origin: Origin,
        frame: Frame<Request>,
    ) {
        let driver = &drivers[usize::from(origin.driver)];
        driver.complete(Completion::Wait(origin, Box::new(frame)));
        self.waits_at = Some((driver.clone(), origin));
    }
}

/// The node stopped before it could answer. A write may or may not have happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::server) struct Stopped;

impl LocalClient {
    /// Registers a request, and returns its ID and its future reply. `None` if the node has
    /// stopped.
    pub(in crate::server) fn begin(&self) -> Option<(u64, PendingReply)> {
        let mut open = self.lock();
        if open.closed {
            return None;
        }
        open.last += 1;
        let (sender, answer) = async_channel::bounded(1);
        let request = open.last;
        open.waiting.insert(request, sender);
        Some((request, PendingReply { answer, waits_at: None }))
    }

    /// Hands a reply to the task that waits for it, if that task is still waiting.
    pub(in crate::server) fn answer(&self, request: u64, message: Response) {
        let mut open = self.lock();
        open.waits.remove(&request);
        if let Some(reply_to) = open.waiting.remove(&request) {
            let _ = reply_to.try_send(message);
        }
    }

    /// Records that a request waits for a change, and so takes no capacity.
    pub(in crate::server) fn note_wait(&self, request: u64) {
        self.lock().waits.insert(request);
    }

    /// How many more requests may be begun by callers that have one in flight already.
    #[cfg(feature = "http")]
    pub(in crate::server) fn room(&self) -> usize {
        let open = self.lock();
        (PIPELINED_REQUESTS_MAX + open.waits.len()).saturating_sub(open.waiting.len())
    }

    /// Whether any request is in flight.
    pub(in crate::server) fn is_busy(&self) -> bool {
        !self.lock().waiting.is_empty()
    }

    /// Fails all requests with [`Stopped`], because no driver will answer any more.
    pub(in crate::server) fn close(&self) {
        let mut open = self.lock();
        open.closed = true;
        open.waiting.clear();
    }

    fn lock(&self) -> MutexGuard<'_, PendingRequests> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
