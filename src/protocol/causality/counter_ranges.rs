//! A set of counters, kept as ranges: `1..=7, 9..=9, 12..=40`.
//!
//! A replica that got every write has one range that starts at 1, its *contiguous base*. Counters
//! above a gap are the *cloud*. Stored as ranges, a set takes memory in proportion to its gaps, not
//! to its counters.
//!
//! Invariant: ranges are non-empty, ascending, and neither overlap nor touch; no range holds 0.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::fields::{Malformed, Reader, WriteFields};

/// The most ranges of a cloud that is kept in an array.
const FEW_RANGES_MAX: usize = 32;

/// The ranges above a base. Their number decides the variant, so equal sets are equal values.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Cloud {
    /// Nearly always empty, and then it allocates nothing.
    Few(Box<[(u64, u64)]>),
    /// The last counter of each range, by its first. A slot is copied in the order of its keys, so
    /// meanwhile its clock has a range for about every fourth key.
    Many(Arc<BTreeMap<u64, u64>>),
}

impl Default for Cloud {
    #[inline]
    fn default() -> Self {
        Cloud::Few(Box::default())
    }
}

impl Cloud {
    #[inline]
    fn of(ranges: Vec<(u64, u64)>) -> Self {
        match ranges.len() <= FEW_RANGES_MAX {
            true => Cloud::Few(ranges.into()),
            false => Cloud::Many(Arc::new(ranges.into_iter().collect())),
        }
    }

    #[inline]
    fn len(&self) -> usize {
        match self {
            Cloud::Few(ranges) => ranges.len(),
            Cloud::Many(ranges) => ranges.len(),
        }
    }

    #[inline]
    fn is_empty(&self) -> bool {
        matches!(self, Cloud::Few(ranges) if ranges.is_empty())
    }

    #[inline]
    fn iter(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        let (mut few, mut many) = match self {
            Cloud::Few(ranges) => (ranges.iter(), None),
            Cloud::Many(ranges) => ([].iter(), Some(Box::new(ranges.iter()))),
        };
        std::iter::from_fn(move || {
            few.next()
                .copied()
                .or_else(|| many.as_mut()?.next().map(|(first, last)| (*first, *last)))
        })
    }

    /// The last range that begins no later than `counter`.
    fn range_from(&self, counter: u64) -> Option<(u64, u64)> {
        match self {
            Cloud::Few(ranges) => {
                ranges[..ranges.partition_point(|&(first, _)| first <= counter)].last().copied()
            }
            Cloud::Many(ranges) => {
                ranges.range(..=counter).next_back().map(|(first, last)| (*first, *last))
            }
        }
    }

    /// Whether one range has all counters from `first` to `last`.
    #[inline]
    fn covers(&self, first: u64, last: u64) -> bool {
        !self.is_empty() && self.range_from(first).is_some_and(|(_, end)| last <= end)
    }
}

/// A set of counters (from 1), as ascending ranges that neither overlap nor touch.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CounterRanges {
    /// The contiguous base: all counters from 1 to this one. 0 when 1 is missing.
    base: u64,
    cloud: Cloud,
}

impl CounterRanges {
    /// All counters from 1 to `last`; empty when `last` is 0.
    pub fn up_to(last: u64) -> Self {
        CounterRanges { base: last, cloud: Cloud::default() }
    }

    /// The set of these ranges, which ascend and neither overlap nor touch.
    fn of(mut ranges: Vec<(u64, u64)>) -> Self {
        let base = match ranges.first() {
            Some(&(1, last)) => {
                ranges.remove(0);
                last
            }
            _ => 0,
        };
        CounterRanges { base, cloud: Cloud::of(ranges) }
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.base == 0 && self.cloud.is_empty()
    }

    /// The ranges, ascending, as inclusive pairs.
    pub fn iter(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        let base = (self.base > 0).then_some((1, self.base));
        base.into_iter().chain(self.cloud.iter())
    }

    /// How many ranges there are: 1 for a replica without gaps.
    pub fn range_count(&self) -> usize {
        usize::from(self.base > 0) + self.cloud.len()
    }

    /// The end of the range that starts at 1: every counter up to it is present. 0 when 1 is
    /// missing.
    pub fn base(&self) -> u64 {
        self.base
    }

    /// Whether there are counters above a gap.
    pub(super) fn has_gap(&self) -> bool {
        !self.cloud.is_empty()
    }

    /// The highest counter, or 0.
    pub fn highest(&self) -> u64 {
        if self.cloud.is_empty() {
            return self.base;
        }
        self.cloud.range_from(u64::MAX).map_or(self.base, |(_, last)| last)
    }

    /// Whether the set contains `counter`.
    pub fn contains(&self, counter: u64) -> bool {
        if counter <= self.base {
            return counter > 0;
        }
        self.cloud.covers(counter, counter)
    }

    /// Adds one counter.
    pub fn insert(&mut self, counter: u64) {
        self.insert_range(counter, counter);
    }

