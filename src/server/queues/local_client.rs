//! Requests from inside the node: what a client of the native protocol can ask for, without a connection.
//!
//! The parts of the node that wait use it to serve their own callers. A request goes to the shard of its key, or to the
//! first driver, and the answer comes back to the task that asked.
//!
//! Invariant: each request is answered once, at the latest when the node has stopped. A write whose answer is lost then
//! has an unknown outcome. Not here: where requests go (`asking`), and how callers are
//! limited.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::wire::Response;

/// The connection number that marks requests from the desk; no real connection has it.
pub(in crate::server) const LOCAL_CONNECTION: u64 = u64::MAX - 1;

/// The requests from inside the node that are under way.
#[derive(Debug, Default)]
pub(in crate::server) struct LocalClient(Mutex<PendingRequests>);

#[derive(Debug, Default)]
struct PendingRequests {
    last: u64,
    waiting: HashMap<u64, async_channel::Sender<Response>>,
    closed: bool,
}

/// A request under way.
#[derive(Debug)]
pub(in crate::server) struct PendingReply(async_channel::Receiver<Response>);

impl PendingReply {
    /// Waits for the reply. A call that is given up loses nothing; the next one gets the reply.
    pub(in crate::server) async fn reply(&self) -> Result<Response, Stopped> {
        self.0.recv().await.map_err(|_| Stopped)
    }
}

/// The node stopped before it could answer: a write may have happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::server) struct Stopped;

impl LocalClient {
    /// Opens a request: its number, and its reply once there is one. `None` when the node has stopped.
    pub(in crate::server) fn begin(&self) -> Option<(u64, PendingReply)> {
        let mut open = self.lock();
        if open.closed {
            return None;
        }
        open.last += 1;
        let (sender, answer) = async_channel::bounded(1);
        let request = open.last;
        open.waiting.insert(request, sender);
        Some((request, PendingReply(answer)))
    }

    /// Hands an answer to the task that waits for it, if it still does.
    pub(in crate::server) fn answer(&self, request: u64, message: Response) {
        if let Some(reply_to) = self.lock().waiting.remove(&request) {
            let _ = reply_to.try_send(message);
        }
    }

    /// Whether any request is under way.
    pub(in crate::server) fn is_busy(&self) -> bool {
        !self.lock().waiting.is_empty()
    }

    /// Ends all requests, because no driver will answer any more.
    pub(in crate::server) fn close(&self) {
        let mut open = self.lock();
        open.closed = true;
        open.waiting.clear();
    }

    fn lock(&self) -> MutexGuard<'_, PendingRequests> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
