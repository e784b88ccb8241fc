//! Copies the changes of the index into a cut, and notes removals until a run has them.

use std::collections::BTreeMap;

use ringdove_protocol::fields::WriteFields;
use ringdove_protocol::ring::{Slot, Token};

use super::cut::{Cut, SlotCopy, Unsaved};
use super::rows;
use super::slots::{Index, SlotIndex};
use crate::storage::Position;
use crate::storage::runs::TOKEN_BYTES;
use crate::storage::runs::run::Run;

/// The approximate memory of the note that an entry was removed, besides its key's bytes.
const REMOVAL_BYTES: u64 = 110;

fn put_row(out: &mut Vec<u8>, token: Token, key: &[u8], value: &[u8]) {
    out.put_varint((TOKEN_BYTES + key.len()) as u64);
    out.extend_from_slice(&token.0.to_be_bytes());
    out.extend_from_slice(key);
    out.put_byte_string(value);
}

impl SlotIndex {
    /// Appends the rows of the unsaved changes. Returns their number, and that of the entries that
    /// were looked at.
    fn copy_changes(&self, unsaved: &Unsaved, out: &mut Vec<u8>) -> (u64, usize) {
        let removals = self.removed.iter().filter(|(_, stamp)| unsaved.has(**stamp));
        let mut removals = removals.map(|(at, _)| at).peekable();
        let mut value = Vec::new();
        let mut rows = 0;
        let mut visited = 0;
        let cached = self.cached(None, true).inspect(|_| visited += 1);
        for (token, key, entry) in cached.filter(|(_, _, entry)| unsaved.has(entry.stamp())) {
            let key = key.bytes();
            let here = (token, &key[..]);
            while let Some(gone) = removals.next_if(|at| (at.0, at.1.as_bytes()) <= here) {
                // An entry that is cached has been written again since its removal.
                if (gone.0, gone.1.as_bytes()) < here {
                    put_row(out, gone.0, gone.1.as_bytes(), &[]);
                    rows += 1;
                }
            }
            value.clear();
            rows::encode(&entry, &mut value);
            put_row(out, token, &key, &value);
            rows += 1;
        }
        for gone in removals {
            put_row(out, gone.0, gone.1.as_bytes(), &[]);
            rows += 1;
        }
        (rows, visited)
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

    /// Copies a slot for the current cut, if that has not been done.
    #[inline]
    pub(super) fn save_before_change(&mut self, slot: Slot) {
        if self.cut.as_mut().is_some_and(|cut| cut.waiting.remove(&slot)) {
            self.copy_slot(slot);
        }
    }

    /// Returns about how many entries were looked at.
    #[cold]
    fn copy_slot(&mut self, slot: Slot) -> usize {
        let cut = self.cut.as_mut().expect("a cut is being taken");
        let index = self.slots[usize::from(slot.number())].as_deref().expect("it was touched");
        let mut copy = SlotCopy::default();
        let mut visited = 1 + index.deletes.len();
        if self.unsaved.has(index.stamp) {
            let (rows, entries) = index.copy_changes(&self.unsaved, &mut copy.rows);
            cut.rows += rows;
            visited += entries;
        }
        if cut.state.is_some() {
            index.encode(slot, self.options.small_entries, &mut copy.state);
        }
        cut.slots.insert(slot, copy);
        visited
    }

    /// Copies slots until about this many entries have been looked at. Returns the cut when it is
    /// complete.
    pub(in crate::storage) fn continue_cut(&mut self, visits: usize) -> Option<Cut> {
        let mut left = visits;
        while left > 0
            && let Some(slot) = self.cut.as_mut()?.waiting.pop_first()
        {
            left = left.saturating_sub(self.copy_slot(slot));
        }
        self.cut.take_if(|cut| cut.waiting.is_empty()).map(|cut| *cut)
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
        self.hand.futile_rounds = 0;
    }

    /// Whether there are notes of removals that the runs have made unnecessary.
    pub(in crate::storage) fn has_outdated_removals(&self) -> bool {
        !self.unsaved.outdated.is_empty()
    }

    /// Drops about this many of those notes.
    pub(in crate::storage) fn drop_outdated_removals(&mut self, visits: usize) {
        let mut left = visits;
        while left > 0
            && let Some(slot) = self.unsaved.outdated.pop()
        {
            if let Some(index) = self.slots[usize::from(slot.number())].as_deref_mut() {
                left = left.saturating_sub(index.removed.len());
                index.removed.retain(|_, stamp| self.unsaved.has(*stamp));
                if !index.removed.is_empty() {
                    continue;
                }
                // An emptied `BTreeMap` keeps its last node, so replace it to free the memory.
                index.removed = BTreeMap::new();
            }
            self.unsaved.with_removals.remove(&slot);
        }
    }
}
