//! Appending: staged batches are written to the log, and become durable.
//!
//! Invariant: batches are written in their order, each with one write; after an error other than a lack of room nothing
//! more is written. Not here: making the segments ahead of need (`changes`).

use std::io;

use super::Store;
use crate::storage::error::StoreError;
use crate::storage::{Batch, Disk, LogEnd, MakeHandle, SyncJob, lacks_room};

impl<D: Disk> Store<D> {
    /// Records durably that synced data are missing, before anything is served. Blocks.
    pub fn begin_recovering(&mut self) -> Result<(), StoreError> {
        if self.recovering() {
            return Ok(());
        }
        self.stage_recovering(true);
        self.make_durable()
    }

    /// Appends all staged data and makes them durable, before anything is served. Blocks.
    pub fn make_durable(&mut self) -> Result<(), StoreError> {
        let job = self.flush()?;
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

    /// Appends all staged data, each batch with one write: one batch, or several if the data reach into another
    /// segment. `None` when nothing is staged or the disk has no room. Data without room stay staged
    /// ([`Store::unwritten`]), and the first flush that finds room appends them. On any other error the store is
    /// poisoned.
    pub fn flush(&mut self) -> Result<Option<SyncJob<D::Sync>>, StoreError> {
        if let Some(why) = &self.poisoned {
            return Err(StoreError::Poisoned(why.clone()));
        }
        if !self.staging.close() && self.pending_repair.is_none() {
            return Ok(None);
        }
        self.append_blocked = None;
        let flushed = self.repair_tail().and_then(|mended| {
            let job = if self.pending_repair.is_none() { self.append()? } else { None };
            let upto = self.appended;
            Ok(job.or_else(|| mended.then(|| SyncJob { upto, handles: Vec::new() })))
        });
        flushed.map_err(|error| {
            self.poison(format!("appending to the log: {error}"));
            StoreError::Io(error)
        })
    }

    /// Does the repairs for which there was no room at the start. Blocks. Returns whether it did any.
    fn repair_tail(&mut self) -> io::Result<bool> {
        let Some(mending) = &self.pending_repair else { return Ok(false) };
        match mending.run(&mut self.disk, &self.segments) {
            Ok(()) => self.pending_repair = None,
            Err(error) if lacks_room(&error) => self.append_blocked = Some(error.to_string()),
            Err(error) => return Err(error),
        }
        Ok(self.pending_repair.is_none())
    }

    fn append(&mut self) -> io::Result<Option<SyncJob<D::Sync>>> {
        let (mut written, mut upto) = (0, self.synced);
        let last = self.staging.last_closed();
        while self.segments.last() < last && self.segment_error.is_none() {
            // The append came before the thread that makes segments ahead.
            match self.next_segment().make() {
                Ok(()) => self.segments.on_created(),
                Err(error) => self.on_segment_failure(&error),
            }
        }
        for staged in self.staging.closed_mut() {
            let Some(file) = self.segments.get(staged.segment) else { break };
            let body_end = staged.bytes.len();
            let link = staged.seal(self.synced, self.link);
            match self.disk.write(&file.name, u64::from(staged.offset), &staged.bytes) {
                Ok(()) => self.link = link,
                Err(error) if lacks_room(&error) => {
                    // The whole batch is written again later; until then the log ends before it.
                    staged.bytes.truncate(body_end);
                    self.append_blocked = Some(error.to_string());
                    break;
                }
                Err(error) => return Err(error),
            }
            self.segments.wrote(staged.segment, LogEnd { batch: staged.batch, link });
            self.index.add_batches(staged.segment, 1);
            for left in self.written.0..staged.segment {
                let len = self.segments.get(left).map_or(0, |file| file.len);
                self.index.seal_segment(left, len - std::mem::take(&mut self.written.1), len);
            }
            self.written = (staged.segment, staged.end() as u32);
            (upto, self.appended) = (staged.batch, staged.batch);
            written += 1;
        }
        if written == 0 {
            return Ok(None);
        }
        self.staging.written(written);
        let handles = self.segments.sync_handles(&mut self.disk)?;
        Ok(Some(SyncJob { upto, handles }))
    }

    /// Whether anything is staged that is not appended.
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
