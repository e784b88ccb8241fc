//! When a compaction is due, how much it empties at a time, and how fast.
//!
//! Invariant: dead data stay below a part of the live ones and a segment, and each step is short. Not here: how often there is
//! a step (`shard::compactor`).

use crate::storage::{Disk, Store};

/// The dead bytes that a log may have, besides one segment: this many tenths of the live ones.
const DEAD_TENTHS: u64 = 4;
/// The same while the oldest segment frees little. Data that never change are moved once for so many new ones, so a written
/// byte costs about 2.5 on the disk.
const DEAD_TENTHS_BEHIND_LIVE: u64 = 7;
/// A segment frees little if less than this percentage of it is dead.
const FREES_LITTLE: u64 = 42;
/// A segment costs little to empty if at least this percentage of it is dead.
const COSTS_LITTLE: u64 = 75;
/// The tenths when the disk has no room for another segment.
const DEAD_TENTHS_WHEN_FULL: u64 = 1;
/// The share of the log that must be dead when not even deletes have room.
const SHARE_WHEN_STUCK: u64 = 64;
/// The share of the log that is emptied at a time: each time all keys are looked at.
const SHARE: u64 = 16;
/// The most bytes that are emptied at a time, unless one segment is longer: the system must have them in memory.
const AT_ONCE: u64 = 256 << 20;
/// The same at least, as a part of the longest segment: a pass looks at all keys and clocks, however little it frees.
const AT_ONCE_LEAST: u64 = 4;
/// With so many more dead bytes than there may be, as a part of the longest segment, the next pass cannot wait.
const HURRY: u64 = 2;
/// A small log may collect so many longest segments of dead data between two passes. Under heavy overwrites its old segments
/// are then dead as a whole, and nearly nothing is moved.
const HURRY_LEAST: u64 = 2;
/// The least work of a step, in bytes.
const STEP_LEAST: u64 = 256;
/// The most work for each byte that was written since the last step. It keeps up with the smallest values.
const WORK_PER_BYTE: u64 = 24;

impl<D: Disk> Store<D> {
    /// Whether the next pass over the log has not begun, and may wait for a moment.
    pub fn may_wait(&self) -> bool {
        let segment = u64::from(self.segment_bytes);
        let most = (self.spare() + segment / HURRY).max(segment * HURRY_LEAST);
        self.begins_pass() && !self.lacks_space() && self.index.worth().dead() <= most
    }

    /// The last of the segments that should be emptied, if the log is long enough.
    pub(super) fn to_empty(&self) -> Option<u32> {
        let first = self.segments.first();
        let written = self.staging.first_unwritten();
        let open = self.segments.get(written).map_or(0, |file| u64::from(file.len));
        let log = self.segments.bytes();
        // As much is kept free on a full disk.
        let at_once_when_full = self.segments.emptied_at_once(self.segment_bytes);
        let spare = if self.full.is_some() {
            // Deletes can go on only when something is freed.
            (log / SHARE_WHEN_STUCK).min(at_once_when_full / 4)
        } else {
            self.spare() + open
        };
        if written <= first || self.index.worth().dead() <= spare || self.is_too_early() {
            return None;
        }
        let most = if self.lacks_space() { at_once_when_full } else { AT_ONCE };
        let least = u64::from(self.segment_bytes) / AT_ONCE_LEAST;
        let at_once = (log / SHARE).max(least).min(log / 4).min(most);
        let (mut through, mut bytes) = (first, 0);
        for segment in first..written {
            bytes += self.segments.get(segment).map_or(0, |file| u64::from(file.len));
            let costs_little = bytes <= most && self.is_dead(segment, COSTS_LITTLE);
            if bytes > at_once && !costs_little {
                break;
            }
            through = segment;
        }
        Some(through)
    }

    /// The dead bytes that a log may have besides a segment.
    fn spare(&self) -> u64 {
        let full = self.lacks_space();
        self.index.worth().live() / 10 * if full { DEAD_TENTHS_WHEN_FULL } else { DEAD_TENTHS }
    }

    /// Whether a pass would move much and free little, and can wait for more dead data.
    fn is_too_early(&self) -> bool {
        let (live, dead) = (self.index.worth().live(), self.index.worth().dead());
        let frees_little = !self.is_dead(self.segments.first(), FREES_LITTLE);
        // Free ends of full segments take space, too, although only a part of them counts as dead.
        let open = (self.staging.first_unwritten()..).map_while(|at| self.segments.get(at));
        let full = self.segments.bytes() - open.map(|file| u64::from(file.len)).sum::<u64>();
        let unused = dead.max(full.saturating_sub(live));
        frees_little && !self.lacks_space() && unused <= live / 10 * DEAD_TENTHS_BEHIND_LIVE
    }

    /// Whether at least this percentage of a segment is dead.
    fn is_dead(&self, segment: u32, percent: u64) -> bool {
        let len = self.segments.get(segment).map_or(0, |file| u64::from(file.len));
        self.index.worth().dead_in(segment) * 100 >= len * percent
    }

    /// How much should be done at a time, in bytes: the more dead data there are, the more, as long as writes add to them.
    /// Requests wait for a step, and a log that does not grow is in no hurry unless most of it is dead.
    pub(super) fn next_work(&mut self) -> u64 {
        let written = self.staging.added - self.moved_bytes;
        let new = written - std::mem::replace(&mut self.written_at_step, written);
        let step = (u64::from(self.segment_bytes) / 1024).max(STEP_LEAST);
        // Sixteen times as much when there are half as many again as there may be.
        let over = self.index.worth().dead().saturating_sub(self.spare());
        let much = (self.spare() / 2).max(u64::from(self.segment_bytes));
        let work = step * (1 + 15 * over.min(much) / much);
        let is_too_long = self.index.worth().dead() > self.index.worth().live();
        if self.lacks_space() || is_too_long { work } else { work.min(step + new * WORK_PER_BYTE) }
    }
}
