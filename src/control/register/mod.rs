//! The ring register: Paxos decides each ring, so that the ring cannot fork.
//!
//! Ring e+1 is chosen by one instance of single-decree Paxos (Lamport 1998) among the members of
//! ring e. Any member may *propose*, and all members *accept*. A node that hears of a chosen ring
//! *learns* it, which closes the instance: the node discards its votes, and answers later requests
//! for a vote with the ring. Each ring names the members that decide on the next, so there is no
//! joint consensus and no log.
//!
//! Invariants:
//!
//! - One epoch of one lineage has one ring, because two quorums of ring e share a node, and that
//!   node keeps its promises.
//! - What a node says binds it across restarts. A promise, an acceptance or a ring is fsynced
//!   before it is announced ([`Output`]s wait for [`Register::persisted`]).
//! - A node that may have forgotten a vote gives none until it has a new node ID.
//! - From the moment when a node says that it is ready to join a cluster, it adopts no other
//!   cluster's ring.
//!
//! Two leaders cost duplicated work, but never produce two rings. Without a quorum there is no next
//! ring, and the one in force stays.
//!
//! The register knows nothing of time or of the network. The rest of `control` decides which node
//! proposes and when, and founds the first ring. The planner decides what a good next ring is.

mod acceptor;
mod follows;
mod force;
mod learner;
mod proposer;
mod quorum;
mod refound;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};
use std::mem::discriminant;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

pub use follows::{follows, highest, successor};
pub use force::ForceError;
pub(super) use force::forced;
pub use proposer::NotProposed;
pub use quorum::quorum;
pub use refound::{Founders, refound};

use proposer::Attempt;
use ringdove_protocol::ring::{ClusterId, Epoch, NodeId, Ring};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::control::{Ballot, ControlMessage, RingId, Vote};

/// An acceptor's durable state in the instance after its ring. Learning a ring resets it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Votes {
    /// The highest ballot promised. The node accepts no lower one.
    pub promised: Option<Ballot>,
    /// The last proposal that the node accepted.
    pub accepted: Option<Vote>,
}

/// What the register keeps on the disk, apart from the node's identity.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Kept {
    /// The last ring that the node learnt.
    pub ring: Option<Arc<Ring>>,
    /// The node's votes for the next ring.
    pub votes: Votes,
    /// The cluster that the node has said it is ready to join.
    pub bound: Option<ClusterId>,
    /// Whether the node may have given votes that it does not remember, because its disk was rolled
    /// back.
    pub forgot: bool,
}

/// An effect of the register. It is released only when all that it depends on is on the disk.
#[derive(Debug, Clone, PartialEq)]
pub enum Output {
    /// Send this message to that node, which may be this one. It may be lost.
    Tell(NodeId, ControlMessage),
    /// This ring is in force.
    Learnt(Arc<Ring>),
    /// A quorum of the members has the ring of this epoch, which this node proposed.
    Done(Epoch),
    /// Log this text.
    Say(log::Level, String),
}

/// Conflicting rings, which stop all ring changes. Either two rings have the same epoch, or rings
/// of successive epochs do not follow each other, or an operator forced a ring that this node
/// cannot adopt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fork {
    /// The ring that this node has.
    pub mine: RingId,
    /// The conflicting ring.
    pub other: RingId,
    /// The node that has the conflicting ring.
    pub who: NodeId,
    /// Whether the other ring lists all retired actor IDs that this node's ring lists. Otherwise
    /// the data here cannot join it.
    pub knows_dead: bool,
}

impl Fork {
    /// Whether an operator forced the other ring, and gave this node up with it.
    pub fn is_forced(&self) -> bool {
        self.other.lineage > self.mine.lineage
    }

