//! A set of counters, kept as runs: `1..=7, 9..=9, 12..=40`.
//!
//! A replica that got every write has one run that starts at 1, its *contiguous base*. Counters
//! above a gap are the *cloud*. Stored as runs, a set takes memory in proportion to its gaps, not
//! to its counters.
//!
//! Invariant: runs are non-empty, ascending, and neither overlap nor touch; no run holds 0.

use crate::fields::{Malformed, Reader, WriteFields};

/// A set of counters (from 1), as ascending runs that neither overlap nor touch.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Runs {
    /// The contiguous base: all counters from 1 to this one. 0 when 1 is missing.
    base: u64,
    /// The runs above the base. Nearly always empty, and then it allocates nothing.
    cloud: Box<[(u64, u64)]>,
}

impl Runs {
    /// All counters from 1 to `last`; empty when `last` is 0.
    pub fn up_to(last: u64) -> Self {
        Runs { base: last, cloud: Box::default() }
    }

    /// The set of these runs, which ascend and neither overlap nor touch.
    fn of(mut runs: Vec<(u64, u64)>) -> Self {
        let base = match runs.first() {
            Some(&(1, last)) => {
                runs.remove(0);
                last
            }
            _ => 0,
        };
        Runs { base, cloud: runs.into() }
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.base == 0 && self.cloud.is_empty()
    }

    /// The runs, ascending, as inclusive pairs.
    pub fn iter(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        let base = (self.base > 0).then_some((1, self.base));
        base.into_iter().chain(self.cloud.iter().copied())
    }

    /// How many runs there are: 1 for a replica without gaps.
    pub fn run_count(&self) -> usize {
        usize::from(self.base > 0) + self.cloud.len()
    }

    /// The end of the run that starts at 1: every counter up to it is present. 0 when 1 is missing.
    pub fn base(&self) -> u64 {
        self.base
    }

    /// Whether there are counters above a gap.
    pub(super) fn has_gap(&self) -> bool {
        !self.cloud.is_empty()
    }

    /// The highest counter, or 0.
    pub fn highest(&self) -> u64 {
        self.cloud.last().map_or(self.base, |&(_, last)| last)
    }

    /// Whether the set contains `counter`.
    pub fn contains(&self, counter: u64) -> bool {
        if counter <= self.base {
            return counter > 0;
        }
        let after = self.cloud.partition_point(|&(first, _)| first <= counter);
        after > 0 && counter <= self.cloud[after - 1].1
    }

    /// Adds one counter.
    pub fn insert(&mut self, counter: u64) {
        self.insert_run(counter, counter);
    }

    /// Adds all counters from `first` to `last`, inclusive.
    pub fn insert_run(&mut self, first: u64, last: u64) {
        assert!(
            1 <= first && first <= last,
            "a run of counters starts at 1 or later, and has an end"
        );
        // Writes nearly always arrive in order and extend the base, which needs no allocation.
        if first - 1 <= self.base && self.cloud.is_empty() {
            self.base = self.base.max(last);
            return;
        }
        let mut runs: Vec<(u64, u64)> = self.iter().collect();
        // Runs that overlap or touch the new one are merged with it.
        let from = runs.partition_point(|&(_, end)| end < first && end + 1 < first);
        let to = runs.partition_point(|&(start, _)| start <= last || start - 1 == last);
        let merged = match runs.get(from..to) {
            Some([one]) => (first.min(one.0), last.max(one.1)),
            Some([low, .., high]) => (first.min(low.0), last.max(high.1)),
            _ => (first, last),
        };
        runs.splice(from..to, [merged]);
        *self = Runs::of(runs);
    }

    /// Adds everything that is in `other`.
    pub fn union(&mut self, other: &Runs) {
        for (first, last) in other.iter() {
            self.insert_run(first, last);
        }
    }

    /// The counters above `base`.
    pub fn above(&self, base: u64) -> Runs {
        let above = self.iter().filter(|&(_, last)| last > base);
        Runs::of(above.map(|(first, last)| (first.max(base + 1), last)).collect())
    }

    /// The intersection with `other`.
    pub fn meet(&self, other: &Runs) -> Runs {
        let (mut mine, mut theirs) = (self.iter().peekable(), other.iter().peekable());
        let mut both = Vec::new();
        while let (Some(&(a, a_end)), Some(&(b, b_end))) = (mine.peek(), theirs.peek()) {
            let (first, last) = (a.max(b), a_end.min(b_end));
            if first <= last {
                both.push((first, last));
            }
            // The run that ends first cannot overlap any later run of the other set.
            if a_end < b_end {
                mine.next()
            } else {
                theirs.next()
            };
        }
        Runs::of(both)
    }

