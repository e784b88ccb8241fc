//! The ring register: which nodes may decide the next ring, and why it cannot fork.
//!
//! Ring e+1 is chosen by one instance of single-decree Paxos (Lamport 1998) among the members of ring e. Any member may
//! *propose*; all members *accept*; a node that hears of a chosen ring *learns* it, and with it that the instance is
//! closed: its votes are thrown away, and later requests for a vote are answered with the ring. Each ring names the
//! members that decide on the next, so there is no joint consensus and no log.
//!
//! Invariants.
//! - One epoch of one lineage has one ring. Two quorums of ring e share a node, and it keeps its promises.
//! - What a node says binds it over restarts: a promise, an acceptance, a ring is on the synced disk before it is told
//!   ([`Output`]s wait for [`Register::persisted`]).
//! - A node that may have forgotten a vote gives none until it has a new node ID.
//! - A node is bound to one cluster at most, from the moment when it says that it is ready to join, and takes no
//!   other cluster's ring.
//!
//! Two leaders cost duplicated work, never two rings. Without a quorum there is no next ring; the one in force stays.
//! Not here: which node should propose and when (the leader, `control`), what a good next ring is (the planner), the
//! founding ring (`control::founding`), time, and how messages travel.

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
pub use proposer::NotProposed;
pub use quorum::quorum;
pub use refound::{Founders, refound};

use crate::ring::{ClusterId, Epoch, NodeId, Ring};
use crate::rules::{Rule, holds};
use crate::wire::control::{Ballot, ControlMessage, RingId, Vote};
use proposer::Attempt;

/// What a node must not forget of the instance after its ring. Learning a ring empties it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Votes {
    /// It votes for nothing older than this.
    pub promised: Option<Ballot>,
    /// What it voted for last.
    pub accepted: Option<Vote>,
}

/// What the register keeps on the disk, apart from the node's identity.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Kept {
    /// The last ring it learnt.
    pub ring: Option<Arc<Ring>>,
    /// Its votes for the ring after it.
    pub votes: Votes,
    /// The cluster that it told that it is ready to join.
    pub bound: Option<ClusterId>,
    /// Whether it may have given votes that it does not remember: its disk was rolled back.
    pub forgot: bool,
}

/// An effect of the register. Each leaves only when all that it depends on is on the disk.
#[derive(Debug, Clone, PartialEq)]
pub enum Output {
    /// Say this to that node; it may be this one. May be lost.
    Tell(NodeId, ControlMessage),
    /// This ring is in force.
    Learnt(Arc<Ring>),
    /// A quorum of the ring of this epoch, which this node proposed, has it.
    Done(Epoch),
    /// Log this.
    Say(log::Level, String),
}

/// Two rings of one epoch, or two of successive epochs that do not follow each other, which is the same an epoch later:
/// the gravest alarm. Or an operator forced a ring that this node cannot adopt. Ring changes stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fork {
    /// The ring that this node has.
    pub mine: RingId,
    /// The other.
    pub other: RingId,
    /// The node that has it.
    pub who: NodeId,
    /// Whether it lists all retired actor IDs that this node's ring lists: otherwise the data here cannot join it.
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
            "Stop this node, and start it with an empty directory: the forced ring is too old for its data."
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

/// The register as one node holds it.
#[derive(Debug)]
pub struct Register {
    me: NodeId,
    /// A random number of this process.
    run_id: u64,
    kept: Kept,
    /// The mark of the ring that is kept.
    mark: Option<RingId>,
    /// Counts the changes of what is kept.
    version: u64,
    /// The numbers handed out to be written and not on the disk yet, each with its version.
    in_flight: VecDeque<(u64, u64)>,
    /// The last version that is on the disk.
    durable: u64,
    /// Outputs that wait for a version to be on the disk.
    awaiting_fsync: VecDeque<(u64, Output)>,
    /// The attempt to decide that this node drives.
    attempt: Option<Attempt>,
    /// The highest round seen, in whatever ballot.
    round: u64,
    /// The latest ring that each node is known to have on the disk.
    have: BTreeMap<NodeId, RingId>,
    /// The epoch that this node got chosen, until a quorum of its ring has it.
    spreading: Option<Epoch>,
    fork: Option<Fork>,
}

impl Register {
    /// The register of node `me`, going on from what it kept. `life` is a random number of the process.
    pub fn new(me: NodeId, run_id: u64, kept: Kept) -> Self {
        let mark = kept.ring.as_deref().map(RingId::of);
        let promised = kept.votes.promised.map_or(0, |ballot| ballot.round);
        let nonce = holds(Rule::BallotNonce);
        Register {
            me,
            run_id: if nonce { run_id } else { 0 },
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

    /// The ring that this node has, if it has one. It may not be on the disk yet: see [`Output::Learnt`].
    pub fn ring(&self) -> Option<&Arc<Ring>> {
        self.kept.ring.as_ref()
    }

    /// The mark of [`Register::ring`].
    pub fn mark(&self) -> Option<RingId> {
        self.mark
    }

    /// The fork that was seen, if one was.
    pub fn fork(&self) -> Option<&Fork> {
        self.fork.as_ref()
    }

    /// Whether what is kept differs from what was handed out last.
    pub fn unwritten(&self) -> bool {
        self.in_flight.back().map_or(self.durable, |(_, version)| *version) < self.version
    }

    /// The kept state is being written under this number. Numbers ascend.
    pub fn handed_out(&mut self, number: u64) {
        self.in_flight.push_back((number, self.version));
    }

    /// All that was handed out under this number or an earlier one is on the synced disk.
    pub fn persisted(&mut self, number: u64, out: &mut Vec<Output>) {
        while let Some((first, version)) = self.in_flight.front().copied()
            && first <= number
        {
            self.in_flight.pop_front();
            self.durable = version;
        }
        self.flush(out);
    }

    /// What was handed out under this number could not be written: it is [`Register::unwritten`] again.
    pub fn refused(&mut self, number: u64) {
        self.in_flight.retain(|(handed, _)| *handed != number);
    }

    /// Releases outputs that need not wait any more.
    fn flush(&mut self, out: &mut Vec<Output>) {
        while self.awaiting_fsync.front().is_some_and(|(at, _)| *at <= self.durable) {
            let (_, output) = self.awaiting_fsync.pop_front().expect("just looked at");
            let latest = matches!((&output, &self.kept.ring), (Output::Learnt(ring), Some(mine)) if Arc::ptr_eq(ring, mine));
            out.push(output);
            if let Some(mark) = self.mark.filter(|_| latest) {
                self.on_have(self.me, mark, out);
            }
        }
    }

    /// This node's disk was rolled back: it may have given votes that it does not remember. It gives none any more, and
    /// drops those that wait for the disk. Returns whether that is new.
    pub fn forget(&mut self) -> bool {
        if self.kept.forgot {
            return false;
        }
        self.kept.forgot = true;
        self.version += 1;
        self.attempt = None;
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
            // For the leader, or for members, and not for the register.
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

    /// The kept state has changed, and `output` depends on it. A disk may refuse for long, so only the last waiting
    /// output of each kind stays: a later message to a node replaces earlier ones, and a ring replaces the one before.
    /// But the first ring may be the one that makes this node a member, and stays first.
    fn after_fsync(&mut self, output: Output) {
        let mut rings = 0;
        self.awaiting_fsync.retain(|(_, held)| match (held, &output) {
            (Output::Learnt(_), Output::Learnt(_)) => {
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

/// A ring, as sentences name it.
fn shown(mark: RingId) -> String {
    format!("epoch {} ({:016x})", mark.epoch, mark.hash)
}