    /// What to do with a node that an operator gave up.
    pub fn way_back(&self) -> &'static str {
        if self.knows_dead {
            "Stop this node, and start it with --restored: it rejoins with the data it has."
        } else {
            "Stop this node, keep its directory, and start it with a new one: the forced ring is too old for its data."
        }
    }

    /// The alarm, where `who` is the name of the node that has the other ring.
    pub fn sentence(&self, who: &str) -> String {
        let (other, mine) = (shown(self.other), shown(self.mine));
        if self.is_forced() {
            return format!(
                "ALARM: {who} has ring {other}, which an operator forced; this node keeps {mine} and cannot \
                 change it. {}",
                self.way_back()
            );
        }
        let unlike = match self.other.epoch.cmp(&self.mine.epoch) {
            Ordering::Less => ", which follows another one",
            Ordering::Equal => "",
            Ordering::Greater => ", and the one does not follow the other",
        };
        format!(
            "ALARM: {who} has ring {other}, and this node has ring {mine}{unlike}. Ring changes have stopped; \
             compare `ringdove ring` on both nodes, and keep both data directories"
        )
    }
}

/// A write of the control state.
#[derive(Debug, Clone, Copy)]
struct StateWrite {
    number: u64,
    /// The version of the register that it saves.
    version: u64,
}

/// One node's Paxos state, as proposer, acceptor and learner.
#[derive(Debug)]
pub struct Register {
    me: NodeId,
    /// A random ID of this process. It keeps ballots unique across restarts.
    process_nonce: u64,
    kept: Kept,
    /// The identity of the ring that is kept.
    mark: Option<RingId>,
    /// A counter of the changes to the durable state.
    version: u64,
    /// The writes in flight.
    in_flight: VecDeque<StateWrite>,
    /// The last version that is on the disk.
    durable: u64,
    /// Outputs that wait for a version to be on the disk.
    awaiting_fsync: VecDeque<(u64, Output)>,
    /// This node's current attempt as proposer.
    attempt: Option<Attempt>,
    /// The highest round seen in any ballot.
    round: u64,
    /// The latest ring that each node is known to have on the disk.
    have: BTreeMap<NodeId, RingId>,
    /// The epoch that this node got chosen, until a quorum of its ring has it.
    spreading: Option<Epoch>,
    fork: Option<Fork>,
}

impl Register {
    /// Creates the register of node `me` from its saved state. `process_nonce` is a random ID of
    /// the process.
    pub fn new(me: NodeId, process_nonce: u64, kept: Kept) -> Self {
        let mark = kept.ring.as_deref().map(RingId::of);
        let promised = kept.votes.promised.map_or(0, |ballot| ballot.round);
        let nonce = holds(Rule::BallotNonce);
        Register {
            me,
            process_nonce: if nonce { process_nonce } else { 0 },
            mark,
            version: 0,
            in_flight: VecDeque::new(),
            durable: 0,
            awaiting_fsync: VecDeque::new(),
            attempt: None,
            round: if nonce { promised } else { 0 },
            have: mark.map(|mark| (me, mark)).into_iter().collect(),
            spreading: None,
            fork: None,
            kept,
        }
    }

    /// The state to be saved.
    pub fn kept(&self) -> &Kept {
        &self.kept
    }

    /// The ring that this node has, if it has one. It may not be on the disk yet: see
    /// [`Output::Learnt`].
    pub fn ring(&self) -> Option<&Arc<Ring>> {
        self.kept.ring.as_ref()
    }

    /// The identity of [`Register::ring`].
    pub fn mark(&self) -> Option<RingId> {
        self.mark
    }

    /// The fork that was seen, if one was.
    pub fn fork(&self) -> Option<&Fork> {
        self.fork.as_ref()
    }

    /// Whether the durable state has changed since its last write was started.
    pub fn unwritten(&self) -> bool {
        self.in_flight.back().map_or(self.durable, |write| write.version) < self.version
    }

    /// Notes that the durable state is being written under this number. Numbers ascend.
    pub fn handed_out(&mut self, number: u64) {
        self.in_flight.push_back(StateWrite { number, version: self.version });
    }

    /// Notes that the writes up to this number are fsynced, and releases the outputs that waited
    /// for them.
    pub fn persisted(&mut self, number: u64, out: &mut Vec<Output>) {
        while let Some(StateWrite { number: first, version }) = self.in_flight.front().copied()
            && first <= number
        {
            self.in_flight.pop_front();
            self.durable = version;
        }
        self.flush(out);
    }

