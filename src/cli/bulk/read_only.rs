//! Writes that a node refuses because its disk is full or has failed.
//!
//! The first refusal is reported at once. A refused line is retried until the command's timeout,
//! and then the whole load stops, because every later line would be refused, too. Not here: sending
//! (`request`), and the lines that are left over (`remainder`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ringdove_client::RequestError;
use ringdove_protocol::wire::{FailureCode, FailureReason};

use crate::cli::words::format_duration;

/// Why a node is read-only.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadOnly {
    /// The disk is full. The node takes writes again once there is space.
    Full,
    /// The memory for keys is full. The node takes no new keys until some is free.
    KeysFull,
    /// The disk has failed. The node takes writes again after a restart.
    Failed,
}

impl ReadOnly {
    /// Why the node is read-only; `None` if the error has another cause.
    pub(super) fn of(error: &RequestError) -> Option<Self> {
        let RequestError::Refused(reason) = error else { return None };
        match reason.code() {
            FailureCode::DiskFull if matches!(reason, FailureReason::KeyMemoryFull { .. }) => {
                Some(ReadOnly::KeysFull)
            }
            FailureCode::DiskFull => Some(ReadOnly::Full),
            FailureCode::ReadOnly => Some(ReadOnly::Failed),
            FailureCode::Refused
            | FailureCode::BadContext
            | FailureCode::TooManySiblings
            | FailureCode::NotYet
            | FailureCode::LevelNotMet
            | FailureCode::Overloaded
            | FailureCode::NotReady
            | FailureCode::Damaged => None,
        }
    }
}

/// The handling of such refusals, which all workers share.
#[derive(Debug, Clone)]
pub(super) struct Refusals {
    retry_for: Duration,
    reported: Arc<AtomicBool>,
}

impl Refusals {
    /// A refused line is retried for `retry_for` before the load stops.
    pub(super) fn new(retry_for: Duration) -> Self {
        Refusals { retry_for, reported: Arc::default() }
    }

    /// The note to print for the first refusal; `None` for later ones.
    pub(super) fn first(&self, why: ReadOnly) -> Option<String> {
        if self.reported.swap(true, Ordering::Relaxed) {
            return None;
        }
        let retry_for = format_duration(self.retry_for);
        Some(match why {
            ReadOnly::Full => format!(
                "the node refuses writes because its disk is full. The load stops unless there is space \
                 within {retry_for}. `ringdove doctor` names the node."
            ),
            ReadOnly::KeysFull => format!(
                "the node takes no new keys because they fill its memory for keys. The load stops unless there \
                 is room within {retry_for}. `ringdove doctor` names the node."
            ),
            ReadOnly::Failed => {
                "the node refuses writes until a restart because its disk failed. The load stops. \
                 `ringdove doctor` names the node."
                    .to_owned()
            }
        })
    }

    /// Whether to retry a line that was first refused at `since`.
    pub(super) fn should_retry(&self, why: ReadOnly, since: Instant) -> bool {
        why != ReadOnly::Failed && since.elapsed() < self.retry_for
    }
}
