//! Schedules background work on the log's files: preallocating segments, and removing compacted
//! ones.
//!
//! Invariant: at most one job is in flight. Not here: which segments are compacted (`compact`).

use std::io;

use super::Store;
use super::compact::{Compaction, Removal};
use super::jobs::JobKind;
use crate::storage::files::disk::free_bytes_in;
use crate::storage::log::segment::LEN_MIN;
use crate::storage::{MakeHandle, SegmentJob, SegmentJobResult, lacks_room};

impl Store {
    /// The next background job, if one is needed. There is no further job until
    /// [`Store::on_segment`] reports the outcome. Segments are created ahead of time, so that no
    /// append waits for one.
    pub fn segment_job(&mut self) -> Option<SegmentJob> {
        if self.job_in_flight || self.poisoned.is_some() {
            return None;
        }
        // Check the free space first, or a fast bulk load would fill the disk before any check
        // runs. The space that the index will need may grow faster than the log.
        let has_index_grown = self.unsaved_bytes() > self.capacity.unsaved_bytes + self.reserve();
        if self.must_check_space || has_index_grown {
            return Some(self.space_check_job());
        }
        if std::mem::take(&mut self.capacity.headroom.must_check) {
            self.job_in_flight = true;
            self.capacity.headroom.live_at_check = self.index.space().live();
            let handle = self.disk.headroom_handle(self.headroom_to_check());
            return Some(SegmentJob { change: JobKind::CheckHeadroom, handle });
        }
        let wanted = self.staging.wants_segment(&self.segments);
        // A new segment normally comes first, because appends would wait for it. On a full disk
        // compaction does, because it frees space.
        if (!wanted || self.lacks_space())
            && let Some(job) = self.compaction_job()
        {
            return Some(job);
        }
        if !wanted {
            // Keep checking while space is low: nothing else reports that it was freed.
            return self.low_space.is_some().then(|| self.space_check_job());
        }
        Some(self.make_job())
    }

    /// The job that creates the next segment.
    fn make_job(&mut self) -> SegmentJob {
        self.job_in_flight = true;
        SegmentJob {
            change: JobKind::Create(self.segments.last() + 1),
            handle: self.next_segment(),
        }
    }

    /// The handle that creates the next segment. On a full disk that segment is short.
    pub(super) fn next_segment(&mut self) -> Box<dyn MakeHandle> {
        let most = self.segment_bytes;
        let max = if self.lacks_space() { LEN_MIN.min(most) } else { most };
        // Compaction may use all free space, because it gives space back. Deletes must leave enough
        // to compact the oldest segment, and new values must leave more.
        let spare = match (&self.compaction, &self.low_space) {
            (Compaction::Moving(..), _) => 0,
            (_, Some(_)) => self.kept_to_empty(),
            (_, None) => self.kept_free(),
        };
        // Batches that are already staged have their final positions, so the segment must hold
        // them.
        let least = self.staging.len_of(self.segments.last() + 1);
        let (name, len) = self.segments.next(least, max);
        self.disk.make_handle(&name, len.into(), spare)
    }

    /// Handles a failure to create the next segment. If space ran out, new values are refused from
    /// now on, and deletes may use some of the space that was kept free.
    pub(super) fn on_segment_failure(&mut self, error: &io::Error) {
        let why = error.to_string();
        if lacks_room(error) {
            self.note_quota(error);
            self.note_free_bytes(free_bytes_in(error).or(Some(0)));
            self.segments.shorten_next(self.staging.len_of(self.segments.last() + 1));
            self.low_space.get_or_insert_with(|| why.clone());
        }
        self.segment_error = Some(why);
    }

    /// The job that checks the free space. It runs after segments were created or removed, and
    /// repeatedly while space is low.
    fn space_check_job(&mut self) -> SegmentJob {
        (self.job_in_flight, self.must_check_space) = (true, false);
        self.on_space_check();
        let handle = self.disk.room_handle(self.kept_free());
        SegmentJob { change: JobKind::CheckSpace, handle }
    }

    /// The next job that compaction needs: reading its victims ahead, removing them, or creating a
    /// segment on a nearly full disk. `None` while another job is in flight.
    pub fn compaction_job(&mut self) -> Option<SegmentJob> {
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
            self.capacity.checkpoint_bytes = saved.first().map_or(0, |(_, it)| it.len() as u64);
            (JobKind::Remove, self.disk.trim_handle(saved, gone))
        };
        self.job_in_flight = true;
        Some(SegmentJob { change, handle })
    }

    /// Handles the outcome of a background job. A failed job can be requested again. Until the next
    /// segment exists, the store accepts only data that fit into the existing ones.
    pub fn on_segment(&mut self, made: SegmentJobResult) {
        self.job_in_flight = false;
        match (made.change, made.result) {
            // An error is ignored here. Moving the values will show which of them are unreadable.
            (JobKind::ReadAhead, _) => self.on_victims_read(),
            (JobKind::Remove, Ok(())) => {
                self.on_victims_removed();
                self.must_check_space = true;
            }
            (JobKind::CheckSpace, result) => {
                if let Err(error) = &result {
                    self.note_quota(error);
                }
                self.note_free_bytes(result.as_ref().err().and_then(free_bytes_in));
                self.low_space = result.err().map(|why| why.to_string())
            }
            (JobKind::CheckHeadroom, result) => {
                self.on_headroom_checked(result.err().filter(lacks_room).as_ref());
            }
            // The compaction keeps its state, so the removal is tried again.
            (JobKind::Remove, Err(_)) => {}
            // An append could not wait for this job, and created the segment itself.
            (JobKind::Create(number), _) if number <= self.segments.last() => {}
            (JobKind::Create(_), Ok(())) => {
                self.segments.on_created();
                (self.segment_error, self.must_check_space) = (None, true);
            }
            (JobKind::Create(_), Err(error)) => self.on_segment_failure(&error),
        }
    }
}
