//! A new ring, and what it changes in several parts: copies that come and go, retired actors, slots that start over.
//!
//! Invariant: a copy is dropped only when all its replicas have its data, and no request here uses it. Not here: what
//! each part does with a new ring.

use super::Shard;
use crate::ring::{Slot, View};
use crate::storage::Disk;

impl<D: Disk> Shard<D> {
    /// A new ring: which slots this node copies for a step, and which copies will be dropped.
    pub(super) fn update_transitions(&mut self, view: &View) {
        if !self.core.update_transitions(view) {
            return;
        }
        for slot in self.outgoing.on_view(&self.core, view) {
            self.drop_if_without_clock(slot);
        }
        for index in 0..view.ring.partitions.len() {
            self.core.report_transition(view, index);
        }
        self.outgoing.report_delivered(&mut self.core, &self.hints);
    }

    /// Values were applied again in a slot that this node does not hold: that copy will be dropped.
    pub(super) fn mark_outgoing_again(&mut self, slot: Slot) {
        if let Some(view) = self.core.view.as_ref().filter(|view| !view.takes(slot)) {
            self.outgoing.add(view, slot);
            self.drop_if_without_clock(slot);
        }
    }

    /// A salvaged log may have left contexts without a clock. No member copies those, so none waits for them either.
    fn drop_if_without_clock(&mut self, slot: Slot) {
        let store = &self.core.store;
        if store.clock(slot).is_empty() && store.walk(slot, None).next().is_some() {
            self.anti_entropy.forget_slot(&mut self.core, &mut self.gets, slot);
        }
    }

    /// Drops copies when all their replicas have their data, and no request here uses them.
    pub(super) fn drop_old_copies(&mut self, view: &View, covered: Vec<Slot>) {
        for slot in covered {
            if view.ring.partition(slot).settling().is_some() || self.is_slot_in_use(slot) {
                continue;
            }
            log::debug!("slot {slot}: the old copy is deleted, because all replicas have its data");
            self.anti_entropy.forget_slot(&mut self.core, &mut self.gets, slot);
            self.core.metrics.slots_dropped += 1;
            self.core.report_transition(view, view.ring.partition_index(slot));
            self.outgoing.report_delivered(&mut self.core, &self.hints);
        }
    }

    /// Whether a request under way needs the copy of a slot.
    fn is_slot_in_use(&self, slot: Slot) -> bool {
        self.puts.waiting.any(|put| put.slot() == slot)
            || self.gets.waiting.any(|get| get.slot() == slot)
            || self.anti_entropy.exchanges.any(|exchange| exchange.slot == slot)
    }
}
