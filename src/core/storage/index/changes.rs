//! Applies records to the index.
//!
//! Invariant: a record changes the index in the same way whether it was just staged or is replayed
//! at startup. Not here: queries (`slots`).

use std::collections::BTreeMap;

use bytes::Bytes;
use ringdove_protocol::causality::{Dot, DotSet, Entry};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::rules::{Rule, holds};

use super::collections::known_to;
use super::entry::{IndexEntry, account_replacement};
use super::hints::PackedHint;
use super::ordered::Lookup;
use super::packed::PackedKey;
use super::slots::{Counts, Index, LoggedDelete};
use super::space;
use crate::storage::log::record::EntryDots;
use crate::storage::{HintHead, HintId, ValuePointer};

/// The approximate memory of a plain entry in its table.
const PLAIN_BYTES: u64 = 90;

impl Index {
    /// Replaces the key's entry, and adds the dots to the slot's clock.
    pub(in crate::storage) fn put_entry(
        &mut self,
        slot: Slot,
        (token, key): (Token, &[u8]),
        EntryDots { added: dots, deletes, expiries }: EntryDots<'_>,
        entry: Entry<ValuePointer>,
    ) {
        if !deletes.is_empty() {
            self.log_deletes(slot, key, deletes);
        }
        let recorded = self.recording;
        let now = (!entry.is_empty()).then(|| IndexEntry::new(entry, recorded, expiries));
        if now.is_none() {
            // The record hides the key's older records, so compaction must rewrite it as long as
            // they may exist.
            self.space.add_tombstone(recorded, space::record_bytes(key.len()));
        }
        if now.is_none() && deletes.is_empty() {
            // Not even the delete log refers to the record, so it is garbage from the start.
            self.space.add_garbage(recorded, space::record_bytes(key.len()));
        }
        self.replace_entry(slot, token, key, dots, now);
    }

    fn log_deletes(&mut self, slot: Slot, key: &[u8], deletes: &[Dot]) {
        let recorded = self.recording;
        if self.slot_mut(slot).deletes.is_empty() {
            self.with_deletes.insert(slot);
        }
        for dot in deletes {
            self.save_delete_before_change(slot, *dot);
            let logged = LoggedDelete { recorded, key: PackedKey::new(key) };
            self.space.add_live(logged.bytes());
            self.delete_memory += logged.memory();
            match self.slot_mut(slot).deletes.insert(*dot, logged) {
                // Compaction has rewritten this delete, so its earlier record is garbage.
                Some(before) => {
                    self.space.mark_garbage(before.recorded, before.bytes());
                    self.delete_memory -= before.memory();
                }
                None => self.delete_count += 1,
            }
        }
    }

    /// Like [`Index::put_entry`], for an entry that needs no more than replacing.
    pub(in crate::storage) fn replace_entry(
        &mut self,
        slot: Slot,
        token: Token,
        key: &[u8],
        dots: &[Dot],
        now: Option<IndexEntry>,
    ) {
        self.load(token, key);
        if ringdove_protocol::key::is_subkey(key) {
            let at = (token, Key::unchecked(Bytes::copy_from_slice(key)));
            return self.replace_subkey(&at, dots, now);
        }
        let index = self.slot_mut(slot);
        let (spot, in_slot) = (index.keys.find(token, key), index.counts.keys);
        let summary = index
            .collections
            .as_ref()
            .and_then(|it| it.summary(token, ringdove_protocol::key::parts(key)));
        let (is_counted, in_shard) =
            (summary.is_some_and(|(_, it)| it.is_live()), self.counts.keys);
        self.replace_entry_at(spot, (slot, token, key), dots, now);
        // A key with live subkeys counts once, whatever becomes of its plain value.
        if is_counted {
            (self.slot_mut(slot).counts.keys, self.counts.keys) = (in_slot, in_shard);
        }
    }

    /// Replaces the entry of a key that has been loaded, given the result of looking it up.
    pub(in crate::storage) fn replace_entry_at(
        &mut self,
        spot: Lookup,
        (number, token, key): (Slot, Token, &[u8]),
        dots: &[Dot],
        now: Option<IndexEntry>,
    ) {
        self.save_entry_before_change(number, token, key);
        let Index { slots, space, fingerprints, buckets, deadlines, unsaved, .. } = self;
        if !dots.is_empty() {
            fingerprints.changed(number);
        }
        let slot = slots[usize::from(number.number())].as_deref_mut();
        let slot = slot.expect("a key was looked up in it");
        dots.iter().for_each(|dot| slot.clock.insert(*dot));
        slot.stamp = unsaved.stamp();
        let now = now.map(|it| it.stamped(unsaved.stamp()));
        let before = slot.keys.at(spot);
        account_replacement(space, key, before, now.as_ref());
        if let Some(before) = before {
            before.each_deadline(|dot, at| deadlines.remove_value((at, token, dot)));
        }
        if let Some(now) = &now {
            now.each_deadline(|dot, at| deadlines.add_value((at, token, dot)));
        }
        let heap_before = before.map_or(0, IndexEntry::heap_bytes);
        let heap_now = now.as_ref().map_or(0, IndexEntry::heap_bytes);
        unsaved.count(before, PLAIN_BYTES + key.len() as u64 + heap_now);
        let counts_before = Counts::of_plain(before);
        let counts_now = Counts::of_plain(now.as_ref());
        let table_before = slot.keys.needed_memory() as u64;
        match (spot, now) {
            (Lookup::Taken(at), Some(now)) => *slot.keys.value_mut(at) = now,
            (Lookup::Taken(at), None) => {
                slot.keys.remove(at);
                buckets.remove(number, key);
            }
            (Lookup::Free(at), Some(now)) => {
                slot.keys.insert(at, token, key, now);
                buckets.add(number, key);
            }
            (Lookup::Free(_), None) => {}
        }
        let memory_now = slot.keys.needed_memory() as u64 + heap_now;
        self.memory = self.memory + memory_now - table_before - heap_before;
        self.recount(number, counts_before, counts_now);
        if counts_before.entries < counts_now.entries {
            self.note_name(key, true);
        } else if counts_before.entries > counts_now.entries {
            let has_subkeys =
                self.slot(number).is_some_and(|it| it.summary_of(token, key).is_some());
            self.note_name(key, has_subkeys && holds(Rule::NameOfAnyEntry));
            self.note_removal(number, || (token, Key::unchecked(Bytes::copy_from_slice(key))));
        }
    }

