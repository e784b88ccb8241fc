//! The segments that compaction has removed from a log, and how the chain of batches continues
//! across them.
//!
//! Invariant: any other missing segment or batch is damage. Not here: the encoding of this list
//! (`checkpoint`).

use super::span::SegmentSpan;
use crate::storage::LogEnd;

/// A range of consecutive removed segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::storage) struct RemovedRange {
    /// The first segment of the range.
    pub(in crate::storage) from: u32,
    /// The segment after the range.
    pub(in crate::storage) next: u32,
    /// The end of the log before the range.
    pub(in crate::storage) before: LogEnd,
    /// The end of the log after the range.
    pub(in crate::storage) last: LogEnd,
}

/// All removed segments, as ascending ranges with at least one remaining segment between any two.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::storage) struct RemovedSegments(Vec<RemovedRange>);

impl RemovedSegments {
    /// Validates decoded ranges. Returns `None` if no log can have them.
    pub(in crate::storage) fn of(ranges: Vec<RemovedRange>) -> Option<Self> {
        let can_be = |range: &RemovedRange| {
            (1..range.next).contains(&range.from)
                && range.next < u32::MAX
                && (range.before.batch.0..u64::MAX).contains(&range.last.batch.0)
        };
        let in_order =
            ranges.is_sorted_by(|a, b| a.next < b.from && a.last.batch <= b.before.batch);
        (in_order && ranges.iter().all(can_be)).then_some(RemovedSegments(ranges))
    }

    /// Returns this set with `more` segments added.
    pub(in crate::storage) fn and(&self, more: impl Iterator<Item = SegmentSpan>) -> Self {
        let range = |SegmentSpan { segment, before, last }| RemovedRange {
            from: segment,
            next: segment + 1,
            before,
            last,
        };
        let mut ranges = Vec::from_iter(self.0.iter().copied().chain(more.map(range)));
        ranges.sort_by_key(|range| range.from);
        ranges.dedup_by(|later, earlier| {
            let touches = earlier.next == later.from;
            if touches {
                (earlier.next, earlier.last) = (later.next, later.last);
            }
            touches
        });
        RemovedSegments(ranges)
    }

    /// The first segment of the log, and the end of the log before it.
    pub(in crate::storage) fn start(&self) -> (u32, LogEnd) {
        self.around(1).map_or((1, LogEnd::default()), |range| (range.next, range.last))
    }

    /// The ranges after the log's first segment, which are the holes in the log.
    pub(in crate::storage) fn inner(&self) -> &[RemovedRange] {
        &self.0[usize::from(self.contains(1))..]
    }

    /// The range that contains this segment.
    pub(in crate::storage) fn around(&self, segment: u32) -> Option<RemovedRange> {
        let range = self.0.get(self.0.partition_point(|range| range.next <= segment));
        range.filter(|range| range.from <= segment).copied()
    }

    /// The range that ends just before this segment, unless it is the range at the start of the
    /// log.
    pub(in crate::storage) fn before(&self, segment: u32) -> Option<RemovedRange> {
        self.around(segment.saturating_sub(1)).filter(|range| range.from > 1)
    }

    pub(in crate::storage) fn contains(&self, segment: u32) -> bool {
        self.around(segment).is_some()
    }

    /// The number of removed segments, which every compaction increases.
    pub(in crate::storage) fn count(&self) -> u32 {
        self.0.iter().map(|range| range.next - range.from).sum()
    }

    /// The segments that a log must have if `last` is the highest one on disk. The segment after
    /// the last range is always among them.
    pub(in crate::storage) fn remaining(
        &self,
        last: Option<u32>,
    ) -> impl Iterator<Item = u32> + '_ {
        let last = last.max(self.0.last().map(|range| range.next)).unwrap_or(0);
        let next = |segment: &u32| {
            let next = segment.checked_add(1)?;
            Some(self.around(next).map_or(next, |range| range.next))
        };
        std::iter::successors(Some(self.start().0), next).take_while(move |one| *one <= last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Batch;

    fn end(segment: u32) -> LogEnd {
        LogEnd { batch: Batch(u64::from(segment) * 10), link: segment }
    }

    fn and(removed: &RemovedSegments, segments: &[u32]) -> RemovedSegments {
        let span =
            |segment: u32| SegmentSpan { segment, before: end(segment - 1), last: end(segment) };
        removed.and(segments.iter().copied().map(span))
    }

    #[test]
    fn ranges_that_touch_become_one() {
        let some = and(&RemovedSegments::default(), &[3, 5, 6, 9]);
        assert_eq!(Vec::from_iter(some.remaining(None)), [1, 2, 4, 7, 8, 10]);
        let more = and(&some, &[1, 4]);
        assert_eq!((more.start(), more.count(), more.before(2)), ((2, end(1)), 6, None));
        assert_eq!(
            more.before(7),
            Some(RemovedRange { from: 3, next: 7, before: end(2), last: end(6) })
        );
        assert_eq!(Vec::from_iter(more.remaining(Some(11))), [2, 7, 8, 10, 11]);
        assert_eq!(and(&more, &[2, 7, 8]).inner(), []);
        assert_eq!(RemovedSegments::of(more.0.iter().rev().copied().collect()), None);
        assert_eq!(RemovedSegments::of(more.0.clone()), Some(more));
    }
}
