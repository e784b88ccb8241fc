//! Cluster bootstrap: a node without a ring joins the cluster behind its seeds, or founds one with
//! other nodes by unanimous vote.
//!
//! | module | job |
//! |---|---|
//! | `contacts` | the rounds of hellos, and which node answers at which address |
//! | `founders` | the cluster to join, or else the founders |
//! | `waiting` | what the node tells its operator meanwhile |
//!
//! Once the founders have been the same for [`LISTEN_TIME`], and they and this node have reached each
//! other at their advertised addresses, the node votes for them. It saves its vote before it
//! announces it. A node considers the cluster founded once it knows that all founders have voted as
//! it did, or once one of them says that the cluster is founded.
//!
//! Invariants: a node ID votes only once. A vote counts only if the voter confirmed it in answer to
//! a hello sent within [`ANSWER_VALIDITY`](contacts::ANSWER_VALIDITY), so a voter can withdraw its
//! vote by no longer confirming it. No timeout ever stands in for a founder.
//!
//! **Withdrawing a vote.** A node may have voted for a cluster that will never be founded, because
//! another founder lost its disk (and so has a new ID) or picked other founders. When the answers
//! show that, the voter stops confirming its vote. After [`WITHDRAWAL_TIME`] no node can count that
//! vote any more. If the answers then still prove that no node has founded the cluster, the voter
//! takes a new ID, which has not voted. Its old ID is never used again, so no ring ever contains it.
//!
//! `Control` saves the state, and [`Proposal`] builds the ring.

mod contacts;
mod founders;
mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use ringdove_protocol::ring::{ClusterId, NodeId, Ring};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::datagram::{FounderInfo, FoundingStage, Hello};

use super::event::{Effect, Now};
use super::local_node::LocalNode;
use super::state::ControlState;
use super::state::proposal::Proposal;
use contacts::{Contacts, validity_cutoff};
use founders::{Obstacle, Survey};
pub(super) use waiting::{Waiting, cluster_name};

/// How long a node listens before it votes. If it has lost its disk, the members of its cluster call
/// it twice in that time; under a secret the first call is lost. Nodes that start together also get
/// to see the same founders.
const LISTEN_TIME: Duration = Duration::from_millis(2500);
/// How long a node withholds its vote before it takes a new ID. It is longer than an answer counts,
/// with a margin for clocks that run at different speeds.
const WITHDRAWAL_TIME: Duration = Duration::from_secs(4);

/// What is being saved. Until it is on the disk the node behaves as before, except that it is
/// silent while it saves a new ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pending {
    /// Nothing.
    Nothing,
    /// The vote.
    Vote,
    /// The new ID.
    NewId,
    /// The ring.
    Ring,
    /// The cluster that this node is ready to join.
    Bound,
}

/// What a node should do now.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// Wait.
    Wait,
    /// Vote for this proposal.
    Vote(Proposal),
    /// Take a new ID, because the cluster that this node voted for cannot be founded.
    TakeNewId,
    /// Found the cluster: all founders have voted as this node did.
    Found,
    /// The cluster exists already, and this node has voted for no other: join it.
    Join(ClusterId),
}

/// The hashes of this node's vote and of the ring that it makes, computed once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct VoteHashes {
    proposal: u64,
    ring: u64,
}

impl VoteHashes {
    fn of(proposal: &Proposal) -> Self {
        VoteHashes { proposal: proposal.hash(), ring: proposal.ring().hash() }
    }
}

/// The founding of a cluster as seen by one node.
#[derive(Debug)]
pub(super) struct Founding {
    pub pending: Pending,
    ballot: Option<VoteHashes>,
    contacts: Contacts,
    /// The hash of the founders that this node would vote for, and since when they are the same.
    candidate: Option<(u64, Now)>,
    /// Whether a co-founder has said that the cluster is founded.
    cofounder_has_ring: bool,
    /// A co-founder that has founded the cluster with a different ring, and when that was last seen.
    dissenter: Option<(Now, FounderInfo)>,
    doubting_since: Option<Now>,
}

