//! The part of a driver that looks after its shard's log: it appends once a round, has the data synced, updates the
//! restore-detection file, reports the disk's state to the node, and has segments made and removed.
//!
//! An append without room stays staged and is retried every second; the shard refuses writes and serves reads.
//!
//! Invariant: data that are reported as synced are on the disk; sync modes that do not wait for the disk report appended data
//! as appended. Not here: the threads that wait for the disk (`syncer.rs`, `maker.rs`), and requests that do (`shard`).

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::server::data::segment_worker::SegmentWorker;
use crate::server::data::syncer::{SyncMode, Syncer};
use crate::server::queues::inbox::Completion;
use crate::server::state::driver_context::DriverContext;
use crate::shard::Shard;
use crate::shard::event::Event;
use crate::storage::{Batch, Disk, LogEnd, SegmentJobResult};
use crate::wire::gossip::DiskState;

/// The pause between two key files while the log grows: many segments are overwritten and removed before a start needs
/// theirs.
const KEY_FILE_INTERVAL: Duration = Duration::from_secs(2);
/// The pause before an append that found no room is retried.
const APPEND_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The driver's work on its shard's log.
pub(in crate::server) struct LogAppender<D: Disk> {
    context: DriverContext,
    syncer: Syncer<D::Sync>,
    segment_worker: SegmentWorker<D::Make>,
    /// The end of the log as the restore-detection file has it.
    recorded_end: Option<LogEnd>,
    /// The time of the next try to append staged data for which there was no room.
    retry_at: Option<Duration>,
    /// The last disk state that the node was told.
    reported_disk: DiskState,
    /// When the next key file may be written, ...
    next_key_file_at: Duration,
    /// ... unless the log still ends where it ended at the last one.
    key_file_end: Option<LogEnd>,
}

impl<D: Disk> LogAppender<D> {
    /// Starts the syncer and the maker of segments for a log that ends here.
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
                // If the driver is already ending, only this log message reports the failure.
                log::error!(
                    "shard {number}: sync failed: {why}; writes since the last sync may be lost"
                );
                mailbox.complete(Completion::SyncFailed(why));
            }
        };
        let counters = Arc::clone(&context.counters);
        let syncer = Syncer::start(format!("sync-{number}"), context.sync, counters, done)?;
        let mailbox = context.drivers[usize::from(number)].clone();
        let done = move |made| mailbox.complete(Completion::Segment(made));
        let segment_worker = SegmentWorker::start(format!("segments-{number}"), done)?;
        let (recorded_end, reported_disk) = (Some(end), DiskState::Fine);
        let (retry_at, next_key_file_at, key_file_end) = (None, Duration::ZERO, None);
        Ok(LogAppender {
            context,
            syncer,
            segment_worker,
            recorded_end,
            retry_at,
            reported_disk,
            next_key_file_at,
            key_file_end,
        })
    }

    /// Ends both threads; with `sync`, after everything appended is synced.
    pub(in crate::server) fn end(self, sync: bool) {
        if sync {
            self.syncer.finish();
        } else {
            self.syncer.abandon();
        }
        self.segment_worker.end();
    }

    /// When there is something to do although nothing happens.
    pub(in crate::server) fn next_deadline(&self) -> Option<Duration> {
        self.segment_worker.next_deadline().into_iter().chain(self.retry_at).min()
    }

    /// Whether staged data may be appended, or tried again.
    pub(in crate::server) fn may_append(&self, now: Duration) -> bool {
        self.retry_at.is_none_or(|at| at <= now)
    }

    /// Appends the staged batch, and hands it to the syncer. The event must reach the shard, which may stage more data.
    pub(in crate::server) fn append(&mut self, shard: &mut Shard<D>) -> Option<Event> {
        match shard.flush() {
            Ok(None) => None,
            Ok(Some(job)) => {
                self.context.counters.appends.increment();
                let upto = job.upto;
                self.syncer.submit(job);
                (self.context.sync != SyncMode::Always).then_some(Event::Appended(upto))
            }
            Err(error) => {
                log::error!("shard {}: {error}; it is read-only now", self.context.number);
                Some(Event::SyncFailed(error.to_string()))
            }
        }
    }

    /// Logs when an append finds no room in an existing segment, and when writing works again.
    pub(in crate::server) fn log_space_change(&mut self, shard: &Shard<D>, now: Duration) {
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

    /// Has the data synced at once on which something other than an acknowledgement waits. The sync interval is meant for
    /// acknowledgements.
    pub(in crate::server) fn request_urgent_fsync(&mut self, shard: &Shard<D>) {
        if self.context.sync != SyncMode::Always && shard.waits_for_disk() {
            self.syncer.sync_now();
        }
    }

    /// Writes the end of the log to the restore-detection file before anything of this round leaves. So a dot that
    /// another node may know is in the log, or the file says that it may be missing. An error ends the driver, so that
    /// nothing leaves.
    pub(in crate::server) fn record_log_end(&mut self, shard: &Shard<D>) -> io::Result<()> {
        let store = shard.store();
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

    /// Tells the node when its disk stops taking writes, and when it takes them again.
    pub(in crate::server) fn report_disk_state(&mut self, shard: &Shard<D>) {
        let store = shard.store();
        // At this point the reserve still takes deletes, and small values fit in front of it; soon neither will.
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

    /// Whether the disk takes writes.
    #[cfg(feature = "http")]
    pub(in crate::server) fn disk(&self) -> DiskState {
        self.reported_disk
    }

    /// Has the next segment made, or old ones removed, when it is time for that.
    pub(in crate::server) fn schedule_segment_work(&mut self, shard: &mut Shard<D>, now: Duration) {
        let store = shard.store_mut();
        let end = Some(store.end());
        store.write_keys(self.next_key_file_at <= now || self.key_file_end == end);
        // Removing segments makes the room for which others wait.
        let job = if self.segment_worker.ready(now) {
            store.segment_job()
        } else {
            store.compaction_job()
        };
        if let Some(job) = job {
            if job.writes_keys() {
                (self.next_key_file_at, self.key_file_end) = (now + KEY_FILE_INTERVAL, end);
            }
            self.segment_worker.submit(job);
        }
    }

    pub(in crate::server) fn on_segment(
        &mut self,
        shard: &mut Shard<D>,
        made: SegmentJobResult,
        now: Duration,
    ) {
        match &made.result {
            Ok(()) if made.makes() && shard.store().low_space().is_none() => {
                self.segment_worker.succeeded()
            }
            Ok(()) if made.checks_space() => self.segment_worker.succeeded(),
            Ok(()) => self.segment_worker.try_now(),
            Err(error) if made.removes() => {
                let (number, retry_at) = (self.context.number, self.segment_worker.failed(now));
                log::error!(
                    "shard {number}: cannot remove old segments of the log: {error}; they take up space; next try in {retry_at:?}"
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
                let (number, retry_at) = (self.context.number, self.segment_worker.failed(now));
                log::error!(
                    "shard {number}: cannot make the log's next segment: {error}; once the last one is full, this \
                     node refuses writes; next try in {retry_at:?}"
                );
            }
        }
        shard.store_mut().on_segment(made);
    }
}
