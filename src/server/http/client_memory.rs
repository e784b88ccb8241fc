//! An HTTP connection's part of the node's client buffers, and the check that it makes progress.
//!
//! Invariant: all memory of a connection is in one account, so that it never waits for itself. Not
//! here: what is reserved when (`body.rs`, `ask.rs`, `batch.rs`).

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ringdove_io::rt;
use ringdove_protocol::wire::FailureReason;

use crate::http::problem::Problem;
use crate::server::auth::access::Access;
use crate::server::memory::client_buffers::{
    Account, ClientBuffers, Progress, SMALL_CLIENT_BYTES, STALL_CHECK_INTERVAL, Share, Stall, Usage,
};

/// A body of up to this size needs no room of its own.
pub(super) const SMALL_BODY_BYTES: usize = 16 << 10;
/// The memory of an idle connection: its task, and hyper's buffers at their initial size.
const STATE_BYTES: usize = 24 << 10;
/// What TLS adds to that.
const TLS_BYTES: usize = 16 << 10;
/// The initial size of hyper's read buffer. It doubles whenever a read fills it.
pub(super) const READ_BUFFER_BYTES: usize = 8 << 10;

/// The memory of one connection.
pub(super) struct ClientMemory {
    pub(super) buffers: Arc<ClientBuffers>,
    account: Account,
    state_bytes: usize,
    /// The room of the shard's last reply, until the response to the client takes it over.
    reply: Mutex<Option<Share>>,
    /// The bytes that hyper has read and not handed on, and the most that there have been.
    unparsed: AtomicUsize,
    unparsed_peak: AtomicUsize,
    /// The bytes that have been read and written.
    transferred: AtomicU64,
    /// The part of them that has been written.
    written: AtomicU64,
    is_write_blocked: AtomicBool,
    is_body_awaited: AtomicBool,
}

/// Held while the node can do nothing before more of a body arrives.
pub(super) struct AwaitedBody<'a>(&'a ClientMemory);

impl Drop for AwaitedBody<'_> {
    fn drop(&mut self) {
        self.0.is_body_awaited.store(false, Ordering::Relaxed);
    }
}

/// The error for a request that has found no room.
pub(super) fn no_room() -> Problem {
    FailureReason::TooManyLargeBodies.into()
}

impl ClientMemory {
    pub(super) fn new(buffers: &Arc<ClientBuffers>, access: &Access) -> Self {
        // Only a connection without TLS has all rights.
        let has_tls = !matches!(access, Access::Unrestricted);
        let memory = ClientMemory {
            buffers: Arc::clone(buffers),
            account: Account::new(buffers),
            state_bytes: STATE_BYTES + if has_tls { TLS_BYTES } else { 0 },
            reply: Mutex::default(),
            unparsed: AtomicUsize::new(0),
            unparsed_peak: AtomicUsize::new(READ_BUFFER_BYTES - 1),
            transferred: AtomicU64::new(0),
            written: AtomicU64::new(0),
            is_write_blocked: AtomicBool::new(false),
            is_body_awaited: AtomicBool::new(false),
        };
        memory.set_fixed(memory.state_bytes);
        memory
    }

    fn set_fixed(&self, fixed: usize) {
        self.account.with_claim(|claim| claim.set(Usage { fixed, ..claim.usage() }));
    }

    /// A share of no bytes.
    pub(super) fn share(&self) -> Share {
        self.account.share()
    }

    /// Grows a share to `bytes`, and waits at most `timeout` for the room.
    pub(super) async fn grow(
        share: &mut Share,
        bytes: usize,
        timeout: Duration,
    ) -> Result<(), Problem> {
        if share.try_set(bytes) {
            return Ok(());
        }
        rt::timeout(timeout, Box::pin(share.grow(bytes))).await.map_err(|_| no_room())
    }

