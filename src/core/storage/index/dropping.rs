//! Empties slots. A slot is gone at once for all queries, and its entries are then taken out of the
//! shard's counts, deadlines and names in short steps.
//!
//! Invariant: while a slot is being dropped, no cut begins, no segment is removed, and its rows stay in the
//! runs. So the manifest never has the state in between. A write to the slot completes the drop first.

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Slot;

use super::collections::entry_memory;
use super::entry::account_replacement;
use super::slots::{Counts, DroppedSlot, Index, SlotIndex};
use super::stored::Span;
use super::summary::SummaryBuilder;
use crate::storage::Position;

impl Index {
    /// Empties a slot in one step.
    pub(in crate::storage) fn reset_slot(&mut self, slot: Slot) {
        self.begin_drop(slot);
        self.finish_drop(slot);
    }

    /// Empties a slot, and leaves the work to [`Index::continue_drops`].
    pub(in crate::storage) fn begin_drop(&mut self, slot: Slot) {
        self.range_contexts.remove(&slot);
        self.deadlines.forget_unlisted(slot);
        let Some(index) = self.slots[usize::from(slot.number())].take() else { return };
        let from = (slot.first_token(), Key::FIRST);
        let void_subtotals =
            self.void_subtotals.range(from..).take_while(|(token, _)| token.slot() == slot);
        for at in Vec::from_iter(void_subtotals.cloned()) {
            self.void_subtotals.remove(&at);
        }
        self.buckets.forget(slot);
        self.touched.remove(&slot);
        self.fingerprints.emptied(slot);
        self.counts.replace(index.counts, Counts::default());
        self.with_deletes.remove(&slot);
        self.delete_count -= index.deletes.len() as u64;
        self.dropping_entries += index.counts.entries;
        let dropped = DroppedSlot { index, after: None, parent: None, is_uncounted: false };
        self.dropped.insert(slot, dropped);
    }

    /// Whether any slot is being dropped.
    #[inline]
    pub(in crate::storage) fn is_dropping(&self) -> bool {
        !self.dropped.is_empty()
    }

    /// The rows that the next step of dropping reads, if any.
    pub(in crate::storage) fn rows_to_drop(&self) -> Option<Span> {
        let (slot, it) = self.dropped.iter().find(|(_, it)| !it.index.is_whole)?;
        (!it.is_uncounted).then(|| Span::of_slot(*slot, it.after.as_ref()).onwards())
    }

    /// Goes on dropping slots, for about this many entries. A cut that is being copied comes first,
    /// because it still reads them.
    pub(in crate::storage) fn continue_drops(&mut self, mut entries: usize) {
        while entries > 0
            && self.cut.is_none()
            && let Some(&slot) = self.dropped.keys().next()
        {
            self.continue_drop(slot, &mut entries);
            // The rows of a slot that is not the next one may not have been read ahead.
            let next = self.dropped.first_key_value().filter(|(_, it)| !it.index.is_whole);
            if next.is_some_and(|(next, _)| next.number() > slot.number() + 1) {
                return;
            }
        }
    }

    /// Completes the drop of a slot, if it is being dropped.
    pub(super) fn finish_drop(&mut self, slot: Slot) {
        if self.dropped.contains_key(&slot) {
            self.copy_slot(slot, &mut { usize::MAX });
            self.continue_drop(slot, &mut { usize::MAX });
        }
    }

    fn continue_drop(&mut self, slot: Slot, left: &mut usize) {
        let mut dropped = self.dropped.remove(&slot).expect("it is being dropped");
        *left = left.saturating_sub(1);
        if !dropped.is_uncounted {
            self.uncount_entries(slot, &mut dropped, left);
        }
        if dropped.is_uncounted && self.free_memory(&mut dropped.index, left) {
            self.dropping_entries -= dropped.index.counts.entries;
            self.hide_rows_of(slot);
        } else {
            self.dropped.insert(slot, dropped);
        }
    }

    /// Turns the next entries into garbage, and forgets their deadlines and names.
    fn uncount_entries(&mut self, slot: Slot, dropped: &mut DroppedSlot, left: &mut usize) {
        let mut space = std::mem::take(&mut self.space);
        let mut deadlines = std::mem::take(&mut self.deadlines);
        let mut names = Vec::new();
        let mut summaries = Vec::new();
        let after = dropped.after.take();
        for (token, key, entry) in self.held_or_removed_in(&dropped.index, slot, after.as_ref()) {
            let key = key.to_key();
            if !entry.is_removed() {
                account_replacement(&mut space, key.as_bytes(), Some(&entry), None);
                entry.each_deadline(|dot, at| deadlines.remove_value((at, token, dot)));
                let is_parent = |(at, _): &(Position, _)| at.1.parts() == key.parts();
                if !key.is_subkey() {
                    names.push(key.clone());
                } else if !dropped.parent.as_ref().is_some_and(is_parent) {
                    let is_cached = dropped.index.summary_of(token, key.as_bytes()).is_some();
                    let next = ((token, key.parent()), (!is_cached).then(SummaryBuilder::default));
                    summaries.extend(dropped.parent.replace(next));
                }
                if let Some((_, Some(builder))) =
                    dropped.parent.as_mut().filter(|_| key.is_subkey())
                {
                    builder.add(&key, &entry);
                }
            }
            *left = left.saturating_sub(1);
            if *left == 0 {
                dropped.after = Some((token, key));
                break;
            }
        }
        dropped.is_uncounted = dropped.after.is_none();
        summaries.extend(dropped.parent.take_if(|_| dropped.is_uncounted));
        for (parent, builder) in summaries {
            let due = match builder {
                Some(builder) => builder.finish().and_then(|it| it.due()),
                None => {
                    dropped.index.summary_of(parent.0, parent.1.as_bytes()).and_then(|it| it.due())
                }
            };
            names.push(parent.1.clone());
            due.into_iter().for_each(|at| deadlines.remove_collection(&(at, parent.clone())));
        }
        self.space = space;
        self.deadlines = deadlines;
        names.iter().for_each(|key| self.note_name(key.as_bytes(), false));
    }

    /// Frees the next part of what can be large in a slot. Returns whether the rest may be dropped.
    fn free_memory(&mut self, index: &mut SlotIndex, left: &mut usize) -> bool {
        while *left > 0 {
            if let Some((_, delete)) = index.deletes.pop_first() {
                self.space.mark_garbage(delete.recorded, delete.bytes());
                self.delete_memory -= delete.memory();
            } else if let Some((at, entry)) = index.collections.as_mut().and_then(|it| it.pop()) {
                self.memory -= entry_memory(&at.1, &entry);
            } else if index.removed.pop_first().is_none() {
                self.memory -= index.memory();
                return true;
            }
            *left -= 1;
        }
        false
    }
}
