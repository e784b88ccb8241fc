//! Size estimates for dots, so that a message with many clocks can be kept within its limit.

use crate::causality::DotSet;

/// Bytes of a dot, generously.
pub(in crate::shard) const DOT_BYTES: u64 = 32;

/// How many bytes a set of dots takes, generously.
pub(in crate::shard) fn set_bytes(set: &DotSet) -> u64 {
    let runs: usize = set.by_actor().map(|(_, runs)| 1 + runs.run_count()).sum();
    DOT_BYTES * runs as u64
}
