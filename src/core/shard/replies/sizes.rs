//! Size estimates for dots, so that a message with many clocks can be kept within its limit.

use crate::causality::DotSet;

/// A generous estimate of the bytes of a dot.
pub(in crate::shard) const DOT_BYTES: u64 = 32;

/// A generous estimate of the bytes of a dot set.
pub(in crate::shard) fn set_bytes(set: &DotSet) -> u64 {
    let runs: usize = set.by_actor().map(|(_, runs)| 1 + runs.run_count()).sum();
    DOT_BYTES * runs as u64
}
