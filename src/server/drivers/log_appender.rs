//! The part of a driver that maintains its shard's log. It appends once per round, hands batches to
//! the syncer, updates the restore-detection file, reports the disk's state, and schedules the
//! creation and removal of segments.
//!
//! An append that finds no space stays staged and is retried every second. Meanwhile the shard
//! refuses writes and serves reads.
//!
//! Invariant: data that is reported as synced is durable. The modes that do not wait for fsync
//! report appended data with a separate event. Not here: the threads that wait for the disk
//! (`data/syncer.rs`, `data/segment_worker.rs`), and the requests that do (`shard`).

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ringdove_core::shard::Shard;
use ringdove_core::shard::event::Event;
use ringdove_core::storage::{Batch, LogEnd, SegmentJobResult};
use ringdove_protocol::wire::gossip::DiskState;

use super::append_deferral::AppendDeferral;
use crate::server::data::segment_worker::SegmentWorker;
use crate::server::data::syncer::{Observers, SyncMode, Syncer};
use crate::server::data::watchdog::DiskOperation;
use crate::server::queues::inbox::Completion;
use crate::server::state::driver_context::DriverContext;

/// The pause before an append that found no space is retried.
const APPEND_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The driver's work on its shard's log.
pub(in crate::server) struct LogAppender {
    context: DriverContext,
    syncer: Syncer,
    segment_worker: SegmentWorker,
    /// The end of the log as recorded in the restore-detection file.
    recorded_end: Option<LogEnd>,
    /// When to retry an append that found no space.
    retry_at: Option<Duration>,
    /// The disk state that was last reported to the control thread.
    reported_disk: DiskState,
    /// The wait of staged data for their segment, which is as long as a disk operation to the watchdog.
    segment_wait: Option<DiskOperation>,
    /// The last batch that the syncer was given.
    submitted: Batch,
    deferral: AppendDeferral,
    /// The wait of deferred data, first for their append and then for their fsync. To the watchdog it is one
    /// disk operation, so that deferring does not hide a slow disk.
    deferred_append: Option<DiskOperation>,
    deferred_fsync: Option<DiskOperation>,
}

impl LogAppender {
    /// Starts the syncer and the segment worker for a log that ends at `end`.
    pub(in crate::server) fn start(context: DriverContext, end: LogEnd) -> io::Result<Self> {
        let number = context.number;
        let mailbox = context.drivers[usize::from(number)].clone();
        let position = Arc::clone(&context.synced_position);
        let done = move |synced: Result<Batch, String>| match synced {
            Ok(upto) => {
                position.store(upto.0, Ordering::Release);
                mailbox.complete(Completion::Synced(upto));
            }
            Err(why) => {
                // If the driver is already stopping, only this log message reports the failure.
                log::error!(
                    "shard {number}: sync failed: {why}; writes since the last sync may be lost"
                );
                mailbox.complete(Completion::SyncFailed(why));
            }
        };
        let observers = Observers {
            counters: Arc::clone(&context.counters),
            progress: Arc::clone(&context.progress),
        };
        let syncer = Syncer::start(format!("sync-{number}"), context.sync, observers, done)?;
        let mailbox = context.drivers[usize::from(number)].clone();
        let done = move |made| mailbox.complete(Completion::Segment(made));
        let segment_worker = SegmentWorker::start(format!("segments-{number}"), done)?;
        let (recorded_end, reported_disk) = (Some(end), DiskState::Fine);
        Ok(LogAppender {
            context,
            syncer,
            segment_worker,
            recorded_end,
            retry_at: None,
            reported_disk,
            segment_wait: None,
            submitted: Batch(0),
            deferral: AppendDeferral::default(),
            deferred_append: None,
            deferred_fsync: None,
        })
    }

    /// Stops both threads. With `sync`, everything appended is made durable first.
    pub(in crate::server) fn end(self, sync: bool) {
        if sync {
            self.syncer.finish();
        } else {
            self.syncer.abandon();
        }
        self.segment_worker.end();
    }

