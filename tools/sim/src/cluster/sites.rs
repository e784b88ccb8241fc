//! What a run with sites observes of its rings: how they reach nodes, which promises they pass on,
//! and whether the last one has the wanted copies.
//!
//! Not here: the promises themselves (`promises`), and the operator's changes (`moves::operator`).

use std::collections::BTreeSet;
use std::sync::Arc;

use ringdove_core::shard::Event;
use ringdove_protocol::ring::{Epoch, Member, MemberNumber, Ring, Slot};
use ringdove_protocol::wire::{BatchedMessage, Frame, Payload, Response};

use crate::cluster::Cluster;
use crate::cluster::members::line;
use crate::counts::Counts;
use crate::history::Answered;
use crate::mix::BankMix;
use crate::mix::ZONES;
use crate::promises::{Group, Handover, HandoverKind, handovers};

impl Cluster {
    /// The slots that have data: those of the plain keys, and those of the bank.
    pub(crate) fn busy_slots(&self) -> BTreeSet<Slot> {
        self.slots().into_iter().chain(self.mix.bank.iter().flat_map(BankMix::slots)).collect()
    }

    /// The slots of the run's plain keys, each once.
    pub(crate) fn slots(&self) -> Vec<Slot> {
        let mut slots = Vec::from_iter(self.history.keys.iter().map(|key| key.slot));
        slots.dedup();
        slots
    }

    /// Records the ring that was just decided, if the run has sites.
    pub(crate) fn record_ring(&mut self) {
        let Some(old) = self.rings.last().cloned() else { return };
        let new = Arc::clone(&self.ring);
        self.rings.push(Arc::clone(&new));
        count_settings(&mut self.counts, &old, &new);
        // A member gets another zone because its machine was moved there.
        for member in new.members.iter().filter(|member| !self.nodes.is_gone(member.number)) {
            self.network.zones[self.nodes.index_of(member.number)] = zone_named(&member.zone);
        }
        for slot in self.slots() {
            count_step(&mut self.counts, &old, &new, slot);
            for kind in handovers(&old, &new, slot) {
                self.trace.line(self.now, || format!("slot {slot}: {kind:?}"));
                match kind {
                    HandoverKind::FirstReplica(_) => self.counts.first_replicas += 1,
                    HandoverKind::LastReplica(_) => self.counts.last_replicas += 1,
                    HandoverKind::TooManyLost(Group::Zone(_)) => self.counts.zones_given_up += 1,
                    HandoverKind::TooManyLost(Group::Cluster) | HandoverKind::NoZones => {}
                }
                let handover = Handover { kind, slot, epoch: new.epoch, at: self.now };
                self.history.handovers.push(handover);
            }
        }
    }

    /// The newest ring that a node can hear of. In a run with sites it must come from the leader or
    /// from a running node, over a link that works.
    pub(crate) fn newest_ring_in_reach(&self, node: usize) -> Arc<Ring> {
        if self.mix.sites.is_none() || self.network.connects(node, self.last_leader) {
            return Arc::clone(&self.ring);
        }
        let tells =
            |other: &usize| self.nodes[*other].answers() && self.network.connects(node, *other);
        let rings = (0..self.nodes.len()).filter(tells).map(|other| &self.nodes[other].ring);
        Arc::clone(rings.max_by_key(|ring| ring.epoch).unwrap_or(&self.nodes[node].ring))
    }

    /// Whether the ring of this epoch and all later ones count copies by zone.
    pub(crate) fn counts_by_zone_since(&self, epoch: Epoch) -> bool {
        let later = self.rings.iter().rev().take_while(|ring| ring.epoch >= epoch);
        !self.rings.is_empty() && later.into_iter().all(|ring| ring.counts_by_zone())
    }

    /// If an event is the answer to a forwarded request, the node that sent it, and the epoch under
    /// which it did.
    pub(crate) fn coordinator_of(&self, event: &Event) -> Option<(usize, Epoch)> {
        match event {
            Event::Peer(member, Frame { message: Payload::Response(answer), epoch, .. })
                if !matches!(answer, Response::Failure(_)) =>
            {
                Some((self.nodes.index_of(*member), *epoch))
            }
            Event::Peer(
                member,
                Frame { message: Payload::Batched(BatchedMessage::Replies(_)), epoch, .. },
            ) => Some((self.nodes.index_of(*member), *epoch)),
            _ => None,
        }
    }