    /// Notes that the write with this number has failed, so that the state is
    /// [`Register::unwritten`] again.
    pub fn refused(&mut self, number: u64) {
        self.in_flight.retain(|write| write.number != number);
    }

    /// Releases outputs that need not wait any more.
    fn flush(&mut self, out: &mut Vec<Output>) {
        while self.awaiting_fsync.front().is_some_and(|(at, _)| *at <= self.durable) {
            let (_, output) = self.awaiting_fsync.pop_front().expect("just looked at");
            let latest = matches!((&output, &self.kept.ring), (Output::Learnt(ring), Some(mine)) if Arc::ptr_eq(ring, mine));
            out.push(output);
            // This node counts towards the ring's quorum only now that its own copy is durable.
            if let Some(mark) = self.mark.filter(|_| latest) {
                self.on_have(self.me, mark, out);
            }
        }
    }

    /// Stops voting, because this node's disk was rolled back and it may have forgotten votes.
    /// Returns whether that is new.
    pub fn forget(&mut self) -> bool {
        if self.kept.forgot {
            return false;
        }
        self.kept.forgot = true;
        self.version += 1;
        self.attempt = None;
        // Votes that wait for the disk were given without knowledge of the forgotten promises.
        let vote = |output: &Output| {
            use ControlMessage::{Accepted, Promise};
            matches!(output, Output::Tell(_, Promise { .. } | Accepted { .. }))
        };
        self.awaiting_fsync.retain(|(_, output)| !vote(output));
        true
    }

    /// Handles a message.
    pub fn hear(&mut self, from: NodeId, message: ControlMessage, out: &mut Vec<Output>) {
        match message {
            ControlMessage::Prepare { after, ballot } => {
                self.on_prepare(from, after, ballot, out);
            }
            ControlMessage::Promise { after, ballot, accepted } => {
                self.on_promise(from, after, ballot, accepted, out);
            }
            ControlMessage::Accept { after, vote } => self.on_accept(from, after, vote, out),
            ControlMessage::Accepted { after, ballot, ring } => {
                self.on_accepted(from, after, ballot, ring, out);
            }
            ControlMessage::Refused { after, ballot, promised } => {
                self.on_refused(from, after, ballot, promised, out);
            }
            ControlMessage::Pull { cluster, mine } => self.on_pull(from, cluster, mine, out),
            ControlMessage::Ring(ring) => self.on_ring(from, *ring, out),
            ControlMessage::Have(mark) => self.on_have(from, mark, out),
            // These are for other parts of the control machine.
            ControlMessage::Reports(_)
            | ControlMessage::Lives(_)
            | ControlMessage::RefuseLives(_)
            | ControlMessage::LivesRefused { .. }
            | ControlMessage::Change(_)
            | ControlMessage::Changed(..)
            | ControlMessage::Greet
            | ControlMessage::Everybody(_) => {}
        }
    }

    /// Holds an output back until the current version of the durable state is fsynced.
    fn after_fsync(&mut self, output: Output) {
        // A disk may fail for a long time, so the queue must stay bounded. A later message to a
        // node replaces an earlier one of its kind, and a ring replaces the one before.
        let mut rings = 0;
        self.awaiting_fsync.retain(|(_, held)| match (held, &output) {
            (Output::Learnt(_), Output::Learnt(_)) => {
                // The first ring stays, because it may be the one that makes this node a member.
                rings += 1;
                rings == 1
            }
            (Output::Tell(to, old), Output::Tell(now, new)) => {
                to != now || discriminant(old) != discriminant(new)
            }
            (Output::Tell(..) | Output::Learnt(_) | Output::Done(_) | Output::Say(..), _) => true,
        });
        self.awaiting_fsync.push_back((self.version, output));
    }
}

/// A ring's epoch and hash, as messages show them.
fn shown(mark: RingId) -> String {
    format!("epoch {} ({:016x})", mark.epoch, mark.hash)
}
