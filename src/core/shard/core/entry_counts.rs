//! An index of the rare entries, so that they can be found without a scan of the store: keys with
//! siblings, and keys with a *residue*.
//!
//! A residue is a residual context, or a renewal that waits for its value. Both are dropped once
//! the slot's clock covers them.
//!
//! The siblings of a JSON document count only if they conflict. That takes their bytes to tell, so such a
//! key keeps its state until it has been judged (`local_replica::documents`).
//!
//! Invariant: otherwise the index equals the result of a scan of the whole store. One scan fills it at
//! startup, and every later change updates it.

use std::collections::{BTreeMap, BTreeSet};

use ringdove_protocol::causality::Entry;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::types::DataType;

use crate::storage::Store;
use std::ops::Bound::{Excluded, Unbounded};

/// The most residues of one slot that a round looks at. A large collection can have a million.
const SLOT_RESIDUES_MAX: usize = 2048;
const UNSTRIPPED_SLOTS_MAX: usize = 16;
/// The memory of a listed key with a name of the usual length.
const LISTED_KEY_BYTES: u64 = 128;

/// The keys with siblings and the keys with a residue, by slot.
#[derive(Debug, Default)]
pub(in crate::shard) struct EntryCounts {
    siblings: BTreeMap<Slot, BTreeMap<Key, u16>>,
    /// Those keys of `siblings` that have increments. Every read shows one sum for such a key, so
    /// it has no conflict to resolve.
    counters: BTreeMap<Slot, BTreeSet<Key>>,
    /// The documents with siblings that have changed since they were judged.
    pub(in crate::shard) unjudged: BTreeSet<Key>,
    residues: BTreeMap<Slot, BTreeSet<Key>>,
    /// The slots with too many residues to strip in one step, each with the last key that was
    /// tried.
    unstripped: BTreeMap<Slot, Key>,
}

impl EntryCounts {
    /// Builds the index from the entries of a store.
    pub(in crate::shard) fn of(store: &Store) -> Self {
        let mut counts = EntryCounts::default();
        for slot in store.occupied() {
            for (key, entry) in store.irregular_entries(slot) {
                counts.changed(slot, &key, 0, &entry);
                counts.note_stored_change(slot, &key, store);
            }
        }
        counts
    }

