//! The effects of a new ring that span several parts: slots that this node gains, and slots that it
//! drops.
//!
//! Invariant: a slot is dropped only when all its replicas have its data, and no request here uses
//! it. Not here: what each part does with a new ring, and retired actors (`actor_gc`).

use ringdove_protocol::ring::{Slot, View};

use crate::shard::Shard;

/// Further slots wait for a later round while the store is dropping this many entries, because it cannot
/// save its index meanwhile.
const DROPPING_ENTRIES_MAX: u64 = 250_000;

impl Shard {
    /// Works out from a new ring which slots this node must copy, and which it will drop.
    pub(in crate::shard) fn update_transitions(&mut self, view: &View) {
        if !self.core.update_transitions(view) {
            return;
        }
        for slot in self.outgoing.on_view(&self.core, view) {
            self.drop_if_without_clock(slot);
        }
        self.core.watch_headroom(view);
        self.outgoing.reclaim_space(&mut self.core, view);
        // A step may be complete at once, for example if this shard has nothing to copy or drop.
        for index in 0..view.ring.partitions.len() {
            self.core.report_transition(view, index);
        }
        self.outgoing.report_delivered(&mut self.core, &self.hints);
    }

    /// Marks a slot as outgoing again if values were replayed into it and this node is not its
    /// replica.
    pub(in crate::shard) fn mark_outgoing_again(&mut self, slot: Slot) {
        if let Some(view) = self.core.view.as_ref().filter(|view| !view.takes(slot)) {
            self.outgoing.add(view, slot);
            self.drop_if_without_clock(slot);
        }
    }

    /// Drops an outgoing slot that has entries but an empty clock, as a salvaged log can leave it.
    /// No replica would copy from such a slot, so nothing needs to wait for it.
    fn drop_if_without_clock(&mut self, slot: Slot) {
        let store = &self.core.store;
        if store.clock(slot).is_empty() && store.walk(slot, None).next().is_some() {
            self.anti_entropy.forget_slot(&mut self.core, &mut self.gets, slot);
        }
    }

    /// Drops the slots in `covered`, whose replicas all have their data, unless they are still
    /// needed.
    pub(in crate::shard) fn drop_old_copies(&mut self, view: &View, covered: Vec<Slot>) {
        let dropped_before = self.core.metrics.slots_dropped;
        for slot in covered {
            if self.core.store.dropping_entries() >= DROPPING_ENTRIES_MAX {
                break;
            }
            // The replicas still copy from the old set, of which this node is a part.
            // Skipped slots are considered again in a later round.
            if view.ring.partition(slot).keeps_old_copies() || self.is_slot_in_use(slot) {
                continue;
            }
            log::debug!("slot {slot}: the old copy is deleted, because all replicas have its data");
            self.core.note_abandoned_subtotals(slot);
            self.anti_entropy.forget_slot(&mut self.core, &mut self.gets, slot);
            self.core.metrics.slots_dropped += 1;
            // The ring may be waiting for this drop.
            self.core.report_transition(view, view.ring.partition_index(slot));
        }
        // Once for all slots, because this looks at every outgoing one.
        if self.core.metrics.slots_dropped > dropped_before {
            self.outgoing.has_dropped = true;
            self.outgoing.reclaim_space(&mut self.core, view);
            self.outgoing.report_delivered(&mut self.core, &self.hints);
        }
        if !self.core.abandoned_subtotals.is_empty() {
            self.core.retire_if_needed(view);
        }
    }

    /// Whether a request or an exchange of anti-entropy in flight uses a slot.
    fn is_slot_in_use(&self, slot: Slot) -> bool {
        self.puts.waiting.any(|put| put.slot() == slot)
            || self.gets.waiting.any(|get| get.slot() == slot)
            || self.anti_entropy.exchanges.any(|exchange| exchange.slot == slot)
    }
}
