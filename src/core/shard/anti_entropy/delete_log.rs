//! The delete log: which deletes may leave it, and when.
//!
//! A delete leaves no bytes in the entry that it emptied. The log (dot and key) tells it to replicas that have not
//! heard of it, until all are believed to have it. Below this *low-water mark* its line goes, and the slot's mark
//! rises. The belief may be wrong: a replica that turns out to lack deletes below the mark (restored, returned,
//! misjudged) is sent the full list of the slot instead. So only cost depends on it. (Low-Water Mark.)
//!
//! Invariant: every delete in a slot's clock is in its log or under its mark. Not here: the answers (`page`), the bytes
//! (`storage`).

use std::collections::BTreeMap;

use super::AntiEntropy;
use crate::causality::DotSet;
use crate::ring::{MemberNumber, Ring, Slot};
use crate::rules::{Rule, holds};
use crate::shard::core::Core;
use crate::storage::Disk;

/// The dots that other replicas are believed to have, for slots with deletes in the log.
#[derive(Debug, Default)]
pub(in crate::shard) struct PeerClocks {
    by_slot: BTreeMap<Slot, Vec<(MemberNumber, DotSet)>>,
}

impl AntiEntropy {
    /// A peer sent its clock of a slot.
    pub(in crate::shard) fn note_peer_clock<D: Disk>(
        &mut self,
        core: &Core<D>,
        from: MemberNumber,
        slot: Slot,
        clock: &DotSet,
    ) {
        if core.store.has_deletes(slot) {
            let heard = self.peer_clocks.by_slot.entry(slot).or_default();
            heard.retain(|(member, _)| *member != from);
            heard.push((from, clock.clone()));
        }
    }

    /// The slot starts over: other replicas must report their clocks of it again.
    pub(in crate::shard) fn forget_peer_clocks(&mut self, slot: Slot) {
        self.peer_clocks.by_slot.remove(&slot);
    }

    /// A peer's clock of a slot equals the own one.
    pub(in crate::shard) fn note_equal_slot<D: Disk>(
        &mut self,
        core: &Core<D>,
        from: MemberNumber,
        slot: Slot,
    ) {
        self.note_peer_clock(core, from, slot, core.store.clock(slot));
    }

    /// A peer's clocks of all slots of a partition and class equal the own ones.
    pub(in crate::shard) fn note_equal_partition<D: Disk>(
        &mut self,
        core: &Core<D>,
        from: MemberNumber,
        ring: &Ring,
        index: usize,
        class: u16,
        classes: u16,
    ) {
        let logged = core.store.slots_with_deletes_from(ring.partitions[index].first);
        let within = logged.take_while(|slot| ring.partition_index(*slot) == index);
        for slot in within.filter(|slot| slot.shard(classes) == class) {
            self.note_equal_slot(core, from, slot);
        }
    }

    /// Removes from the log the deletes that all replicas are believed to have. Called once a round.
    pub(in crate::shard) fn trim_deletes<D: Disk>(&mut self, core: &mut Core<D>) {
        for slot in core.store.slots_with_deletes().collect::<Vec<_>>() {
            if !holds(Rule::TrimDeletes) {
                break;
            }
            let low = self.low_water_mark(core, slot);
            self.trim(core, slot, &low);
        }
        while core.store.delete_count() > core.config.delete_log_max {
            let Some(slot) = core.store.slots_with_deletes().next() else { return };
            let clock = core.store.clock(slot).clone();
            self.trim(core, slot, &clock);
        }
    }

    /// The dots that all replicas of a slot are believed to have.
    fn low_water_mark<D: Disk>(&self, core: &Core<D>, slot: Slot) -> DotSet {
        let mut low = core.store.clock(slot).clone();
        let Some(view) = &core.view else { return DotSet::EMPTY };
        let heard = self.peer_clocks.by_slot.get(&slot).map_or(&[][..], Vec::as_slice);
        for replica in view.ring.replica_set(slot).iter().filter(|replica| **replica != view.me) {
            match heard.iter().find(|(member, _)| member == replica) {
                Some((_, theirs)) => low = low.meet(theirs),
                None => return DotSet::EMPTY,
            }
        }
        low
    }

    fn trim<D: Disk>(&mut self, core: &mut Core<D>, slot: Slot, low: &DotSet) {
        if !core.store.deletes(slot).any(|(dot, _)| low.contains(dot)) {
            return;
        }
        core.store.stage_mark(slot, low);
        core.staged();
        if core.store.deletes(slot).next().is_none() {
            self.forget_peer_clocks(slot);
        }
    }
}
