//! Catching up after data loss. A replica that lost durable data counts for no read until it has
//! caught up.
//!
//! A disk may go back in time: a backup is restored, an empty disk replaces it, or damaged parts of
//! the log are left out. The node then lacks writes that it has acknowledged. It still takes new
//! writes and counts for them, because those are on its disk. But a read that counted it could miss
//! the lost ones.
//!
//! So the node first copies each slot from other replicas. It needs either of these:
//!
//! - N - majority + 1 replicas that are not catching up themselves. Every write quorum that the
//!   node was in includes one of them (Gifford, *Weighted Voting*, 1979).
//! - All other replicas, whatever their state, because there is no more to be had.
//!
//! While a replica set changes, this applies to each set since the last settled one. A former
//! replica that lost data copies nothing, and stays an incomplete source until its copy is no longer
//! needed. If copies are counted by zone, the same applies to local quorums within the zone.
//!
//! In the second case a majority may have lost data, and the shard needs a new epoch before it
//! votes in serial operations again (`turns`).
//!
//! Invariant: the store is marked as recovering until every slot has caught up, and the ring has
//! given that epoch. The progress is kept only in memory, so after a restart the node copies again.
//! Not here: how data loss is detected (`server`, `control`), and the copying itself
//! (`anti_entropy`).

use std::collections::{BTreeMap, BTreeSet};

use ringdove_protocol::causality::DotSet;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Epoch, MemberNumber, Ring, Scope, Slot, View};
use ringdove_protocol::rules::{Rule, holds};

use crate::shard::core::Core;
use crate::shard::core::recovery::{NewEpoch, has_caught_up, has_lost_nothing, may_count};

impl Core {
    /// Whether any slot has not caught up.
    pub(in crate::shard) fn is_recovering(&self) -> bool {
        !self.recovery.slots.is_empty()
    }

    /// The unreachable members without which this shard cannot catch up.
    pub fn recovery_waits_for(&self) -> BTreeSet<MemberNumber> {
        let (class, classes) = (self.config.shard, self.config.shards);
        let view = self.view.as_ref();
        view.map_or_else(BTreeSet::new, |view| self.recovery.waits_for(view, class, classes))
    }

    /// Whether any slot of a partition has not caught up, or the shard waits for a new epoch.
    /// Another replica that catches up with such a copy must not conclude that nothing is lost.
    pub(in crate::shard) fn is_recovering_partition(&self, ring: &Ring, index: usize) -> bool {
        let first = ring.partitions[index].first;
        let next = self.recovery.slots.range(first..).next();
        next.is_some_and(|(slot, _)| ring.partition_index(*slot) == index) && !self.is_precaution()
            || self.awaits_new_epoch()
    }

    /// Whether the local replica of a slot counts for no read of this scope, because it is
    /// recovering or settling.
    pub(in crate::shard) fn is_catching_up(&self, slot: Slot, scope: Scope) -> bool {
        let lacks_data = |copied_from| {
            !self.view.as_ref().is_some_and(|view| {
                view.ring.counts_by_zone() && may_count(view, slot, copied_from, scope)
            })
        };
        self.recovery.slots.get(&slot).is_some_and(lacks_data) && holds(Rule::RecoverFirst)
            || self.is_unsettled(slot, scope)
    }

    /// Starts recovery if the store or another member says that data is missing, unless this process
    /// has done so before.
    pub(in crate::shard) fn start_recovery_if_needed(&mut self) {
        let lost_data =
            self.store.recovering() || self.view.as_ref().is_some_and(|it| it.rolled_back);
        if lost_data && !self.recovery.begun {
            self.start_recovery();
        }
    }