impl Founding {
    pub(super) fn new(state: &ControlState, now: Now) -> Self {
        let mut contacts = Contacts::default();
        contacts.next_round = now;
        Founding {
            pending: Pending::Nothing,
            ballot: state.vote.as_ref().map(VoteHashes::of),
            contacts,
            candidate: None,
            cofounder_has_ring: false,
            dissenter: None,
            doubting_since: None,
        }
    }

    /// Announces this node's vote at once, now that it is on the disk.
    pub(super) fn voted(&mut self, state: &ControlState, now: Now) {
        assert_eq!(self.pending, Pending::Vote, "only a vote that was given is written down");
        self.pending = Pending::Nothing;
        self.ballot = state.vote.as_ref().map(VoteHashes::of);
        self.contacts.next_round = now;
    }

    /// Says at once that this node is ready to join, now that its cluster is on the disk.
    pub(super) fn bound(&mut self, now: Now) {
        (self.pending, self.contacts.next_round) = (Pending::Nothing, now);
    }

    /// Notes that this node advertises another address from now on.
    pub(super) fn moved(&mut self) {
        self.contacts.moved();
    }

    /// The stage that this node announces; `None` while it must be silent.
    fn stage(&self, me: &LocalNode) -> Option<FoundingStage> {
        // The old ID is given up, and the new one may be used only once it is on the disk.
        if self.pending == Pending::NewId {
            return None;
        }
        let former = me.state.former.as_ref().filter(|_| me.state.ring.is_none());
        if former.is_some_and(|it| !it.offered || self.pending == Pending::Bound) {
            // A successor replaces its predecessor and founds no new cluster. It says that it is
            // ready only once that is on the disk.
            return Some(FoundingStage::Doubting);
        }
        let Some(VoteHashes { proposal, ring }) = self.ballot else {
            // Saying "ready" binds this node to the cluster, so that must survive a restart first.
            let bound = me.state.bound.filter(|_| self.pending != Pending::Bound);
            return Some(
                bound.map_or(FoundingStage::Gathering, |cluster| FoundingStage::Ready { cluster }),
            );
        };
        match (self.pending, &me.state.ring) {
            (Pending::NewId, _) => None,
            // All votes are known. Say so even before the ring is on the disk, so that no other
            // founder withdraws its vote.
            (Pending::Ring, Some(Ring { cluster, .. })) => {
                Some(FoundingStage::Founded { cluster: *cluster, proposal, ring })
            }
            (Pending::Nothing | Pending::Vote | Pending::Ring | Pending::Bound, _)
                if self.doubting_since.is_some() =>
            {
                Some(FoundingStage::Doubting)
            }
            (Pending::Nothing | Pending::Vote | Pending::Ring | Pending::Bound, _) => {
                Some(FoundingStage::Voted { proposal, ring })
            }
        }
    }

    /// When the next round of hellos is due; `None` while the node is silent.
    pub(super) fn next_deadline(&self, me: &LocalNode) -> Option<Now> {
        self.stage(me).map(|_| self.contacts.next_round)
    }

    /// The addresses at which a new TCP connection may find a further node.
    pub(super) fn silent(&self, me: &LocalNode) -> BTreeSet<SocketAddr> {
        self.contacts.silent(me)
    }

    /// Whether other nodes answer, but none reaches this node at its advertised address.
    pub(super) fn is_unreached(&self, me: &LocalNode) -> bool {
        // Members try the address only once this node is ready to join, and a vote fixes it.
        let is_tried = me.state.bound.is_some() || self.survey(me).clusters().is_empty();
        let is_held = me.state.former.as_ref().is_some_and(|former| !former.offered);
        is_tried && !is_held && self.ballot.is_none() && self.contacts.is_unreached(me.now)
    }

