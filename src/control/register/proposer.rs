//! The Paxos proposer: asks the members of the ring in force to choose the next ring.
//!
//! Each attempt has a unique ballot. Once a quorum has promised to accept no lower ballot, the
//! attempt proposes the ring of the highest acceptance among those promises, because that ring may
//! already be chosen. It proposes its own candidate only if there is none. A ring that a quorum
//! accepts is chosen. An attempt that is preempted or gets no answers is simply followed by
//! another.
//!
//! Invariant: one attempt proposes one ring. The leader decides when to try again.

use std::collections::{BTreeMap, BTreeSet};

use ringdove_protocol::ring::{NodeId, Ring, RingError};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::control::{Ballot, ControlMessage, RingId, Vote};
use thiserror::Error;

use super::{Fork, Output, Register, follows, quorum, shown};

/// An attempt to have the next ring decided.
#[derive(Debug)]
pub(super) struct Attempt {
    after: RingId,
    ballot: Ballot,
    candidate: Box<Ring>,
    /// The nodes that have promised, each with its last acceptance.
    promises: BTreeMap<NodeId, Option<Vote>>,
    /// The proposed ring, once a quorum promised, and its hash.
    proposed: Option<(Box<Ring>, u64)>,
    accepted: BTreeSet<NodeId>,
    /// Whether a node promised a higher ballot.
    preempted: bool,
}

/// Why a ring was not proposed. Nothing happened.
#[derive(Debug, Clone, PartialEq, Error)]
pub enum NotProposed {
    /// This node has no ring, or the ring does not name it.
    #[error("this node is not a member, and only members change the ring")]
    NoMember,
    /// This node may have forgotten votes.
    #[error("this node's disk was restored from a backup, so it cannot vote until it has rejoined")]
    Forgot,
    /// Two rings of one epoch were seen.
    #[error("two rings of epoch {} were seen; nothing is changed before an operator decides", .0.mine.epoch.min(.0.other.epoch))]
    Forked(Fork),
    /// The candidate cannot follow the ring in force.
    #[error("{0}")]
    NoRing(#[from] RingError),
    /// These nodes have not said lately that they are ready to join.
    #[error("{} new members have not said lately that they are ready to join", .0.len())]
    NotReady(Vec<NodeId>),
    /// Too few members of the new ring answer, so it could never decide another.
    #[error("too few members of the new ring answer, and without them it could never change again")]
    NoQuorum,
}

impl Register {
    /// Starts an attempt to make `candidate` the next ring, and drops any earlier attempt. `lately`
    /// says which nodes have answered recently under their current ID. Another ring may be chosen
    /// instead: see [`Output::Learnt`].
    pub fn propose(
        &mut self,
        candidate: Ring,
        lately: impl Fn(NodeId) -> bool,
        out: &mut Vec<Output>,
    ) -> Result<(), NotProposed> {
        let ring = self.kept.ring.clone().filter(|ring| ring.member_by_id(self.me).is_some());
        let (Some(ring), Some(after)) = (ring, self.mark) else {
            return Err(NotProposed::NoMember);
        };
        if self.kept.forgot {
            return Err(NotProposed::Forgot);
        }
        if let Some(fork) = self.fork {
            return Err(NotProposed::Forked(fork));
        }
        follows(&candidate, &ring)?;
        // Only the new ring's members can decide the ring after it. If too few of them exist, the
        // cluster could never change again.
        if holds(Rule::Ready) {
            let answers = |id| id == self.me || lately(id);
            let new =
                candidate.members.iter().filter(|member| ring.member_by_id(member.id).is_none());
            let silent: Vec<_> = new.map(|member| member.id).filter(|id| !answers(*id)).collect();
            if !silent.is_empty() {
                return Err(NotProposed::NotReady(silent));
            }
            if !quorum(&candidate, answers) {
                return Err(NotProposed::NoQuorum);
            }
        }
        // Start above every round seen, including this node's own promise, because acceptors refuse
        // lower ballots.
        let promised = self.kept.votes.promised.filter(|_| holds(Rule::BallotNonce));
        self.round = self.round.max(promised.map_or(0, |ballot| ballot.round)) + 1;
        // The process's random ID keeps the ballot unique even if a restart repeats the round.
        let ballot = Ballot { round: self.round, node: self.me, process_nonce: self.process_nonce };
        for member in &ring.members {
            out.push(Output::Tell(member.id, ControlMessage::Prepare { after, ballot }));
        }
        self.attempt = Some(Attempt {
            after,
            ballot,
            candidate: Box::new(candidate),
            promises: BTreeMap::new(),
            proposed: None,
            accepted: BTreeSet::new(),
            preempted: false,
        });
        Ok(())
    }

