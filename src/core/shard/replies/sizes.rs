//! Size estimates for dots, so that a message with many clocks can be kept within its limit.

use ringdove_protocol::causality::DotSet;

/// A generous estimate of the bytes of a dot.
pub(in crate::shard) const DOT_BYTES: u64 = 32;

/// A close upper bound of the encoded bytes of a dot set, for a limit that users see.
pub(in crate::shard) fn encoded_set_bytes(set: &DotSet) -> u64 {
    let varint = |number: u64| u64::from(number.max(1).ilog2() / 7 + 1);
    let of_actors = set.by_actor().map(|(_, ranges)| {
        let ends = ranges.iter().map(|(first, last)| varint(first) + varint(last));
        8 + varint(ranges.range_count() as u64) + ends.sum::<u64>()
    });
    varint(set.closed().into()) + 3 + of_actors.sum::<u64>()
}

/// A generous estimate of the bytes of a dot set.
pub(in crate::shard) fn set_bytes(set: &DotSet) -> u64 {
    let ranges: usize = set.by_actor().map(|(_, ranges)| 1 + ranges.range_count()).sum();
    DOT_BYTES * ranges as u64
}
