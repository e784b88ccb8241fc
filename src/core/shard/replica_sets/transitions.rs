//! Replica changes: what a new replica has copied, whether it counts, and when an old copy may be dropped.
//!
//! ```text
//! ring says        this node                                         it reports
//! Prepare me       takes writes without a vote, copies               Copied
//! Settle me        is a replica; counts for nothing before it has    Settled
//!                  copied from enough replicas that refuse the old set
//! Cover, I own     counts; copies from the replica that left, or     Covered
//!                  from enough of the old replicas
//! former me        lets the replicas copy; when all of them have     Dropped
//!                  its data durably, drops the copy
//! ```
//!
//! A node that knows a newer replica set refuses writes and reads under an older one: that is the *fence*. So once a
//! new replica has copied, after their fences, from `enough` of the old replicas, every quorum of theirs is in its
//! copy, and no more can form. (The rules are those of the model of moves; each has a name in `rules`.)
//!
//! Invariant: the record of members copied from is in memory and belongs to one step of one replica set: a restart, and
//! the next step, begin anew. Reports are sent once they are durable. Not here: the decision on steps (`control`), the
//! copying itself (`sync`).

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use crate::ring::steps::{Report, Stage};
use crate::ring::{Change, Epoch, MemberNumber, Partition, Slot, View};
use crate::rules::{Rule, holds};
use crate::shard::core::Core;
use crate::shard::core::transitions::IncomingSlot;
use crate::shard::event::Effect;
use crate::shard::in_flight::continuations::AfterFsync;
use crate::storage::Disk;

impl<D: Disk> Core<D> {
    /// Whether this shard must still copy anything to complete a step.
    pub(in crate::shard) fn has_incoming(&self) -> bool {
        self.transitions.incoming.values().any(|coming| !coming.done)
    }

    /// Whether a slot must still be copied to complete a step.
    pub(in crate::shard) fn is_incoming(&self, slot: Slot) -> bool {
        self.transitions.incoming.get(&slot).is_some_and(|coming| !coming.done)
    }

    /// Whether a step is about the own copy of a slot, done or not.
    pub(in crate::shard) fn has_step(&self, slot: Slot) -> bool {
        self.transitions.incoming.contains_key(&slot)
    }

    /// The members from which this node must still copy to complete a step.
    pub(in crate::shard) fn pending_sources(&self, view: &View) -> BTreeSet<MemberNumber> {
        let (mut peers, mut last) = (BTreeSet::new(), None);
        for (slot, coming) in self.transitions.incoming.iter().filter(|(_, coming)| !coming.done) {
            let index = view.ring.partition_index(*slot);
            // The slots of a partition are copied in order, so most wait for the same members as the one before.
            if last.replace((index, &coming.copied_from)) == Some((index, &coming.copied_from)) {
                continue;
            }
            let partition = &view.ring.partitions[index];
            let waits = |peer: &&MemberNumber| !coming.copied_from.contains(peer);
            match &partition.change {
                Some(Change::Settle { before, .. }) => {
                    peers.extend(before.iter().flatten().filter(waits));
                }
                Some(Change::Cover { lost, before }) => {
                    peers.extend(before.iter().chain([lost]).filter(waits));
                }
                Some(Change::Prepare { .. }) | None => {
                    peers.extend(partition.row.iter().filter(waits));
                }
            }
        }
        peers
    }