    /// Sends a round of hellos, if one is due.
    pub(super) fn send_hellos(
        &mut self,
        me: &LocalNode,
        rng: &mut ChaCha8Rng,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(stage) = self.stage(me) {
            self.contacts.ask(me, stage, rng, effects);
        }
    }

    /// Handles a hello: answers a question, and records the answer to one of this node's questions.
    pub(super) fn on_hello(
        &mut self,
        me: &LocalNode,
        from: SocketAddr,
        hello: Hello,
        effects: &mut Vec<Effect>,
    ) {
        let Some(stage) = self.stage(me) else { return };
        if !hello.answer && !me.is_me(&hello) {
            let answer = me.hello(true, hello.round, hello.at, stage);
            let answer = Hello { is_reached: self.contacts.is_reached(), ..answer };
            effects.push(Effect::hello(from, answer));
        }
        self.note_founded(me, &hello);
        self.contacts.on_hello(me, from, hello);
    }

    /// Notes a heartbeat or gossip from a member of some cluster.
    pub(super) fn on_heartbeat(&mut self, from: SocketAddr, now: Now) {
        self.contacts.on_heartbeat(from, now);
    }

    /// Notes that a co-founder has founded the cluster. One such hello is enough, however old it
    /// is, because the fact never becomes untrue.
    fn note_founded(&mut self, me: &LocalNode, hello: &Hello) {
        let (Some(vote), Some(ballot)) = (&me.state.vote, self.ballot) else { return };
        match hello.stage {
            FoundingStage::Founded { proposal, ring, .. }
                if proposal == ballot.proposal && vote.card(hello.card.id).is_some() =>
            {
                if ring == ballot.ring {
                    self.cofounder_has_ring = true;
                } else {
                    self.dissenter = Some((me.now, hello.card.clone()));
                }
            }
            FoundingStage::Founded { .. }
            | FoundingStage::Gathering
            | FoundingStage::Voted { .. }
            | FoundingStage::Doubting
            | FoundingStage::Ready { .. } => {}
        }
    }

    fn survey<'a>(&'a self, me: &'a LocalNode) -> Survey<'a> {
        Survey::of(me, &self.contacts)
    }

    /// The next step, given the answers so far.
    pub(super) fn decide(&mut self, me: &LocalNode) -> Decision {
        // Every step saves something, and the next one depends on it.
        if self.pending != Pending::Nothing {
            return Decision::Wait;
        }
        // A decision looks at all answers, so with many nodes there is one for each round and not for each hello.
        if self.contacts.are_many() && me.now < self.contacts.next_round {
            return Decision::Wait;
        }
        if let (Some(vote), Some(ballot)) = (&me.state.vote, self.ballot) {
            return self.decide_voted(me, vote, ballot);
        }
        // A node that is ready to join may already be named by a ring, so it must not vote.
        if me.state.bound.is_some() {
            return Decision::Wait;
        }
        // A cluster exists, so founding would make a second one.
        if let Some(found) = self.survey(me).cluster_to_join() {
            return found.map_or(Decision::Wait, Decision::Join);
        }
        let Ok(proposal) = self.proposal_to_vote_for(me) else { return Decision::Wait };
        let hash = proposal.hash();
        let same = self.candidate.filter(|(before, _)| *before == hash);
        let (_, since) = *self.candidate.insert(same.unwrap_or((hash, me.now)));
        if me.now >= since + LISTEN_TIME || !holds(Rule::CallersFirst) {
            Decision::Vote(proposal)
        } else {
            Decision::Wait
        }
    }

    /// Whether a member of this cluster answered lately.
    pub(super) fn hears_member(&self, me: &LocalNode, cluster: ClusterId) -> bool {
        let is_member = |stage| matches!(stage, FoundingStage::Founded { cluster: theirs, .. } if theirs == cluster);
        self.survey(me).answers().map(|hello| hello.stage).any(is_member)
    }

