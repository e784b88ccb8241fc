//! The append path: writes staged batches to the log, and tracks which are durable.
//!
//! Invariant: batches are written in order, each with a single write. After any error other than a
//! lack of space, nothing more is written. Not here: preallocating segments (`file_jobs`).

use std::io;

use super::Store;
use crate::storage::error::StoreError;
use crate::storage::log::staging::LogOffset;
use crate::storage::{Batch, LogEnd, SyncJob, lacks_room};

impl Store {
    /// Records durably that synced data are missing. It blocks, so call it only before serving
    /// requests.
    pub fn begin_recovering(&mut self) -> Result<(), StoreError> {
        if self.recovering() {
            return Ok(());
        }
        self.stage_recovering(true);
        self.make_durable()
    }

    /// Appends and fsyncs all staged data. It blocks, so call it only before serving requests.
    pub fn make_durable(&mut self) -> Result<(), StoreError> {
        let job = self.flush()?;
        // `flush` does not report a lack of space as an error, but these callers cannot wait for
        // space.
        if self.unwritten() {
            let why = self
                .append_blocked
                .as_ref()
                .or(self.segment_error.as_ref())
                .cloned()
                .unwrap_or_default();
            return Err(StoreError::Io(io::Error::new(io::ErrorKind::StorageFull, why)));
        }
        if let Some(job) = job {
            job.run()?;
            self.on_synced(job.upto);
        }
        Ok(())
    }

    /// Appends all staged data, and returns the fsync that will make them durable. The data form
    /// one batch, or several if they reach into another segment.
    ///
    /// Returns `None` if nothing is staged or the disk is full. Data without room stay staged
    /// ([`Store::unwritten`]), and the first flush that finds room appends them. Any other error
    /// poisons the store.
    pub fn flush(&mut self) -> Result<Option<SyncJob>, StoreError> {
        if let Some(why) = &self.poisoned {
            return Err(StoreError::Poisoned(why.clone()));
        }
        if !self.staging.close() && self.pending_repair.is_none() {
            return Ok(None);
        }
        self.append_blocked = None;
        let flushed = self.repair_tail().and_then(|repaired| {
            // No append before the tail repair is done, because the repair would zero the new
            // batches.
            let job = if self.pending_repair.is_none() { self.append()? } else { None };
            let upto = self.appended;
            // The repair has fsynced the replayed batches. A job without handles lets the caller
            // learn that they are durable.
            Ok(job.or_else(|| repaired.then(|| SyncJob { upto, handles: Vec::new() })))
        });
        flushed.map_err(|error| {
            // It is unknown what reached the disk, so only recovery can establish the log's end
            // again.
            self.poison(format!("appending to the log: {error}"));
            StoreError::Io(error)
        })
    }

    /// Does the tail repair for which there was no room at startup. Blocks. Returns whether this
    /// call completed it.
    fn repair_tail(&mut self) -> io::Result<bool> {
        let Some(repair) = &self.pending_repair else { return Ok(false) };
        match repair.run(&mut *self.disk, &self.segments) {
            Ok(()) => self.pending_repair = None,
            Err(error) if lacks_room(&error) => self.append_blocked = Some(error.to_string()),
            Err(error) => return Err(error),
        }
        Ok(self.pending_repair.is_none())
    }

    fn append(&mut self) -> io::Result<Option<SyncJob>> {
        let (mut written, mut upto) = (0, self.synced);
        let last = self.staging.last_closed();
        while self.segments.last() < last && self.segment_error.is_none() && self.may_block {
            // Writes have outrun the thread that preallocates segments, so create the segment here.
            match self.next_segment().make() {
                Ok(()) => self.segments.on_created(),
                Err(error) => self.on_segment_failure(&error),
            }
        }
        for staged in self.staging.closed_mut() {
            // Without its segment this batch stays staged, and so do all later ones.
            let Some(file) = self.segments.get(staged.segment) else { break };
            let body_end = staged.bytes.len();
            // The header records the last synced batch, which lets recovery tell damage from a torn
            // write.
            let link = staged.seal(self.synced, self.link);
            match self.disk.append(&file.name, u64::from(staged.offset), &staged.bytes) {
                Ok(()) => self.link = link,
                Err(error) if lacks_room(&error) => {
                    // The whole batch is written again later, and until then the log ends before
                    // it. Remove the padding, so that it can be sealed again.
                    staged.bytes.truncate(body_end);
                    self.append_blocked = Some(error.to_string());
                    break;
                }
                Err(error) => return Err(error),
            }
            self.segments.wrote(staged.segment, LogEnd { batch: staged.batch, link });
            self.index.add_batches(staged.segment, 1);
            // Moving on seals the earlier segments, and their unused ends become garbage.
            for left in self.written.segment..staged.segment {
                let len = self.segments.get(left).map_or(0, |file| file.len);
                self.index.seal_segment(left, len - std::mem::take(&mut self.written.offset), len);
            }
            self.written = LogOffset { segment: staged.segment, offset: staged.end() as u32 };
            (upto, self.appended) = (staged.batch, staged.batch);
            written += 1;
        }
        if written == 0 {
            return Ok(None);
        }
        self.staging.written(written);
        let handles = self.segments.sync_handles(&mut *self.disk)?;
        Ok(Some(SyncJob { upto, handles }))
    }

    /// Sets whether [`Store::flush`] creates a segment that is missing, which takes several fsyncs. If
    /// not, the data stay staged until a [`Store::segment_job`] has created it.
    pub fn set_may_block(&mut self, may_block: bool) {
        self.may_block = may_block;
    }

    /// Whether staged data wait for a segment that the disk has room for.
    pub fn awaits_segment(&self) -> bool {
        self.unwritten()
            && self.segments.last() < self.staging.last_closed()
            && self.segment_error.is_none()
    }

    /// Whether any staged data are not appended yet.
    pub fn unwritten(&self) -> bool {
        !self.staging.is_empty()
    }

    /// Records that all batches up to this one are durable.
    pub fn on_synced(&mut self, upto: Batch) {
        assert!(upto < self.staging.open_batch(), "only what was appended can be synced");
        self.synced = self.synced.max(upto);
        self.segments.synced(self.synced);
    }
}
