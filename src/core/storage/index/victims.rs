//! Finds the live data in the victim segments of a compaction.
//!
//! Not here: moving the data (`store::compact`).

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use ringdove_protocol::causality::{Dot, Entry};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};

use super::slots::Index;
use super::walk::Held;
use crate::storage::{HintHead, HintId, Position, ValuePointer, VictimSegments};

/// A search in the runs goes on until it has found this many keys, because it begins with a seek in
/// each run.
const STORED_KEYS_PER_SEARCH: usize = 32;

/// The result of one bounded search for keys with data in victim segments.
#[derive(Default)]
pub(in crate::storage) struct VictimKeys {
    pub(in crate::storage) keys: Vec<(Position, Entry<ValuePointer>)>,
    /// How many keys and removed rows were examined.
    pub(in crate::storage) looked: usize,
    /// The last of them, unless the slot has ended.
    pub(in crate::storage) reached: Option<Position>,
}

impl Index {
    /// The slots that were ever written to, in ascending order from `slot` on.
    pub(in crate::storage) fn touched_from(&self, slot: Slot) -> impl Iterator<Item = Slot> + '_ {
        self.touched.range(slot..).copied()
    }

    /// Searches at most `most` keys of a slot, after a position, for some with data in a victim
    /// segment.
    pub(in crate::storage) fn victim_keys(
        &self,
        slot: Slot,
        after: Option<&Position>,
        victims: &VictimSegments,
        most: usize,
    ) -> VictimKeys {
        let held = self.slot(slot).map(|it| self.held_or_removed_in(it, slot, after));
        self.victims_among(slot, held.into_iter().flatten(), victims, most)
    }

    /// The same among the keys with one token.
    pub(in crate::storage) fn victim_keys_of(
        &self,
        slot: Slot,
        token: Token,
        after: Option<&Position>,
        victims: &VictimSegments,
        most: usize,
    ) -> VictimKeys {
        self.victims_among(slot, self.held_with(slot, token, after), victims, most)
    }

    fn victims_among<'a>(
        &self,
        slot: Slot,
        entries: impl Iterator<Item = Held<'a>>,
        victims: &VictimSegments,
        most: usize,
    ) -> VictimKeys {
        let wanted = if self.has_evicted(slot) { STORED_KEYS_PER_SEARCH } else { 1 };
        let mut found = VictimKeys::default();
        for (token, key, held) in entries {
            found.looked += 1;
            if !held.is_removed() && held.has_data_in(victims) {
                found.keys.push(((token, key.to_key()), held.entry()));
            }
            if found.looked == most || found.keys.len() == wanted {
                found.reached = Some((token, key.to_key()));
                break;
            }
        }
        found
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

    /// The ID of the first hint from this one on, and its head if its record is in a victim segment.
    pub(in crate::storage) fn next_hint_from(
        &self,
        from: HintId,
        victims: &VictimSegments,
    ) -> Option<(HintId, Option<HintHead>)> {
        let (id, hint) = self.hints.range(from..).next()?;
        Some((*id, victims.has(hint.recorded).then(|| hint.unpack(&self.retired))))
    }
}
