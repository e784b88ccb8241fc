//! This node's part in a replica set change: what it must copy, and what it reports when it has.
//!
//! - **Prepare**, with this node as the incoming member. It takes writes without a vote, copies the
//!   data, and reports `Copied`.
//! - **Settle**, with this node as the incoming member. It is a replica now, but counts only after
//!   it has copied from enough old replicas that have fenced the old set. Then it reports
//!   `Settled`. It may count for the quorums of its zone before it counts for cluster-wide ones.
//! - **Cover**, with this node as a replica of a set or a zone that got smaller. It keeps counting.
//!   It copies from the replica that left or from enough of the old ones, and reports `Covered`.
//! - **Former replica.** It lets the replicas copy from it. When all have its data durably, it
//!   drops its copy and reports `Dropped`.
//!
//! A node that knows a newer replica set declines reads and writes under an older one: this is the
//! *epoch fence*. Suppose that a new replica has copied from `enough` of the old replicas, each
//! after it had fenced. Then every write that an old quorum acknowledged is in the new replica, and
//! no old quorum can form any more. Each of these rules has a name in `rules`.
//!
//! An old replica that has lost data is not among the `enough`. If too few others are left, the new
//! replica copies from all that the ring has not given up, because there is no more to be had.
//!
//! Invariants:
//!
//! - The record of the members that were copied from is kept in memory, and belongs to one step of
//!   one replica set. After a restart, and for the next step, it starts empty.
//! - A report is sent only when the data behind it is durable.
//!
//! Not here: which members are enough (`ring::handover`), the decision on each step (`control`),
//! and the copying itself (`anti_entropy`).

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use ringdove_protocol::ring::steps::{Report, Stage};
use ringdove_protocol::ring::{Epoch, MemberNumber, Partition, Slot, View};
use ringdove_protocol::rules::{Rule, holds};

use crate::shard::core::Core;
use crate::shard::core::transitions::IncomingSlot;
use crate::shard::event::Effect;
use crate::shard::in_flight::continuations::AfterFsync;

impl Core {
    /// Whether this shard must still copy anything to complete a step.
    pub(in crate::shard) fn has_incoming(&self) -> bool {
        self.transitions.incoming.values().any(|incoming| !incoming.done)
    }

    /// How many slots must be copied now, for a step or after a loss of data.
    pub(in crate::shard) fn slots_to_copy(&self) -> usize {
        let incoming = self
            .transitions
            .incoming
            .iter()
            .filter(|(slot, it)| !it.done && !self.is_copy_paused(**slot));
        incoming.count()
            + self
                .recovery
                .slots
                .keys()
                .filter(|slot| self.view.as_ref().is_some_and(|view| view.takes(**slot)))
                .count()
    }

    /// Whether a slot must still be copied to complete a step.
    pub(in crate::shard) fn is_incoming(&self, slot: Slot) -> bool {
        self.transitions.incoming.get(&slot).is_some_and(|incoming| !incoming.done)
    }

    /// Whether the current step requires this node to copy a slot, whether or not it has done so.
    pub(in crate::shard) fn has_step(&self, slot: Slot) -> bool {
        self.transitions.incoming.contains_key(&slot)
    }

    /// Whether a slot is not copied for now, because this node is not its replica yet, and rebalancing
    /// is paused or would take the clients' disk space.
    pub(in crate::shard) fn is_copy_paused(&self, slot: Slot) -> bool {
        self.view.as_ref().is_some_and(|view| {
            (view.ring.paused || self.store.lacks_headroom())
                && view.ring.partition(slot).incoming() == Some(view.me)
        }) && self.is_incoming(slot)
    }

    /// The members from which this node must still copy to complete the steps of some partitions.
    pub(in crate::shard) fn pending_sources(
        &self,
        view: &View,
        of: impl Fn(&Partition) -> bool,
    ) -> BTreeSet<MemberNumber> {
        let (mut peers, mut last) = (BTreeSet::new(), None);
        for (slot, incoming) in
            self.transitions.incoming.iter().filter(|(_, incoming)| !incoming.done)
        {
            let index = view.ring.partition_index(*slot);
            // The slots of a partition are copied in order, so most wait for the same members as
            // the slot before them.
            if last.replace((index, &incoming.copied_from)) == Some((index, &incoming.copied_from))
            {
                continue;
            }
            let partition = &view.ring.partitions[index];
            if !of(partition) || self.is_copy_paused(*slot) {
                continue;
            }
            peers.extend(incoming.duty.awaited(|peer| incoming.copied_from.contains(&peer)));
        }
        peers
    }

