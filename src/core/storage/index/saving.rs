//! Copies the changes of the index into a cut, and notes removals until a run has them.
//!
//! A cut is copied in short steps, but must be the state of one moment. So whatever is about to change is
//! copied first, unless the steps have passed it: the fixed state of a slot, one entry, one delete of
//! the delete log, or one hint.
//!
//! Invariant: no step and no change takes time in proportion to the size of a slot, or to the hints.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use bytes::Bytes;
use ringdove_protocol::causality::Dot;
use ringdove_protocol::fields::WriteFields;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};

use super::cut::{CopyStage, Cut, SlotCopy, Unsaved};
use super::entry::IndexEntry;
use super::rows;
use super::slots::{Index, SlotIndex};
use crate::storage::runs::run::Run;
use crate::storage::runs::{TOKEN_BYTES, row_key};
use crate::storage::{HintId, Position};

/// The approximate memory of the note that an entry was removed, besides its key's bytes.
const REMOVAL_BYTES: u64 = 110;
/// Copying an entry or dropping a note takes about as long as looking at this many entries.
const VISITS_PER_CHANGE: usize = 4;

fn put_row(out: &mut Vec<u8>, token: Token, key: &[u8], value: &[u8]) {
    out.put_varint((TOKEN_BYTES + key.len()) as u64);
    out.extend_from_slice(&token.0.to_be_bytes());
    out.extend_from_slice(key);
    out.put_byte_string(value);
}

impl Unsaved {
    /// Whether the cut that is being copied has a row for a key with this cached entry, and this note of
    /// a removal. An entry that is cached has been written again since its removal.
    fn needs_row(&self, entry: Option<&IndexEntry>, removal: Option<u16>) -> bool {
        let stamp = entry.map(IndexEntry::stamp).or(removal);
        stamp.is_some_and(|it| self.has(it) && it != self.stamp())
    }
}

impl SlotIndex {
    /// Copies the state that is not copied in steps.
    fn begin_copy(&self, slot: Slot, manifest: Option<u64>, unsaved: &Unsaved) -> SlotCopy {
        let mut copy = SlotCopy { has_rows: unsaved.has(self.stamp), ..SlotCopy::default() };
        if let Some(small_entries) = manifest {
            self.encode_head(slot, &mut copy.head);
            self.encode_tail(small_entries, &mut copy.tail);
        }
        if manifest.is_none() || self.deletes.is_empty() {
            copy.end_deletes();
        }
        copy
    }

    /// Copies the next deletes of the delete log.
    fn copy_deletes(&self, copy: &mut SlotCopy, after: Option<Dot>, visits: &mut usize) {
        let mut bytes = Vec::new();
        copy.end_deletes();
        for (dot, delete) in self.deletes.range((after.map_or(Unbounded, Excluded), Unbounded)) {
            if !copy.changed_deletes.remove(dot) {
                delete.encode(*dot, &mut bytes);
            }
            *visits = visits.saturating_sub(VISITS_PER_CHANGE);
            if *visits == 0 {
                copy.stage = CopyStage::Deletes(Some(*dot));
                break;
            }
        }
        copy.deletes.push(bytes);
    }

    /// Copies the next changed entries and removals. Returns the number of their rows.
    fn copy_rows(
        &self,
        copy: &mut SlotCopy,
        after: Option<Position>,
        unsaved: &Unsaved,
        visits: &mut usize,
    ) -> u64 {
        let mut cached = self.cached(after.as_ref(), true).peekable();
        let removals = self.removed.range((after.as_ref().map_or(Unbounded, Excluded), Unbounded));
        let mut removals = removals.peekable();
        let mut bytes = Vec::new();
        let mut value = Vec::new();
        let mut rows = 0;
        copy.stage = CopyStage::Done;
        loop {
            let order = match (cached.peek(), removals.peek()) {
                (None, None) => break,
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some((token, key, _)), Some((at, _))) => {
                    token.cmp(&at.0).then_with(|| key.order(&at.1))
                }
            };
            let held = cached.next_if(|_| order.is_le());
            let removal = removals.next_if(|_| order.is_ge());
            let position = || match (&held, removal) {
                (Some((token, key, _)), _) => (*token, key.bytes()),
                (None, Some((at, _))) => (at.0, at.1.as_bytes().into()),
                (None, None) => unreachable!("one of them comes first"),
            };
            let entry = held.as_ref().map(|(_, _, entry)| &**entry);
            let is_changed = unsaved.needs_row(entry, removal.map(|(_, stamp)| *stamp));
            if is_changed {
                value.clear();
                entry.into_iter().for_each(|it| rows::encode(it, &mut value));
                let (token, key) = position();
                put_row(&mut bytes, token, &key, &value);
                rows += 1;
            }
            *visits = visits.saturating_sub(if is_changed { VISITS_PER_CHANGE } else { 1 });
            if *visits == 0 {
                let (token, key) = position();
                let key = Key::unchecked(Bytes::copy_from_slice(&key));
                copy.stage = CopyStage::Rows(Some((token, key)));
                break;
            }
        }
        copy.rows.push(bytes);
        rows
    }
}

