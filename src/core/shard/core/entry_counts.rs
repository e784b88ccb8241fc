//! What the shard knows of its entries without walking them: which keys have siblings, and which have a
//! residual context or a renewal that waits for its value. Both of these go when the clock grows.
//!
//! Invariant: it equals the result of a walk of the whole store. A walk fills it at the start, and every change after
//! that updates it.

use std::collections::{BTreeMap, BTreeSet};

use crate::causality::Entry;
use crate::key::Key;
use crate::ring::Slot;
use crate::storage::{Disk, Store};

/// Counts and lists of entries, by slot.
#[derive(Debug, Default)]
pub(in crate::shard) struct EntryCounts {
    siblings: BTreeMap<Slot, BTreeMap<Key, u16>>,
    residues: BTreeMap<Slot, BTreeSet<Key>>,
}

impl EntryCounts {
    /// What a store holds.
    pub(in crate::shard) fn of<D: Disk>(store: &Store<D>) -> Self {
        let mut counts = EntryCounts::default();
        for slot in store.occupied() {
            for (key, entry) in store.complex_entries(slot) {
                counts.changed(slot, &key, 0, &entry);
            }
        }
        counts
    }

    /// A key that had `before` values has this entry now.
    pub(in crate::shard) fn changed<V>(
        &mut self,
        slot: Slot,
        key: &Key,
        before: usize,
        entry: &Entry<V>,
    ) {
        let after = entry.values().len();
        if after > 1 {
            let count = u16::try_from(after).unwrap_or(u16::MAX);
            self.siblings.entry(slot).or_default().insert(key.clone(), count);
        } else if before > 1
            && let Some(keys) = self.siblings.get_mut(&slot)
        {
            keys.remove(key);
            if keys.is_empty() {
                self.siblings.remove(&slot);
            }
        }
        if !entry.residual().is_empty() || entry.awaits_value() {
            self.residues.entry(slot).or_default().insert(key.clone());
        } else if let Some(keys) = self.residues.get_mut(&slot) {
            keys.remove(key);
            if keys.is_empty() {
                self.residues.remove(&slot);
            }
        }
    }

    /// Forgets a slot whose data are all gone.
    pub(in crate::shard) fn forget(&mut self, slot: Slot) {
        self.siblings.remove(&slot);
        self.residues.remove(&slot);
    }

    /// How many keys of a slot have siblings.
    pub(in crate::shard) fn conflicts(&self, slot: Slot) -> u64 {
        self.siblings.get(&slot).map_or(0, |keys| keys.len() as u64)
    }

    /// How many keys have siblings.
    pub(in crate::shard) fn all_conflicts(&self) -> u64 {
        self.siblings.values().map(|keys| keys.len() as u64).sum()
    }

    /// Keys with siblings and how many values each has, by slot.
    pub(in crate::shard) fn siblings(&self) -> impl Iterator<Item = (Slot, &Key, u16)> + '_ {
        self.siblings
            .iter()
            .flat_map(|(slot, keys)| keys.iter().map(|(key, count)| (*slot, key, *count)))
    }

    /// Keys with a residual context in slots from `from` on: whole slots, until there are `limit`.
    pub(in crate::shard) fn residues_from(&self, from: Slot, limit: usize) -> Vec<(Slot, Key)> {
        let mut some = Vec::new();
        for (slot, keys) in self.residues.range(from..) {
            if some.len() >= limit {
                break;
            }
            some.extend(keys.iter().map(|key| (*slot, key.clone())));
        }
        some
    }

    /// The keys of a slot with a residual context, or with a renewal that waits.
    pub(in crate::shard) fn residues_of(&self, slot: Slot) -> Vec<Key> {
        self.residues.get(&slot).into_iter().flatten().cloned().collect()
    }
}