    /// Whether this set is a subset of `other`.
    pub fn is_within(&self, other: &Runs) -> bool {
        self.base <= other.base
            && self.cloud.iter().all(|&(first, last)| {
                let after = other.cloud.partition_point(|&(start, _)| start <= first);
                last <= other.base || after > 0 && last <= other.cloud[after - 1].1
            })
    }

    /// Appends the encoding: a count, then per run the gap before it and its length less one, all
    /// varints.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_varint(self.run_count() as u64);
        let mut end = 0;
        for (first, last) in self.iter() {
            out.put_varint(first - end);
            out.put_varint(last - first);
            end = last;
        }
    }

    /// Reads the output of [`Runs::encode`], and refuses all other bytes.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let count = reader.count(2)?;
        let mut runs = Runs::default();
        let mut cloud = Vec::new();
        let mut end = 0u64;
        for index in 0..count {
            let gap = reader.varint()?;
            let extent = reader.varint()?;
            // A gap of 1 means that two runs touch, which would give the set a second encoding.
            if gap < if index == 0 { 1 } else { 2 } {
                return Err(Malformed("runs overlap or touch"));
            }
            let too_large = Malformed("a counter is larger than 64 bits");
            let first = end.checked_add(gap).ok_or(too_large)?;
            end = first.checked_add(extent).ok_or(too_large)?;
            if first == 1 {
                runs.base = end;
            } else {
                cloud.push((first, end));
            }
        }
        runs.cloud = cloud.into();
        Ok(runs)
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

    fn runs(set: &BTreeSet<u64>) -> Runs {
        let mut runs = Runs::default();
        set.iter().for_each(|&n| runs.insert(n));
        runs
    }

    fn set(runs: &Runs) -> BTreeSet<u64> {
        runs.iter().flat_map(|(first, last)| first..=last).collect()
    }

    fn well_formed(runs: &Runs) -> bool {
        runs.iter().all(|(first, last)| 1 <= first && first <= last)
            && runs.iter().zip(runs.iter().skip(1)).all(|(a, b)| a.1 + 1 < b.0)
    }

    proptest! {
        #[test]
        fn behaves_as_a_set(a in counters(), b in counters(), base in 0..45u64, run in (1..40u64, 0..9u64)) {
            let (mut left, right) = (runs(&a), runs(&b));
            prop_assert_eq!(set(&left), a.clone());
            prop_assert_eq!(left.is_within(&right), a.is_subset(&b));
            prop_assert!(well_formed(&left.meet(&right)));
            prop_assert_eq!(set(&left.meet(&right)), a.intersection(&b).copied().collect::<BTreeSet<_>>());
            prop_assert_eq!(set(&left.above(base)), a.iter().copied().filter(|&n| n > base).collect::<BTreeSet<_>>());
            prop_assert_eq!(left.base(), (1..).take_while(|n| a.contains(n)).last().unwrap_or(0));
            (0..45).for_each(|n| assert_eq!(left.contains(n), a.contains(&n)));
            let mut longer = left.clone();
            longer.insert_run(run.0, run.0 + run.1);
            prop_assert!(well_formed(&longer));
            prop_assert_eq!(set(&longer), a.iter().copied().chain(run.0..=run.0 + run.1).collect::<BTreeSet<_>>());
            left.union(&right);
            prop_assert!(well_formed(&left));
            prop_assert_eq!(set(&left), a.union(&b).copied().collect::<BTreeSet<_>>());
        }

        #[test]
        fn encoding_comes_back(a in counters()) {
            let mut bytes = Vec::new();
            runs(&a).encode(&mut bytes);
            let mut reader = Reader::new(&bytes);
            prop_assert_eq!(Runs::decode(&mut reader), Ok(runs(&a)));
            prop_assert_eq!(reader.finish(), Ok(()));
        }

        #[test]
        fn whatever_decodes_is_well_formed(bytes in prop::collection::vec(any::<u8>(), 0..40)) {
            if let Ok(runs) = Runs::decode(&mut Reader::new(&bytes)) {
                prop_assert!(runs.iter().all(|(first, last)| 1 <= first && first <= last));
                prop_assert!(runs.iter().zip(runs.iter().skip(1)).all(|(a, b)| a.1 < b.0 - 1));
            }
        }
    }

    #[test]
    fn the_largest_counter_is_no_trap() {
        let mut runs = Runs::up_to(u64::MAX - 1);
        runs.insert(u64::MAX);
        assert_eq!((runs.base(), runs.run_count()), (u64::MAX, 1));
        runs.insert(u64::MAX);
        assert!(runs.above(u64::MAX).is_empty());
    }
}