    /// Makes all slots catch up.
    pub(in crate::shard) fn start_recovery(&mut self) {
        let Some(view) = self.view.clone() else { return };
        (self.recovery.begun, self.recovery.precaution_listens_until) = (true, None);
        self.store
            .occupied()
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|slot| self.force_full_comparison(slot));
        // A former replica is included: it copies nothing, but others copy from it and must know
        // that it lacks data. A joining replica is left out, because it has acknowledged nothing
        // yet, and copies everything before it counts. So is a sole replica, which has no source.
        let is_joining = |slot: &Slot| view.ring.partition(*slot).incoming() == Some(view.me);
        let shared = |slot: &Slot| {
            is_party(&view, *slot) && !is_joining(slot) && view.ring.replica_set(*slot) != [view.me]
        };
        let slots = Slot::all().filter(|slot| self.is_in_shard(*slot) && shared(slot));
        self.recovery.slots = slots.map(|slot| (slot, BTreeMap::new())).collect();
        let has_retired_dots = |slot: &Slot| {
            self.store.clock(*slot).by_actor().any(|(actor, _)| self.is_retired(actor))
        };
        self.recovery.with_retired_dots = self.store.slots().filter(has_retired_dots).collect();
        log::warn!(
            "shard {}: synced data is missing; {} slots do not count for quorum reads until they catch up",
            self.config.shard,
            self.recovery.len()
        );
        if view.ring.partitions.iter().any(|partition| partition.row == [view.me]) {
            self.need_new_epoch();
        }
        self.mark_recovery();
    }

    /// Records in the log whether the recovery goes on, so that a restart does not end it early.
    pub(super) fn mark_recovery(&mut self) {
        let goes_on = self.is_recovering() && !self.is_precaution() || self.awaits_new_epoch();
        if goes_on != self.store.recovering() {
            self.store.stage_recovering(goes_on);
            self.staged();
        }
    }

    /// Adapts the recovery to a new view. A slot is finished if this node no longer holds it, or if
    /// the members that it was copied from now suffice.
    pub(in crate::shard) fn update_recovery(&mut self, view: &View) {
        if !self.is_recovering() || self.is_precaution() {
            return self.update_precaution();
        }
        let mut has_lost = false;
        self.recovery.slots.retain(|slot, copied_from| {
            let waits = is_party(view, *slot) && !has_caught_up(view, *slot, copied_from);
            has_lost |=
                !waits && view.is_replica(*slot) && !has_lost_nothing(view, *slot, copied_from);
            waits
        });
        if has_lost {
            self.need_new_epoch();
        }
        self.end_recovery();
    }

    /// Clears the store's mark if no slot is left to catch up.
    fn end_recovery(&mut self) {
        if !self.is_recovering() {
            log::info!("shard {}: caught up with other replicas", self.config.shard);
            self.mark_recovery();
        }
    }

    /// Makes every replica compare a slot in full, if its keys have seen dots that its clock lacks.
    ///
    /// After a damaged log was salvaged, those dots may be in no clock at all, and anti-entropy
    /// does not look further into slots whose clocks are equal.
    fn force_full_comparison(&mut self, slot: Slot) {
        let clock = self.store.clock(slot);
        let unknown = |key: &Key| !self.local_entry(slot, key).residual().is_within(clock);
        let has_seen_more = self.entry_counts.residues_of(slot).iter().any(unknown)
            || self.store.range_contexts(slot).any(|range| !range.context.is_within(clock));
        if has_seen_more && holds(Rule::TellAgain) {
            // A new dot below the low-water mark looks like a delete that was trimmed from the log.
            // Every replica that lacks it gets the slot's full key list.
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

    /// Records that a slot was copied completely from the replica `with`, whose ring had this
    /// epoch. `recovers` says whether that replica was catching up itself.
    pub(in crate::shard) fn on_recovery_pulled(
        &mut self,
        slot: Slot,
        (with, epoch): (MemberNumber, Epoch),
        recovers: bool,
    ) {
        let Some(view) = &self.view else { return };
        let Some(copied_from) = self.recovery.slots.get_mut(&slot) else { return };
        let partition = view.ring.partition(slot);
        // A settling replica may lack acknowledged writes too, so it is no complete source either.
        let settles = partition.settling().is_some_and(|(settling, _)| settling == with);
        copied_from.insert(with, !recovers && !settles);
        let is_done = has_caught_up(view, slot, copied_from);
        if self.recovery.precaution_listens_until.is_some() {
            if is_done {
                self.recovery.slots.remove(&slot);
            }
            return;
        }
        // A replica with a newer ring may have lost data too, and vote only under a newer epoch.
        if epoch > view.ring.epoch || is_done && !has_lost_nothing(view, slot, copied_from) {
            self.need_new_epoch();
        }
        if is_done {
            self.recovery.slots.remove(&slot);
            self.end_recovery();
        }
    }

    /// Makes a slot that was reset catch up from the beginning.
    pub(in crate::shard) fn restart_recovery(&mut self, slot: Slot) {
        self.recovery.with_retired_dots.remove(&slot);
        // If recovery has not begun yet, `start_recovery_if_needed` adds the slot when it does.
        if self.recovery.begun {
            self.recovery.slots.insert(slot, BTreeMap::new());
            // An epoch that was given before this loss does not stand for it.
            if self.recovery.new_epoch == NewEpoch::Given {
                self.recovery.new_epoch = NewEpoch::NotNeeded;
            }
        }
    }
}

/// Whether this node holds a copy of a slot, as a current, incoming or former replica.
fn is_party(view: &View, slot: Slot) -> bool {
    view.ring.partition(slot).is_party(view.me)
}
