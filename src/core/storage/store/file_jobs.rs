//! Changes to the log's files that another thread makes: new segments, key files, and the removal of old ones.
//!
//! Invariant: at most one is under way. Not here: which segments go (`compact`).

use std::io;
use std::sync::Arc;

use super::Store;
use super::compact::{Compaction, Removal};
use super::jobs::JobKind;
use crate::storage::files::names::{file_name, key_file};
use crate::storage::log::segment::{LEN_MIN, SegmentFile};
use crate::storage::{Disk, SegmentJob, SegmentJobResult, lacks_room};

impl<D: Disk> Store<D> {
    /// The next change to the log's files, when it is time for one; once, until [`Store::on_segment`] reports the outcome.
    /// A segment is made before it is needed, so that no append waits for it.
    pub fn segment_job(&mut self) -> Option<SegmentJob<D::Make>> {
        if self.job_in_flight || self.poisoned.is_some() {
            return None;
        }
        // First, or a fast load would fill the disk before anybody looks.
        if self.must_check_space {
            return Some(self.space_check_job());
        }
        let wanted = self.staging.wants_segment(&self.segments);
        // On a full disk the removal comes first, because it makes room.
        if (!wanted || self.lacks_space())
            && let Some(job) = self.compaction_job()
        {
            return Some(job);
        }
        if !wanted {
            return match (&self.low_space, self.key_files_paused) {
                (Some(_), _) => Some(self.space_check_job()),
                (None, false) => self.key_job(),
                (None, true) => None,
            };
        }
        Some(self.make_job())
    }

    /// Whether key files are written. A segment that is overwritten soon needs none.
    pub fn write_keys(&mut self, now: bool) {
        self.key_files_paused = !now;
    }

    /// Makes the next segment.
    fn make_job(&mut self) -> SegmentJob<D::Make> {
        self.job_in_flight = true;
        SegmentJob {
            change: JobKind::Create(self.segments.last() + 1),
            handle: self.next_segment(),
        }
    }

    /// The handle that makes the next segment. On a full disk it is short, and leaves the space free that is needed to empty
    /// the oldest one, unless that is going on.
    pub(super) fn next_segment(&mut self) -> D::Make {
        let most = self.segment_bytes;
        let max = if self.lacks_space() { LEN_MIN.min(most) } else { most };
        let spare = match (&self.compaction, &self.low_space) {
            (Compaction::Moving(..), _) => 0,
            (_, Some(_)) => self.segments.kept_to_empty(most),
            (_, None) => self.segments.kept_free(most),
        };
        let least = self.staging.len_of(self.segments.last() + 1);
        let (name, len) = self.segments.next(least, max);
        self.disk.make_handle(&name, len.into(), spare)
    }

    /// The next segment could not be made. After that no new values are taken, and deletes may use some of the space that
    /// was kept free.
    pub(super) fn on_segment_failure(&mut self, error: &io::Error) {
        let why = error.to_string();
        if lacks_room(error) {
            self.segments.shorten_next(self.staging.len_of(self.segments.last() + 1));
            self.low_space.get_or_insert_with(|| why.clone());
        }
        self.segment_error = Some(why);
    }

    /// Looks whether there is enough free space, after a change and as long as there is too little.
    fn space_check_job(&mut self) -> SegmentJob<D::Make> {
        (self.job_in_flight, self.must_check_space) = (true, false);
        let handle = self.disk.room_handle(self.segments.kept_free(self.segment_bytes));
        SegmentJob { change: JobKind::CheckSpace, handle }
    }

    /// Writes the key file of a full segment. On a full disk it would take space that others need more.
    fn key_job(&mut self) -> Option<SegmentJob<D::Make>> {
        if self.lacks_space() || self.pending_repair.is_some() {
            return None;
        }
        let open = self.written.0.min(self.staging.first_unwritten());
        let goes = |file: &SegmentFile| self.compaction.empties(file.number);
        let stretch = self.segments.next_unkeyed(goes, open, self.synced)?;
        let (from, to) = (file_name(stretch.segment), key_file(stretch.segment));
        self.job_in_flight = true;
        let handle = self.disk.extract_handle(&from, &to, Arc::new(stretch));
        Some(SegmentJob { change: JobKind::WriteKeyFile(stretch.segment), handle })
    }

    /// What a compaction needs: to read old segments ahead, or to remove them, or a segment on a disk that is nearly full.
    /// `None` while something else is under way.
    pub fn compaction_job(&mut self) -> Option<SegmentJob<D::Make>> {
        if self.job_in_flight || self.poisoned.is_some() {
            return None;
        }
        let (change, handle) = if let Some((names, search)) = self.read_ahead() {
            (JobKind::ReadAhead, self.disk.read_ahead_handle(names, search))
        } else {
            let Some(Removal { saved, gone }) = self.removal() else {
                let needs_segment = self.low_space.is_some() && self.segment_error.is_none();
                let needs_segment = needs_segment && self.staging.wants_segment(&self.segments);
                return needs_segment.then(|| self.make_job());
            };
            (JobKind::Remove, self.disk.trim_handle(saved, gone))
        };
        self.job_in_flight = true;
        Some(SegmentJob { change, handle })
    }

    /// Handles the outcome of a change to the log's files. After a failure the same one can be requested again, and until
    /// a segment exists the store accepts only data that fit into the existing ones.
    pub fn on_segment(&mut self, made: SegmentJobResult) {
        self.job_in_flight = false;
        match (made.change, made.result) {
            // If they cannot be read, moving their values tells which ones.
            (JobKind::ReadAhead, _) => self.on_victims_read(),
            (JobKind::WriteKeyFile(segment), result) => {
                self.segments.on_key_file(segment, result.is_ok())
            }
            (JobKind::Remove, Ok(())) => {
                self.on_victims_removed();
                self.must_check_space = true;
            }
            (JobKind::CheckSpace, result) => {
                self.low_space = result.err().map(|why| why.to_string())
            }
            (JobKind::Remove, Err(_)) => {}
            // An append could not wait for it, and made it.
            (JobKind::Create(number), _) if number <= self.segments.last() => {}
            (JobKind::Create(_), Ok(())) => {
                self.segments.on_created();
                (self.segment_error, self.must_check_space) = (None, true);
            }
            (JobKind::Create(_), Err(error)) => self.on_segment_failure(&error),
        }
    }
}