    /// Updates the index for a key that had `before` values, and now has this entry.
    pub(in crate::shard) fn changed<V>(
        &mut self,
        slot: Slot,
        key: &Key,
        before: usize,
        entry: &Entry<V>,
    ) {
        let after = entry.values().len();
        if after > 1 && key.is_document() {
            self.unjudged.insert(key.clone());
        // Concurrent writes of a member merge by themselves, so they are no conflict.
        } else if before.max(after) > 1 && !key.is_subkey() {
            self.set_siblings(slot, key, after);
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

    /// Records how many values a read of a key shows.
    pub(in crate::shard) fn set_siblings(&mut self, slot: Slot, key: &Key, count: usize) {
        if count > 1 {
            let count = u16::try_from(count).unwrap_or(u16::MAX);
            self.siblings.entry(slot).or_default().insert(key.clone(), count);
        } else if let Some(keys) = self.siblings.get_mut(&slot) {
            keys.remove(key);
            if keys.is_empty() {
                self.siblings.remove(&slot);
            }
        }
    }

    /// Checks whether a key with siblings is a counter, after it or one of its subkeys was stored.
    pub(in crate::shard) fn note_stored_change(&mut self, slot: Slot, stored: &Key, store: &Store) {
        let Some(siblings) = self.siblings.get(&slot).filter(|_| store.has_collections(slot))
        else {
            self.counters.remove(&slot);
            return;
        };
        // The marks of a slot belong to no key.
        let Ok(key) = Key::new(stored.bucket(), stored.key()) else { return };
        let subkeys = || store.collection(Token::of(&key), &key);
        if siblings.contains_key(&key)
            && subkeys().is_some_and(|it| it.members(DataType::String) > 0)
        {
            self.counters.entry(slot).or_default().insert(key);
        } else if let Some(counters) = self.counters.get_mut(&slot) {
            counters.remove(&key);
        }
    }

    /// Forgets a slot whose data is all gone.
    pub(in crate::shard) fn forget(&mut self, slot: Slot) {
        self.siblings.remove(&slot);
        self.counters.remove(&slot);
        self.residues.remove(&slot);
    }

    /// How many keys of a slot have a conflict.
    pub(in crate::shard) fn conflicts(&self, slot: Slot) -> u64 {
        let counters = self.counters.get(&slot).map_or(0, BTreeSet::len);
        self.siblings.get(&slot).map_or(0, |keys| keys.len().saturating_sub(counters) as u64)
    }

    /// Whether the local replica has several values of a key.
    pub(in crate::shard) fn has_siblings(&self, slot: Slot, key: &Key) -> bool {
        self.siblings.get(&slot).is_some_and(|keys| keys.contains_key(key))
    }

    /// The approximate memory of the listed keys.
    pub(in crate::shard) fn memory(&self) -> u64 {
        let siblings = self.siblings.values().map(BTreeMap::len);
        let others = self.counters.values().chain(self.residues.values()).map(BTreeSet::len);
        (siblings.chain(others).sum::<usize>() + self.unjudged.len()) as u64 * LISTED_KEY_BYTES
    }

    /// How many keys have a conflict.
    pub(in crate::shard) fn all_conflicts(&self) -> u64 {
        self.siblings.keys().map(|slot| self.conflicts(*slot)).sum()
    }

    /// The keys with a conflict, in the order of their slots, each with its number of values.
    pub(in crate::shard) fn siblings(&self) -> impl Iterator<Item = (Slot, &Key, u16)> + '_ {
        self.siblings
            .iter()
            .flat_map(|(slot, keys)| keys.iter().map(|(key, count)| (*slot, key, *count)))
            .filter(|(slot, key, _)| self.counters.get(slot).is_none_or(|it| !it.contains(*key)))
    }

    /// The keys with a residue in the slots from `from` on. Whole slots are added until there are
    /// at least `limit` keys.
    pub(in crate::shard) fn residues_from(&self, from: Slot, limit: usize) -> Vec<(Slot, Key)> {
        let mut some = Vec::new();
        for (slot, keys) in self.residues.range(from..) {
            if some.len() >= limit {
                break;
            }
            some.extend(keys.iter().take(SLOT_RESIDUES_MAX).map(|key| (*slot, key.clone())));
        }
        some
    }

    /// The keys of a slot that have a residue, unless there are more than `limit`.
    pub(in crate::shard) fn few_residues_of(&self, slot: Slot, limit: usize) -> Option<Vec<Key>> {
        self.residues
            .get(&slot)
            .is_none_or(|keys| keys.len() <= limit)
            .then(|| self.residues_of(slot))
    }

    /// Has the residues of a slot stripped in steps.
    pub(in crate::shard) fn strip_later(&mut self, slot: Slot) {
        self.unstripped.insert(slot, Key::FIRST);
    }

    /// Whether some residues wait to be stripped in steps.
    pub(in crate::shard) fn has_unstripped(&self) -> bool {
        !self.unstripped.is_empty()
    }

    /// Whether more slots wait to be stripped than anti-entropy copies at a time.
    pub(in crate::shard) fn has_strip_backlog(&self) -> bool {
        self.unstripped.len() > UNSTRIPPED_SLOTS_MAX
    }

    /// The next keys to strip, at most `limit`.
    pub(in crate::shard) fn take_unstripped(&mut self, limit: usize) -> Vec<(Slot, Key)> {
        let Some((slot, after)) = self.unstripped.pop_first() else { return Vec::new() };
        let keys = self.residues.get(&slot).map(|keys| keys.range((Excluded(&after), Unbounded)));
        let keys =
            Vec::from_iter(keys.into_iter().flatten().take(limit).map(|key| (slot, key.clone())));
        self.unstripped.extend(keys.last().cloned());
        keys
    }

    /// The keys of a slot that have a residue.
    pub(in crate::shard) fn residues_of(&self, slot: Slot) -> Vec<Key> {
        self.residues.get(&slot).into_iter().flatten().cloned().collect()
    }
}
