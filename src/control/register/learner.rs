//! The Paxos learner: adopts chosen rings, and helps other nodes to catch up.
//!
//! Heartbeats carry the epoch and hash of a node's ring, and a node that is behind pulls the newer
//! ring. Learning ring e+1 closes the instance that chose it. The votes of that instance are
//! discarded and never needed again.
//!
//! Invariants: rings only move forward. A ring is in force once it is fsynced, and not before. Two
//! hashes for one epoch raise an alarm and stop all ring changes.

use std::sync::Arc;

use ringdove_protocol::ring::{ClusterId, Epoch, NodeId, Ring};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::control::{ControlMessage, RingId};

use super::{Fork, Output, Register, Votes, quorum, shown};

impl Register {
    /// Adopts the ring with which this node's cluster was founded, or founded anew.
    ///
    /// # Panics
    /// When this node has a ring, or is bound to another cluster.
    pub fn founded(&mut self, ring: Ring, out: &mut Vec<Output>) {
        assert!(self.kept.ring.is_none(), "a node founds one cluster, once");
        assert!(
            self.kept.bound.is_none_or(|bound| bound == ring.cluster),
            "a node that is bound founds nothing"
        );
        self.learn(ring, out);
    }

    /// Binds this node to the cluster that it wants to join, so that it adopts no other cluster's
    /// ring. Returns `false` if it is bound to another. The node may say that it is ready only once
    /// this is on the disk.
    pub fn bind(&mut self, cluster: ClusterId) -> bool {
        if self.kept.bound.is_none() && self.kept.ring.is_none() {
            self.kept.bound = Some(cluster);
            self.version += 1;
        }
        self.bound() == Some(cluster)
    }

    /// The cluster whose rings this node adopts.
    pub fn bound(&self) -> Option<ClusterId> {
        self.mark.map(|mark| mark.cluster).or(self.kept.bound)
    }

    /// Adopts a ring if it is a later one of this node's cluster, and returns whether it did.
    pub(super) fn learn(&mut self, ring: Ring, out: &mut Vec<Output>) -> bool {
        let new = RingId::of(&ring);
        if self.bound().is_some_and(|bound| bound != new.cluster) {
            return false;
        }
        match self.mark {
            None => {
                // A joining node waits for the ring that admits it. An earlier one would look as if
                // it had been removed.
                if ring.member_by_id(self.me).is_none() {
                    return false;
                }
            }
            Some(mine) if new.lineage < mine.lineage => {
                let sentence = format!(
                    "ALARM: a node offered ring {}, which an operator replaced; stop that node, and start it \
                     with --restored",
                    shown(new)
                );
                out.push(Output::Say(log::Level::Error, sentence));
                return false;
            }
            // This node's data may have folded actor IDs that the forced ring does not list.
            Some(mine) if new.lineage > mine.lineage && !self.lists_our_retired_actors(&ring) => {
                let sentence = format!(
                    "ALARM: an operator forced ring {}, which is too old for this node's data; this node \
                     keeps {}; stop it, keep its directory, and start it with a new one",
                    shown(new),
                    shown(mine)
                );
                out.push(Output::Say(log::Level::Error, sentence));
                return false;
            }
            Some(mine) if new.lineage > mine.lineage && ring.member_by_id(self.me).is_none() => {
                let sentence = format!(
                    "ALARM: an operator forced ring {} without this node; this node keeps {} and cannot \
                     change it; stop it, and start it with --restored",
                    shown(new),
                    shown(mine)
                );
                out.push(Output::Say(log::Level::Error, sentence));
                return false;
            }
            // Rings arrive late and repeatedly, and an old one must not replace a newer one.
            Some(mine) if new.lineage == mine.lineage && new.epoch <= mine.epoch => return false,
            // An operator has said which side goes on.
            Some(mine) if new.lineage > mine.lineage => self.fork = None,
            Some(_) => {}
        }
        let ring = Arc::new(ring);
        self.kept.ring = Some(Arc::clone(&ring));
        // The votes belong to the instance that is now closed. The next one starts without any.
        self.kept.votes = Votes::default();
        self.mark = Some(new);
        self.version += 1;
        (self.attempt, self.spreading) = (None, None);
        // Only nodes that have this ring, or a later one, count towards its quorum.
        self.have.retain(|_, have| (have.lineage, have.epoch) >= (new.lineage, new.epoch));
        self.announce_ring(Output::Learnt(ring), out);
        true
    }

