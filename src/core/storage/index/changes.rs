//! The changes that records make to the index.
//!
//! Invariant: a record changes the index in the same way whether it was staged a moment ago or read back at the start.
//! Not here: what is asked of the index (`slots`).

use std::collections::BTreeMap;

use super::entry::{IndexEntry, weigh};
use super::ordered::Spot;
use super::packed::PackedKey;
use super::slots::{Index, Logged, SlotIndex};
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
            self.worth.cancels(recorded, space::head(key.len()));
        }
        if now.is_none() && deletes.is_empty() {
            self.worth.waste(recorded, space::head(key.len()));
        }
        if let Some(IndexEntry::Other(other)) = &now {
            self.memory += other.renewal_memory();
        }
        self.hold(slot, token, key, dots, now);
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
        self.hold(slot, token, key, dots, Some(IndexEntry::One(dot, place)));
    }

    fn log_deletes(&mut self, slot: Slot, key: &[u8], deletes: &[Dot]) {
        let recorded = self.recording;
        for dot in deletes {
            let logged = Logged { recorded, key: PackedKey::new(key) };
            self.worth.add(logged.bytes());
            match self.slot_mut(slot).deletes.insert(*dot, logged) {
                Some(before) => self.worth.drop(before.recorded, before.bytes()),
                None => self.delete_count += 1,
            }
        }
        self.with_deletes.insert(slot);
    }

    fn hold(
        &mut self,
        slot: Slot,
        token: Token,
        key: &[u8],
        dots: &[Dot],
        now: Option<IndexEntry>,
    ) {
        let spot = self.slot_mut(slot).keys.find(token, key);
        self.hold_at(spot, (slot, token, key), dots, now);
    }

    /// Replaces the entry of a key that was found there.
    pub(in crate::storage) fn hold_at(
        &mut self,
        spot: Spot,
        (slot, token, key): (Slot, Token, &[u8]),
        dots: &[Dot],
        now: Option<IndexEntry>,
    ) {
        let Index { slots, worth, fingerprints, .. } = self;
        if !dots.is_empty() {
            fingerprints.changed(slot);
        }
        let slot = slots[usize::from(slot.number())].as_deref_mut();
        let slot = slot.expect("a key was looked up in it");
        dots.iter().for_each(|dot| slot.clock.insert(*dot));
        let size = |held: &IndexEntry| (u64::from(held.has_values()), held.bytes());
        let (keys_now, bytes_now) = now.as_ref().map_or((0, 0), size);
        let memory = slot.keys.needs() as u64;
        let before = match (spot, now) {
            (Spot::Taken(at), Some(now)) => {
                let held = slot.keys.value_mut(at);
                weigh(worth, key, Some(held), Some(&now));
                Some(std::mem::replace(held, now))
            }
            (Spot::Taken(at), None) => {
                let before = slot.keys.remove(at);
                weigh(worth, key, Some(&before), None);
                Some(before)
            }
            (Spot::Free(at), Some(now)) => {
                weigh(worth, key, None, Some(&now));
                slot.keys.insert(at, token, key, now);
                None
            }
            (Spot::Free(_), None) => None,
        };
        let (keys_before, bytes_before) = before.as_ref().map_or((0, 0), size);
        slot.bytes = slot.bytes + bytes_now - bytes_before;
        slot.key_count = slot.key_count + keys_now - keys_before;
        let grown = slot.keys.needs() as u64;
        self.memory = self.memory + grown - memory;
        self.key_count = self.key_count + keys_now - keys_before;
        if let Some(IndexEntry::Other(other)) = &before {
            self.memory -= other.renewal_memory();
        }
        if let Some(before) = before.filter(|_| !self.expiries.is_empty()) {
            before.each_dot(|dot| self.expiries.remove(token, dot));
        }
    }

    /// Adds these dots to the slot's clock.
    pub(in crate::storage) fn join_clock(&mut self, slot: Slot, clock: &DotSet) {
        self.worth.waste(self.recording, set_bytes(clock));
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
        dropped.into_iter().for_each(|(segment, bytes)| self.worth.drop(segment, bytes));
        self.worth.waste(self.recording, set_bytes(mark));
    }

    pub(in crate::storage) fn put_hint(&mut self, id: HintId, head: HintHead) {
        self.next_hint = self.next_hint.max(HintId(id.0 + 1));
        self.worth.add(hint_bytes(&head));
        let before = self.hints.insert(id, (self.recording, head));
        self.drop_hint(before);
    }

    pub(in crate::storage) fn remove_hint(&mut self, id: HintId) {
        self.next_hint = self.next_hint.max(HintId(id.0 + 1));
        let before = self.hints.remove(&id);
        self.worth.waste(self.recording, HINT_DONE);
        self.worth.cancels(self.recording, HINT_DONE);
        self.drop_hint(before);
    }

    fn drop_hint(&mut self, hint: Option<(u32, HintHead)>) {
        if let Some((recorded, head)) = hint {
            self.worth.drop(recorded, hint_bytes(&head));
        }
    }
}

/// The bytes of the record that a hint was delivered.
const HINT_DONE: u64 = 8;

/// About how many bytes the record of a hint has.
fn hint_bytes(head: &HintHead) -> u64 {
    let values = head.delta.values.iter().map(|(_, place)| space::value(*place));
    space::head(head.key.as_bytes().len()) + values.sum::<u64>() + head.delta.renewals.bytes()
}

/// About how many bytes a record with a set of dots has.
fn set_bytes(set: &DotSet) -> u64 {
    8 + set.by_actor().map(|(_, runs)| 8 + 2 * runs.run_count() as u64).sum::<u64>()
}