    fn decide_voted(&mut self, me: &LocalNode, vote: &Proposal, ballot: VoteHashes) -> Decision {
        // A majority is not enough: a node with a wiped disk could vote again under a new ID, and
        // found a second cluster with the rest.
        let missing = self.votes_missing(me, vote, ballot).len();
        let majority = 2 * missing < vote.cards().len();
        if self.cofounder_has_ring || missing == 0 || (majority && !holds(Rule::Unanimous)) {
            return Decision::Found;
        }
        if !holds(Rule::VoteOnce)
            && let Ok(founders) = self.survey(me).founders()
            && founders.proposal != *vote
            && founders.proposal.card(me.state.id).is_some()
        {
            return Decision::Vote(founders.proposal);
        }
        // Only fresh answers start a withdrawal.
        if !self.is_void(me, vote, validity_cutoff(me.now)) {
            // The vote may win after all, so confirm it again at once.
            if self.doubting_since.take().is_some() {
                self.contacts.next_round = me.now;
            }
            return Decision::Wait;
        }
        // Answers to questions sent after the withdrawal time prove that no node founded the
        // cluster with this vote, and none can any more.
        let withdrawn = *self.doubting_since.get_or_insert(me.now) + WITHDRAWAL_TIME;
        if me.now >= withdrawn && self.is_void(me, vote, withdrawn) {
            Decision::TakeNewId
        } else {
            Decision::Wait
        }
    }

    /// Whether the answers to questions sent at `since` or later show that this node should no
    /// longer want the cluster of its vote, and that no node has founded it.
    fn is_void(&self, me: &LocalNode, vote: &Proposal, since: Now) -> bool {
        let survey = Survey { since, ..self.survey(me) };
        let has_changed = survey.founders().is_ok_and(|founders| founders.proposal != *vote);
        // A seed list names all founders, and each has just said that it is in no cluster. With
        // `--expect`, a founder that is missing now may have founded the cluster.
        if has_changed && (me.config.expect.is_none() || !holds(Rule::WithdrawUnfounded)) {
            return true;
        }
        let has_moved = me.card().addr != me.config.advertise;
        (has_changed || has_moved || !survey.clusters().is_empty()) && survey.shows_unfounded(vote)
    }

