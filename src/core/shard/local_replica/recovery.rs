//! A copy that lost synced data counts for no read before it has caught up.
//!
//! A disk may go back in time: an old copy is restored, an empty disk replaces it, or damaged parts are left out. Then
//! the node lacks writes that it has acknowledged. It still takes writes and counts for them, because those are on its
//! disk. But reads that count it might miss the lost ones. So it first hears from other replicas of each slot, and
//! copies what they have: from N - majority + 1 of them, because every write quorum that it was in includes one of
//! these; or from all others, because there is no more to be had. Replicas that are catching up themselves count only
//! for the latter. (A quorum of writers, then one of readers: Gifford, *Weighted Voting*, 1979.) While a replica set
//! changes, this holds for each set since the last settled one. A former replica that lost data has no source to copy
//! from; it counts for nothing until its copy is not needed any more.
//!
//! Invariant: the store says that the copy is recovering until every slot has caught up; the members heard are kept in
//! memory, so a restart asks again. Not here: how missing data are detected (`server`, `control`), the copying
//! (`sync`).

use std::collections::{BTreeMap, BTreeSet};

use crate::causality::DotSet;
use crate::key::Key;
use crate::ring::{MemberNumber, Ring, Slot, View};
use crate::rules::{Rule, holds};
use crate::shard::core::Core;
use crate::shard::core::recovery::{CopiedFrom, source_sets, suffices};
use crate::storage::Disk;

impl<D: Disk> Core<D> {
    /// Whether any slot has not caught up.
    pub(in crate::shard) fn is_recovering(&self) -> bool {
        !self.recovery.slots.is_empty()
    }

    /// Members that do not answer, and without which this shard cannot catch up.
    pub fn recovery_waits_for(&self) -> BTreeSet<MemberNumber> {
        let (class, classes) = (self.config.shard, self.config.shards);
        let view = self.view.as_ref();
        view.map_or_else(BTreeSet::new, |view| self.recovery.waits_for(view, class, classes))
    }

    /// Whether any slot of a partition has not caught up.
    pub(in crate::shard) fn is_recovering_partition(&self, ring: &Ring, index: usize) -> bool {
        let first = ring.partitions[index].first;
        let next = self.recovery.slots.range(first..).next();
        next.is_some_and(|(slot, _)| ring.partition_index(*slot) == index)
    }

    /// Whether the own copy of a slot counts for no read.
    pub(in crate::shard) fn is_catching_up(&self, slot: Slot) -> bool {
        self.recovery.slots.contains_key(&slot) && holds(Rule::RecoverFirst)
            || self.is_unsettled(slot)
    }

    /// Begins when the store or a member says that data are missing, once per process.
    pub(in crate::shard) fn start_recovery_if_needed(&mut self) {
        let Some(view) = self.view.clone() else { return };
        let doubted = self.store.recovering() || view.rolled_back;
        if self.recovery.begun || !doubted {
            return;
        }
        self.recovery.begun = true;
        self.store
            .occupied()
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|slot| self.force_full_comparison(slot));
        // A former replica copies nothing any more, but others copy from it: they must know that it lacks data. A
        // joining replica has not acknowledged anything yet, and copies everything before it counts.
        let comes = |slot: &Slot| view.ring.partition(*slot).incoming() == Some(view.me);
        let shared = |slot: &Slot| {
            is_party(&view, *slot) && !comes(slot) && view.ring.replica_set(*slot) != [view.me]
        };
        let slots = Slot::all().filter(|slot| self.is_in_shard(*slot) && shared(slot));
        self.recovery.slots = slots.map(|slot| (slot, BTreeMap::new())).collect();
        log::warn!(
            "shard {}: synced data is missing; {} slots do not count for quorum reads until they catch up",
            self.config.shard,
            self.recovery.len()
        );
        if self.is_recovering() != self.store.recovering() {
            self.store.stage_recovering(self.is_recovering());
            self.staged();
        }
    }

    /// A new view: slots of which this node has no copy any more need not catch up.
    pub(in crate::shard) fn update_recovery(&mut self, view: &View) {
        if !self.is_recovering() {
            return;
        }
        let waits = |slot: &Slot, heard: &CopiedFrom| {
            is_party(view, *slot)
                && !source_sets(view.ring.partition(*slot)).all(|set| suffices(heard, set, view))
        };
        self.recovery.slots.retain(|slot, heard| waits(slot, heard));
        self.end_recovery();
    }

    fn end_recovery(&mut self) {
        if !self.is_recovering() {
            log::info!("shard {}: caught up with other replicas", self.config.shard);
            self.store.stage_recovering(false);
            self.staged();
        }
    }

    /// Tells the replicas again which dots the keys of a slot had seen, if its clock does not know them. After a
    /// damaged log was salvaged no clock may name those dots, and equal clocks are not compared further. A new dot that
    /// only the mark names makes every replica ask for the full list of the slot.
    fn force_full_comparison(&mut self, slot: Slot) {
        let clock = self.store.clock(slot);
        let unknown = |key: &Key| !self.local_entry(slot, key).residual().is_within(clock);
        if self.entry_counts.residues_of(slot).iter().any(unknown) && holds(Rule::TellAgain) {
            let dot = DotSet::of(self.mint(slot));
            self.store.stage_clock(slot, &dot);
            self.store.stage_mark(slot, &dot);
            self.staged();
        }
    }

    /// Whether a slot has not caught up.
    pub(in crate::shard) fn is_recovering_slot(&self, slot: Slot) -> bool {
        self.recovery.slots.contains_key(&slot)
    }

    /// The own copy has everything that another replica had of a slot, which may be catching up itself.
    pub(in crate::shard) fn on_recovery_pulled(
        &mut self,
        slot: Slot,
        with: MemberNumber,
        recovers: bool,
    ) {
        let Some(view) = &self.view else { return };
        let Some(heard) = self.recovery.slots.get_mut(&slot) else { return };
        let partition = view.ring.partition(slot);
        let settles = partition.settling().is_some_and(|(settling, _)| settling == with);
        heard.insert(with, !recovers && !settles);
        if source_sets(partition).all(|set| suffices(heard, set, view)) {
            self.recovery.slots.remove(&slot);
            self.end_recovery();
        }
    }

    /// A slot starts over: it must catch up like the others, or once more.
    pub(in crate::shard) fn restart_recovery(&mut self, slot: Slot) {
        if self.recovery.begun {
            self.recovery.slots.insert(slot, BTreeMap::new());
        }
    }
}

/// Whether a node has a copy of a slot, or had one that others copy from.
fn is_party(view: &View, slot: Slot) -> bool {
    view.ring.partition(slot).is_party(view.me)
}