    /// Releases an output that says that this node has a ring, once that ring is fsynced.
    fn announce_ring(&mut self, told: Output, out: &mut Vec<Output>) {
        if holds(Rule::SyncRing) {
            self.after_fsync(told);
        } else {
            out.push(told);
            if let Some(mark) = self.mark {
                self.on_have(self.me, mark, out);
            }
        }
    }

    /// Whether a ring lists all retired actor IDs that this node's ring lists, in the same order.
    /// Folding an actor ID cannot be undone.
    fn lists_our_retired_actors(&self, ring: &Ring) -> bool {
        let mine = self.kept.ring.as_ref().map_or(&[][..], |mine| mine.dead.actors());
        ring.dead.actors().starts_with(mine)
    }

    /// Whether another ring contradicts this node's. It does if it is a different ring of the same
    /// epoch, or of the previous epoch but not the one that this node's ring follows.
    pub(super) fn contradicts(&self, other: RingId) -> bool {
        let (Some(mine), Some(ring)) = (self.mark, &self.kept.ring) else { return false };
        if (other.cluster, other.lineage) != (mine.cluster, mine.lineage) {
            return false;
        }
        let same = other.epoch == mine.epoch && other.hash != mine.hash;
        same || (other.epoch.0 + 1 == mine.epoch.0 && other.hash != ring.previous)
    }

    /// Whether a ring has the next epoch, but follows another ring than this node's.
    fn follows_another(&self, ring: &Ring) -> bool {
        let next = |mine: RingId| {
            (mine.cluster, mine.lineage, mine.epoch.0 + 1)
                == (ring.cluster, ring.lineage, ring.epoch.0)
        };
        self.mark.is_some_and(|mine| next(mine) && ring.previous != mine.hash)
    }

    pub(super) fn on_ring(&mut self, from: NodeId, ring: Ring, out: &mut Vec<Output>) {
        let (mark, knows_dead) = (RingId::of(&ring), self.lists_our_retired_actors(&ring));
        if self.contradicts(mark) || self.follows_another(&ring) {
            return self.alarm(from, mark, out);
        }
        // Acknowledge a ring that this node already has, too, because the first ack may have been
        // lost.
        if self.mark == Some(mark) || self.learn(ring, out) {
            if from != self.me {
                self.announce_ring(Output::Tell(from, ControlMessage::Have(mark)), out);
                // If the ring is already durable, no further fsync would release the ack.
                self.flush(out);
            }
        } else if let Some(mine) = self.mark
            && mine.cluster == mark.cluster
            && mine.lineage < mark.lineage
        {
            // This node was given up. The latest such ring is noted, so that it is not asked for
            // again.
            self.attempt = None;
            self.fork = Some(Fork { mine, other: mark, who: from, knows_dead });
        }
    }

    /// Acts on the ring that a member's heartbeat names.
    pub fn heard_of(&mut self, from: NodeId, epoch: Epoch, hash: u64, out: &mut Vec<Output>) {
        let Some(mine) = self.mark else { return };
        let theirs = RingId { epoch, hash, ..mine };
        if epoch > mine.epoch {
            // A forced ring that this node has refused would be refused again.
            let refused = self.fork.map(|fork| (fork.other.epoch, fork.other.hash));
            if refused != Some((epoch, hash)) {
                self.pull(from, out);
            }
        } else if epoch == mine.epoch && hash != mine.hash {
            // Membership has already logged the alarm for this heartbeat.
            self.suspend(from, theirs);
        } else if self.contradicts(theirs) {
            self.alarm(from, theirs, out);
        } else if epoch == mine.epoch {
            self.on_have(from, mine, out);
        }
    }

