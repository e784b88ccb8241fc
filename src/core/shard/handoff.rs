//! Copies that will be dropped, because the replica set of their slot lost this node, or no ring knows of them.
//!
//! The replicas copy from them first. In each round a replica is asked for its durable clocks; the copy goes once those
//! of all replicas cover it.
//!
//! Invariant: a copy that came back after it was dropped goes the same way, and a node does not leave before that. Not
//! here: the dropping itself (`changes`), steps towards a new replica (`core::seats`).

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use super::core::Core;
use super::hints::Hints;
use super::in_flight::continuations::AfterFsync;
use super::replica_sets::classes::{classes, leading_slot};
use super::replies::Head;
use crate::causality::Actor;
use crate::ring::steps::{Report, Stage};
use crate::ring::{Epoch, MemberNumber, Slot, View};
use crate::rules::{Rule, holds};
use crate::storage::Disk;
use crate::wire::{Clocks, ClocksWanted, PeerMessage};

/// How many slots' clocks are asked for at once before a copy is dropped. An answer is no longer than a page.
const MAX_CLOCKS_PER_REQUEST: usize = 1024;

/// A slot whose copy will be dropped.
#[derive(Debug)]
struct OutgoingSlot {
    /// The epoch of its replica set: a member of another set may have had a copy, and dropped it.
    since: Epoch,
    /// The replicas that durably have everything in this copy.
    confirmed_by: BTreeSet<MemberNumber>,
    /// The actors that the copy names, computed on first use: it accepts no more writes.
    actors: OnceCell<BTreeSet<Actor>>,
}

impl OutgoingSlot {
    fn new(since: Epoch) -> Self {
        OutgoingSlot { since, confirmed_by: BTreeSet::new(), actors: OnceCell::new() }
    }

    /// Whether enough replicas have it: all of them. A leaving node does not wait for those that are down if a majority
    /// has it.
    fn is_covered(&self, view: &View, replica_set: &[MemberNumber]) -> bool {
        let having =
            replica_set.iter().filter(|replica| self.confirmed_by.contains(replica)).count();
        let leaves = view.leaves() && having > replica_set.len() / 2;
        replica_set
            .iter()
            .all(|replica| self.confirmed_by.contains(replica) || leaves && !view.is_up(*replica))
    }
}

/// The copies here that will be dropped.
#[derive(Debug, Default)]
pub(super) struct OutgoingSlots {
    slots: BTreeMap<Slot, OutgoingSlot>,
    /// The last request to each peer, by class, and the slot where the next one begins.
    asked: BTreeMap<(MemberNumber, u16), (u64, Slot)>,
    /// Clocks that are sent once they are durable.
    waiting: BTreeMap<u64, (MemberNumber, Head, Epoch, Clocks)>,
    next: u64,
}

impl OutgoingSlots {
    /// Whether any copy here will or may be dropped.
    pub(super) fn has_outgoing(&self) -> bool {
        !self.slots.is_empty()
    }

    /// Replicas that have not confirmed that they have a copy that came back here after it was dropped. No step waits
    /// for that.
    pub(super) fn stray_peers<D: Disk>(
        &self,
        core: &Core<D>,
        view: &View,
    ) -> BTreeSet<MemberNumber> {
        let peers = self.strays(core, view).flat_map(|(slot, going)| {
            view.ring
                .replica_set(slot)
                .iter()
                .copied()
                .filter(|peer| !going.confirmed_by.contains(peer))
        });
        peers.filter(|peer| view.is_up(*peer)).collect()
    }