    /// Replaces the room of the shard's last reply.
    pub(super) fn replace_reply(&self, share: Option<Share>) -> Option<Share> {
        std::mem::replace(&mut self.reply.lock().unwrap_or_else(PoisonError::into_inner), share)
    }

    /// Returns the same bytes, which count until hyper has written them. They take over the room of
    /// the reply that they were made of.
    pub(super) fn counted(&self, bytes: Bytes, reply: Option<Share>) -> Bytes {
        if bytes.len() <= SMALL_BODY_BYTES {
            return bytes;
        }
        let mut share = reply.unwrap_or_else(|| self.share());
        share.set(bytes.len());
        share.attach_to(bytes)
    }

    /// Whether a response of this size may be sent, although no room was reserved for it.
    pub(super) fn may_send_unreserved(&self, bytes: usize) -> bool {
        bytes <= SMALL_CLIENT_BYTES || !self.buffers.is_overrun()
    }

    /// Notes a read from the socket. Returns `false` if the node has no memory for such a long head.
    pub(super) fn on_read(&self, bytes: usize) -> bool {
        self.transferred.fetch_add(bytes as u64, Ordering::Relaxed);
        let unparsed = self.unparsed.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if unparsed <= self.unparsed_peak.load(Ordering::Relaxed) {
            return true;
        }
        self.unparsed_peak.store(unparsed, Ordering::Relaxed);
        // The buffer keeps its size until the connection ends.
        self.set_fixed(self.state_bytes - READ_BUFFER_BYTES + 2 * unparsed.min(super::HEAD_BYTES));
        unparsed <= SMALL_BODY_BYTES || !self.buffers.is_overrun()
    }

    /// Notes that hyper has handed on a head, or a part of a body.
    pub(super) fn on_parsed(&self) {
        self.unparsed.store(0, Ordering::Relaxed);
    }

    /// Notes the result of a write to the socket.
    pub(super) fn on_write(&self, written: Poll<usize>) {
        self.is_write_blocked.store(written.is_pending(), Ordering::Relaxed);
        if let Poll::Ready(bytes) = written {
            self.transferred.fetch_add(bytes as u64, Ordering::Relaxed);
            self.written.fetch_add(bytes as u64, Ordering::Relaxed);
        }
    }

    pub(super) fn await_body(&self) -> AwaitedBody<'_> {
        self.is_body_awaited.store(true, Ordering::Relaxed);
        AwaitedBody(self)
    }

    /// Returns the client's memory once it has kept that from others without progress. It must be
    /// polled after the connection, in the same task, because nothing else wakes it.
    pub(super) async fn stalled(&self, is_congested: impl Fn() -> bool) -> usize {
        let mut stall = Stall::default();
        loop {
            poll_fn(|_| if self.is_awaited() { Poll::Ready(()) } else { Poll::Pending }).await;
            rt::sleep(STALL_CHECK_INTERVAL).await;
            if !self.is_awaited() || is_congested() {
                stall.reset();
                continue;
            }
            let now = Instant::now();
            let progress = Progress {
                transferred: self.transferred.load(Ordering::Relaxed),
                written: self.written.load(Ordering::Relaxed),
                has_unread_replies: self.is_write_blocked.load(Ordering::Relaxed),
            };
            let is_overdue = stall.is_overdue(progress, now);
            let Some(shortage) = self.buffers.shortage(now).filter(|_| is_overdue) else {
                continue;
            };
            let (held, is_needed) = self.account.with_claim(|claim| {
                // A request that waits for room is not polled while the client does not read, so it
                // would never collect that room.
                let held = claim.usage().variable;
                (held, claim.is_waiting() || held > 0 && shortage.needs(claim, 0))
            });
            if is_needed {
                return held;
            }
        }
    }

    /// Whether the node waits for the client to send or to read.
    fn is_awaited(&self) -> bool {
        self.is_write_blocked.load(Ordering::Relaxed)
            || self.is_body_awaited.load(Ordering::Relaxed)
    }
}
