//! Decides when a client is disconnected because it holds room without using it.
//!
//! Invariant: that happens only while another client waits for room, and only for the time in which
//! the node was waiting for the client.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use super::{Claim, ClientBuffers, SMALL_CLIENT_BYTES};
use crate::server::network::listen::canonical;

/// How often the progress of clients that hold room is checked.
pub(in crate::server) const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a client may hold room without sending while others wait.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for reading. The node sees reading only when the client's TCP window opens, and with
/// Linux's initial receive buffer that takes up to 130 KB.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// A receive buffer grows as its client reads, up to 32 MiB. The window then opens when a sixteenth of
/// it is free, and in steps of at least 450 KB.
const GROWN_READ_TIMEOUTS: RangeInclusive<Duration> =
    Duration::from_secs(15)..=Duration::from_secs(64);
/// A buffer is no larger than what was written to it. Each this many bytes give the client a second.
const WRITTEN_BYTES_PER_SECOND: u64 = 16 * (32 << 10);
/// What the kernels take for a client that has never read: Linux's largest send buffer, and the
/// initial receive buffer.
const UNREAD_BYTES_MAX: u64 = 9 << 19;
/// The bytes that a client must send or read within its timeout.
const PROGRESS_BYTES: u64 = 4 << 10;
/// A shorter wait is normal in a burst, and no reason to disconnect anyone.
const HARMLESS_WAIT: Duration = Duration::from_secs(1);

/// What the waiting clients lack.
#[derive(Debug, Clone, Copy)]
pub(in crate::server) struct Shortage {
    /// Whether one of them has waited for long.
    is_lasting: bool,
    /// Whether small clients hold enough to matter.
    includes_small: bool,
}

/// What a client has done so far, at a moment when the node waits for it.
#[derive(Debug, Clone, Copy)]
pub(in crate::server) struct Progress {
    /// The bytes that the node has read from its socket and written to it.
    pub(in crate::server) transferred: u64,
    /// The part of them that the node has written.
    pub(in crate::server) written: u64,
    /// Whether the node waits for it to read, and not only to send.
    pub(in crate::server) has_unread_replies: bool,
}

/// How long a client has made no progress.
#[derive(Debug, Default)]
pub(in crate::server) struct Stall {
    since: Option<Instant>,
    /// The bytes that the client had sent and read by then.
    transferred: u64,
}

impl ClientBuffers {
    /// `None` if no client waits for room.
    pub(in crate::server) fn shortage(&self, now: Instant) -> Option<Shortage> {
        let state = self.lock();
        let firsts = [state.small_queue.first_key_value(), state.large_queue.first_key_value()];
        let since = firsts.into_iter().flatten().map(|(_, it)| it.since).min()?;
        Some(Shortage {
            is_lasting: now.saturating_duration_since(since) >= HARMLESS_WAIT,
            includes_small: state.small > state.small_pool() / 2,
        })
    }
}

impl Shortage {
    /// Whether the waiting clients need what this one holds. `shared` are the bytes that it holds
    /// together with others.
    pub(in crate::server) fn needs(self, claim: &Claim, shared: usize) -> bool {
        let is_large = claim.usage().variable > SMALL_CLIENT_BYTES || shared > 0;
        self.is_lasting && (is_large || self.includes_small || claim.has_overdraft())
    }
}

impl Progress {
    fn timeout(self) -> Duration {
        match self.has_unread_replies {
            false => SEND_TIMEOUT,
            true if self.written <= UNREAD_BYTES_MAX => READ_TIMEOUT,
            true => Duration::from_secs(self.written / WRITTEN_BYTES_PER_SECOND)
                .clamp(*GROWN_READ_TIMEOUTS.start(), *GROWN_READ_TIMEOUTS.end()),
        }
    }
}

impl Stall {
    /// Notes that the node waits for the client. Returns whether it has been stalled for too long.
    pub(in crate::server) fn is_overdue(&mut self, progress: Progress, now: Instant) -> bool {
        let transferred = progress.transferred;
        if self.since.is_none() || transferred - self.transferred >= PROGRESS_BYTES {
            *self = Stall { since: Some(now), transferred };
        }
        self.since.is_some_and(|since| now.duration_since(since) >= progress.timeout())
    }

    /// Notes that the node does not wait for the client, or that the client holds nothing.
    pub(in crate::server) fn reset(&mut self) {
        self.since = None;
    }

    /// Logs that a stalled client is disconnected.
    pub(in crate::server) fn warn(peer: Option<SocketAddr>, held: usize) {
        let peer =
            peer.map_or_else(|| "an unknown address".to_owned(), |it| canonical(it).to_string());
        log::warn!(
            "the client at {peer} is disconnected, because it holds {held} bytes of unfinished \
             requests and unread answers, and has made too little progress while other \
             clients wait for that memory; it should send each request without a pause and read its \
             answers sooner, or else give the node more memory"
        );
    }
}
