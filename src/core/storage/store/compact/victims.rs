//! Chooses the victims of a compaction pass: the segments with the largest share of garbage (the
//! greedy policy of Rosenblum and Ousterhout, 1992).
//!
//! Invariant: every segment is eventually compacted, so that deleted data and tombstones leave the
//! disk. Not here: when a pass starts (`pacing`).

use std::cmp::Reverse;

use crate::storage::log::segment::SegmentFile;
use crate::storage::{Store, VictimSegments};

/// A segment is cheap to compact if that frees at least this many thousandths of it.
const CHEAP_PER_MILLE: u64 = 750;
/// A pass normally compacts the log's size divided by this, because a pass may scan all keys.
const PASS_LOG_DIVISOR: u64 = 16;
/// The maximum total size of a pass's victims, which must fit into the page cache. A single larger
/// segment is still compacted.
const MAX_PASS_BYTES: u64 = 256 << 20;
/// A pass may take at least the maximum segment length divided by this, because it saves all
/// clocks however little it frees.
const MIN_PASS_SEGMENT_DIVISOR: u64 = 4;
/// The oldest segments are compacted first while the garbage that they block exceeds all garbage
/// divided by this.
const BLOCKED_GARBAGE_DIVISOR: u64 = 3;
/// The oldest segment is overdue once the segments created after it outnumber the existing ones by
/// this factor.
const OVERDUE_FACTOR: u64 = 16;

/// The state of the log at the start of a pass.
#[derive(Debug, Clone, Copy)]
pub(in crate::storage) struct PassStart {
    live: u64,
    garbage: u64,
    /// The total size of all records that compaction has not written itself.
    written: u64,
}

impl Store {
    pub(super) fn pass_start(&self) -> PassStart {
        let written = self.staging.added - self.moved_bytes;
        let space = self.index.space();
        PassStart { live: space.live(), garbage: space.garbage(), written }
    }

    /// Whether the last pass has freed nothing in a log that is otherwise quiet. Its own batch headers
    /// and the unused ends of its segments can be more than any other segment has to free.
    fn is_stalled(&self) -> bool {
        let now = self.pass_start();
        self.last_pass.is_some_and(|last| {
            // Deletes and dropped slots write little, but the garbage that they make is not the
            // fault of the pass.
            let died = last.live.saturating_sub(now.live);
            let changed = now.written - last.written + died;
            changed < self.segment_bytes.into() && now.garbage >= last.garbage + changed
        })
    }

    /// The sealed segments, which get no more appends, oldest first.
    pub(super) fn sealed(&self) -> &[SegmentFile] {
        self.segments.before(self.written.segment.min(self.segments.last()))
    }

    /// The victims of the next pass. At least one segment must be sealed.
    pub(super) fn choose_victims(&self) -> VictimSegments {
        let (sealed, space) = (self.sealed(), self.index.space());
        let garbage = |file: &SegmentFile| space.of_segment(file.number).garbage;
        // Tombstones and pinned segments can be dropped only once all older segments are gone. If
        // they are much of the garbage, a greedy pass would just keep rewriting them, so go in log
        // order.
        let blocked: u64 =
            sealed.iter().map(|file| garbage(file) - self.reclaimable_bytes(file)).sum();
        let is_blocked = blocked * BLOCKED_GARBAGE_DIVISOR > sealed.iter().map(garbage).sum();
        let oldest = &sealed[0];
        let room = self.room_for_victims();
        let live = |file: &SegmentFile| u64::from(file.len).saturating_sub(garbage(file));
        if (is_blocked || self.is_stalled()) && live(oldest) <= room {
            return VictimSegments(
                self.one_pass(sealed.iter().map(|file| (file, per_mille(garbage(file), file)))),
            );
        }
        let fits = |file: &SegmentFile| {
            u64::from(file.len).saturating_sub(self.reclaimable_bytes(file)) <= room
        };
        // The oldest segment is always a candidate, so the ranking is never empty.
        let can_go =
            |file: &&SegmentFile| file.number == oldest.number || !file.is_pinned && fits(file);
        let ranked = sealed
            .iter()
            .filter(can_go)
            .map(|file| (file, per_mille(self.reclaimable_bytes(file), file)));
        let mut ranked = Vec::from_iter(ranked);
        ranked.sort_by_key(|(_, part)| Reverse(*part));
        // Skip segments that free less than half the share of the best one: they would add much
        // write amplification for little space.
        let best = ranked[0].1;
        let mut victims =
            self.one_pass(ranked.into_iter().take_while(|(_, part)| part * 2 >= best));
        // A segment of cold data never ranks high, but it keeps deleted values on disk and later
        // tombstones alive.
        let followed = u64::from(self.segments.last() - oldest.number);
        if followed > OVERDUE_FACTOR * self.segments.all().len() as u64 && !self.lacks_space() {
            victims.push(oldest.number);
        }
        victims.sort_unstable();
        victims.dedup();
        VictimSegments(victims)
    }

    /// How many bytes a pass can copy before it frees any.
    fn room_for_victims(&self) -> u64 {
        self.capacity.free_bytes.map_or(u64::MAX, |free| free.saturating_sub(self.pass_overhead()))
    }

    /// The bytes by which the log shrinks if only this segment is compacted.
    fn reclaimable_bytes(&self, file: &SegmentFile) -> u64 {
        let unused = self.index.space().of_segment(file.number);
        if file.number == self.segments.all()[0].number {
            // No older segment exists, so the tombstones need not be rewritten.
            unused.garbage
        } else if file.is_pinned {
            0
        } else {
            unused.garbage.saturating_sub(unused.tombstones)
        }
    }

    /// Takes as many of these segments as fit into one pass. Each comes with the thousandths of it
    /// that would be freed.
    fn one_pass<'a>(&self, ranked: impl Iterator<Item = (&'a SegmentFile, u64)>) -> Vec<u32> {
        let (log, longest) = (self.segments.bytes(), self.segment_bytes);
        let most = if self.lacks_space() {
            self.segments.emptied_at_once(longest).min(self.room_for_victims())
        } else {
            MAX_PASS_BYTES
        };
        let least = u64::from(longest) / MIN_PASS_SEGMENT_DIVISOR;
        let at_once = (log / PASS_LOG_DIVISOR).max(least).min(log / 4).min(most);
        // Moving siblings one segment at a time rewrites their entry in each pass, and may never gain anything.
        let fewest = if self.is_stalled() && !self.lacks_space() { 2 } else { 1 };
        let (mut victims, mut bytes) = (Vec::new(), 0);
        for (file, part) in ranked {
            bytes += u64::from(file.len);
            // Segments that are mostly garbage need little copying, so a pass may take more of
            // them.
            let limit = if part >= CHEAP_PER_MILLE { most } else { at_once };
            if bytes > limit && victims.len() >= fewest {
                break;
            }
            victims.push(file.number);
        }
        victims
    }
}

/// `bytes` in thousandths of the segment's length.
fn per_mille(bytes: u64, file: &SegmentFile) -> u64 {
    (bytes * 1000 / u64::from(file.len.max(1))).min(1000)
}