    /// The time of the next retry, of an append or of a segment job.
    pub(in crate::server) fn next_deadline(&self) -> Option<Duration> {
        self.segment_worker.next_deadline().into_iter().chain(self.retry_at).min()
    }

    /// How long an acknowledgement waits for one fsync.
    pub(in crate::server) fn fsync_delay(&self) -> Duration {
        match self.context.sync {
            SyncMode::Always => self.syncer.mean_time(),
            SyncMode::Interval(_) | SyncMode::Os => Duration::ZERO,
        }
    }

    /// Whether staged data may be appended now, or must wait for the next retry or for an fsync.
    pub(in crate::server) fn may_append(&mut self, shard: &Shard, now: Duration) -> bool {
        let is_poisoned = shard.store().poisoned().is_some();
        // In the other modes an acknowledgement waits only for the append.
        let is_syncing = self.context.sync == SyncMode::Always
            && self.context.synced_position.load(Ordering::Acquire) < self.submitted.0
            && !is_poisoned;
        if is_poisoned {
            self.deferred_append = None;
        }
        if !is_syncing {
            self.deferred_fsync = self.deferred_append.take();
        }
        let is_deferred = is_syncing && shard.store().unwritten() && self.deferral.defers(now);
        if is_deferred && self.deferred_append.is_none() {
            self.deferred_append = Some(self.context.progress.begin_operation());
        }
        !is_deferred && self.retry_at.is_none_or(|at| at <= now)
    }

    /// Appends the staged batch, and hands it to the syncer. The caller must pass the returned
    /// event to the shard, which may stage more data.
    pub(in crate::server) fn append(&mut self, shard: &mut Shard) -> Option<Event> {
        let began = shard.store().unwritten().then(|| self.context.clock.now().elapsed);
        let _operation = began.map(|_| self.context.progress.begin_operation());
        match shard.flush() {
            Ok(None) => None,
            Ok(Some(job)) => {
                self.context.counters.appends.increment();
                if let Some(began) = began {
                    self.deferral.on_appended(began, self.context.clock.now().elapsed);
                }
                let upto = job.upto;
                self.submitted = upto;
                self.syncer.submit(job);
                (self.context.sync != SyncMode::Always).then_some(Event::Appended(upto))
            }
            Err(error) => {
                log::error!("shard {}: {error}; it is read-only now", self.context.number);
                Some(Event::SyncFailed(error.to_string()))
            }
        }
    }

    /// Logs when an append finds no space in an existing segment and when writing works again, and
    /// schedules the retry.
    pub(in crate::server) fn log_space_change(&mut self, shard: &Shard, now: Duration) {
        let number = self.context.number;
        let stuck = shard.store().append_blocked();
        match (stuck, self.retry_at) {
            (Some(why), None) => log::error!(
                "shard {number}: cannot write to the log: {why}; this node refuses writes, and tries again every second"
            ),
            (None, Some(_)) => {
                log::info!("shard {number}: the log can be written again; writes resumed")
            }
            (Some(_), Some(_)) | (None, None) => {}
        }
        self.retry_at = stuck.map(|_| now + APPEND_RETRY_DELAY);
    }

    /// Lets the watchdog see for how long staged data have waited for their segment.
    pub(in crate::server) fn watch_segment_wait(&mut self, shard: &Shard) {
        if !shard.store().awaits_segment() {
            self.segment_wait = None;
        } else if self.segment_wait.is_none() {
            self.segment_wait = Some(self.context.progress.begin_operation());
        }
    }

    /// Requests an immediate fsync if something other than an acknowledgement waits for durability.
    /// The configured fsync interval is meant only for acknowledgements.
    pub(in crate::server) fn request_urgent_fsync(&mut self, shard: &Shard) {
        if self.context.sync != SyncMode::Always && shard.waits_for_disk() {
            self.syncer.sync_now();
        }
    }

