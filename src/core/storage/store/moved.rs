//! Places behind the beginning of this process's log that have older values: a compaction moved them there.
//!
//! Where a slot starts over, the data that came since the process began are applied again, and older ones must not be
//! (`shard::start_over`). Invariant: nothing but values that were stored before the process began is in a run.

use std::collections::BTreeMap;

use crate::storage::{ValuePointer, VictimSegments};

/// A byte in the log: its segment and offset.
type LogOffset = (u32, u32);

/// Runs of bytes that have older values only.
#[derive(Debug, Default)]
pub(in crate::storage) struct MovedRanges {
    /// By the first byte: the offset after the last one, in the same segment.
    runs: BTreeMap<LogOffset, u32>,
    /// The first byte of the last run, and the end of the staged data when it was noted.
    last: Option<(LogOffset, LogOffset)>,
}

impl MovedRanges {
    /// A record was staged with older values at these places, and with others if not `all` of its values are older. The
    /// staged data ended at `before` and end at `after` now.
    pub(in crate::storage) fn note(
        &mut self,
        before: LogOffset,
        after: LogOffset,
        places: &[ValuePointer],
        all: bool,
    ) {
        for place in places {
            let at = (place.segment, place.offset);
            let end = place.offset + place.len;
            match self.last.filter(|_| all) {
                // Nothing was staged in between.
                Some((run, ended)) if ended == before && run.0 == place.segment => {
                    self.runs.insert(run, end);
                }
                _ => {
                    self.runs.insert(at, end);
                    self.last = Some((at, before));
                }
            }
        }
        self.last = self.last.filter(|_| all).map(|(run, _)| (run, after));
    }

    /// Whether a value at this place is older than the process.
    pub(in crate::storage) fn contains(&self, place: ValuePointer) -> bool {
        let run = self.runs.range(..=(place.segment, place.offset)).next_back();
        run.is_some_and(|((segment, _), end)| *segment == place.segment && place.offset < *end)
    }

    /// These segments are gone.
    pub(in crate::storage) fn removed(&mut self, gone: &VictimSegments) {
        self.runs.retain(|(segment, _), _| !gone.has(*segment));
    }
}
