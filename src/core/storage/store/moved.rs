//! Tracks where compaction has put values that were stored before this process started.
//!
//! After a slot reset, the data that arrived since the process started are applied again, and older
//! data must not be (`shard::rebalancing::slot_reset`). A value's position in the log tells which it is, unless
//! compaction has moved it.
//!
//! Invariant: the ranges contain only values that were stored before the process started.

use std::collections::BTreeMap;

use crate::storage::log::staging::LogOffset;
use crate::storage::{ValuePointer, VictimSegments};

/// The ranges of the log that hold only values from before this process started.
#[derive(Debug, Default)]
pub(in crate::storage) struct MovedRanges {
    /// Maps the first byte of each range to its end offset in the same segment.
    ranges: BTreeMap<LogOffset, u32>,
    /// The first byte of the latest range, and the end of the staged data when it was last
    /// extended.
    last: Option<(LogOffset, LogOffset)>,
}

impl MovedRanges {
    /// Records that a record was staged with old values at these pointers. `all` is false if it has
    /// newer values, too. `before` and `after` are the ends of the staged data before and after the
    /// record.
    pub(in crate::storage) fn note(
        &mut self,
        before: LogOffset,
        after: LogOffset,
        pointers: &[ValuePointer],
        all: bool,
    ) {
        for pointer in pointers {
            let at = LogOffset { segment: pointer.segment, offset: pointer.offset };
            let end = pointer.offset + pointer.len;
            match self.last.filter(|_| all) {
                // Nothing else was staged in between, so extend the range, which keeps the map
                // small.
                Some((range, ended)) if ended == before && range.segment == pointer.segment => {
                    self.ranges.insert(range, end);
                }
                _ => {
                    self.ranges.insert(at, end);
                    self.last = Some((at, before));
                }
            }
        }
        self.last = self.last.filter(|_| all).map(|(range, _)| (range, after));
    }

    /// Whether the value at this pointer is in one of the ranges.
    pub(in crate::storage) fn contains(&self, pointer: ValuePointer) -> bool {
        let at = LogOffset { segment: pointer.segment, offset: pointer.offset };
        let range = self.ranges.range(..=at).next_back();
        range.is_some_and(|(first, end)| first.segment == at.segment && at.offset < *end)
    }

    /// Forgets the ranges in segments that were removed.
    pub(in crate::storage) fn removed(&mut self, gone: &VictimSegments) {
        self.ranges.retain(|first, _| !gone.has(first.segment));
    }
}