    pub(super) fn on_promise(
        &mut self,
        from: NodeId,
        after: RingId,
        ballot: Ballot,
        accepted: Option<Vote>,
        out: &mut Vec<Output>,
    ) {
        let (Some(ring), Some(attempt)) = (&self.kept.ring, &mut self.attempt) else { return };
        // A late promise must not make the same ballot propose a second ring.
        if (attempt.after, attempt.ballot) != (after, ballot) || attempt.proposed.is_some() {
            return;
        }
        attempt.promises.insert(from, accepted);
        if !quorum(ring, |id| attempt.promises.contains_key(&id)) {
            return;
        }
        // A ring that was already chosen was accepted by some node of this quorum, and is the
        // acceptance with the highest ballot. Proposing anything else could choose two rings.
        let votes = attempt.promises.values().flatten();
        let highest = votes.max_by_key(|vote| vote.ballot).filter(|_| holds(Rule::Adopt));
        let next = highest.map_or(&attempt.candidate, |vote| &vote.ring).clone();
        attempt.proposed = Some((next.clone(), next.hash()));
        for member in &ring.members {
            let vote = Vote { ballot, ring: next.clone() };
            out.push(Output::Tell(member.id, ControlMessage::Accept { after, vote }));
        }
    }

    pub(super) fn on_accepted(
        &mut self,
        from: NodeId,
        after: RingId,
        ballot: Ballot,
        hash: u64,
        out: &mut Vec<Output>,
    ) {
        let (Some(ring), Some(attempt)) = (&self.kept.ring, &mut self.attempt) else { return };
        if (attempt.after, attempt.ballot) != (after, ballot) {
            return;
        }
        let Some((next, proposed)) = &attempt.proposed else { return };
        if *proposed != hash {
            return;
        }
        attempt.accepted.insert(from);
        // The old ring decides. Quorums of two different candidates need not overlap.
        let electorate: &Ring = if holds(Rule::OldRing) { ring } else { next };
        if quorum(electorate, |id| attempt.accepted.contains(&id)) {
            let (next, before) = (next.clone(), ring.clone());
            self.chosen(*next, &before, out);
        }
    }

    /// Learns the chosen ring, and sends it to the members of both rings, so that removed members
    /// hear of it, too.
    fn chosen(&mut self, next: Ring, before: &Ring, out: &mut Vec<Output>) {
        let epoch = next.epoch;
        let now = next.members.iter().map(|member| member.id);
        let told: BTreeSet<NodeId> =
            before.members.iter().map(|member| member.id).chain(now).collect();
        self.learn(next.clone(), out);
        self.spreading = Some(epoch);
        for id in told.into_iter().filter(|id| *id != self.me) {
            out.push(Output::Tell(id, ControlMessage::Ring(Box::new(next.clone()))));
        }
    }

    pub(super) fn on_refused(
        &mut self,
        from: NodeId,
        after: RingId,
        ballot: Ballot,
        promised: Ballot,
        out: &mut Vec<Output>,
    ) {
        // The next attempt must exceed this ballot. The current one continues, because the other
        // acceptors may still form a quorum.
        self.round = self.round.max(promised.round);
        if let Some(attempt) = &mut self.attempt
            && (attempt.after, attempt.ballot) == (after, ballot)
            && attempt.proposed.is_none()
            && !attempt.preempted
        {
            attempt.preempted = true;
            let sentence = format!(
                "another attempt to decide the ring after {} takes precedence, says {from:?}",
                shown(after)
            );
            out.push(Output::Say(log::Level::Debug, sentence));
        }
    }
}
