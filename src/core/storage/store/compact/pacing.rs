//! When a compaction pass starts, and how fast it runs.
//!
//! Invariant: garbage stays below a fraction of the live data plus one segment, and each step is
//! short. Not here: which segments are compacted (`victims`), and how often a step runs
//! (`shard::local_replica::compactor`).

use ringdove_protocol::key::Key;

use crate::storage::Store;

/// The garbage that a log may have in addition to one segment, in tenths of its live bytes. A lower
/// value would increase write amplification. With a higher one, the log and its index would not
/// fit into twice the live data.
const GARBAGE_TENTHS: u64 = 5;
/// The allowed garbage, in tenths of the live bytes, when the disk is full or nearly full.
const GARBAGE_TENTHS_WHEN_FULL: u64 = 1;
/// After slots were given away, compaction goes on until the garbage is the live bytes divided by this.
const RECLAIMED_GARBAGE_DIVISOR: u64 = 20;

/// Less is not worth a pass.
const RECLAIMED_BYTES_MIN: u64 = 1 << 20;

/// When not even deletes have room, a pass starts once the garbage exceeds the log's size divided
/// by this.
const GARBAGE_DIVISOR_WHEN_FULL: u64 = 64;
/// A pass is urgent once the garbage exceeds its allowance by the maximum segment length divided by
/// this.
const URGENT_SEGMENT_DIVISOR: u64 = 2;
/// A pass is not urgent below this many maximum-length segments of garbage. Under heavy overwrites
/// the old segments of a small log then become all garbage, and almost nothing has to be moved.
const MIN_URGENT_SEGMENTS: u64 = 2;
/// The minimum budget of a step, in bytes.
const MIN_STEP_BYTES: u64 = 256;
/// The most work in a step that no write has earned, even if space is short. It takes up to 1.5 ms.
const UNEARNED_BYTES_MAX: u64 = 128 << 10;
/// The maximum work per byte written since the last step. It is enough to keep up with the smallest
/// values. Deletes earn nothing, because the log cannot grow for long by them alone.
const WORK_PER_BYTE: u64 = 24;
/// How many subkeys a step may move when nothing has been written since the last one. In a large
/// collection each takes several times as long as a plain key.
const SUBKEYS_PER_STEP: u64 = 128;
/// A step may move one more subkey for this many bytes written since the last one. That is at least
/// two for each member written, which is enough to keep up.
const BYTES_PER_SUBKEY: u64 = 32;

/// How many keys a step may look up in the runs of the index, besides one for every [`BYTES_PER_SUBKEY`] written.
/// Such a lookup takes as long as a scan over dozens of rows.
const SEEKS_PER_STEP: u64 = 512;

/// How many slots a step may copy the clocks of. They lie all over the memory.
const CLOCKS_PER_STEP: u64 = 2_048;

/// What is left of the work that one step may do.
#[derive(Debug)]
pub(super) struct Budget {
    bytes: u64,
    subkeys: u64,
    seeks: u64,
    clocks: u64,
    /// How many more rows are known to be in the page cache.
    pub(super) checked_rows: usize,
}

impl Budget {
    pub(super) fn is_used_up(&self) -> bool {
        self.bytes == 0 || self.subkeys == 0 || self.seeks == 0 || self.clocks == 0
    }

    pub(super) fn spend(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    /// Spends the lookup of one key, which counts if it may have to ask the runs.
    pub(super) fn spend_on_lookup(&mut self, asks_runs: bool) {
        self.seeks = self.seeks.saturating_sub(asks_runs.into());
    }

    pub(super) fn spend_on_clock(&mut self, bytes: u64) {
        self.spend(bytes);
        self.clocks -= 1;
    }

    /// Spends the cost of rewriting a key's entry.
    pub(super) fn spend_on(&mut self, key: &Key, bytes: u64) {
        self.spend(bytes);
        self.subkeys = self.subkeys.saturating_sub(key.is_subkey().into());
    }
}

impl Store {
    /// Whether no pass is running and the next one is not urgent.
    pub fn may_wait(&self) -> bool {
        let segment = u64::from(self.segment_bytes);
        let most = (self.garbage_allowance() + segment / URGENT_SEGMENT_DIVISOR)
            .max(segment * MIN_URGENT_SEGMENTS);
        self.begins_pass() && !self.lacks_space() && self.index.space().garbage() <= most
    }

    /// Whether there is enough garbage to start a pass.
    pub(super) fn needs_compaction(&self) -> bool {
        let spare = if self.segment_error.is_some() || self.capacity.lacks_room_for_pass {
            // Even deletes are blocked until space is freed, so a little garbage is worth a pass.
            let at_once = self.segments.emptied_at_once(self.segment_bytes);
            (self.segments.bytes() / GARBAGE_DIVISOR_WHEN_FULL).min(at_once / 4)
        } else {
            // The active segment cannot be compacted, so allow for its being all garbage.
            let usual = self.garbage_allowance()
                + self.segments.get(self.written.segment).map_or(0, |file| u64::from(file.len));
            usual.min(self.reclaiming_allowance())
        };
        self.index.space().garbage() > spare && !self.sealed().is_empty()
    }

    /// Lets compaction go on until little garbage is left, because data was given away to make room.
    pub fn reclaim_space(&mut self) {
        self.reclaims_up_to = Some(self.written.segment);
    }

    /// Whether [`Store::reclaim_space`] still has work to do.
    pub fn is_reclaiming(&self) -> bool {
        self.reclaims_up_to.is_some()
    }

    /// The garbage at which [`Store::reclaim_space`] is done.
    pub(super) fn reclaiming_allowance(&self) -> u64 {
        let Some(end) = self.reclaims_up_to else { return u64::MAX };
        let space = self.index.space();
        // Later garbage does not count, or steady overwrites would keep this going.
        space.live() / RECLAIMED_GARBAGE_DIVISOR
            + space.garbage_from(self.written.segment.min(end + 1))
            + RECLAIMED_BYTES_MIN
    }

    /// The garbage that the log may have in addition to one segment.
    fn garbage_allowance(&self) -> u64 {
        let full = self.lacks_space();
        self.index.space().live() / 10
            * if full { GARBAGE_TENTHS_WHEN_FULL } else { GARBAGE_TENTHS }
    }

    /// The budget of the next step. It grows with the garbage and with the write rate.
    pub(super) fn step_budget(&self) -> Budget {
        let new = self.staging.added_with_values() - self.written_at_step;
        let step = (u64::from(self.segment_bytes) / 1024).max(MIN_STEP_BYTES);
        // The budget rises to 16 times the base as the garbage reaches 1.5 times its allowance. One
        // segment of garbage is no reason to hurry.
        let over = self
            .index
            .space()
            .garbage()
            .saturating_sub(self.garbage_allowance().max(self.segment_bytes.into()));
        let much = (self.garbage_allowance() / 2).max(u64::from(self.segment_bytes));
        let work = step * (1 + 15 * over.min(much) / much);
        let is_too_long = self.index.space().garbage() > self.index.space().live();
        // Requests wait while a step runs, so without writes the steps stay small.
        let is_urgent = self.lacks_space() || is_too_long;
        let unearned = if is_urgent { UNEARNED_BYTES_MAX.max(step) } else { step };
        let bytes = work.min(unearned + new * WORK_PER_BYTE);
        let earned = new / BYTES_PER_SUBKEY;
        Budget {
            bytes,
            subkeys: SUBKEYS_PER_STEP + earned,
            seeks: SEEKS_PER_STEP + earned,
            clocks: CLOCKS_PER_STEP,
            checked_rows: 0,
        }
    }
}