    /// Adds all counters from `first` to `last`, inclusive.
    pub fn insert_range(&mut self, first: u64, last: u64) {
        assert!(
            1 <= first && first <= last,
            "a range of counters starts at 1 or later, and has an end"
        );
        // Writes nearly always arrive in order and extend the base, which needs no allocation.
        if first - 1 <= self.base && self.cloud.is_empty() {
            self.base = self.base.max(last);
            return;
        }
        self.insert_beside_gaps(first, last);
    }

    fn insert_beside_gaps(&mut self, mut first: u64, mut last: u64) {
        if last <= self.base {
            return;
        }
        if let Cloud::Many(ranges) = &mut self.cloud {
            let ranges = Arc::make_mut(ranges);
            while let Some((&start, &end)) = ranges.range(..=last.saturating_add(1)).next_back()
                && end >= first - 1
            {
                last = last.max(end);
                if start <= first {
                    first = start;
                    break;
                }
                ranges.remove(&start);
            }
            if first - 1 <= self.base {
                self.base = last;
            } else {
                ranges.insert(first, last);
            }
            if ranges.len() <= FEW_RANGES_MAX {
                self.cloud = Cloud::of(self.cloud.iter().collect());
            }
            return;
        }
        let mut ranges: Vec<(u64, u64)> = self.iter().collect();
        // Ranges that overlap or touch the new one are merged with it.
        let from = ranges.partition_point(|&(_, end)| end < first && end + 1 < first);
        let to = ranges.partition_point(|&(start, _)| start <= last || start - 1 == last);
        let merged = match ranges.get(from..to) {
            Some([one]) => (first.min(one.0), last.max(one.1)),
            Some([low, .., high]) => (first.min(low.0), last.max(high.1)),
            _ => (first, last),
        };
        ranges.splice(from..to, [merged]);
        *self = CounterRanges::of(ranges);
    }

    /// Adds everything that is in `other`.
    pub fn union(&mut self, other: &CounterRanges) {
        if other.cloud.len() > self.cloud.len() {
            let fewer = std::mem::replace(self, other.clone());
            return self.union(&fewer);
        }
        if other.base > self.base
            && self.cloud.len() > FEW_RANGES_MAX
            && other.base >= self.highest()
        {
            *self = CounterRanges::up_to(other.base);
        } else if other.base > 0 {
            self.insert_range(1, other.base);
        }
        if other.has_gap() {
            other.cloud.iter().for_each(|(first, last)| self.insert_range(first, last));
        }
    }

    /// A small subset with the base, and with all ranges that contain or touch one of these
    /// counters.
    pub(super) fn around(&self, counters: impl Iterator<Item = u64>) -> CounterRanges {
        if self.cloud.len() <= FEW_RANGES_MAX {
            return self.clone();
        }
        let mut near = CounterRanges::up_to(self.base);
        // The highest range keeps the subset from being empty.
        let places = counters.flat_map(|it| [it, it.saturating_add(1)]).chain([u64::MAX]);
        places
            .filter_map(|it| self.cloud.range_from(it))
            .for_each(|(first, last)| near.insert_range(first, last));
        near
    }

    /// The counters above `base`.
    pub fn above(&self, base: u64) -> CounterRanges {
        let above = self.iter().filter(|&(_, last)| last > base);
        CounterRanges::of(above.map(|(first, last)| (first.max(base + 1), last)).collect())
    }

    /// The intersection with `other`.
    pub fn meet(&self, other: &CounterRanges) -> CounterRanges {
        let (mut mine, mut theirs) = (self.iter().peekable(), other.iter().peekable());
        let mut both = Vec::new();
        while let (Some(&(a, a_end)), Some(&(b, b_end))) = (mine.peek(), theirs.peek()) {
            let (first, last) = (a.max(b), a_end.min(b_end));
            if first <= last {
                both.push((first, last));
            }
            // The range that ends first cannot overlap any later range of the other set.
            if a_end < b_end {
                mine.next()
            } else {
                theirs.next()
            };
        }
        CounterRanges::of(both)
    }

    /// Whether this set is a subset of `other`.
    pub fn is_within(&self, other: &CounterRanges) -> bool {
        let is_covered = |(first, last)| last <= other.base || other.cloud.covers(first, last);
        self.base <= other.base
            && (self.highest() <= other.base || self.cloud.iter().all(is_covered))
    }

