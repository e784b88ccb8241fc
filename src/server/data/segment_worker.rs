//! The thread that makes a shard's segments ahead of need, so that no append waits for zeros, and removes old ones.
//!
//! This is not the syncer's thread, because filling a segment takes as long as many syncs. When a segment cannot be
//! made because the disk is full, the thread retries at growing intervals until it works.
//!
//! Invariant: one change is under way at a time. Not here: when a segment is needed, and which requests are refused
//! while there is none (`storage`, `shard`).

use std::io;
use std::thread::JoinHandle;
use std::time::Duration;

use crossbeam_channel::{Sender, bounded};

use crate::storage::{MakeHandle, SegmentJob, SegmentJobResult};

/// The pause after the first failure.
const RETRY_MIN: Duration = Duration::from_secs(1);
/// Each try on a full disk writes to the remaining space and frees it again, so tries must not be too frequent.
const RETRY_MAX: Duration = Duration::from_secs(16);

/// The driver's end of a maker.
#[derive(Debug)]
pub(in crate::server) struct SegmentWorker<M> {
    jobs: Sender<SegmentJob<M>>,
    thread: JoinHandle<()>,
    retry_at: Option<Duration>,
    failures: u32,
}

impl<M: MakeHandle> SegmentWorker<M> {
    /// Starts a maker that passes the outcome for each segment to `done`.
    pub(in crate::server) fn start(
        name: String,
        done: impl Fn(SegmentJobResult) + Send + 'static,
    ) -> io::Result<Self> {
        let (jobs, jobs_in) = bounded::<SegmentJob<M>>(1);
        let work = move || jobs_in.into_iter().map(SegmentJob::run).for_each(done);
        let thread = std::thread::Builder::new().name(name).spawn(work)?;
        Ok(SegmentWorker { jobs, thread, retry_at: None, failures: 0 })
    }

    /// Whether a segment may be requested now.
    pub(in crate::server) fn ready(&mut self, now: Duration) -> bool {
        if self.retry_at.is_some_and(|at| at <= now) {
            self.retry_at = None;
        }
        self.retry_at.is_none()
    }

    /// The time of the next try after a failure.
    pub(in crate::server) fn next_deadline(&self) -> Option<Duration> {
        self.retry_at
    }

    /// Has a segment made.
    pub(in crate::server) fn submit(&mut self, job: SegmentJob<M>) {
        // Only one job exists at a time, so there is room; and the thread lives as long as this handle.
        if self.jobs.try_send(job).is_err() {
            log::error!("the thread that makes segments is gone");
        }
    }

    /// There may be room again: the next try need not wait.
    pub(in crate::server) fn try_now(&mut self) {
        self.retry_at = None;
    }

    /// The last one was made.
    pub(in crate::server) fn succeeded(&mut self) {
        if std::mem::take(&mut self.failures) > 0 {
            log::info!("there is space on the disk again; writes resumed");
        }
    }

    /// The last one could not be made. Returns the pause before the next try.
    pub(in crate::server) fn failed(&mut self, now: Duration) -> Duration {
        let wait = RETRY_MAX.min(RETRY_MIN * 2_u32.saturating_pow(self.failures));
        self.failures += 1;
        self.retry_at = Some(now + wait);
        wait
    }

    /// There is too little room. A look costs next to nothing, so the pause before the next one stays short. Returns whether
    /// this is news.
    pub(in crate::server) fn found_no_room(&mut self, now: Duration) -> bool {
        self.retry_at = Some(now + RETRY_MIN);
        self.failures += 1;
        self.failures == 1
    }

    /// Ends the thread. Blocks while a segment is being made.
    pub(in crate::server) fn end(self) {
        drop(self.jobs);
        if self.thread.join().is_err() {
            log::error!("a thread that makes segments panicked");
        }
    }
}
