//! How many bytes of the log count, and how many no longer do.
//!
//! Invariant: every byte that stops counting is dead in the segment where it lies, until that segment is removed. So a
//! compaction that meets no new writes comes to an end. The sizes are estimates, a few per cent off. Not here: what follows from them (`compact`).

use crate::key::DEFAULT_FRONT;
use crate::storage::ValuePointer;
use crate::storage::log::removed::RemovedSegments;

/// The bytes of a record with a key, besides the key and the values, ...
const RECORD_OVERHEAD: u64 = 32;
/// ... and of one in the short form.
const SHORT_RECORD_OVERHEAD: u64 = 4;
/// The bytes that a value takes besides its own.
const VALUE_OVERHEAD: u64 = 11;

/// About how many bytes a record with a key of this length has, without values.
pub(in crate::storage) fn record_bytes(key: usize) -> u64 {
    RECORD_OVERHEAD + key as u64
}

/// The same for the usual record of this key.
pub(in crate::storage) fn short_record_bytes(key: &[u8]) -> u64 {
    SHORT_RECORD_OVERHEAD + key.strip_prefix(DEFAULT_FRONT).unwrap_or(key).len() as u64
}

/// About how many bytes a value takes in a record.
pub(in crate::storage) fn value_bytes(place: ValuePointer) -> u64 {
    VALUE_OVERHEAD + u64::from(place.len)
}

/// The bytes of a log.
#[derive(Debug, Default)]
pub(in crate::storage) struct SpaceUsage {
    live_bytes: u64,
    /// Ascending by segment.
    segments: Vec<SegmentUsage>,
    garbage_bytes: u64,
}

/// The bytes of a segment that have no live value.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::storage) struct SegmentUsage {
    segment: u32,
    /// Those that nothing refers to.
    pub(in crate::storage) garbage: u64,
    /// Those of records that remove a key or a hint. They are needed while an older segment exists.
    pub(in crate::storage) tombstones: u64,
}

impl SpaceUsage {
    /// The bytes that something refers to.
    pub(in crate::storage) fn live(&self) -> u64 {
        self.live_bytes
    }

    /// All others.
    pub(in crate::storage) fn garbage(&self) -> u64 {
        self.garbage_bytes
    }

    /// Those of one segment.
    pub(in crate::storage) fn of_segment(&self, segment: u32) -> SegmentUsage {
        self.find(segment).map(|at| self.segments[at]).unwrap_or_default()
    }

    /// Bytes were written that count.
    pub(in crate::storage) fn add_live(&mut self, bytes: u64) {
        self.live_bytes += bytes;
    }

    /// Bytes in this segment count no longer.
    pub(in crate::storage) fn mark_garbage(&mut self, segment: u32, bytes: u64) {
        self.live_bytes -= bytes;
        self.add_garbage(segment, bytes);
    }

    /// Bytes were written that the next checkpoint replaces, or that nothing refers to.
    pub(in crate::storage) fn add_garbage(&mut self, segment: u32, bytes: u64) {
        self.segment_mut(segment).garbage += bytes;
        self.garbage_bytes += bytes;
    }

    /// A record of so many bytes, live or dead, removes a key or a hint.
    pub(in crate::storage) fn add_tombstone(&mut self, segment: u32, bytes: u64) {
        self.segment_mut(segment).tombstones += bytes;
    }

    /// Forgets the segments that are gone, and the checkpoint, which counts as segment 0.
    pub(in crate::storage) fn on_segments_removed(
        &mut self,
        on_segments_removed: &RemovedSegments,
    ) {
        self.segments.retain(|one| one.segment > 0 && !on_segments_removed.contains(one.segment));
        self.garbage_bytes = self.segments.iter().map(|one| one.garbage).sum();
    }

    fn find(&self, segment: u32) -> Result<usize, usize> {
        self.segments.binary_search_by_key(&segment, |one| one.segment)
    }

    fn segment_mut(&mut self, segment: u32) -> &mut SegmentUsage {
        let at = self.find(segment).unwrap_or_else(|at| {
            self.segments.insert(at, SegmentUsage { segment, ..SegmentUsage::default() });
            at
        });
        &mut self.segments[at]
    }
}