    /// A new ring: notes which slots this node copies for a step. `false` when it knows the ring already.
    pub(in crate::shard) fn update_transitions(&mut self, view: &View) -> bool {
        if self.transitions.ring.as_ref().is_some_and(|known| Arc::ptr_eq(known, &view.ring)) {
            return false;
        }
        let mut before = std::mem::take(&mut self.transitions.incoming);
        for (index, partition) in view.ring.partitions.iter().enumerate() {
            if !must_copy(partition, view.me) {
                continue;
            }
            let since = partition.since;
            for slot in
                view.ring.slots_of(index).filter(|slot| self.is_in_shard(*slot)).collect::<Vec<_>>()
            {
                let known = before.remove(&slot).filter(|coming| coming.since == since);
                let new = || IncomingSlot { since, copied_from: BTreeSet::new(), done: false };
                let mut coming = known.unwrap_or_else(new);
                // From this ring on, copies that were given up are not waited for.
                coming.done |= coming.suffices(&view.ring, slot, view.me);
                self.transitions.incoming.insert(slot, coming);
            }
        }
        self.transitions.ring = Some(Arc::clone(&view.ring));
        // `Delivered` is reported again for each ring: in one between, which this node missed, it may not have been
        // leaving.
        let stands = |told: &Report| {
            told.stage != Stage::Delivered && view.ring.partition(told.first).since == told.since
        };
        self.transitions.reported.retain(stands);
        true
    }

    /// The own copy has everything that a peer had of a slot when it knew the ring of this epoch.
    pub(in crate::shard) fn on_transition_pulled(
        &mut self,
        slot: Slot,
        from: MemberNumber,
        epoch: Epoch,
    ) {
        let Some(coming) = self.transitions.incoming.get_mut(&slot) else { return };
        let fenced = epoch >= coming.since || !holds(Rule::AfterFence);
        if coming.done || !fenced {
            return;
        }
        let Some(view) = self.view.clone() else { return };
        coming.copied_from.insert(from);
        if coming.suffices(&view.ring, slot, view.me) {
            coming.done = true;
            // Slots are copied in order: usually another one is left, and this finds it at once.
            let index = view.ring.partition_index(slot);
            let after = (Bound::Excluded(slot), Bound::Unbounded);
            let next = self.transitions.incoming.range(after).next();
            let next = next.filter(|(next, _)| view.ring.partition_index(**next) == index);
            if next.is_none_or(|(_, next)| next.done) {
                self.report_transition(&view, index);
            }
        }
    }

    /// Reports the step that this node has reached in a partition, once that is durable. Each shard reports it.
    pub(in crate::shard) fn report_transition(&mut self, view: &View, index: usize) {
        let partition = &view.ring.partitions[index];
        let mut slots = view.ring.slots_of(index).filter(|slot| self.is_in_shard(*slot));
        let stage = if must_copy(partition, view.me) {
            let done =
                |slot: Slot| self.transitions.incoming.get(&slot).is_some_and(|coming| coming.done);
            let stage = match &partition.change {
                Some(Change::Prepare { .. }) | None => Stage::Copied,
                Some(Change::Settle { .. }) => Stage::Settled,
                Some(Change::Cover { .. }) => Stage::Covered,
            };
            slots.all(done).then_some(stage)
        } else if partition.former.contains(&view.me) {
            slots.all(|slot| self.store.clock(slot).is_empty()).then_some(Stage::Dropped)
        } else {
            None
        };
        if let Some(stage) = stage {
            let (first, since) = (partition.first, partition.since);
            self.report(Report { first, since, by: view.me, stage });
        }
    }

    pub(in crate::shard) fn report(&mut self, report: Report) {
        if self.transitions.reported.insert(report) {
            self.when_synced(AfterFsync::Report(report));
        }
    }

    /// The report is durable: sends it if the ring is still at that step.
    pub(in crate::shard) fn on_report_durable(&mut self, report: Report) {
        if self.replica_set_epoch(report.first) == report.since {
            self.effects.push(Effect::Report(report));
        }
    }
}

/// Whether a member must copy a partition for its current step: it joins the replica set, settles in it, or covers for
/// a former replica.
fn must_copy(partition: &Partition, member: MemberNumber) -> bool {
    match &partition.change {
        Some(Change::Prepare { incoming, .. } | Change::Settle { incoming, .. }) => {
            *incoming == member
        }
        Some(Change::Cover { .. }) => partition.row.contains(&member),
        None => false,
    }
}
