//! The changes that records make to the index.
//!
//! Invariant: a record changes the index in the same way whether it was staged a moment ago or read back at the start.
//! Not here: what is asked of the index (`slots`).

use std::collections::BTreeMap;

use super::entry::{IndexEntry, account_replacement};
use super::ordered::Lookup;
use super::packed::PackedKey;
use super::slots::{Index, LoggedDelete, SlotIndex};
use super::space;
use crate::causality::{Dot, DotSet, Entry};
use crate::ring::{Slot, Token};
use crate::storage::{HintHead, HintId, ValuePointer};

impl Index {
    /// Replaces the key's entry, and adds the dots to the slot's clock. Values that expire must be named after that
    /// ([`Index::expire`]).
    pub(in crate::storage) fn put_entry(
        &mut self,
        slot: Slot,
        token: Token,
        key: &[u8],
        dots: &[Dot],
        deletes: &[Dot],
        entry: Entry<ValuePointer>,
    ) {
        if !deletes.is_empty() {
            self.log_deletes(slot, key, deletes);
        }
        let recorded = self.recording;
        let now = (!entry.is_empty()).then(|| IndexEntry::new(entry, recorded));
        if now.is_none() {
            self.space.add_tombstone(recorded, space::record_bytes(key.len()));
        }
        if now.is_none() && deletes.is_empty() {
            self.space.add_garbage(recorded, space::record_bytes(key.len()));
        }
        if let Some(IndexEntry::Full(other)) = &now {
            self.memory += other.renewal_memory();
        }
        self.replace_entry(slot, token, key, dots, now);
    }

    /// The same for an entry with one value and no residual.
    pub(in crate::storage) fn put_value(
        &mut self,
        slot: Slot,
        token: Token,
        key: &[u8],
        dots: &[Dot],
        (dot, place): (Dot, ValuePointer),
    ) {
        self.replace_entry(slot, token, key, dots, Some(IndexEntry::Single(dot, place)));
    }

    fn log_deletes(&mut self, slot: Slot, key: &[u8], deletes: &[Dot]) {
        let recorded = self.recording;
        for dot in deletes {
            let logged = LoggedDelete { recorded, key: PackedKey::new(key) };
            self.space.add_live(logged.bytes());
            match self.slot_mut(slot).deletes.insert(*dot, logged) {
                Some(before) => self.space.mark_garbage(before.recorded, before.bytes()),
                None => self.delete_count += 1,
            }
        }
        self.with_deletes.insert(slot);
    }

    fn replace_entry(
        &mut self,
        slot: Slot,
        token: Token,
        key: &[u8],
        dots: &[Dot],
        now: Option<IndexEntry>,
    ) {
        let spot = self.slot_mut(slot).keys.find(token, key);
        self.replace_entry_at(spot, (slot, token, key), dots, now);
    }

    /// Replaces the entry of a key that was found there.
    pub(in crate::storage) fn replace_entry_at(
        &mut self,
        spot: Lookup,
        (slot, token, key): (Slot, Token, &[u8]),
        dots: &[Dot],
        now: Option<IndexEntry>,
    ) {
        let Index { slots, space: worth, fingerprints, .. } = self;
        if !dots.is_empty() {
            fingerprints.changed(slot);
        }
        let slot = slots[usize::from(slot.number())].as_deref_mut();
        let slot = slot.expect("a key was looked up in it");
        dots.iter().for_each(|dot| slot.clock.insert(*dot));
        let size = |held: &IndexEntry| (u64::from(held.has_values()), held.bytes());
        let (keys_now, bytes_now) = now.as_ref().map_or((0, 0), size);
        let memory = slot.keys.needed_memory() as u64;
        let before = match (spot, now) {
            (Lookup::Taken(at), Some(now)) => {
                let held = slot.keys.value_mut(at);
                account_replacement(worth, key, Some(held), Some(&now));
                Some(std::mem::replace(held, now))
            }
            (Lookup::Taken(at), None) => {
                let before = slot.keys.remove(at);
                account_replacement(worth, key, Some(&before), None);
                Some(before)
            }
            (Lookup::Free(at), Some(now)) => {
                account_replacement(worth, key, None, Some(&now));
                slot.keys.insert(at, token, key, now);
                None
            }
            (Lookup::Free(_), None) => None,
        };
        let (keys_before, bytes_before) = before.as_ref().map_or((0, 0), size);
        slot.bytes = slot.bytes + bytes_now - bytes_before;
        slot.key_count = slot.key_count + keys_now - keys_before;
        let grown = slot.keys.needed_memory() as u64;
        self.memory = self.memory + grown - memory;
        self.key_count = self.key_count + keys_now - keys_before;
        if let Some(IndexEntry::Full(other)) = &before {
            self.memory -= other.renewal_memory();
        }
        if let Some(before) = before.filter(|_| !self.expiries.is_empty()) {
            before.each_dot(|dot| self.expiries.remove(token, dot));
        }
    }