    /// Appends the encoding: a count, then per range the gap before it and its length less one, all
    /// varints.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_varint(self.range_count() as u64);
        let mut end = 0;
        for (first, last) in self.iter() {
            out.put_varint(first - end);
            out.put_varint(last - first);
            end = last;
        }
    }

    /// Reads the output of [`CounterRanges::encode`], and refuses all other bytes.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let count = reader.count(2)?;
        let mut ranges = CounterRanges::default();
        let mut cloud = Vec::new();
        let mut end = 0u64;
        for index in 0..count {
            let gap = reader.varint()?;
            let extent = reader.varint()?;
            // A gap of 1 means that two ranges touch, which would give the set a second encoding.
            if gap < if index == 0 { 1 } else { 2 } {
                return Err(Malformed("ranges overlap or touch"));
            }
            let too_large = Malformed("a counter is larger than 64 bits");
            let first = end.checked_add(gap).ok_or(too_large)?;
            end = first.checked_add(extent).ok_or(too_large)?;
            if first == 1 {
                ranges.base = end;
            } else {
                cloud.push((first, end));
            }
        }
        if !cloud.is_empty() {
            ranges.cloud = Cloud::of(cloud);
        }
        Ok(ranges)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn counters() -> impl Strategy<Value = BTreeSet<u64>> {
        prop::collection::btree_set(1..40u64, 0..30)
    }

    fn ranges(set: &BTreeSet<u64>) -> CounterRanges {
        let mut ranges = CounterRanges::default();
        set.iter().for_each(|&n| ranges.insert(n));
        ranges
    }

    fn set(ranges: &CounterRanges) -> BTreeSet<u64> {
        ranges.iter().flat_map(|(first, last)| first..=last).collect()
    }

    fn well_formed(ranges: &CounterRanges) -> bool {
        ranges.iter().all(|(first, last)| 1 <= first && first <= last)
            && ranges.iter().zip(ranges.iter().skip(1)).all(|(a, b)| a.1 + 1 < b.0)
    }

    proptest! {
        #[test]
        fn behaves_as_a_set(a in counters(), b in counters(), base in 0..45u64, range in (1..40u64, 0..9u64)) {
            let (mut left, right) = (ranges(&a), ranges(&b));
            prop_assert_eq!(set(&left), a.clone());
            prop_assert_eq!(left.is_within(&right), a.is_subset(&b));
            prop_assert!(well_formed(&left.meet(&right)));
            prop_assert_eq!(set(&left.meet(&right)), a.intersection(&b).copied().collect::<BTreeSet<_>>());
            prop_assert_eq!(set(&left.above(base)), a.iter().copied().filter(|&n| n > base).collect::<BTreeSet<_>>());
            prop_assert_eq!(left.base(), (1..).take_while(|n| a.contains(n)).last().unwrap_or(0));
            (0..45).for_each(|n| assert_eq!(left.contains(n), a.contains(&n)));
            let mut longer = left.clone();
            longer.insert_range(range.0, range.0 + range.1);
            prop_assert!(well_formed(&longer));
            prop_assert_eq!(set(&longer), a.iter().copied().chain(range.0..=range.0 + range.1).collect::<BTreeSet<_>>());
            left.union(&right);
            prop_assert!(well_formed(&left));
            prop_assert_eq!(set(&left), a.union(&b).copied().collect::<BTreeSet<_>>());
        }

        #[test]
        fn encoding_comes_back(a in counters()) {
            let mut bytes = Vec::new();
            ranges(&a).encode(&mut bytes);
            let mut reader = Reader::new(&bytes);
            prop_assert_eq!(CounterRanges::decode(&mut reader), Ok(ranges(&a)));
            prop_assert_eq!(reader.finish(), Ok(()));
        }

        #[test]
        fn whatever_decodes_is_well_formed(bytes in prop::collection::vec(any::<u8>(), 0..40)) {
            if let Ok(ranges) = CounterRanges::decode(&mut Reader::new(&bytes)) {
                prop_assert!(ranges.iter().all(|(first, last)| 1 <= first && first <= last));
                prop_assert!(ranges.iter().zip(ranges.iter().skip(1)).all(|(a, b)| a.1 < b.0 - 1));
            }
        }
    }

    #[test]
    fn the_largest_counter_is_no_trap() {
        let mut ranges = CounterRanges::up_to(u64::MAX - 1);
        ranges.insert(u64::MAX);
        assert_eq!((ranges.base(), ranges.range_count()), (u64::MAX, 1));
        ranges.insert(u64::MAX);
        assert!(ranges.above(u64::MAX).is_empty());
    }

    #[test]
    fn a_set_with_many_gaps_behaves_like_a_set_of_numbers() {
        const COUNT: u64 = 601;
        let mut ranges = CounterRanges::default();
        let mut numbers = std::collections::BTreeSet::new();
        for step in 0..COUNT {
            let first = step * 247 % COUNT + 1;
            let last = COUNT.min(first + step % 7 / 6 * 4);
            let before = ranges.clone();
            let mut near = ranges.around(first..=last);
            assert_eq!(near.contains(first), numbers.contains(&first));
            near.insert_range(first, last);
            ranges.insert_range(first, last);
            numbers.extend(first..=last);
            assert_eq!(near.base(), ranges.base());
            assert!(
                ranges.iter().flat_map(|(first, last)| first..=last).eq(numbers.iter().copied())
            );
            assert_eq!(ranges.is_within(&before), ranges == before);
            near.union(&before);
            assert_eq!(near, ranges);
            let mut bytes = Vec::new();
            ranges.encode(&mut bytes);
            assert_eq!(CounterRanges::decode(&mut Reader::new(&bytes)), Ok(ranges.clone()));
        }
        assert_eq!(ranges, CounterRanges::up_to(COUNT));
    }
}
