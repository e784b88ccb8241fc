//! How many dots this shard's actor has minted in each slot, and in which slots the local clock may
//! lack some of them.
//!
//! Invariant: if a slot is not in `maybe_gaps`, its clock has every dot that was minted for it
//! here.

use std::collections::{BTreeMap, BTreeSet};

use ringdove_protocol::ring::{SLOTS, Slot};

const WORD_BITS: u16 = u64::BITS as u16;

/// One counter for each slot. Every write looks one up, so they are kept in a flat array.
#[derive(Debug)]
pub(in crate::shard) struct DotCounters {
    last: Box<[u64]>,
    /// One bit for each slot whose clock may lack a minted dot. Each new view checks for gaps, and a
    /// scan of all clocks would hold up requests for milliseconds.
    maybe_gaps: Box<[u64]>,
    /// The slots in which, since the last check for gaps, this node has discarded data that may be
    /// on no replica.
    discarded: BTreeSet<Slot>,
}

impl Default for DotCounters {
    fn default() -> Self {
        let last = vec![0; usize::from(SLOTS)].into();
        let maybe_gaps = vec![0; usize::from(SLOTS / WORD_BITS)].into();
        DotCounters { last, maybe_gaps, discarded: BTreeSet::new() }
    }
}

impl DotCounters {
    /// Resumes from the counters that an earlier process had reached under the same actor ID.
    pub(in crate::shard) fn of(reached: BTreeMap<Slot, u64>) -> Self {
        let mut counters = DotCounters::default();
        for (slot, reached) in reached {
            counters.last[usize::from(slot.number())] = reached;
            counters.mark_possible_gap(slot);
        }
        counters
    }

    /// The counter of the last dot that was minted in a slot, or 0.
    pub(in crate::shard) fn last(&self, slot: Slot) -> u64 {
        self.last[usize::from(slot.number())]
    }

    /// Counts one more dot in a slot. Unless the clock gets that dot at once, the caller must also
    /// call `mark_possible_gap`.
    pub(in crate::shard) fn increment(&mut self, slot: Slot) {
        self.last[usize::from(slot.number())] += 1;
    }

    /// Records that the clock of a slot may lack dots that were minted here.
    pub(in crate::shard) fn mark_possible_gap(&mut self, slot: Slot) {
        self.maybe_gaps[usize::from(slot.number() / WORD_BITS)] |= 1 << (slot.number() % WORD_BITS);
    }

    /// Records that data of a slot was discarded although it may be on no replica.
    pub(in crate::shard) fn note_discarded(&mut self, slot: Slot) {
        self.discarded.insert(slot);
    }

    /// Returns the slots in which data was discarded since the last call.
    pub(in crate::shard) fn take_discarded(&mut self) -> BTreeSet<Slot> {
        std::mem::take(&mut self.discarded)
    }

    /// Returns the slots whose clocks lack a minted dot. `base` gives the counter up to which a
    /// slot's clock has no gap.
    pub(in crate::shard) fn gaps(&mut self, base: impl Fn(Slot) -> u64) -> Vec<Slot> {
        let mut gaps = Vec::new();
        for (word, bits) in (0..).zip(&mut self.maybe_gaps).filter(|(_, bits)| **bits != 0) {
            let marked = std::mem::take(bits);
            let numbers = (0..WORD_BITS).filter(|bit| marked >> bit & 1 == 1);
            gaps.extend(numbers.filter_map(|bit| Slot::new(word * WORD_BITS + bit)));
        }
        gaps.retain(|slot| self.last(*slot) > base(*slot));
        gaps.iter().for_each(|slot| self.mark_possible_gap(*slot));
        gaps
    }

    /// The slots in which dots were minted, each with its last counter.
    pub(in crate::shard) fn reached(&self) -> impl Iterator<Item = (Slot, u64)> + '_ {
        Slot::all().zip(self.last.iter().copied()).filter(|(_, last)| *last > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_slots_with_a_possible_gap_are_checked_until_it_closes() {
        let [whole, lacking, sure] =
            [1, 64, SLOTS - 1].map(|number| Slot::new(number).expect("a slot"));
        let mut counters = DotCounters::of([(whole, 5), (lacking, 6)].into());
        counters.increment(sure);
        let up_to = |base: u64, allowed: Vec<Slot>| {
            move |slot: Slot| {
                assert!(allowed.contains(&slot), "slot {slot} is looked at");
                base
            }
        };
        assert_eq!(counters.gaps(up_to(5, vec![whole, lacking])), [lacking]);
        assert!(counters.gaps(up_to(6, vec![lacking])).is_empty());
        counters.mark_possible_gap(sure);
        assert_eq!(counters.gaps(up_to(0, vec![sure])), [sure]);
    }
}