    /// Adds these dots to the slot's clock.
    pub(in crate::storage) fn join_clock(&mut self, slot: Slot, clock: &DotSet) {
        self.space.add_garbage(self.recording, set_bytes(clock));
        self.fingerprints.changed(slot);
        self.slot_mut(slot).clock.union(clock);
    }

    /// Allows the delete log to drop these dots.
    pub(in crate::storage) fn raise_mark(&mut self, slot: Slot, mark: &DotSet) {
        let number = slot;
        let slot = self.slot_mut(number);
        slot.mark.union(mark);
        let SlotIndex { deletes, mark: marked, .. } = slot;
        let mut dropped = Vec::new();
        deletes.retain(|dot, logged| {
            let marked = marked.contains(*dot);
            dropped.extend(marked.then(|| (logged.recorded, logged.bytes())));
            !marked
        });
        if deletes.is_empty() {
            // An emptied tree keeps its last node.
            *deletes = BTreeMap::new();
            self.with_deletes.remove(&number);
        }
        self.delete_count -= dropped.len() as u64;
        dropped.into_iter().for_each(|(segment, bytes)| self.space.mark_garbage(segment, bytes));
        self.space.add_garbage(self.recording, set_bytes(mark));
    }

    pub(in crate::storage) fn put_hint(&mut self, id: HintId, head: HintHead) {
        self.next_hint = self.next_hint.max(HintId(id.0 + 1));
        self.space.add_live(hint_bytes(&head));
        let before = self.hints.insert(id, (self.recording, head));
        self.drop_hint(before);
    }

    pub(in crate::storage) fn remove_hint(&mut self, id: HintId) {
        self.next_hint = self.next_hint.max(HintId(id.0 + 1));
        let before = self.hints.remove(&id);
        self.space.add_garbage(self.recording, HINT_DONE_BYTES);
        self.space.add_tombstone(self.recording, HINT_DONE_BYTES);
        self.drop_hint(before);
    }

    fn drop_hint(&mut self, hint: Option<(u32, HintHead)>) {
        if let Some((recorded, head)) = hint {
            self.space.mark_garbage(recorded, hint_bytes(&head));
        }
    }
}

/// The bytes of the record that a hint was delivered.
const HINT_DONE_BYTES: u64 = 8;

/// About how many bytes the record of a hint has.
fn hint_bytes(head: &HintHead) -> u64 {
    let values = head.delta.values.iter().map(|(_, place)| space::value_bytes(*place));
    space::record_bytes(head.key.as_bytes().len())
        + values.sum::<u64>()
        + head.delta.renewals.bytes()
}

/// About how many bytes a record with a set of dots has.
fn set_bytes(set: &DotSet) -> u64 {
    8 + set.by_actor().map(|(_, runs)| 8 + 2 * runs.run_count() as u64).sum::<u64>()
}
