//! The Paxos acceptor: promises and acceptances for the next ring.
//!
//! Invariants: a node votes only on the ring after the one that it has, and only if it remembers
//! all its earlier votes. It breaks no promise. A vote is fsynced before it is sent. `proposer`
//! counts the votes.

use std::cmp::Ordering;

use ringdove_protocol::ring::NodeId;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::control::{Ballot, ControlMessage, RingId, Vote};

use super::{Output, Register, follows, shown};

impl Register {
    /// Whether this node votes in the Paxos instance that follows the ring `after`. If not,
    /// whichever of the two nodes is behind is helped to catch up.
    fn may_vote_after(&mut self, from: NodeId, after: RingId, out: &mut Vec<Output>) -> bool {
        let Some(mine) = self.mark.filter(|mine| mine.cluster == after.cluster) else {
            return false;
        };
        match (after.lineage, after.epoch).cmp(&(mine.lineage, mine.epoch)) {
            // The same epoch with another hash is a fork. A vote would extend one of its branches.
            Ordering::Equal if after.hash != mine.hash => {
                self.alarm(from, after, out);
                false
            }
            // A node that may have forgotten a promise could break it.
            Ordering::Equal => self.fork.is_none() && !self.kept.forgot,
            Ordering::Less if self.contradicts(after) => {
                self.alarm(from, after, out);
                false
            }
            // That instance is closed and its votes were discarded. Voting again could choose a
            // second ring, so answer with the result.
            Ordering::Less if holds(Rule::Closed) || after.lineage < mine.lineage => {
                self.show_ring(from, out);
                false
            }
            Ordering::Less => true,
            Ordering::Greater => {
                // This node is behind. It can vote only once it has the proposer's ring.
                self.pull(from, out);
                false
            }
        }
    }

    /// Refuses a ballot that is lower than one already promised, and returns whether it did. The
    /// refusal names the promised ballot, so that the proposer can exceed it.
    fn refuse_if_promised_higher(
        &self,
        from: NodeId,
        after: RingId,
        ballot: Ballot,
        out: &mut Vec<Output>,
    ) -> bool {
        match self.kept.votes.promised {
            Some(promised) if ballot < promised => {
                let refused = ControlMessage::Refused { after, ballot, promised };
                out.push(Output::Tell(from, refused));
                true
            }
            Some(_) | None => false,
        }
    }

    /// Phase 1: promises to accept no lower ballot.
    pub(super) fn on_prepare(
        &mut self,
        from: NodeId,
        after: RingId,
        ballot: Ballot,
        out: &mut Vec<Output>,
    ) {
        if !self.may_vote_after(from, after, out)
            || self.refuse_if_promised_higher(from, after, ballot, out)
        {
            return;
        }
        self.kept.votes.promised = Some(ballot);
        self.version += 1;
        // An earlier acceptance may already be chosen, so the proposer must learn of it.
        let accepted = self.kept.votes.accepted.clone();
        self.send_vote(
            Output::Tell(from, ControlMessage::Promise { after, ballot, accepted }),
            out,
        );
    }

    /// Phase 2: accepts a proposed ring, unless a higher ballot was promised.
    pub(super) fn on_accept(
        &mut self,
        from: NodeId,
        after: RingId,
        vote: Vote,
        out: &mut Vec<Output>,
    ) {
        let ballot = vote.ballot;
        if !self.may_vote_after(from, after, out)
            || self.refuse_if_promised_higher(from, after, ballot, out)
        {
            return;
        }
        let mine = self.kept.ring.as_ref().expect("a node that votes has a ring");
        // A chosen ring cannot be undone, so each acceptor checks it and does not trust the
        // proposer.
        if let Err(error) = follows(&vote.ring, mine) {
            let next = shown(RingId::of(&vote.ring));
            let sentence =
                format!("{from} proposes a ring {next} that cannot be the next: {error}");
            out.push(Output::Say(log::Level::Error, sentence));
            return;
        }
        let ring = vote.ring.hash();
        // Accepting a ballot also promises it, because this node may have missed its phase 1.
        (self.kept.votes.promised, self.kept.votes.accepted) = (Some(ballot), Some(vote));
        self.version += 1;
        self.send_vote(Output::Tell(from, ControlMessage::Accepted { after, ballot, ring }), out);
    }

    /// Sends a vote once it is fsynced. A vote that a crash could erase might be contradicted after
    /// the restart.
    fn send_vote(&mut self, told: Output, out: &mut Vec<Output>) {
        if holds(Rule::SyncVotes) {
            self.after_fsync(told);
        } else {
            out.push(told);
        }
    }
}
