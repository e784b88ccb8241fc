//! How many dots this shard's actor has minted in each slot, and where the own copy may lack some of them.
//!
//! Invariant: the clock of a slot that is not doubted has all of them.

use std::collections::{BTreeMap, BTreeSet};

use crate::ring::{SLOTS, Slot};

/// One counter for each slot. Every write looks one up, so they lie side by side.
#[derive(Debug)]
pub(in crate::shard) struct DotCounters {
    last: Box<[u64]>,
    /// Each new view asks for gaps, and a look at all clocks would hold up requests for milliseconds.
    maybe_gaps: BTreeSet<Slot>,
    /// Slots in which this node has discarded data that perhaps no replica has, since the last check for gaps.
    discarded: BTreeSet<Slot>,
}

impl Default for DotCounters {
    fn default() -> Self {
        let last = vec![0; usize::from(SLOTS)].into();
        DotCounters { last, maybe_gaps: BTreeSet::new(), discarded: BTreeSet::new() }
    }
}

impl DotCounters {
    /// The counters that were reached.
    pub(in crate::shard) fn of(reached: BTreeMap<Slot, u64>) -> Self {
        let mut counters = DotCounters::default();
        for (slot, reached) in reached {
            counters.last[usize::from(slot.number())] = reached;
            counters.mark_possible_gap(slot);
        }
        counters
    }

    /// The last dot in a slot, or 0.
    pub(in crate::shard) fn last(&self, slot: Slot) -> u64 {
        self.last[usize::from(slot.number())]
    }

    /// Counts one more dot in a slot. Unless the clock gets it at once, the slot must be doubted.
    pub(in crate::shard) fn increment(&mut self, slot: Slot) {
        self.last[usize::from(slot.number())] += 1;
    }

    /// The clock of a slot may lack dots that were minted here.
    pub(in crate::shard) fn mark_possible_gap(&mut self, slot: Slot) {
        self.maybe_gaps.insert(slot);
    }

    /// Data of a slot were discarded although perhaps no replica has them.
    pub(in crate::shard) fn note_discarded(&mut self, slot: Slot) {
        self.discarded.insert(slot);
    }

    /// The slots in which data were discarded since the last call.
    pub(in crate::shard) fn take_discarded(&mut self) -> BTreeSet<Slot> {
        std::mem::take(&mut self.discarded)
    }

    /// The slots whose clocks lack some. `base` tells up to which counter a slot's clock has all.
    pub(in crate::shard) fn gaps(&mut self, base: impl Fn(Slot) -> u64) -> &BTreeSet<Slot> {
        self.maybe_gaps.retain(|slot| self.last[usize::from(slot.number())] > base(*slot));
        &self.maybe_gaps
    }

    /// The slots with a dot, and the last one in each.
    pub(in crate::shard) fn reached(&self) -> impl Iterator<Item = (Slot, u64)> + '_ {
        Slot::all().zip(self.last.iter().copied()).filter(|(_, last)| *last > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_doubted_slots_are_looked_at_until_their_clocks_are_whole() {
        let [whole, lacking, sure] = [1, 2, 3].map(|number| Slot::new(number).expect("a slot"));
        let mut counters = DotCounters::of([(whole, 5), (lacking, 6)].into());
        counters.increment(sure);
        let up_to = |base: u64, allowed: Vec<Slot>| {
            move |slot: Slot| {
                assert!(allowed.contains(&slot), "slot {slot} is looked at");
                base
            }
        };
        assert_eq!(counters.gaps(up_to(5, vec![whole, lacking])), &[lacking].into());
        assert!(counters.gaps(up_to(6, vec![lacking])).is_empty());
        counters.mark_possible_gap(sure);
        assert_eq!(counters.gaps(up_to(0, vec![sure])), &[sure].into());
    }
}