    /// Copies that no ring knows of: one that came back after it was dropped, or one from when this node was another
    /// member.
    fn strays<'a, D: Disk>(
        &'a self,
        core: &'a Core<D>,
        view: &'a View,
    ) -> impl Iterator<Item = (Slot, &'a OutgoingSlot)> {
        let going = self.slots.iter().map(|(slot, going)| (*slot, going));
        going.filter(|(slot, _)| {
            let former = view.ring.partition(*slot).former.contains(&view.me);
            !former && !core.store.clock(*slot).is_empty()
        })
    }

    /// The actors that these copies name.
    pub(super) fn stray_actors<D: Disk>(&self, core: &Core<D>) -> BTreeSet<Actor> {
        let strays = core.view.iter().flat_map(|view| self.strays(core, view));
        let named = strays.map(|(slot, going)| going.actors.get_or_init(|| core.actors_in(slot)));
        named.flatten().copied().collect()
    }

    /// Whether there is such a copy of a slot.
    pub(super) fn is_stray<D: Disk>(&self, core: &Core<D>, slot: Slot) -> bool {
        core.view
            .as_ref()
            .is_some_and(|view| self.strays(core, view).any(|(other, _)| other == slot))
    }

    /// Members that are up and that a ring step waits for: this node must copy from them, or they must have the data
    /// that it drops.
    pub(super) fn transition_peers<D: Disk>(
        &self,
        core: &Core<D>,
        view: &View,
    ) -> BTreeSet<MemberNumber> {
        let mut peers = core.pending_sources(view);
        for (slot, going) in &self.slots {
            let partition = view.ring.partition(*slot);
            let waits = partition.former.contains(&view.me) && partition.settling().is_none();
            if waits && !core.store.clock(*slot).is_empty() {
                peers
                    .extend(partition.row.iter().filter(|peer| !going.confirmed_by.contains(peer)));
            }
        }
        peers.retain(|peer| *peer != view.me && view.is_up(*peer));
        peers
    }

    /// A leaving node reports that it keeps nothing for others any more. Until then it stays.
    pub(super) fn report_delivered<D: Disk>(&self, core: &mut Core<D>, hints: &Hints) {
        let Some(view) = core.view.as_ref().filter(|view| view.is_member() && view.leaves()) else {
            return;
        };
        // A copy that no ring knows of may hold data that no other node has.
        if hints.pending() == 0 && self.strays(core, view).next().is_none() {
            let (first, since) = (view.ring.partitions[0].first, view.ring.partitions[0].since);
            core.report(Report { first, since, by: view.me, stage: Stage::Delivered });
        }
    }

    /// Asks a replica for its clocks of slots whose copy here will be dropped.
    pub(super) fn request_clocks<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        view: &View,
        peer: MemberNumber,
    ) {
        let classes = classes(core.config.shards, view, peer);
        for class in core.own_classes(classes) {
            let from = self.asked.get(&(peer, class)).map_or(leading_slot(0), |(_, at)| *at);
            let wanted = |(slot, going): &(&Slot, &OutgoingSlot)| {
                slot.shard(classes) == class
                    && !going.confirmed_by.contains(&peer)
                    && view.ring.replica_set(**slot).contains(&peer)
                    && view.ring.partition(**slot).settling().is_none()
                    && !core.store.clock(**slot).is_empty()
            };
            let after = self.slots.range(from..).chain(self.slots.range(..from));
            let slots: Vec<Slot> =
                after.filter(wanted).map(|(slot, _)| *slot).take(MAX_CLOCKS_PER_REQUEST).collect();
            let Some(last) = slots.last().copied() else { continue };
            let request = core.ids.draw();
            let next = Slot::new(last.number() + 1).unwrap_or(leading_slot(0));
            self.asked.insert((peer, class), (request, next));
            let wanted = PeerMessage::ClocksWanted(ClocksWanted { slots });
            core.send(peer, Head::slot(leading_slot(class), request), wanted);
        }
    }

    /// Sends clocks once they are durable: the requester drops what they cover.
    pub(super) fn send_clocks_after_fsync<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        to: MemberNumber,
        head: Head,
        clocks: Clocks,
    ) {
        if core.unsynced.len() >= core.config.unsynced_max {
            return;
        }
        self.next += 1;
        let epoch = core.epoch();
        self.waiting.insert(self.next, (to, head, epoch, clocks));
        core.when_synced(AfterFsync::Clocks(self.next));
    }

    /// The clocks are durable now, or never will be.
    pub(super) fn on_clocks_durable<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
        durable: bool,
    ) {
        // Under a newer ring they would pass for clocks sent after its fence.
        if let Some((to, head, epoch, clocks)) = self.waiting.remove(&id)
            && durable
            && epoch == core.epoch()
        {
            core.send(to, head, PeerMessage::Clocks(clocks));
        }
    }

    /// A new ring: notes which copies will be dropped, and returns their slots. What is known of one stays while its
    /// replica set does.
    pub(super) fn on_view<D: Disk>(&mut self, core: &Core<D>, view: &View) -> Vec<Slot> {
        let mut known = std::mem::take(&mut self.slots);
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
            let going = self.slots.get_mut(&slot).zip(known.remove(&slot));
            if let Some((going, known)) = going.filter(|(going, known)| going.since == known.since)
            {
                *going = known;
            }
        }
        self.slots.keys().copied().collect()
    }

    /// The copy of a slot will be dropped: the replica set lost this node, or a repaired log brought back a dropped
    /// copy.
    pub(super) fn add(&mut self, view: &View, slot: Slot) {
        self.slots.insert(slot, OutgoingSlot::new(view.ring.partition(slot).since));
    }

    /// The slots whose data all replicas have, although the copy here is still there.
    pub(super) fn covered_slots<D: Disk>(&self, core: &Core<D>, view: &View) -> Vec<Slot> {
        let covered = self.slots.iter().filter(|(slot, going)| {
            going.is_covered(view, view.ring.replica_set(**slot))
                && !core.store.clock(**slot).is_empty()
        });
        covered.map(|(slot, _)| *slot).collect()
    }

    /// A replica's durable clocks of slots whose copy here will be dropped. Returns the slots that all replicas have now,
    /// or `None` when the clocks were not asked for here.
    pub(super) fn on_clocks<D: Disk>(
        &mut self,
        core: &Core<D>,
        from: MemberNumber,
        head: Head,
        clocks: &Clocks,
    ) -> Option<Vec<Slot>> {
        let view = core.view.as_ref()?;
        let (request, _) = self.asked.get(&(from, head.slot.number()))?;
        if *request != head.request {
            return None;
        }
        let mut covered = Vec::new();
        // A peer whose ring makes this node a replica again sends clocks that are not durable yet.
        for (slot, clock) in clocks.clocks.iter().filter(|_| head.epoch == view.ring.epoch) {
            let has_all = core.store.clock(*slot).is_within(clock) || !holds(Rule::DropCovered);
            if let Some(going) = self.slots.get_mut(slot).filter(|_| has_all) {
                going.confirmed_by.insert(from);
                covered
                    .extend(going.is_covered(view, view.ring.replica_set(*slot)).then_some(*slot));
            }
        }
        Some(covered)
    }
}
