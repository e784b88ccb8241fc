//! Decides new rings, and delivers them to the nodes.
//!
//! Invariant: each ring is the successor of the one before. Each node learns of the newest ring
//! after its own delay, some much later.
//!
//! Not here: which steps partitions take (`moves`), and which actor IDs are listed (`actor_gc`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ringdove::ring::{Epoch, Member, Partition, Ring, Slot};

use crate::cluster::Cluster;
use crate::cluster::members::line;
use crate::event_queue::SimEvent;
use crate::moves::Round;
use crate::world::World;

/// The probability that a node learns of a ring late.
const LATE: f64 = 0.2;

impl World {
    /// Runs one round of ring changes.
    pub(crate) fn move_on(&mut self) {
        self.moves.schedule_next_move(&mut self.cluster);
        if self.cluster.mix.led {
            return self.lead();
        }
        if let Some(next) = self.moves.other_members(&mut self.cluster) {
            return self.decide(next, []);
        }
        let slots: BTreeSet<Slot> =
            self.cluster.history.keys.iter().map(|place| place.slot).collect();
        let Cluster { mix, ring, nodes, healed, .. } = &mut self.cluster;
        let round = Round { moves: &mut self.moves, mix, ring, nodes, healed: *healed };
        if let Some((next, whole)) = round.play(&slots) {
            self.cluster.counts.moves += 1;
            self.decide(next, whole);
        }
    }

    /// Makes `ring` the next ring, and checks the slots in `whole`, whose replicas have just
    /// settled.
    pub(crate) fn decide(&mut self, ring: Ring, whole: impl IntoIterator<Item = Slot>) {
        let (epoch, previous) = (Epoch(self.cluster.ring.epoch.0 + 1), self.cluster.ring.hash());
        let ring = Ring { epoch, previous, ..ring };
        if let Err(why) = ring.check() {
            return self.cluster.violate("ring", format!("{why}"));
        }
        self.cluster.trace.line(self.cluster.now, || {
            let mut busy: Vec<usize> =
                self.cluster.history.keys.iter().map(|at| ring.partition_index(at.slot)).collect();
            busy.dedup();
            let lines: Vec<String> = busy.iter().map(|index| line(&ring, *index)).collect();
            format!("ring {epoch}: {}", lines.join("; "))
        });
        self.announce(ring);
        whole.into_iter().for_each(|slot| self.cluster.check_whole(slot, false));
    }

    /// Makes `ring` the newest ring, and schedules when each node learns of it.
    pub(crate) fn announce(&mut self, ring: Ring) {
        self.cluster.ring = Arc::new(ring);
        (0..self.cluster.nodes.len()).for_each(|node| self.schedule_learning(node));
    }

    /// Schedules when a node learns of the newest ring.
    pub(crate) fn schedule_learning(&mut self, node: usize) {
        let late = !self.cluster.healed && self.actor_gc.rng.chance(LATE);
        let mean = Duration::from_millis(if late { 8_000 } else { 300 });
        let wait = self.actor_gc.rng.around(mean);
        self.cluster.schedule_in(wait, SimEvent::Learn { node });
    }

    /// Delivers the newest ring to a node, or tries again later if the node is down or paused.
    pub(crate) fn learn(&mut self, node: usize) {
        if !self.cluster.nodes[node].answers() {
            return self.schedule_learning(node);
        }
        let named = self.cluster.ring.member(self.cluster.number(node)).is_some();
        // A node adopts only a ring that names it. A joining node waits until it is admitted.
        if self.cluster.nodes[node].ring.epoch < self.cluster.ring.epoch && named {
            let epoch = self.cluster.ring.epoch;
            let it = &mut self.cluster.nodes[node];
            (it.ring, it.knew, it.joined) = (Arc::clone(&self.cluster.ring), epoch, true);
            self.cluster.track_members(node);
            self.cluster.note_newest_ring(node);
            self.cluster
                .trace
                .line(self.cluster.now, || format!("n{} hears of ring {epoch}", node + 1));
            self.publish_view(node);
        }
        if !named && self.cluster.nodes[node].joined && self.cluster.mix.led {
            self.restart_removed(node);
        }
    }

    /// Runs one round of the leader, which decides the next ring if there is something to change.
    pub(crate) fn lead(&mut self) {
        let next = match self.cluster.leads() {
            Some(leader) => {
                let up = self.moves.seen_by(&self.cluster, leader);
                let is_up = |number| up.contains(&number);
                let next = self
                    .moves
                    .admit_ready(&mut self.cluster, is_up)
                    .or_else(|| self.moves.planned(&mut self.cluster, is_up));
                next.or_else(|| self.moves.stepped(&self.cluster, is_up))
            }
            // All members have lost their disks. An operator starts over with the nodes that run.
            None if self.cluster.nodes.iter().all(|node| !node.joined) => {
                self.moves.admit_ready(&mut self.cluster, |_| false)
            }
            None => None,
        };
        if let Some(next) = next {
            self.lead_to(next);
        }
    }

    fn lead_to(&mut self, mut next: Ring) {
        let slots: Vec<Slot> = self.cluster.history.keys.iter().map(|place| place.slot).collect();
        let busy: Vec<usize> = slots.iter().map(|slot| next.partition_index(*slot)).collect();
        let epoch = next.epoch;
        for (index, at) in next.partitions.iter_mut().enumerate() {
            // Partitions without keys have nothing to copy: they reach their goal at once.
            let rests = at.change.is_none() && at.former.is_empty() && !busy.contains(&index);
            if let Some(goal) = at.goal.take_if(|_| rests) {
                *at = Partition { row: goal, since: epoch, ..at.clone() };
            }
        }
        let settles = |ring: &Ring, slot: &Slot| ring.partition(*slot).change.is_some();
        let ends = |slot: &Slot| settles(&self.cluster.ring, slot) && !settles(&next, slot);
        let mut whole: Vec<Slot> = slots.into_iter().filter(ends).collect();
        whole.dedup();
        let stays = |member: &&Member| next.member(member.number).is_none();
        let gone = self.cluster.ring.members.iter().filter(stays);
        self.cluster.counts.gone += gone.count() as u64;
        self.cluster.counts.moves += 1;
        self.decide(next, whole);
        // Reports on an earlier ring do not count unless this one waits for them.
        self.moves.forget(&self.cluster.ring);
    }

    /// Restarts a node that has learnt of its removal, with an empty directory.
    pub(crate) fn restart_removed(&mut self, node: usize) {
        self.cluster.trace.line(self.cluster.now, || format!("n{} has left", node + 1));
        self.cluster.counts.left += 1;
        self.actor_gc.has_left(self.cluster.number(node));
        self.kill(node);
        self.cluster.nodes[node].replace_disks(None);
        self.reset_identity(node);
        self.start(node);
    }

    /// Gives a new identity to a node whose directory is empty.
    pub(crate) fn reset_identity(&mut self, node: usize) {
        self.cluster.nodes.renumber(node);
        let it = &mut self.cluster.nodes[node];
        (it.joined, it.restore_file, it.restore_file_knows, it.restored) =
            (false, None, false, false);
        self.note_new_identity(node);
    }

    /// Records that a node has become another member.
    pub(crate) fn note_new_identity(&mut self, node: usize) {
        self.cluster.counts.new_identities += 1;
        self.actor_gc.note_rollback(node);
        let number = self.cluster.number(node);
        self.cluster
            .trace
            .line(self.cluster.now, || format!("n{} is to be member {number}", node + 1));
    }
}