    /// The founders that have not confirmed this vote. A vote for the same founders that makes a
    /// different ring does not count, because two releases that disagree must not found a cluster.
    fn votes_missing<'v>(
        &self,
        me: &LocalNode,
        vote: &'v Proposal,
        ballot: VoteHashes,
    ) -> Vec<&'v FounderInfo> {
        let VoteHashes { proposal, ring } = ballot;
        let given = |id: NodeId| {
            id == me.state.id
                || self.survey(me).answers().any(|hello| {
                    hello.card.id == id && hello.stage == FoundingStage::Voted { proposal, ring }
                })
        };
        vote.cards().iter().filter(|card| !given(card.id)).collect()
    }

    /// A founder that has voted for the same founders but makes a different ring, if there is one.
    fn dissenter<'a>(&'a self, me: &'a LocalNode) -> Option<&'a FounderInfo> {
        let ballot = self.ballot?;
        let dissents = |hello: &&Hello| {
            matches!(hello.stage, FoundingStage::Voted { proposal, ring }
                if proposal == ballot.proposal && ring != ballot.ring)
        };
        let founded = self.dissenter.as_ref().filter(|(at, _)| *at >= validity_cutoff(me.now));
        let voted = || self.survey(me).answers().find(dissents).map(|hello| &hello.card);
        founded.map(|(_, card)| card).or_else(voted)
    }

    /// The proposal to vote for, or the obstacles.
    fn proposal_to_vote_for<'a>(
        &'a self,
        me: &'a LocalNode,
    ) -> Result<Proposal, Vec<Obstacle<'a>>> {
        let survey = self.survey(me);
        let mut obstacles = survey.vetoes();
        let founders = match survey.founders() {
            Ok(founders) => founders,
            Err(more) => return Err(more.into_iter().chain(obstacles).collect()),
        };
        if founders.proposal.card(me.state.id).is_none() {
            return Err(vec![Obstacle::NotPicked]);
        }
        let hash = founders.proposal.hash();
        let own_ring = std::cell::LazyCell::new(|| founders.proposal.ring().hash());
        for hello in founders.others {
            obstacles.extend(match hello.stage {
                FoundingStage::Gathering => survey.address_fault(hello),
                FoundingStage::Voted { proposal, ring } if proposal == hash => {
                    let differs = ring != *own_ring;
                    differs
                        .then_some(Obstacle::OtherRing(&hello.card))
                        .or(survey.address_fault(hello))
                }
                // That node never votes again under its ID, so a vote for this proposal could not
                // win and would be wasted.
                FoundingStage::Voted { .. } => Some(Obstacle::VotedOtherwise(hello)),
                FoundingStage::Doubting => Some(Obstacle::Doubting(hello)),
                FoundingStage::Founded { .. } | FoundingStage::Ready { .. } => {
                    unreachable!("no founder is in a cluster, or about to be")
                }
            });
        }
        if obstacles.is_empty() { Ok(founders.proposal) } else { Err(obstacles) }
    }

    /// What this node waits for.
    pub(super) fn waiting(&self, me: &LocalNode) -> Waiting {
        let saved = match self.pending {
            Pending::Vote => "this node's vote",
            Pending::NewId => "this node's new ID",
            Pending::Ring => "the first ring",
            Pending::Bound => "that this node joins",
            Pending::Nothing => return self.survey(me).waiting(&self.obstacles(me)),
        };
        Waiting::on(format!("waiting for the disk to save {saved}"))
    }

    fn obstacles<'a>(&'a self, me: &'a LocalNode) -> Vec<Obstacle<'a>> {
        let survey = self.survey(me);
        if let Some(card) = self.dissenter(me) {
            return vec![Obstacle::OtherRing(card)];
        }
        if let Some(cluster) = me.state.bound {
            return vec![self.refusal(me).unwrap_or(Obstacle::NotAdmitted(cluster))];
        }
        if let (Some(vote), Some(ballot)) = (&me.state.vote, self.ballot) {
            if self.doubting_since.is_some() {
                let step = "the founder set changed after this node voted; it will take a new node ID \
                            and start over";
                return vec![Obstacle::Step(step)];
            }
            let missing = Obstacle::VotesMissing(self.votes_missing(me, vote, ballot));
            // More nodes would not help a node that has voted.
            let others = survey.founders().err().into_iter().flatten();
            let others = others.filter(|it| !matches!(it, Obstacle::TooFew { .. }));
            return [missing].into_iter().chain(others).collect();
        }
        match survey.cluster_to_join() {
            Some(Ok(_)) => vec![Obstacle::Step("about to join")],
            Some(Err(obstacle)) => vec![obstacle],
            None => self.proposal_to_vote_for(me).err().unwrap_or_else(|| {
                vec![Obstacle::Step(
                    "all founders answer; listening for an existing cluster before the vote",
                )]
            }),
        }
    }

    /// Whether a member says that it does not admit this node.
    pub(super) fn is_refused(&self, me: &LocalNode) -> bool {
        self.refusal(me).is_some()
    }

    fn refusal<'a>(&'a self, me: &'a LocalNode) -> Option<Obstacle<'a>> {
        self.survey(me).answers().find_map(|hello| Some(Obstacle::Refused(hello, hello.refusal?)))
    }

    /// The other nodes that answer, without those of other cluster names.
    pub(super) fn present<'a>(&'a self, me: &'a LocalNode) -> BTreeMap<NodeId, &'a FounderInfo> {
        let answers = self.survey(me).answers().filter(|hello| me.has_cluster_name(hello));
        answers.map(|hello| (hello.card.id, &hello.card)).collect()
    }
}