impl Index {
    /// Notes that an entry is gone, so that its row is hidden and later gets a tombstone.
    pub(super) fn note_removal(&mut self, slot: Slot, at: impl FnOnce() -> Position) {
        if self.unsaved.has_cuts() {
            let at = at();
            self.unsaved.bytes += REMOVAL_BYTES + at.1.as_bytes().len() as u64;
            self.unsaved.with_removals.insert(slot);
            let stamp = self.unsaved.stamp();
            self.slot_mut(slot).removed.insert(at, stamp);
        }
    }

    /// Hides all rows of a slot that has been reset.
    pub(super) fn hide_rows_of(&mut self, slot: Slot) {
        if let Some(stored) = self.stored.as_mut().filter(|_| self.unsaved.has_cuts()) {
            stored.floors.insert(slot, self.unsaved.next);
        }
    }

    /// Begins a cut, with or without the state that a manifest needs.
    pub(in crate::storage) fn begin_cut(&mut self, has_manifest: bool) {
        assert!(self.cut.is_none(), "one cut is taken at a time");
        assert!(!self.is_dropping(), "a cut must have the counts and names without dropped slots");
        self.cut = Some(Box::new(Cut {
            number: self.unsaved.next,
            state: has_manifest.then(|| self.encode_shard()),
            range_contexts: self.encode_range_contexts(),
            waiting: self.touched.clone(),
            slots: BTreeMap::new(),
            names: self.names.for_cut(self.unsaved.next),
            rows: 0,
        }));
        self.unsaved.next += 1;
        self.unsaved.entries = 0;
        self.unsaved.bytes_in_cuts += std::mem::take(&mut self.unsaved.bytes);
    }

