//! When a compaction is due, and how fast it goes.
//!
//! Invariant: dead data stay below a part of the live ones and a segment, and each step is short. Not here: which segments go (`choice`), and
//! how often there is a step (`shard::compactor`).

use crate::storage::{Disk, Store};

/// The dead bytes that a log may have, besides one segment: this many tenths of the live ones.
/// With fewer, more live data would be moved for each byte that is freed; with more, key files would not fit into twice the live data.
const GARBAGE_TENTHS: u64 = 5;
/// The tenths when the disk has no room for another segment.
const GARBAGE_TENTHS_WHEN_FULL: u64 = 1;
/// The share of the log that must be dead when not even deletes have room.
const GARBAGE_DIVISOR_WHEN_FULL: u64 = 64;
/// With so many more dead bytes than there may be, as a part of the longest segment, the next pass cannot wait.
const URGENT_SEGMENT_DIVISOR: u64 = 2;
/// A small log may collect so many longest segments of dead data between two passes. Under heavy overwrites its old segments
/// are then dead as a whole, and nearly nothing is moved.
const MIN_URGENT_SEGMENTS: u64 = 2;
/// The least work of a step, in bytes.
const MIN_STEP_BYTES: u64 = 256;
/// The most work for each byte that was written since the last step. It keeps up with the smallest values.
const WORK_PER_BYTE: u64 = 24;

impl<D: Disk> Store<D> {
    /// Whether the next pass over the log has not begun, and may wait for a moment.
    pub fn may_wait(&self) -> bool {
        let segment = u64::from(self.segment_bytes);
        let most = (self.garbage_allowance() + segment / URGENT_SEGMENT_DIVISOR)
            .max(segment * MIN_URGENT_SEGMENTS);
        self.begins_pass() && !self.lacks_space() && self.index.space().garbage() <= most
    }

    /// Whether a pass should begin.
    pub(super) fn needs_compaction(&self) -> bool {
        let spare = if self.segment_error.is_some() {
            // Deletes can go on only when something is freed.
            let at_once = self.segments.emptied_at_once(self.segment_bytes);
            (self.segments.bytes() / GARBAGE_DIVISOR_WHEN_FULL).min(at_once / 4)
        } else {
            self.garbage_allowance()
                + self.segments.get(self.written.0).map_or(0, |file| u64::from(file.len))
        };
        self.index.space().garbage() > spare && !self.sealed().is_empty()
    }

    /// The dead bytes that a log may have besides a segment.
    fn garbage_allowance(&self) -> u64 {
        let full = self.lacks_space();
        self.index.space().live() / 10
            * if full { GARBAGE_TENTHS_WHEN_FULL } else { GARBAGE_TENTHS }
    }

    /// How much should be done at a time, in bytes: the more dead data there are, the more, as long as writes add to them.
    /// Requests wait for a step, and a log that does not grow is in no hurry unless most of it is dead.
    pub(super) fn step_budget(&mut self) -> u64 {
        let written = self.staging.added - self.moved_bytes;
        let new = written - std::mem::replace(&mut self.written_at_step, written);
        let step = (u64::from(self.segment_bytes) / 1024).max(MIN_STEP_BYTES);
        // Sixteen times as much when there are half as many again as there may be. One segment of them is no reason to hurry.
        let over = self
            .index
            .space()
            .garbage()
            .saturating_sub(self.garbage_allowance().max(self.segment_bytes.into()));
        let much = (self.garbage_allowance() / 2).max(u64::from(self.segment_bytes));
        let work = step * (1 + 15 * over.min(much) / much);
        let is_too_long = self.index.space().garbage() > self.index.space().live();
        if self.lacks_space() || is_too_long { work } else { work.min(step + new * WORK_PER_BYTE) }
    }
}
