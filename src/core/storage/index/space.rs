//! Counts the live bytes and the garbage in the log.
//!
//! Invariant: garbage is charged to the segment that holds it, until that segment is removed. So
//! compaction terminates if there are no new writes. The sizes are estimates that are off by a few
//! per cent. Not here: the decisions that use these counts (`compact`).

use ringdove_protocol::fields::{Malformed, Reader, WriteFields};
use ringdove_protocol::key::DEFAULT_FRONT;

use crate::storage::ValuePointer;
use crate::storage::log::removed::RemovedSegments;
use crate::storage::runs::small_varint;

/// The approximate size of a long-form record, excluding its key and values.
const RECORD_OVERHEAD: u64 = 32;
/// The approximate size of a short-form record, excluding its key and value.
const SHORT_RECORD_OVERHEAD: u64 = 4;
/// The approximate overhead of each value in a record.
const VALUE_OVERHEAD: u64 = 11;
/// No count of a segment is believed to be larger, so that their sums cannot overflow.
const BYTES_MAX: u64 = 1 << 40;

/// The approximate size of a long-form record with a key of this length, excluding its values.
pub(in crate::storage) fn record_bytes(key: usize) -> u64 {
    RECORD_OVERHEAD + key as u64
}

/// The approximate size of a short-form record of this key, excluding its value.
pub(in crate::storage) fn short_record_bytes(key: &[u8]) -> u64 {
    SHORT_RECORD_OVERHEAD + key.strip_prefix(DEFAULT_FRONT).unwrap_or(key).len() as u64
}

/// The approximate size of a value in a record.
pub(in crate::storage) fn value_bytes(pointer: ValuePointer) -> u64 {
    VALUE_OVERHEAD + u64::from(pointer.len)
}

/// The live bytes and the garbage of a log.
#[derive(Debug, Default)]
pub(in crate::storage) struct SpaceUsage {
    live_bytes: u64,
    /// The garbage of each segment, in ascending order of segments.
    segments: Vec<SegmentUsage>,
    garbage_bytes: u64,
}

/// The garbage and the tombstones of one segment.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::storage) struct SegmentUsage {
    segment: u32,
    /// The bytes that nothing refers to.
    pub(in crate::storage) garbage: u64,
    /// The bytes of records that remove a key or a hint. They are needed as long as an older
    /// segment exists.
    pub(in crate::storage) tombstones: u64,
}

impl SpaceUsage {
    /// The bytes that the index refers to.
    pub(in crate::storage) fn live(&self) -> u64 {
        self.live_bytes
    }

    /// The bytes that nothing refers to, in all segments.
    pub(in crate::storage) fn garbage(&self) -> u64 {
        self.garbage_bytes
    }

    /// The garbage in this segment and the later ones.
    pub(in crate::storage) fn garbage_from(&self, first: u32) -> u64 {
        self.segments
            .iter()
            .rev()
            .take_while(|one| one.segment >= first)
            .map(|one| one.garbage)
            .sum()
    }

    /// The bytes of the tombstones in all segments.
    pub(in crate::storage) fn tombstones(&self) -> u64 {
        self.segments.iter().map(|one| one.tombstones).sum()
    }

    /// The garbage and the tombstones of one segment.
    pub(in crate::storage) fn of_segment(&self, segment: u32) -> SegmentUsage {
        self.find(segment).map(|at| self.segments[at]).unwrap_or_default()
    }

    /// Accounts for newly written live bytes.
    pub(in crate::storage) fn add_live(&mut self, bytes: u64) {
        self.live_bytes += bytes;
    }

    /// Turns live bytes in this segment into garbage.
    pub(in crate::storage) fn mark_garbage(&mut self, segment: u32, bytes: u64) {
        self.live_bytes -= bytes;
        self.add_garbage(segment, bytes);
    }

    /// Accounts for new bytes that were never live: the next checkpoint replaces them, or nothing
    /// refers to them.
    pub(in crate::storage) fn add_garbage(&mut self, segment: u32, bytes: u64) {
        self.segment_mut(segment).garbage += bytes;
        self.garbage_bytes += bytes;
    }

    /// Accounts for a record that removes a key or a hint. The caller also counts it as live or as
    /// garbage.
    pub(in crate::storage) fn add_tombstone(&mut self, segment: u32, bytes: u64) {
        self.segment_mut(segment).tombstones += bytes;
    }

    /// Forgets the removed segments, and the checkpoint's records, which are charged to segment 0.
    pub(in crate::storage) fn on_segments_removed(&mut self, removed: &RemovedSegments) {
        self.segments.retain(|one| one.segment > 0 && !removed.contains(one.segment));
        self.garbage_bytes = self.segments.iter().map(|one| one.garbage).sum();
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.put_varint(self.live_bytes);
        out.put_varint(self.segments.len() as u64);
        for one in &self.segments {
            [one.segment.into(), one.garbage, one.tombstones]
                .into_iter()
                .for_each(|it| out.put_varint(it));
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut usage = SpaceUsage { live_bytes: reader.varint()?, ..SpaceUsage::default() };
        for _ in 0..reader.count(3)? {
            let segment = small_varint(reader)?;
            usage.add_garbage(segment, reader.varint()?.min(BYTES_MAX));
            usage.add_tombstone(segment, reader.varint()?.min(BYTES_MAX));
        }
        Ok(usage)
    }

    fn find(&self, segment: u32) -> Result<usize, usize> {
        self.segments.binary_search_by_key(&segment, |one| one.segment)
    }

    #[inline]
    fn segment_mut(&mut self, segment: u32) -> &mut SegmentUsage {
        let at = self.find(segment).unwrap_or_else(|at| {
            self.segments.insert(at, SegmentUsage { segment, ..SegmentUsage::default() });
            at
        });
        &mut self.segments[at]
    }
}