    /// The copy of a slot, if the current cut has not completed it. It is begun if need be.
    fn open_copy(&mut self, slot: Slot) -> Option<OpenCopy<'_>> {
        let cut = self.cut.as_deref_mut().filter(|cut| cut.waiting.contains(&slot))?;
        let index = self.slots[usize::from(slot.number())].as_deref();
        let index =
            index.or_else(|| Some(&*self.dropped.get(&slot)?.index)).expect("it was touched");
        let manifest = cut.state.as_ref().map(|_| self.options.small_entries);
        let begin = || index.begin_copy(slot, manifest, &self.unsaved);
        let copy = cut.slots.entry(slot).or_insert_with(begin);
        Some(OpenCopy { copy, index, unsaved: &self.unsaved, rows: &mut cut.rows })
    }

    /// Must be called before anything changes in a slot.
    #[inline]
    pub(super) fn save_before_change(&mut self, slot: Slot) {
        if self.cut.is_some() {
            self.open_copy(slot);
        }
    }

    /// Must be called before the entry under a stored key changes.
    #[inline]
    pub(super) fn save_entry_before_change(&mut self, slot: Slot, token: Token, key: &[u8]) {
        if self.cut.is_some() {
            self.open_copy(slot).into_iter().for_each(|it| it.copy_entry(token, key));
        }
    }

    /// Must be called before a dot is added to a slot's delete log, or is changed or removed there.
    pub(super) fn save_delete_before_change(&mut self, slot: Slot, dot: Dot) {
        let Some(OpenCopy { copy, index, .. }) = self.open_copy(slot) else { return };
        if matches!(copy.stage, CopyStage::Deletes(after) if after < Some(dot))
            && copy.changed_deletes.insert(dot)
            && let Some(delete) = index.deletes.get(&dot)
        {
            delete.encode(dot, &mut copy.head);
        }
    }

    /// Must be called before a hint is rewritten or removed.
    pub(super) fn save_hint_before_change(&mut self, id: HintId) {
        let Some(copy) = self.cut.as_mut().and_then(|cut| cut.state.as_mut()) else { return };
        if copy.uncopied.contains(&id)
            && copy.changed_hints.insert(id)
            && let Some(hint) = self.hints.get(&id)
        {
            let mut bytes = Vec::new();
            hint.encode(&mut bytes);
            copy.hints.push(bytes);
        }
    }

    /// Copies the next hints. Returns whether all have been copied.
    fn copy_hints(&mut self, visits: &mut usize) -> bool {
        let Some(copy) = self.cut.as_mut().and_then(|cut| cut.state.as_mut()) else { return true };
        let mut bytes = Vec::new();
        let mut hints = self.hints.range(copy.uncopied.clone());
        for (id, hint) in hints.by_ref().take(*visits) {
            if !copy.changed_hints.remove(id) {
                hint.encode(&mut bytes);
            }
            *visits -= 1;
        }
        copy.uncopied.start = hints.next().map_or(copy.uncopied.end, |(id, _)| *id);
        copy.hints.extend(Some(bytes).filter(|it| !it.is_empty()));
        copy.uncopied.is_empty()
    }

    /// Continues the copy of a slot, until it is complete or no visits are left.
    pub(super) fn copy_slot(&mut self, slot: Slot, visits: &mut usize) {
        let Some(OpenCopy { copy, index, unsaved, rows }) = self.open_copy(slot) else { return };
        *visits = visits.saturating_sub(VISITS_PER_CHANGE);
        if let CopyStage::Deletes(after) = copy.stage {
            index.copy_deletes(copy, after, visits);
        }
        if let CopyStage::Rows(after) = &mut copy.stage {
            let after = after.take();
            *rows += index.copy_rows(copy, after, unsaved, visits);
        }
        if matches!(copy.stage, CopyStage::Done) {
            self.cut.iter_mut().for_each(|cut| _ = cut.waiting.remove(&slot));
        }
    }

    /// Copies until about this many entries have been looked at. Returns the cut when it is complete.
    pub(in crate::storage) fn continue_cut(&mut self, mut visits: usize) -> Option<Cut> {
        let has_hints = self.copy_hints(&mut visits);
        while visits > 0
            && let Some(&slot) = self.cut.as_ref()?.waiting.first()
        {
            self.copy_slot(slot, &mut visits);
        }
        self.cut.take_if(|cut| has_hints && cut.waiting.is_empty()).map(|cut| *cut)
    }

    /// Adds the run of the last cut, whose entries can then be evicted.
    pub(in crate::storage) fn on_cut_written(&mut self, cut: u64, run: Option<Run>) {
        let stored = self.stored.as_mut().expect("only an index with runs takes cuts");
        stored.push(cut, run);
        stored.stats.get_mut().flushes += 1;
        self.names.on_cut_written(cut);
        self.unsaved.saved = cut;
        self.unsaved.bytes_in_cuts = 0;
        self.unsaved.outdated = self.unsaved.with_removals.iter().copied().collect();
        self.unsaved.outdated_after = None;
        self.hand.futile_rounds = 0;
    }

    /// Whether there are notes of removals that the runs have made unnecessary.
    pub(in crate::storage) fn has_outdated_removals(&self) -> bool {
        !self.unsaved.outdated.is_empty()
    }

    /// Drops such notes, for about as long as this many visits take.
    pub(in crate::storage) fn drop_outdated_removals(&mut self, visits: usize) {
        let mut left = visits / VISITS_PER_CHANGE;
        while left > 0
            && let Some(&slot) = self.unsaved.outdated.last()
        {
            let after = self.unsaved.outdated_after.take();
            let mut none = BTreeMap::new();
            let index = self.slots[usize::from(slot.number())].as_deref_mut();
            let notes = index.map_or(&mut none, |it| &mut it.removed);
            let next = notes.range((after.map_or(Unbounded, Excluded), Unbounded)).take(left);
            let next = Vec::from_iter(next.map(|(at, stamp)| (at.clone(), *stamp)));
            for (at, _) in next.iter().filter(|(_, stamp)| !self.unsaved.has(*stamp)) {
                notes.remove(at);
            }
            if next.len() == left {
                self.unsaved.outdated_after = next.last().map(|(at, _)| at.clone());
                return;
            }
            left -= next.len().max(1);
            self.unsaved.outdated.pop();
            if notes.is_empty() {
                // An emptied `BTreeMap` keeps its last node, so replace it to free the memory.
                *notes = BTreeMap::new();
                self.unsaved.with_removals.remove(&slot);
            }
        }
    }
}

/// The unfinished copy of a slot, with its source.
struct OpenCopy<'a> {
    copy: &'a mut SlotCopy,
    index: &'a SlotIndex,
    unsaved: &'a Unsaved,
    /// The number of rows in the cut.
    rows: &'a mut u64,
}

impl OpenCopy<'_> {
    /// Copies one entry out of turn, if the cut needs it and the steps have not passed it.
    #[cold]
    fn copy_entry(self, token: Token, key: &[u8]) {
        let OpenCopy { copy, index, unsaved, rows } = self;
        let is_passed = match &copy.stage {
            CopyStage::Rows(Some(at)) => (token, key) <= (at.0, at.1.as_bytes()),
            CopyStage::Deletes(_) | CopyStage::Rows(None) => !copy.has_rows,
            CopyStage::Done => true,
        };
        if is_passed {
            return;
        }
        let at = (token, Key::unchecked(Bytes::copy_from_slice(key)));
        let entry = match at.1.is_subkey() {
            true => index.collections.as_ref().and_then(|it| it.get(&at)),
            false => index.keys.get(token, key),
        };
        if unsaved.needs_row(entry, index.removed.get(&at).copied()) {
            let mut value = Vec::new();
            entry.into_iter().for_each(|it| rows::encode(it, &mut value));
            copy.early_rows.insert(row_key(token, key), value);
            *rows += 1;
        }
    }
}
