//! Residual contexts that hold for a whole range of a slot's keys.
//!
//! Until the last page of a slot has been copied, the clock cannot say what the keys of the earlier
//! pages have replaced. Each would need its page's clock as a residual context, and a second record
//! to remove that again. A *range context* records the clock once for the page. The store adds it
//! to each entry of the range that it hands out, and keeps the slot off the fast path meanwhile.
//!
//! Invariant: the ranges of a slot do not overlap. A range is dropped once the slot's clock covers
//! its context, which needs no record. Not here: which pages get one (`shard`).

use std::collections::BTreeMap;

use ringdove_protocol::causality::{DotSet, Entry};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};

use super::slots::Index;
use crate::storage::RangeContext;

impl Index {
    #[inline]
    pub(in crate::storage) fn has_range_contexts(&self, slot: Slot) -> bool {
        !self.range_contexts.is_empty() && self.range_contexts.contains_key(&slot)
    }

    /// The range contexts of a slot, in order.
    pub(in crate::storage) fn range_contexts(
        &self,
        slot: Slot,
    ) -> impl DoubleEndedIterator<Item = &RangeContext> {
        self.range_contexts.get(&slot).into_iter().flat_map(BTreeMap::values)
    }

    /// Adds the context of a key's range, if there is one, to the key's entry.
    #[inline]
    pub(in crate::storage) fn with_range_context<V>(
        &self,
        token: Token,
        key: &Key,
        mut entry: Entry<V>,
    ) -> Entry<V> {
        if !self.range_contexts.is_empty()
            && let Some(context) = self.range_context_of(token, key)
        {
            entry.extend_residual(&context);
        }
        entry
    }

    fn range_context_of(&self, token: Token, key: &Key) -> Option<DotSet> {
        let ranges = self.range_contexts.get(&token.slot())?;
        let at = (token, key.clone());
        let (_, range) = ranges.range(&at..).next().filter(|(_, range)| range.contains(&at))?;
        Some(range.context.stripped_by(self.clock(token.slot())))
    }

    /// Applies the record of a range context.
    pub(in crate::storage) fn add_range_context(&mut self, range: RangeContext) {
        // The next checkpoint replaces the record, so compaction never has to move it.
        let key_bytes = 2 * range.last.1.as_bytes().len() as u64;
        self.space
            .add_garbage(self.recording, key_bytes + super::changes::set_bytes(&range.context));
        let slot = range.slot();
        // Replay may still have ranges that the writer of this record had dropped.
        if self
            .range_contexts(slot)
            .next_back()
            .is_some_and(|it| Some(&it.last) > range.after.as_ref())
        {
            self.drop_covered_ranges(slot);
        }
        if !range.context.is_within(&self.slot_mut(slot).clock) {
            self.range_contexts.entry(slot).or_default().insert(range.last.clone(), range);
        }
    }

    /// Drops the range contexts of a slot that its clock covers.
    pub(super) fn drop_covered_ranges(&mut self, slot: Slot) {
        let Some(mut ranges) = self.range_contexts.remove(&slot) else { return };
        ranges.retain(|_, range| !range.context.is_within(self.clock(slot)));
        if !ranges.is_empty() {
            self.range_contexts.insert(slot, ranges);
        }
    }

    pub(in crate::storage) fn drop_all_covered_ranges(&mut self) {
        for slot in Vec::from_iter(self.range_contexts.keys().copied()) {
            self.drop_covered_ranges(slot);
        }
    }
}
