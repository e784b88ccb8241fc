//! Counts the log lines that the `ringdove` command could not write. The count belongs to the
//! process, as its logger does.

use std::sync::atomic::{AtomicU64, Ordering};

static DROPPED: AtomicU64 = AtomicU64::new(0);

/// Adds to the count.
#[cfg(feature = "cli")]
pub(crate) fn count_dropped_log_lines(lines: u64) {
    DROPPED.fetch_add(lines, Ordering::Relaxed);
}

/// The lines that were dropped since the process started.
#[cfg(feature = "http")]
pub(in crate::server) fn dropped_log_lines() -> u64 {
    DROPPED.load(Ordering::Relaxed)
}
