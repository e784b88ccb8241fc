//! The phase in which all zones are cut off from each other, and each must go on serving.
//!
//! Every other fault has ended, and the ring stays as the faults have left it, often in the middle
//! of a step. Each zone gets only the rings that one of its nodes has. It must then answer a local
//! quorum read and a strict local quorum write, unless one of its replicas is gone, has lost data
//! or has a full disk, or its first replica has not settled.
//!
//! Not here: whether these reads show the right values (`checkers`).

use std::time::Duration;

use ringdove_protocol::ring::{MemberNumber, Slot};

use crate::faults::zones::cut_zone;
use crate::history::Outcome;
use crate::mix::ZONES;
use crate::promises::Group;
use crate::world::World;

/// How long a zone may take to serve: its nodes must notice the cut, agree on a ring, and pull.
const SERVES_WITHIN: Duration = Duration::from_secs(30);
/// The time between two attempts.
const RETRY_AFTER: Duration = Duration::from_millis(300);

impl World {
    /// Whether the faults should end early, because a new replica has just begun to settle.
    pub(crate) fn is_time_to_cut_zones(&self) -> bool {
        let cluster = &self.cluster;
        let has_begun = |slot: Slot| {
            let partition = cluster.ring.partition(slot);
            partition.settling().is_some_and(|(member, _)| {
                cluster.nodes[cluster.nodes.index_of(member)].ring.epoch >= partition.since
            })
        };
        cluster.mix.sites.as_ref().is_some_and(|sites| sites.cuts_in_step)
            && self.clients.issued_most()
            && cluster.history.keys.iter().any(|key| has_begun(key.slot))
    }

    /// Cuts the zones apart, checks that each serves, and heals the network again.
    pub(crate) fn cut_zones_and_probe(&mut self) {
        self.cluster.trace.line(self.cluster.now, || "all zones are cut off".to_owned());
        self.cluster.zones_are_cut = true;
        (0..self.cluster.nodes.len()).for_each(|node| cut_zone(&mut self.cluster, node));
        self.run_until(self.cluster.now + RETRY_AFTER, |_| false);
        for zone in ZONES {
            self.cluster.slots().into_iter().for_each(|slot| self.probe(zone, slot));
        }
        self.cluster.trace.line(self.cluster.now, || "all zones are connected".to_owned());
        self.cluster.zones_are_cut = false;
        self.faults.heal_network(&mut self.cluster);
    }

    fn probe(&mut self, zone: &'static str, slot: Slot) {
        let nodes = self.cluster.network.nodes_in(zone);
        let keys = 0..self.cluster.history.keys.len();
        let keys = Vec::from_iter(keys.filter(|key| self.cluster.history.keys[*key].slot == slot));
        // The reads come first, from the end of the list.
        let mut requests = vec![(keys[0], true)];
        requests.extend(keys.iter().map(|key| (*key, false)));
        let deadline = self.cluster.now + SERVES_WITHIN;
        while self.cluster.has_no_violation() {
            let members = nodes.iter().copied().filter(|node| self.cluster.nodes[*node].joined);
            let Some(node) = members.max_by_key(|node| self.cluster.nodes[*node].ring.epoch) else {
                return;
            };
            if !self.must_serve(zone, slot, node) {
                // The zone may refuse, but an answer must be right all the same.
                for key in keys {
                    self.clients.start_probe(&mut self.cluster, key, node, false);
                }
                return self
                    .run_until(self.cluster.now + RETRY_AFTER, |world| world.clients.idle());
            }
            // The repair after a read may fill a small queue, so a success is not repeated.
            while requests.last().is_some_and(|(key, writes)| self.serves(*key, node, *writes)) {
                requests.pop();
            }
            if requests.is_empty() {
                let ring = &self.cluster.nodes[node].ring;
                let settles = ring.partition(slot).settling();
                let settles = settles.is_some_and(|(it, _)| ring.zone_of(it) == Some(zone));
                self.cluster.counts.served_cut_off += 1;
                self.cluster.counts.served_in_step += u64::from(settles);
                return;
            }
            if self.cluster.now >= deadline && self.cluster.has_no_violation() {
                let what = format!("zone {zone} does not serve slot {slot} at n{}", node + 1);
                return self.cluster.violate("cut off", what);
            }
            self.run_until(self.cluster.now + RETRY_AFTER, |_| false);
        }
    }

    /// Sends a local quorum request, and returns whether it succeeds.
    fn serves(&mut self, key: usize, node: usize, writes: bool) -> bool {
        let id = self.clients.start_probe(&mut self.cluster, key, node, writes);
        let outcome = |world: &World| world.cluster.history.op(id).outcome;
        self.run_until(self.cluster.now + SERVES_WITHIN, |it| outcome(it) != Outcome::Pending);
        outcome(self) == Outcome::Ok
    }

    /// Whether a zone has promised to serve a slot under the ring of one of its nodes.
    fn must_serve(&self, zone: &'static str, slot: Slot, asked: usize) -> bool {
        let (nodes, ring) = (&self.cluster.nodes, &self.cluster.nodes[asked].ring);
        let (group, partition) = (Group::Zone(zone), ring.partition(slot));
        let is_there = |member: &MemberNumber| {
            let node = nodes.index_of(*member);
            !nodes.is_gone(*member)
                && !nodes[node].recovers()
                && !nodes[node].lacks_space()
                && self.cluster.network.zones[node] == zone
        };
        let is_whole = |set: &Vec<MemberNumber>| group.part_of(ring, set).iter().all(is_there);
        let is_first = partition.settling().is_some_and(|(member, before)| {
            ring.zone_of(member) == Some(zone)
                && before.iter().any(|set| group.left_in(ring, set) == 0)
        });
        ring.group_of(nodes[asked].number) == Some(zone)
            && group.left_in(ring, &partition.row) > 0
            && partition.before().iter().chain([&partition.row]).all(is_whole)
            && !is_first
    }
}
