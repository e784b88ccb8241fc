//! Handoff: this node keeps its copy of a slot that it no longer replicates until the replicas have
//! the data.
//!
//! A slot is *outgoing* if this node was removed from its replica set, or if the copy is a *stray*:
//! one that the ring does not know of, such as a dropped copy that came back with a backup. The
//! replicas pull from an outgoing slot by anti-entropy. In each round this node asks a replica for
//! its durable clocks, and it drops the copy once the clocks of all replicas cover it.
//!
//! Invariant: a stray copy is handed off like any other, and a node does not leave before that. Not
//! here: the dropping itself (`ring_changes`), and the steps of a new replica (`replica_sets`).

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringdove_protocol::causality::Actor;
use ringdove_protocol::ring::steps::{Report, Stage};
use ringdove_protocol::ring::{Epoch, MemberNumber, Partition, Slot, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{Clocks, ClocksWanted, PeerMessage};

use crate::shard::core::Core;
use crate::shard::hints::Hints;
use crate::shard::in_flight::continuations::AfterFsync;
use crate::shard::replica_sets::classes::{classes, leading_slot};
use crate::shard::replies::Head;

/// The most slots whose clocks one request asks for. The answer is no longer than a page.
const MAX_CLOCKS_PER_REQUEST: usize = 1024;

/// A slot whose copy will be dropped.
#[derive(Debug)]
struct OutgoingSlot {
    /// The epoch of the slot's replica set. Confirmations hold only for that set, because a member
    /// may have dropped its copy under another one.
    since: Epoch,
    /// The replicas that durably have everything in this copy.
    confirmed_by: BTreeSet<MemberNumber>,
    /// The actors that the copy names. They are computed once, because the copy accepts no more
    /// writes.
    actors: OnceCell<BTreeSet<Actor>>,
}

impl OutgoingSlot {
    fn new(since: Epoch) -> Self {
        OutgoingSlot { since, confirmed_by: BTreeSet::new(), actors: OnceCell::new() }
    }

    /// Whether the copy may be dropped, because all replicas have its data.
    fn is_covered(&self, view: &View, replica_set: &[MemberNumber]) -> bool {
        let having =
            replica_set.iter().filter(|replica| self.confirmed_by.contains(replica)).count();
        // A leaving node does not wait for replicas that are down, if a majority has the data.
        let leaves = view.leaves() && having > replica_set.len() / 2;
        replica_set
            .iter()
            .all(|replica| self.confirmed_by.contains(replica) || leaves && !view.is_up(*replica))
    }
}

/// An answer to another node's handoff, which is sent once its clocks are durable.
#[derive(Debug)]
struct WaitingClocks {
    to: MemberNumber,
    head: Head,
    /// The epoch in which the clocks were read.
    epoch: Epoch,
    clocks: Clocks,
}

/// The slots whose copies on this shard will be dropped.
#[derive(Debug, Default)]
pub(in crate::shard) struct OutgoingSlots {
    slots: BTreeMap<Slot, OutgoingSlot>,
    /// The ID of the last request to each peer, by class of slots, and the slot at which the next
    /// request begins.
    asked: BTreeMap<(MemberNumber, u16), (u64, Slot)>,
    /// When each of those requests was sent, until it is answered.
    unanswered: BTreeMap<(MemberNumber, u16), Duration>,
    /// Answers to other nodes' handoffs: clocks that are sent once they are durable.
    waiting: BTreeMap<u64, WaitingClocks>,
    next: u64,
    /// Whether slots were dropped whose space has not been reclaimed.
    pub(super) has_dropped: bool,
}

impl OutgoingSlots {
    /// Whether any copy here will or may be dropped.
    pub(in crate::shard) fn has_outgoing(&self) -> bool {
        !self.slots.is_empty()
    }

    /// Frees the space of the dropped slots, unless more will follow. Their values are spread over the whole
    /// log, so that would be rewritten for each few partitions.
    pub(super) fn reclaim_space(&mut self, core: &mut Core, view: &View) {
        let will_drop = |at: &Partition| {
            at.former.contains(&view.me)
                || at.row.contains(&view.me)
                    && at.goal.as_ref().is_some_and(|goal| !goal.contains(&view.me))
        };
        // Two members that exchange partitions must not wait for each other's space.
        let waits = view.ring.paused || core.store.lacks_headroom();
        if self.has_dropped && (waits || !view.ring.partitions.iter().any(will_drop)) {
            self.has_dropped = false;
            core.store.reclaim_space();
        }
    }

    /// The replicas that are up and have not confirmed a stray copy. No ring step waits for them.
    pub(in crate::shard) fn stray_peers(&self, core: &Core, view: &View) -> BTreeSet<MemberNumber> {
        let peers = self.strays(core, view).flat_map(|(slot, outgoing)| {
            view.ring
                .replica_set(slot)
                .iter()
                .copied()
                .filter(|peer| !outgoing.confirmed_by.contains(peer))
        });
        peers.filter(|peer| view.is_up(*peer)).collect()
    }

    /// The stray copies: those that came back after they were dropped, or that date from when this
    /// node was another member.
    fn strays<'a>(
        &'a self,
        core: &'a Core,
        view: &'a View,
    ) -> impl Iterator<Item = (Slot, &'a OutgoingSlot)> {
        let slots = self.slots.iter().map(|(slot, outgoing)| (*slot, outgoing));
        slots.filter(|(slot, _)| {
            let former = view.ring.partition(*slot).former.contains(&view.me);
            !former && !core.store.clock(*slot).is_empty()
        })
    }

    /// The actors that the stray copies name.
    pub(in crate::shard) fn stray_actors(&self, core: &Core) -> BTreeSet<Actor> {
        let strays = core.view.iter().flat_map(|view| self.strays(core, view));
        let named =
            strays.map(|(slot, outgoing)| outgoing.actors.get_or_init(|| core.actors_in(slot)));
        named.flatten().copied().collect()
    }

    /// Whether this shard has a stray copy of a slot.
    pub(in crate::shard) fn is_stray(&self, core: &Core, slot: Slot) -> bool {
        core.view
            .as_ref()
            .is_some_and(|view| self.strays(core, view).any(|(other, _)| other == slot))
    }

    /// The members that are up and that a ring step waits for: either this node must pull from
    /// them, or they must confirm the data that it drops.
    pub(in crate::shard) fn transition_peers(
        &self,
        core: &Core,
        view: &View,
    ) -> BTreeSet<MemberNumber> {
        let mut peers = core.pending_sources(view, |_| true);
        // Reads wait for these comparisons, so they are as urgent.
        peers.extend(core.uncompared_peers(view));
        for (slot, outgoing) in &self.slots {
            let partition = view.ring.partition(*slot);
            let waits = partition.former.contains(&view.me) && !partition.keeps_old_copies();
            if waits && !core.store.clock(*slot).is_empty() {
                peers.extend(
                    partition.row.iter().filter(|peer| !outgoing.confirmed_by.contains(peer)),
                );
            }
        }
        peers.retain(|peer| *peer != view.me && view.is_up(*peer));
        peers
    }

    /// When a peer was last sent a request for clocks that it has yet to answer.
    pub(in crate::shard) fn awaited_since(&self, peer: MemberNumber) -> Option<Duration> {
        self.unanswered.range((peer, 0)..=(peer, u16::MAX)).map(|(_, at)| *at).max()
    }

    /// Reports that a leaving node holds no hints and no stray copies any more. It stays in the
    /// ring until then.
    pub(in crate::shard) fn report_delivered(&self, core: &mut Core, hints: &Hints) {
        let Some(view) = core.view.as_ref().filter(|view| view.is_member() && view.leaves()) else {
            return;
        };
        // A stray copy may hold data that no other node has, and no ring step waits for it.
        if hints.pending() == 0 && self.strays(core, view).next().is_none() {
            let (first, since) = (view.ring.partitions[0].first, view.ring.partitions[0].since);
            core.report(Report { first, since, by: view.me, stage: Stage::Delivered });
        }
    }

    /// Asks a replica for its clocks of the outgoing slots that it has not confirmed yet.
    pub(in crate::shard) fn request_clocks(
        &mut self,
        core: &mut Core,
        view: &View,
        peer: MemberNumber,
    ) {
        let classes = classes(core.config.shards, view, peer);
        for class in core.own_classes(classes) {
            let from = self.asked.get(&(peer, class)).map_or(leading_slot(0), |(_, at)| *at);
            let wanted = |(slot, outgoing): &(&Slot, &OutgoingSlot)| {
                slot.shard(classes) == class
                    && !outgoing.confirmed_by.contains(&peer)
                    && view.ring.replica_set(**slot).contains(&peer)
                    // The step in progress may still need this copy as a source.
                    && !view.ring.partition(**slot).keeps_old_copies()
                    && !core.store.clock(**slot).is_empty()
            };
            // A request holds a limited number of slots, so each goes on where the last one ended.
            let after = self.slots.range(from..).chain(self.slots.range(..from));
            let slots: Vec<Slot> =
                after.filter(wanted).map(|(slot, _)| *slot).take(MAX_CLOCKS_PER_REQUEST).collect();
            let Some(last) = slots.last().copied() else { continue };
            let request = core.ids.draw();
            let next = Slot::new(last.number() + 1).unwrap_or(leading_slot(0));
            self.asked.insert((peer, class), (request, next));
            self.unanswered.insert((peer, class), core.now.elapsed);
            let wanted = PeerMessage::ClocksWanted(ClocksWanted { slots });
            core.send(peer, Head::slot(leading_slot(class), request), wanted);
        }
    }

    /// Answers another node's handoff once the clocks are durable, because that node drops the data
    /// that they cover.
    pub(in crate::shard) fn send_clocks_after_fsync(
        &mut self,
        core: &mut Core,
        to: MemberNumber,
        head: Head,
        clocks: Clocks,
    ) {
        // Dropping the request is safe: the peer asks again in a later round.
        if core.unsynced.len() >= core.config.unsynced_max {
            return;
        }
        self.next += 1;
        let epoch = core.epoch();
        self.waiting.insert(self.next, WaitingClocks { to, head, epoch, clocks });
        core.when_synced(AfterFsync::Clocks(self.next));
    }

    /// Sends clocks that are durable now, or drops them if the fsync failed.
    pub(in crate::shard) fn on_clocks_durable(&mut self, core: &mut Core, id: u64, durable: bool) {
        // A frame names the current epoch. Under a newer ring, these clocks would pass for clocks
        // from after its fence.
        if let Some(WaitingClocks { to, head, epoch, clocks }) = self.waiting.remove(&id)
            && durable
            && epoch == core.epoch()
        {
            core.send(to, head, PeerMessage::Clocks(clocks));
        }
    }

    /// Finds the outgoing slots under a new ring, and returns them.
    pub(in crate::shard) fn on_view(&mut self, core: &Core, view: &View) -> Vec<Slot> {
        // Answers under the ring before do not count, and may not be sent.
        self.unanswered.clear();
        let mut known = std::mem::take(&mut self.slots);
        // A node that has left hands nothing off, so it drops and rebuilds no copy either.
        if !view.is_member() {
            return Vec::new();
        }
        let all = view.ring.partitions.iter().enumerate();
        let lost = all.clone().filter(|(_, partition)| partition.former.contains(&view.me));
        let lost = lost.flat_map(|(index, _)| view.ring.slots_of(index));
        let lost = lost.filter(|slot| core.is_in_shard(*slot) && !core.has_step(*slot));
        let foreign = all.filter(|(_, it)| !it.is_sent(view.me) && !it.former.contains(&view.me));
        let strays = foreign.flat_map(|(index, partition)| {
            let is_in = move |slot: &Slot| view.ring.partition_index(*slot) == index;
            core.store.occupied_from(partition.first).take_while(is_in)
        });
        for slot in lost.chain(strays) {
            self.add(view, slot);
            let outgoing = self.slots.get_mut(&slot).zip(known.remove(&slot));
            // Confirmations carry over only while the replica set stays the same.
            if let Some((outgoing, known)) =
                outgoing.filter(|(outgoing, known)| outgoing.since == known.since)
            {
                *outgoing = known;
            }
        }
        self.slots.keys().copied().collect()
    }

    /// Marks a slot as outgoing, because this node left its replica set, or a repaired log brought
    /// back a dropped copy.
    pub(in crate::shard) fn add(&mut self, view: &View, slot: Slot) {
        self.slots.insert(slot, OutgoingSlot::new(view.ring.partition(slot).since));
    }

    /// The outgoing slots whose data all replicas have, but which have not been dropped yet.
    pub(in crate::shard) fn covered_slots(&self, core: &Core, view: &View) -> Vec<Slot> {
        let covered = self.slots.iter().filter(|(slot, outgoing)| {
            outgoing.is_covered(view, view.ring.replica_set(**slot))
                && !core.store.clock(**slot).is_empty()
        });
        covered.map(|(slot, _)| *slot).collect()
    }

    /// Notes a replica's durable clocks of outgoing slots. Returns the slots that may be dropped
    /// now, or `None` if the clocks do not answer a request of the handoff.
    pub(in crate::shard) fn on_clocks(
        &mut self,
        core: &Core,
        from: MemberNumber,
        head: Head,
        clocks: &Clocks,
    ) -> Option<Vec<Slot>> {
        let view = core.view.as_ref()?;
        let (request, _) = self.asked.get(&(from, head.slot.number()))?;
        if *request != head.request {
            return None;
        }
        self.unanswered.remove(&(from, head.slot.number()));
        let mut covered = Vec::new();
        // Under another ring the peer may take this node for a replica, and then it sends clocks
        // that are not durable yet.
        for (slot, clock) in clocks.clocks.iter().filter(|_| head.epoch == view.ring.epoch) {
            let has_all = core.store.clock(*slot).is_within(clock) || !holds(Rule::DropCovered);
            if let Some(outgoing) = self.slots.get_mut(slot).filter(|_| has_all) {
                outgoing.confirmed_by.insert(from);
                covered.extend(
                    outgoing.is_covered(view, view.ring.replica_set(*slot)).then_some(*slot),
                );
            }
        }
        Some(covered)
    }
}