    /// Updates the counts of a slot and of the shard for an entry that has changed.
    #[inline]
    pub(super) fn recount(&mut self, slot: Slot, before: Counts, now: Counts) {
        let index = self.slots[usize::from(slot.number())].as_deref_mut().expect("it has changed");
        index.counts.replace(before, now);
        self.counts.replace(before, now);
        if index.counts.entries == 0 {
            self.deadlines.forget_unlisted(slot);
        }
    }

    /// Adds these dots to the slot's clock.
    pub(in crate::storage) fn join_clock(&mut self, slot: Slot, clock: &DotSet) {
        // The next checkpoint replaces clock records, so compaction never has to move them.
        self.space.add_garbage(self.recording, set_bytes(clock));
        self.fingerprints.changed(slot);
        self.slot_mut(slot).clock.union(clock);
        self.drop_covered_ranges(slot);
    }

    /// Raises the slot's low-water mark, and drops the deletes that it covers from the delete log.
    pub(in crate::storage) fn raise_mark(&mut self, slot: Slot, mark: &DotSet) {
        let number = slot;
        let slot = self.slot_mut(number);
        slot.mark.union(mark);
        // The log of a large collection is trimmed in parts, and each must not visit all of it.
        let covered = Vec::from_iter(known_to(&slot.deletes, &slot.mark));
        covered.iter().for_each(|dot| self.save_delete_before_change(number, *dot));
        let deletes = &mut self.slot_mut(number).deletes;
        let dropped = Vec::from_iter(covered.iter().filter_map(|dot| deletes.remove(dot)));
        if deletes.is_empty() {
            // An emptied `BTreeMap` keeps its last node, so replace it to free the memory.
            *deletes = BTreeMap::new();
            self.with_deletes.remove(&number);
        }
        self.delete_count -= dropped.len() as u64;
        for logged in dropped {
            self.delete_memory -= logged.memory();
            self.space.mark_garbage(logged.recorded, logged.bytes());
        }
        self.space.add_garbage(self.recording, set_bytes(mark));
    }

    pub(in crate::storage) fn put_hint(&mut self, id: HintId, head: HintHead) {
        self.next_hint = self.next_hint.max(HintId(id.0 + 1));
        self.space.add_live(hint_bytes(&head));
        self.save_hint_before_change(id);
        // The ID is already there if compaction has rewritten the hint.
        let before = self.hints.insert(id, PackedHint::new(id, self.recording, head));
        self.drop_hint(before);
    }

    pub(in crate::storage) fn remove_hint(&mut self, id: HintId) {
        // This record may be the only trace of the ID that is left in the log.
        self.next_hint = self.next_hint.max(HintId(id.0 + 1));
        self.save_hint_before_change(id);
        let before = self.hints.remove(&id);
        self.space.add_garbage(self.recording, HINT_DONE_BYTES);
        self.space.add_tombstone(self.recording, HINT_DONE_BYTES);
        self.drop_hint(before);
    }

    fn drop_hint(&mut self, hint: Option<PackedHint>) {
        if let Some(hint) = hint {
            self.space.mark_garbage(hint.recorded, hint_bytes(&hint.unpack(&self.retired)));
        }
    }
}

/// The approximate size of the record that marks a hint as delivered.
const HINT_DONE_BYTES: u64 = 8;

/// The approximate size of a hint's record.
fn hint_bytes(head: &HintHead) -> u64 {
    let values = head.delta.values.iter().map(|(_, pointer)| space::value_bytes(*pointer));
    space::record_bytes(head.key.as_bytes().len())
        + values.sum::<u64>()
        + head.delta.renewals.bytes()
}

/// The approximate size of a record with this dot set.
pub(super) fn set_bytes(set: &DotSet) -> u64 {
    8 + set.by_actor().map(|(_, ranges)| 8 + 2 * ranges.range_count() as u64).sum::<u64>()
}