    /// Asks `from` for its ring.
    pub fn pull(&self, from: NodeId, out: &mut Vec<Output>) {
        if let Some(cluster) = self.bound() {
            out.push(Output::Tell(from, ControlMessage::Pull { cluster, mine: self.mark }));
        }
    }

    /// Sends this node's ring to `to`.
    pub fn show_ring(&self, to: NodeId, out: &mut Vec<Output>) {
        if let Some(ring) = &self.kept.ring {
            let ring = Box::new(Ring::clone(ring));
            out.push(Output::Tell(to, ControlMessage::Ring(ring)));
        }
    }

    pub(super) fn on_pull(
        &mut self,
        from: NodeId,
        cluster: ClusterId,
        theirs: Option<RingId>,
        out: &mut Vec<Output>,
    ) {
        let Some(mine) = self.mark.filter(|mine| mine.cluster == cluster) else { return };
        match theirs {
            Some(theirs) if theirs == mine => {
                // The sender already has this ring, so an ack is enough. A node that has left pulls
                // in this way to learn whether a quorum has the ring.
                self.on_have(from, theirs, out);
                self.announce_ring(Output::Tell(from, ControlMessage::Have(mine)), out);
                self.flush(out);
            }
            Some(theirs) if self.contradicts(theirs) => self.alarm(from, theirs, out),
            // Send it even to a node that is ahead or in an earlier lineage. That node decides what
            // it means.
            Some(_) | None => self.show_ring(from, out),
        }
    }

    /// Notes that a node has a ring on its disk, and reports when that completes a quorum.
    pub(super) fn on_have(&mut self, from: NodeId, theirs: RingId, out: &mut Vec<Output>) {
        let Some(mine) = self.mark.filter(|mine| mine.cluster == theirs.cluster) else { return };
        let at = |mark: RingId| (mark.lineage, mark.epoch);
        if self.contradicts(theirs) {
            return self.alarm(from, theirs, out);
        }
        // Acks may be reordered, and an old one must not replace a newer one.
        if at(theirs) < at(mine) || self.have.get(&from).is_some_and(|have| at(*have) > at(theirs))
        {
            return;
        }
        self.have.insert(from, theirs);
        if self.spreading.is_some() && self.is_active() {
            out.extend(self.spreading.take().map(Output::Done));
        }
    }

    /// Whether a quorum of this node's ring is known to have that ring, or a later one, on disk.
    /// The next ring can then be decided without any other node.
    pub fn is_active(&self) -> bool {
        let Some(ring) = &self.kept.ring else { return false };
        quorum(ring, |id| self.have.contains_key(&id))
    }

    /// Whether this node may be switched off for good: its ring does not name it, and a quorum of
    /// the members has that ring.
    pub fn may_go(&self) -> bool {
        let Some(ring) = &self.kept.ring else { return false };
        ring.member_by_id(self.me).is_none() && (self.is_active() || !holds(Rule::LastOut))
    }

    /// Records a fork, and logs the alarm the first time.
    pub(super) fn alarm(&mut self, who: NodeId, other: RingId, out: &mut Vec<Output>) {
        if let Some(fork) = self.suspend(who, other) {
            out.push(Output::Say(log::Level::Error, fork.sentence(&who.to_string())));
        }
    }

    /// Records a fork, which stops all ring changes. Returns the fork if it is new.
    fn suspend(&mut self, who: NodeId, other: RingId) -> Option<Fork> {
        let mine = self.mark?;
        if self.fork.is_some() {
            return None;
        }
        self.attempt = None;
        self.fork = Some(Fork { mine, other, who, knows_dead: true });
        self.fork
    }
}
