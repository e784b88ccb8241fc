//! The thread that preallocates a shard's log segments, so that no append waits for zero-filling,
//! and that removes old ones.
//!
//! This is not the syncer's thread, because filling a segment takes as long as many fsyncs. When a
//! segment cannot be created because the disk is full, the job is retried with exponential backoff.
//!
//! Invariant: one job is in flight at a time. Not here: when a segment is needed, and which
//! requests are refused while there is none (`storage`, `shard`).

use std::io;
use std::thread::JoinHandle;
use std::time::Duration;

use crossbeam_channel::{Sender, bounded};
use ringdove_core::storage::{SegmentJob, SegmentJobResult};

/// The pause after the first failure.
const RETRY_MIN: Duration = Duration::from_secs(1);
/// The longest pause. Each attempt on a full disk fills the remaining space and frees it again, so
/// attempts must not be too frequent.
const RETRY_MAX: Duration = Duration::from_secs(16);

/// The driver's handle to the worker thread.
#[derive(Debug)]
pub(in crate::server) struct SegmentWorker {
    jobs: Sender<SegmentJob>,
    thread: JoinHandle<()>,
    retry_at: Option<Duration>,
    failures: u32,
}

impl SegmentWorker {
    /// Starts a worker that passes the result of each job to `done`.
    pub(in crate::server) fn start(
        name: String,
        done: impl Fn(SegmentJobResult) + Send + 'static,
    ) -> io::Result<Self> {
        let (jobs, jobs_in) = bounded::<SegmentJob>(1);
        let work = move || jobs_in.into_iter().map(SegmentJob::run).for_each(done);
        let thread = std::thread::Builder::new()
            .name(name)
            .stack_size(super::pool::STACK_BYTES)
            .spawn(work)?;
        Ok(SegmentWorker { jobs, thread, retry_at: None, failures: 0 })
    }

    /// Whether a segment may be requested now.
    pub(in crate::server) fn ready(&mut self, now: Duration) -> bool {
        if self.retry_at.is_some_and(|at| at <= now) {
            self.retry_at = None;
        }
        self.retry_at.is_none()
    }

    /// The time of the next attempt after a failure.
    pub(in crate::server) fn next_deadline(&self) -> Option<Duration> {
        self.retry_at
    }

    /// Hands a job to the worker thread.
    pub(in crate::server) fn submit(&mut self, job: SegmentJob) {
        // This cannot fail: only one job exists at a time, and the thread lives as long as this
        // handle.
        if self.jobs.try_send(job).is_err() {
            log::error!("the thread that makes segments is gone");
        }
    }

    /// Cancels the backoff, because space may have become free.
    pub(in crate::server) fn try_now(&mut self) {
        self.retry_at = None;
    }

    /// Records that the last job succeeded.
    pub(in crate::server) fn succeeded(&mut self) {
        if std::mem::take(&mut self.failures) > 0 {
            log::info!("there is space on the disk again; writes resumed");
        }
    }

    /// Records that the last job failed. Returns the pause before the next attempt.
    pub(in crate::server) fn failed(&mut self, now: Duration) -> Duration {
        let wait = RETRY_MAX.min(RETRY_MIN * 2_u32.saturating_pow(self.failures));
        self.failures += 1;
        self.retry_at = Some(now + wait);
        wait
    }

    /// Records that the disk has too little free space. Checking that is cheap, so there is no
    /// backoff. Returns whether this is the first failure in a row.
    pub(in crate::server) fn found_no_room(&mut self, now: Duration) -> bool {
        self.retry_at = Some(now + RETRY_MIN);
        self.failures += 1;
        self.failures == 1
    }

    /// Stops the thread. Blocks while a job is running.
    pub(in crate::server) fn end(self) {
        drop(self.jobs);
        if self.thread.join().is_err() {
            log::error!("a thread that makes segments panicked");
        }
    }
}
