//! Which segments a compaction empties: those with the largest part of dead bytes (the greedy policy of Rosenblum and
//! Ousterhout, 1992).
//!
//! Invariant: every segment goes in the end, so that deleted data and the records of deletes leave the disk. Not here: when a
//! compaction is due (`due`).

use std::cmp::Reverse;

use crate::storage::log::segment::SegmentFile;
use crate::storage::{Disk, Store, VictimSegments};

/// A segment costs little to empty if that frees at least so many thousandths of it.
const CHEAP_PER_MILLE: u64 = 750;
/// The share of the log that is emptied at a time: each time all keys are looked at.
const PASS_LOG_DIVISOR: u64 = 16;
/// The most bytes that are emptied at a time, unless one segment is longer: the system must have them in memory.
const MAX_PASS_BYTES: u64 = 256 << 20;
/// The same at least, as a part of the longest segment: a pass looks at all keys and clocks, however little it frees.
const MIN_PASS_SEGMENT_DIVISOR: u64 = 4;
/// The oldest segments go first while more than this share of the dead bytes cannot go before them.
const BLOCKED_GARBAGE_DIVISOR: u64 = 3;
/// The oldest segment goes, too, when so many times as many have followed it as the log has.
const OVERDUE_FACTOR: u64 = 16;

impl<D: Disk> Store<D> {
    /// The segments that nothing is written to any more, oldest first.
    pub(super) fn sealed(&self) -> &[SegmentFile] {
        self.segments.before(self.written.0.min(self.segments.last()))
    }

    /// The segments for the next pass. One must be sealed.
    pub(super) fn choose_victims(&self) -> VictimSegments {
        let (sealed, worth) = (self.sealed(), self.index.space());
        let dead = |file: &SegmentFile| worth.of_segment(file.number).garbage;
        let held: u64 = sealed.iter().map(|file| dead(file) - self.reclaimable_bytes(file)).sum();
        if held * BLOCKED_GARBAGE_DIVISOR > sealed.iter().map(dead).sum() {
            return VictimSegments(
                self.one_pass(sealed.iter().map(|file| (file, per_mille(dead(file), file)))),
            );
        }
        let oldest = &sealed[0];
        // A full disk has room for as much as the oldest one holds.
        let fits = |file: &SegmentFile| {
            !self.lacks_space()
                || u64::from(file.len) <= self.reclaimable_bytes(file) + u64::from(oldest.len)
        };
        let can_go =
            |file: &&SegmentFile| file.number == oldest.number || !file.is_pinned && fits(file);
        let ranked = sealed
            .iter()
            .filter(can_go)
            .map(|file| (file, per_mille(self.reclaimable_bytes(file), file)));
        let mut ranked = Vec::from_iter(ranked);
        ranked.sort_by_key(|(_, part)| Reverse(*part));
        let best = ranked[0].1;
        let mut going = self.one_pass(ranked.into_iter().take_while(|(_, part)| part * 2 >= best));
        let followed = u64::from(self.segments.last() - oldest.number);
        if followed > OVERDUE_FACTOR * self.segments.all().len() as u64 && !self.lacks_space() {
            going.push(oldest.number);
        }
        going.sort_unstable();
        going.dedup();
        VictimSegments(going)
    }

    /// The bytes that the log is shorter by if this segment goes alone.
    fn reclaimable_bytes(&self, file: &SegmentFile) -> u64 {
        let unused = self.index.space().of_segment(file.number);
        if file.number == self.segments.all()[0].number {
            unused.garbage
        } else if file.is_pinned {
            0
        } else {
            unused.garbage.saturating_sub(unused.tombstones)
        }
    }

    /// As many of these segments as one pass takes, each given with the part of it that is freed.
    fn one_pass<'a>(&self, ranked: impl Iterator<Item = (&'a SegmentFile, u64)>) -> Vec<u32> {
        let (log, longest) = (self.segments.bytes(), self.segment_bytes);
        let most = if self.lacks_space() {
            self.segments.emptied_at_once(longest)
        } else {
            MAX_PASS_BYTES
        };
        let least = u64::from(longest) / MIN_PASS_SEGMENT_DIVISOR;
        let at_once = (log / PASS_LOG_DIVISOR).max(least).min(log / 4).min(most);
        let (mut going, mut bytes) = (Vec::new(), 0);
        for (file, part) in ranked {
            bytes += u64::from(file.len);
            let limit = if part >= CHEAP_PER_MILLE { most } else { at_once };
            if bytes > limit && !going.is_empty() {
                break;
            }
            going.push(file.number);
        }
        going
    }
}

/// So many bytes in thousandths of a segment.
fn per_mille(bytes: u64, file: &SegmentFile) -> u64 {
    (bytes * 1000 / u64::from(file.len.max(1))).min(1000)
}
