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
use crate::server::shared::driver_context::DriverContext;
use crate::server::shared::inbox::Completion;
use crate::shard::Shard;
use crate::shard::event::Event;
use crate::storage::{Batch, Disk, LogEnd, SegmentJobResult};
use crate::wire::gossip::DiskState;

/// The pause between two key files while the log grows: many segments are overwritten and removed before a start needs
/// theirs.
const KEYS: Duration = Duration::from_secs(2);
/// The pause before an append that found no room is retried.
const RETRY: Duration = Duration::from_secs(1);

/// The driver's work on its shard's log.
pub(in crate::server) struct Appending<D: Disk> {
    context: DriverContext,
    syncer: Syncer<D::Sync>,
    maker: SegmentWorker<D::Make>,
    /// The end of the log as the restore-detection file has it.
    told_end: Option<LogEnd>,
    /// The time of the next try to append staged data for which there was no room.
    again: Option<Duration>,
    /// The last disk state that the node was told.
    told_disk: DiskState,
    /// When the next key file may be written, ...
    next_keys: Duration,
    /// ... unless the log still ends where it ended at the last one.
    keyed_end: Option<LogEnd>,
}

impl<D: Disk> Appending<D> {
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
        let maker = SegmentWorker::start(format!("segments-{number}"), done)?;
        let (told_end, told_disk) = (Some(end), DiskState::Fine);
        let (again, next_keys, keyed_end) = (None, Duration::ZERO, None);
        Ok(Appending { context, syncer, maker, told_end, again, told_disk, next_keys, keyed_end })
    }

    /// Ends both threads; with `sync`, after everything appended is synced.
    pub(in crate::server) fn end(self, sync: bool) {
        if sync {
            self.syncer.finish();
        } else {
            self.syncer.abandon();
        }
        self.maker.end();
    }

    /// When there is something to do although nothing happens.
    pub(in crate::server) fn next_deadline(&self) -> Option<Duration> {
        self.maker.next_deadline().into_iter().chain(self.again).min()
    }

    /// Whether staged data may be appended, or tried again.
    pub(in crate::server) fn due(&self, now: Duration) -> bool {
        self.again.is_none_or(|at| at <= now)
    }

    /// Appends the staged batch, and hands it to the syncer. The event must reach the shard, which may stage more data.
    pub(in crate::server) fn append(&mut self, shard: &mut Shard<D>) -> Option<Event> {
        match shard.flush() {
            Ok(None) => None,
            Ok(Some(job)) => {
                self.context.counters.appends.increment();
                let upto = job.upto;
                self.syncer.hand(job);
                (self.context.sync != SyncMode::Always).then_some(Event::Appended(upto))
            }
            Err(error) => {
                log::error!("shard {}: {error}; it is read-only now", self.context.number);
                Some(Event::SyncFailed(error.to_string()))
            }
        }
    }

    /// Logs when an append finds no room in an existing segment, and when writing works again.
    pub(in crate::server) fn note_room(&mut self, shard: &Shard<D>, now: Duration) {
        let number = self.context.number;
        let stuck = shard.store().append_blocked();
        match (stuck, self.again) {
            (Some(why), None) => log::error!(
                "shard {number}: cannot write to the log: {why}; this node refuses writes, and tries again every second"
            ),
            (None, Some(_)) => {
                log::info!("shard {number}: the log can be written again; writes resumed")
            }
            (Some(_), Some(_)) | (None, None) => {}
        }
        self.again = stuck.map(|_| now + RETRY);
    }

    /// Has the data synced at once on which something other than an acknowledgement waits. The sync interval is meant for
    /// acknowledgements.
    pub(in crate::server) fn hurry(&mut self, shard: &Shard<D>) {
        if self.context.sync != SyncMode::Always && shard.waits_for_disk() {
            self.syncer.hurry();
        }
    }

    /// Writes the end of the log to the restore-detection file before anything of this round leaves. So a dot that
    /// another node may know is in the log, or the file says that it may be missing. An error ends the driver, so that
    /// nothing leaves.
    pub(in crate::server) fn tell_end(&mut self, shard: &Shard<D>) -> io::Result<()> {
        let store = shard.store();
        let whole = !store.unwritten() && store.poisoned().is_none();
        let end = whole.then(|| store.end());
        if let Some(restore_file) = &self.context.restore_file
            && end != self.told_end
        {
            let failed =
                |error| io::Error::other(format!("{}: {error}", restore_file.path().display()));
            restore_file.record_log_end(self.context.number, end).map_err(failed)?;
            self.told_end = end;
        }
        Ok(())
    }

    /// Tells the node when its disk stops taking writes, and when it takes them again.
    pub(in crate::server) fn tell_disk(&mut self, shard: &Shard<D>) {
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
        if disk != self.told_disk {
            self.told_disk = disk;
            self.context.control.disk_state_changed(self.context.number, disk);
        }
    }

    /// Whether the disk takes writes.
    #[cfg(feature = "http")]
    pub(in crate::server) fn disk(&self) -> DiskState {
        self.told_disk
    }

    /// Has the next segment made, or old ones removed, when it is time for that.
    pub(in crate::server) fn make_ahead(&mut self, shard: &mut Shard<D>, now: Duration) {
        let store = shard.store_mut();
        let end = Some(store.end());
        store.write_keys(self.next_keys <= now || self.keyed_end == end);
        // Removing segments makes the room for which others wait.
        let job = if self.maker.ready(now) { store.segment_job() } else { store.compaction_job() };
        if let Some(job) = job {
            if job.writes_keys() {
                (self.next_keys, self.keyed_end) = (now + KEYS, end);
            }
            self.maker.hand(job);
        }
    }

    pub(in crate::server) fn on_segment(
        &mut self,
        shard: &mut Shard<D>,
        made: SegmentJobResult,
        now: Duration,
    ) {
        match &made.result {
            Ok(()) if made.makes() && shard.store().low_space().is_none() => self.maker.succeeded(),
            Ok(()) if made.checks_space() => self.maker.succeeded(),
            Ok(()) => self.maker.try_now(),
            Err(error) if made.removes() => {
                let (number, again) = (self.context.number, self.maker.failed(now));
                log::error!(
                    "shard {number}: cannot remove old segments of the log: {error}; they take up space; next try in {again:?}"
                );
            }
            Err(error) if made.checks_space() => {
                if self.maker.found_no_room(now) {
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
                let (number, again) = (self.context.number, self.maker.failed(now));
                log::error!(
                    "shard {number}: cannot make the log's next segment: {error}; once the last one is full, this \
                     node refuses writes; next try in {again:?}"
                );
            }
        }
        shard.store_mut().on_segment(made);
    }
}
