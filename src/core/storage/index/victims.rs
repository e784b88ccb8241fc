//! Finds the live data in the victim segments of a compaction.
//!
//! Not here: moving the data (`store::compact`).

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use super::slots::Index;
use crate::causality::{Dot, Entry};
use crate::key::Key;
use crate::ring::Slot;
use crate::storage::{HintHead, HintId, Position, ValuePointer, VictimSegments};

/// The result of one bounded search for keys with data in victim segments.
pub(in crate::storage) enum VictimSearch {
    /// The next such key.
    Key(Position, Entry<ValuePointer>),
    /// There is no such key up to this position, where the search reached its limit.
    NoneUpTo(Position),
    /// There is no such key in the rest of the slot.
    None,
}

impl Index {
    /// The slots that were ever written to, in ascending order from `slot` on.
    pub(in crate::storage) fn touched_from(&self, slot: Slot) -> impl Iterator<Item = Slot> + '_ {
        self.touched.range(slot..).copied()
    }

    /// Searches at most `most` keys of a slot, after a position, for one with data in a victim
    /// segment. Also returns the number of keys that it examined.
    pub(in crate::storage) fn next_victim_key(
        &self,
        slot: Slot,
        after: Option<&Position>,
        victims: &VictimSegments,
        most: usize,
    ) -> (VictimSearch, usize) {
        let mut looked = 0;
        for (token, key, held) in self.held(slot, after, true) {
            looked += 1;
            if held.has_data_in(victims) {
                return (VictimSearch::Key((token, key.to_key()), held.entry()), looked);
            }
            if looked == most {
                return (VictimSearch::NoneUpTo((token, key.to_key())), looked);
            }
        }
        (VictimSearch::None, looked)
    }

    /// Searches at most `most` deletes of a slot's delete log, after a dot, for those whose records
    /// are in victim segments. Returns them by key, and the last dot if the limit was reached.
    pub(in crate::storage) fn victim_deletes(
        &self,
        slot: Slot,
        after: Option<Dot>,
        victims: &VictimSegments,
        most: usize,
    ) -> (BTreeMap<Key, Vec<Dot>>, Option<Dot>) {
        let mut found: BTreeMap<Key, Vec<Dot>> = BTreeMap::new();
        let range = (after.map_or(Unbounded, Excluded), Unbounded);
        let deletes = self.slot(slot).into_iter().flat_map(|slot| slot.deletes.range(range));
        for ((dot, logged), looked) in deletes.zip(1..) {
            if victims.has(logged.recorded) {
                found.entry(logged.key.unpack()).or_default().push(*dot);
            }
            if looked == most {
                return (found, Some(*dot));
            }
        }
        (found, None)
    }

    /// The first hint, from this ID on, whose record is in a victim segment.
    pub(in crate::storage) fn next_victim_hint(
        &self,
        from: HintId,
        victims: &VictimSegments,
    ) -> Option<(HintId, &HintHead)> {
        let mut hints = self.hints.range(from..);
        let old = hints.find(|(_, (recorded, _))| victims.has(*recorded));
        old.map(|(id, (_, head))| (*id, head))
    }
}