    /// Writes the end of the log to the restore-detection file, before any output of this round
    /// leaves.
    ///
    /// So every dot that another node may know is in the log, or the file says that it may be
    /// missing. An error stops the driver, so that nothing leaves.
    pub(in crate::server) fn record_log_end(&mut self, shard: &Shard) -> io::Result<()> {
        let store = shard.store();
        // While staged data could not be written, dots may leave that are not in the log. No end is
        // recorded then, so the next start draws a new actor ID.
        let whole = !store.unwritten() && store.poisoned().is_none();
        let end = whole.then(|| store.end());
        if let Some(restore_file) = &self.context.restore_file
            && end != self.recorded_end
        {
            let failed =
                |error| io::Error::other(format!("{}: {error}", restore_file.path().display()));
            restore_file.record_log_end(self.context.number, end).map_err(failed)?;
            self.recorded_end = end;
        }
        Ok(())
    }

    /// Tells the control thread when the disk stops accepting writes, and when it accepts them
    /// again.
    pub(in crate::server) fn report_disk_state(&mut self, shard: &Shard) {
        let store = shard.store();
        // Report early: at this point deletes still fit into the reserve and small values before
        // it, but soon neither will.
        let small = 2 * store.reserve();
        let disk = if store.poisoned().is_some() {
            DiskState::Failed
        } else if store.low_space().is_some() || store.no_room_for(small).is_some() {
            DiskState::Full
        } else {
            DiskState::Fine
        };
        if disk != self.reported_disk {
            self.reported_disk = disk;
            self.context.control.disk_state_changed(self.context.number, disk);
        }
    }

    /// Whether the disk accepts writes.
    #[cfg(feature = "http")]
    pub(in crate::server) fn disk(&self) -> DiskState {
        self.reported_disk
    }

    /// Submits a job to create the next segment or to remove old ones, if one is due.
    pub(in crate::server) fn schedule_segment_work(&mut self, shard: &mut Shard, now: Duration) {
        let store = shard.store_mut();
        // Compaction jobs ignore the backoff, because removing segments frees the space that the
        // other jobs wait for.
        let job = if self.segment_worker.ready(now) {
            store.segment_job()
        } else {
            store.compaction_job()
        };
        if let Some(job) = job {
            self.segment_worker.submit(job);
        }
    }

    pub(in crate::server) fn on_segment(
        &mut self,
        shard: &mut Shard,
        made: SegmentJobResult,
        now: Duration,
    ) {
        match &made.result {
            _ if made.checks_headroom() => {}
            Ok(()) if made.makes() && shard.store().low_space().is_none() => {
                self.segment_worker.succeeded()
            }
            Ok(()) if made.checks_space() => self.segment_worker.succeeded(),
            Ok(()) => self.segment_worker.try_now(),
            Err(error) if made.removes() => {
                let (number, pause) = (self.context.number, self.segment_worker.failed(now));
                log::error!(
                    "shard {number}: cannot remove old segments of the log: {error}; they take up space; next try in {pause:?}"
                );
            }
            Err(error) if made.checks_space() => {
                if self.segment_worker.found_no_room(now) {
                    log::error!(
                        "shard {}: the disk is nearly full: {error}; this node takes deletes and no new values until \
                         there is space",
                        self.context.number
                    );
                }
            }
            Err(error) if !made.makes() => {
                log::warn!("shard {}: cannot {}: {error}", self.context.number, made.purpose());
            }
            Err(error) => {
                let (number, pause) = (self.context.number, self.segment_worker.failed(now));
                log::error!(
                    "shard {number}: cannot make the log's next segment: {error}; once the last one is full, this \
                     node refuses writes; next try in {pause:?}"
                );
            }
        }
        // Under a heavy load some data may always be waiting, but not the same.
        self.segment_wait = None;
        shard.store_mut().on_segment(made);
    }
}