    /// Works out from a new ring which slots this node must copy. Returns `false` if the ring is
    /// the same as before.
    pub(in crate::shard) fn update_transitions(&mut self, view: &View) -> bool {
        // A view also changes when a member goes up or down, which affects no step.
        if self.transitions.ring.as_ref().is_some_and(|known| Arc::ptr_eq(known, &view.ring)) {
            return false;
        }
        let mut before = std::mem::take(&mut self.transitions.incoming);
        for (index, partition) in view.ring.partitions.iter().enumerate() {
            let Some(duty) = view.ring.duty(partition, view.me).map(Arc::new) else { continue };
            let since = partition.since;
            for slot in
                view.ring.slots_of(index).filter(|slot| self.is_in_shard(*slot)).collect::<Vec<_>>()
            {
                // Progress carries over only within the same step. Data copied for an earlier one
                // was read before this step's fence.
                let known = before.remove(&slot).filter(|incoming| incoming.since == since);
                let mut incoming = match known {
                    Some(known) => IncomingSlot { duty: duty.clone(), ..known },
                    None => IncomingSlot::new(since, duty.clone()),
                };
                // The new ring may have declared a member lost, so that fewer sources suffice.
                incoming.done |= incoming.suffices(&view.ring);
                self.transitions.incoming.insert(slot, incoming);
            }
        }
        self.transitions.ring = Some(Arc::clone(&view.ring));
        // `Delivered` is reported again for each ring. In a ring in between, which this node
        // missed, it may not have been leaving.
        let stands = |report: &Report| {
            report.stage != Stage::Delivered
                && view.ring.partition(report.first).since == report.since
        };
        self.transitions.reported.retain(stands);
        true
    }

    /// Records that a slot was copied completely from a peer whose ring had this epoch.
    /// `recovers` says whether that peer has lost data, and has not caught up.
    pub(in crate::shard) fn on_transition_pulled(
        &mut self,
        slot: Slot,
        from: MemberNumber,
        epoch: Epoch,
        recovers: bool,
    ) {
        let Some(incoming) = self.transitions.incoming.get_mut(&slot) else { return };
        // A peer that did not know of the step could still accept writes under the old set after it
        // was copied from.
        let fenced = epoch >= incoming.since || !holds(Rule::AfterFence);
        if incoming.done || !fenced {
            return;
        }
        let Some(view) = &self.view else { return };
        // A source that lost data may lack acknowledged writes. A current replica is copied from
        // again when it has caught up, but waiting for a former one would stall the step for ever.
        if !recovers {
            incoming.copied_from.insert(from);
        } else if !view.ring.partition(slot).is_sent(from) {
            incoming.copied_from_incomplete.insert(from);
        }
        if incoming.suffices(&view.ring) {
            incoming.done = true;
            // Slots are copied in order, so an unfinished one is normally the very next. That saves
            // a scan of the partition for each slot.
            let index = view.ring.partition_index(slot);
            let after = (Bound::Excluded(slot), Bound::Unbounded);
            let next = self.transitions.incoming.range(after).next();
            let next = next.filter(|(next, _)| view.ring.partition_index(**next) == index);
            if next.is_none_or(|(_, next)| next.done) {
                self.report_transition(&view.clone(), index);
            }
        }
    }

    /// Reports a partition's step if this shard has completed it for all its slots. Every shard of
    /// the node reports for itself.
    pub(in crate::shard) fn report_transition(&mut self, view: &View, index: usize) {
        let partition = &view.ring.partitions[index];
        let mut slots = view.ring.slots_of(index).filter(|slot| self.is_in_shard(*slot));
        let stage = if let Some(duty) = view.ring.duty(partition, view.me) {
            let done = |slot: Slot| {
                self.transitions.incoming.get(&slot).is_some_and(|incoming| incoming.done)
            };
            slots.all(done).then_some(duty.stage)
        } else if partition.former.contains(&view.me) {
            // A slot has been dropped when its clock is empty.
            slots.all(|slot| self.store.clock(slot).is_empty()).then_some(Stage::Dropped)
        } else {
            None
        };
        if let Some(stage) = stage {
            let (first, since) = (partition.first, partition.since);
            self.report(Report { first, since, by: view.me, stage });
        }
    }

    /// Sends a report once, when everything staged so far is durable.
    pub(in crate::shard) fn report(&mut self, report: Report) {
        if self.transitions.reported.insert(report) {
            // The next ring relies on the report, so a crash must not take back what it says.
            self.when_synced(AfterFsync::Report(report));
        }
    }

    /// Sends a report that is now durable, unless the ring has moved on to another step.
    pub(in crate::shard) fn on_report_durable(&mut self, report: Report) {
        if self.replica_set_epoch(report.first) == report.since {
            self.effects.push(Effect::Report(report));
        }
    }
}