    /// The circumstances of an answer that `node` gave under the ring `epoch`. It had the ring
    /// `began` when the request was sent.
    pub(crate) fn answered(&self, slot: Slot, node: usize, began: Epoch, epoch: Epoch) -> Answered {
        let Some(ring) = self.rings.get((epoch.0 as usize).saturating_sub(1)) else {
            return Answered::default();
        };
        let partition = ring.partition(slot);
        let is_node = |member: &&Member| self.nodes.index_of(member.number) == node;
        let zone = ring.members.iter().rfind(is_node).map(|member| zone_named(&member.zone));
        Answered {
            since: partition.since.0,
            zone: zone.filter(|_| self.counts_by_zone_since(began)),
            in_step: !partition.before().is_empty(),
            is_stale: partition.since < self.ring.partition(slot).since,
        }
    }

    /// In a run with sites, describes a change of copies or zones that is not complete, or a
    /// replica set that does not have its wanted size in each zone.
    pub(crate) fn wrong_size(&self) -> Option<String> {
        self.mix.sites.as_ref()?;
        let ring = &self.ring;
        if ring.placement.previous.is_some() || !ring.placement.next_zones.is_empty() {
            return Some(format!("the ring is still at {:?}", ring.placement));
        }
        let copies_in = |zone| ring.placement.by_zone.get(zone).copied().unwrap_or(0);
        let groups = match ring.counts_by_zone() {
            true => Vec::from_iter(ZONES.map(|zone| (Group::Zone(zone), copies_in(zone)))),
            false => vec![(Group::Cluster, ring.settings.copies)],
        };
        let members = Vec::from_iter(ring.members.iter().map(|member| member.number));
        groups.into_iter().find_map(|(group, copies)| {
            let size = |set: &[MemberNumber]| group.part_of(ring, set).len();
            let wanted = size(&members).min(copies.into());
            let index = ring.partitions.iter().position(|at| size(&at.row) != wanted)?;
            Some(format!("{} should have {wanted} replicas in {group:?}", line(ring, index)))
        })
    }
}

fn zone_named(name: &str) -> &'static str {
    ZONES.into_iter().find(|zone| *zone == name).expect("a run with sites has no other zones")
}

fn count_settings(counts: &mut Counts, old: &Ring, new: &Ring) {
    counts.copies_changes += u64::from(old.copies() != new.copies());
    counts.switches_to_zones += u64::from(!old.counts_by_zone() && new.counts_by_zone());
    counts.switches_to_total += u64::from(old.counts_by_zone() && !new.counts_by_zone());
    counts.copies_pauses +=
        u64::from(!old.paused && new.paused && new.placement.previous.is_some());
    let has_moved = |number: &&MemberNumber| {
        new.group_of(**number).is_some_and(|zone| old.group_of(**number) != Some(zone))
    };
    counts.zone_changes += old.placement.next_zones.keys().filter(has_moved).count() as u64;
}

fn count_step(counts: &mut Counts, old: &Ring, new: &Ring, slot: Slot) {
    let (was, is) = (old.partition(slot), new.partition(slot));
    let Some(first) = was.before().first() else { return };
    if !is.before().is_empty() {
        counts.steps_redirected += u64::from(is.before().len() > was.before().len());
        return;
    }
    let keeps_its_copies = |zone| {
        let size = |set: &[MemberNumber]| Group::Zone(zone).part_of(old, set).len();
        size(first) == size(&is.row)
    };
    match is.row.len().cmp(&first.len()) {
        std::cmp::Ordering::Greater => counts.steps_up += 1,
        std::cmp::Ordering::Less => counts.steps_down += 1,
        std::cmp::Ordering::Equal if ZONES.into_iter().all(keeps_its_copies) => {
            counts.steps_within += 1;
        }
        std::cmp::Ordering::Equal => counts.steps_between += 1,
    }
    counts.large_sets += u64::from(is.row.len() > 6);
}
