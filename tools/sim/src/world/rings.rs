//! Decides new rings, and delivers them to the nodes.
//!
//! Invariant: each ring is the successor of the one before. Each node learns of the newest ring
//! after its own delay, some much later. In a run with sites, no ring crosses a cut.
//!
//! Not here: which steps partitions take (`moves`), and which actor IDs are listed (`actor_gc`).

use std::sync::Arc;
use std::time::Duration;

use ringdove_control::register::quorum;
use ringdove_protocol::ring::steps::{Report, record_restores, replica_sets_follow};
use ringdove_protocol::ring::{Epoch, Member, Partition, Ring, Slot};

use crate::cluster::Cluster;
use crate::cluster::members::line;
use crate::event_queue::SimEvent;
use crate::moves::Round;
use crate::world::World;

/// The probability that a node learns of a ring late.
const LATE: f64 = 0.2;
/// The same in a run with sites, where cuts make nodes late, too.
const LATE_IN_SITES: f64 = 0.05;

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
        let slots = self.cluster.busy_slots();
        let Cluster { mix, ring, nodes, healed, .. } = &mut self.cluster;
        let round = Round { moves: &mut self.moves, mix, ring, nodes, healed: *healed };
        if let Some((next, whole)) = round.play(&slots) {
            self.cluster.counts.moves += 1;
            self.decide(next, whole);
        }
    }

    /// Lets a shard's report of a restore reach the leader after a while.
    pub(crate) fn schedule_new_epoch(&mut self, report: Report) {
        let wait = self.actor_gc.rng.around(Duration::from_millis(300));
        self.cluster.schedule_in(wait, SimEvent::NewEpoch(report));
    }

    /// Decides the ring that a restored shard waits for, unless that is done.
    pub(crate) fn give_new_epoch(&mut self, report: Report) {
        let Some(next) = record_restores(&self.cluster.ring, &[report]) else { return };
        if self.cluster.zones_are_cut {
            return self.schedule_new_epoch(report);
        }
        if let Err(why) = replica_sets_follow(&next, &self.cluster.ring) {
            return self.cluster.violate("ring", why.to_string());
        }
        self.decide(next, []);
    }

    /// Makes `ring` the next ring, and checks the slots in `whole`, whose replicas have just
    /// settled.
    pub(crate) fn decide(&mut self, ring: Ring, whole: impl IntoIterator<Item = Slot>) {
        let (epoch, previous) = (Epoch(self.cluster.ring.epoch.0 + 1), self.cluster.ring.hash());
        let ring = Ring { epoch, previous, ..ring };
        if let Err(why) = ring.check() {
            return self.cluster.violate("ring", format!("{why}"));
        }
        let slots = self.cluster.busy_slots();
        self.cluster.trace.line(self.cluster.now, || {
            let mut busy: Vec<usize> =
                slots.into_iter().map(|it| ring.partition_index(it)).collect();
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
        self.cluster.record_ring();
        (0..self.cluster.nodes.len()).for_each(|node| self.schedule_learning(node));
    }

    /// Schedules when a node learns of the newest ring.
    pub(crate) fn schedule_learning(&mut self, node: usize) {
        let (usual, late, likely) = match &self.cluster.mix.sites {
            // A node that is cut off keeps looking, so the looks of many rings would pile up.
            Some(_) if std::mem::replace(&mut self.cluster.nodes[node].will_learn, true) => return,
            Some(sites) => (sites.gossip, sites.gossip * 20, LATE_IN_SITES),
            None => (Duration::from_millis(300), Duration::from_secs(8), LATE),
        };
        let is_late = !self.cluster.healed && self.actor_gc.rng.chance(likely);
        let mean = if is_late { late } else { usual };
        let wait = self.actor_gc.rng.around(mean);
        self.cluster.schedule_in(wait, SimEvent::Learn { node });
    }

    /// Delivers the newest ring to a node, or tries again later if the node is down, paused or cut
    /// off from it.
    pub(crate) fn learn(&mut self, node: usize) {
        self.cluster.nodes[node].will_learn = false;
        if !self.cluster.nodes[node].answers() {
            return self.schedule_learning(node);
        }
        let ring = self.cluster.newest_ring_in_reach(node);
        let (epoch, is_newest) = (ring.epoch, ring.epoch == self.cluster.ring.epoch);
        if !is_newest {
            self.schedule_learning(node);
        }
        let named = ring.member(self.cluster.number(node)).is_some();
        // A node adopts only a ring that names it. A joining node waits until it is admitted.
        if self.cluster.nodes[node].ring.epoch < epoch && named {
            let it = &mut self.cluster.nodes[node];
            it.is_filling = (it.is_filling || !it.joined) && ring.lacks_share(it.number);
            (it.ring, it.knew, it.joined) = (ring, it.knew.max(epoch), true);
            self.cluster.track_members(node);
            if is_newest {
                self.cluster.note_newest_ring(node);
            }
            self.cluster
                .trace
                .line(self.cluster.now, || format!("n{} hears of ring {epoch}", node + 1));
            self.publish_view(node);
        }
        if !named && is_newest && self.cluster.nodes[node].joined && self.cluster.mix.led {
            self.restart_removed(node);
        }
    }

    /// Runs one round of the leader, which decides the next ring if there is something to change.
    pub(crate) fn lead(&mut self) {
        if self.cluster.zones_are_cut {
            return;
        }
        let next = match self.cluster.leads() {
            Some(leader) => {
                self.cluster.last_leader = leader;
                let up = self.moves.seen_by(&self.cluster, leader);
                let is_up = |number| up.contains(&number);
                // Other histories may wipe most nodes, and have no operator who would force an epoch.
                let ring = &self.cluster.ring;
                let answers = |id| ring.member_by_id(id).is_some_and(|it| is_up(it.number));
                let runs = |id| {
                    ring.member_by_id(id).is_some_and(|it| !self.cluster.nodes.is_gone(it.number))
                };
                if self.cluster.mix.replaces_all && !quorum(ring, |id| answers(id) && runs(id)) {
                    return;
                }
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

    /// Decides a ring that the leader or an operator wants.
    pub(super) fn lead_to(&mut self, mut next: Ring) {
        // In other runs, the simulator itself admits members and gives them up.
        if (self.cluster.mix.sites.is_some() || self.cluster.mix.replaces_all)
            && let Err(why) = replica_sets_follow(&next, &self.cluster.ring)
        {
            return self.cluster.violate("ring", why.to_string());
        }
        let slots = self.cluster.busy_slots();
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
        let changes_zone = |member: &Member| {
            self.cluster.ring.group_of(member.number).is_some_and(|zone| zone != member.zone)
        };
        let zones_change = next.members.iter().any(changes_zone);
        let mut whole = Vec::from_iter(slots.into_iter().filter(|it| zones_change || ends(it)));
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
        self.actor_gc.ask_again_about(self.cluster.number(node));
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
