//! Cluster bootstrap: nodes that were started with the same seed list found a cluster by unanimous
//! vote.
//!
//! Every node sends rounds of hellos to every listed address, to learn which node is there and how
//! far it has got. Once a node has a fresh answer from *every* listed address, all with the same
//! seed list, it votes for that set of founders. It saves its vote before it announces it. A node
//! considers the cluster founded once it knows that all founders have voted as it did, or once one
//! of them says that the cluster is founded.
//!
//! Invariants: a node ID votes only once. A vote counts only if the voter confirmed it in answer to
//! a hello sent within [`ANSWER_VALIDITY`], so a voter can withdraw its vote by no longer
//! confirming it. No timeout ever founds a cluster.
//!
//! **Withdrawing a vote.** A node may have voted for a cluster that can no longer be founded,
//! because another founder lost its disk (and so has a new ID) or was restarted with another name.
//! When all listed addresses answer, none of them is in a cluster, and they differ from the
//! founders voted for, the voter stops confirming its vote. After [`WITHDRAWAL_TIME`] no node can
//! count that vote any more. If all still say that they are in no cluster, the voter takes a new
//! ID, which has not voted. Its old ID is never used again, so no ring ever contains it.
//!
//! `Control` saves the state, and [`Proposal`] builds the ring.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::ChaCha8Rng;

use super::event::{Effect, Now};
use super::local_node::LocalNode;
use super::obstacles::{objection, other_table, several, shared_address, shown};
use super::proposal::{Proposal, seeds_hash};
use super::state::ControlState;
use crate::ring::{ClusterId, NodeId, Ring};
use crate::rules::{Rule, holds};
use crate::wire::datagram::{Datagram, FounderInfo, FoundingStage, Hello};

/// How often all seeds are asked, with jitter of a quarter.
const ROUND_INTERVAL: Duration = Duration::from_millis(400);
/// How long an answer counts, measured from when its question was sent.
const ANSWER_VALIDITY: Duration = Duration::from_secs(3);
/// How long a node withholds its vote before it takes a new ID. It is longer than
/// [`ANSWER_VALIDITY`], with a margin for clocks that run at different speeds.
const WITHDRAWAL_TIME: Duration = Duration::from_secs(4);
/// How many rounds are remembered. That many rounds take longer than [`ANSWER_VALIDITY`].
const MAX_ROUNDS: usize = 32;
/// How many addresses of leaders are tried.
const MAX_LEADERS: usize = 8;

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

/// What a listed address answered, and when it was asked.
#[derive(Debug)]
struct Answer {
    hello: Hello,
    asked: Now,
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
    round: u64,
    rounds: VecDeque<(u64, Now)>,
    next_round: Now,
    answers: BTreeMap<SocketAddr, Answer>,
    /// Whether a co-founder has said that the cluster is founded.
    cofounder_has_ring: bool,
    /// Why this node will not found the cluster although all have voted, and when that was last
    /// seen.
    refusal: Option<(Now, String)>,
    doubting_since: Option<Now>,
    /// The addresses that members of the existing cluster last named as their leader, which admits
    /// new nodes.
    leaders: VecDeque<SocketAddr>,
}

impl Founding {
    pub(super) fn new(state: &ControlState, now: Now) -> Self {
        Founding {
            pending: Pending::Nothing,
            ballot: state.vote.as_ref().map(VoteHashes::of),
            round: 0,
            rounds: VecDeque::new(),
            next_round: now,
            answers: BTreeMap::new(),
            cofounder_has_ring: false,
            refusal: None,
            doubting_since: None,
            leaders: VecDeque::new(),
        }
    }

    /// Announces this node's vote at once, now that it is on the disk.
    pub(super) fn voted(&mut self, state: &ControlState, now: Now) {
        assert_eq!(self.pending, Pending::Vote, "only a vote that was given is written down");
        self.pending = Pending::Nothing;
        self.ballot = state.vote.as_ref().map(VoteHashes::of);
        self.next_round = now;
    }

    /// Says at once that this node is ready to join, now that its cluster is on the disk.
    pub(super) fn bound(&mut self, now: Now) {
        (self.pending, self.next_round) = (Pending::Nothing, now);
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
        self.stage(me).map(|_| self.next_round)
    }

    /// The addresses to send hellos to: the seeds, the co-founders once this node has voted, and
    /// known members once it is ready to join.
    fn targets(&self, me: &LocalNode) -> BTreeSet<SocketAddr> {
        let mut addrs = me.seeds.addrs();
        // The votes of the co-founders are needed even if a seed's name now resolves to another
        // address.
        let founders = me.state.vote.iter().flat_map(|vote| vote.cards());
        addrs.extend(founders.map(|card| card.addr));
        // Only the leader admits nodes, and it need not be a seed.
        if me.state.bound.is_some() {
            addrs.extend(self.leaders.iter().chain(&me.state.contacts));
        }
        addrs.remove(&me.config.advertise);
        addrs
    }

    /// The addresses that have not answered recently.
    pub(super) fn silent(&self, me: &LocalNode) -> BTreeSet<SocketAddr> {
        let answers = |addr: &SocketAddr| {
            self.answers.get(addr).is_some_and(|answer| answer.asked >= validity_cutoff(me.now))
        };
        self.targets(me).into_iter().filter(|addr| !answers(addr)).collect()
    }

    /// Sends a round of hellos, if one is due.
    pub(super) fn send_hellos(
        &mut self,
        me: &LocalNode,
        rng: &mut ChaCha8Rng,
        effects: &mut Vec<Effect>,
    ) {
        let Some(stage) = self.stage(me) else { return };
        if me.now < self.next_round {
            return;
        }
        self.round += 1;
        self.rounds.push_back((self.round, me.now));
        // Answers to rounds that are dropped here would be too old to count anyway.
        if self.rounds.len() > MAX_ROUNDS {
            self.rounds.pop_front();
        }
        // Jitter keeps nodes that were started together from sending in lockstep.
        self.next_round = me.now + ROUND_INTERVAL.mul_f64(rng.random_range(0.75..1.25));
        for addr in self.targets(me) {
            let hello = me.hello(false, self.round, addr, stage, None);
            effects.push(Effect::Datagram(addr, Datagram::Hello(hello).encode()));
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
            let answer = me.hello(true, hello.round, hello.at, stage, None);
            effects.push(Effect::Datagram(from, Datagram::Hello(answer).encode()));
        }
        self.note_founded(me, &hello);
        // The leader may change, so keep the addresses that were named last.
        if let (FoundingStage::Founded { .. }, Some(leader)) = (hello.stage, hello.leader) {
            self.leaders.retain(|known| *known != leader);
            self.leaders.push_back(leader);
            if self.leaders.len() > MAX_LEADERS {
                self.leaders.pop_front();
            }
        }
        // If this node receives its own question, that counts as an answer: it shows that the
        // listed address is this node's.
        if hello.answer || me.is_me(&hello) {
            // An answer is as old as its question, because it may have been delayed for any time.
            // One that was overtaken must not replace a newer one.
            let asked = self.rounds.iter().find(|(round, _)| *round == hello.round);
            if let Some((_, asked)) = asked.copied()
                && self.targets(me).contains(&hello.at)
                && self.answers.get(&hello.at).is_none_or(|last| last.asked <= asked)
            {
                self.answers.insert(hello.at, Answer { hello, asked });
            }
        }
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
                    self.refusal = Some((me.now, other_table(&hello.card)));
                }
            }
            FoundingStage::Founded { .. }
            | FoundingStage::Gathering
            | FoundingStage::Voted { .. }
            | FoundingStage::Doubting
            | FoundingStage::Ready { .. } => {}
        }
    }

    /// The next step, given the answers so far.
    pub(super) fn decide(&mut self, me: &LocalNode) -> Decision {
        // Every step saves something, and the next one depends on it.
        if self.pending != Pending::Nothing {
            return Decision::Wait;
        }
        match (&me.state.vote, self.ballot) {
            (Some(vote), Some(ballot)) => self.decide_voted(me, vote, ballot),
            // A node that is ready to join may already be named by a ring, so it must not vote.
            (None, _) | (_, None) if me.state.bound.is_some() => Decision::Wait,
            // A seed is already in a cluster, so founding would make a second one.
            (None, _) | (_, None) if !self.clusters(me).is_empty() => self.join(me),
            (None, _) | (_, None) => match self.proposal_to_vote_for(me) {
                Ok(proposal) => Decision::Vote(proposal),
                Err(_) => Decision::Wait,
            },
        }
    }

    /// The clusters that listed nodes say they are in.
    fn clusters(&self, me: &LocalNode) -> BTreeSet<ClusterId> {
        let seeds = me.seeds.addrs();
        let listed = self
            .answers
            .iter()
            .filter(|(at, answer)| seeds.contains(at) && answer.asked >= validity_cutoff(me.now));
        let cluster = |(_, answer): (&SocketAddr, &Answer)| match answer.hello.stage {
            FoundingStage::Founded { cluster, .. } => Some(cluster),
            FoundingStage::Gathering
            | FoundingStage::Voted { .. }
            | FoundingStage::Doubting
            | FoundingStage::Ready { .. } => None,
        };
        listed.filter_map(cluster).collect()
    }

    /// Whether a member of this cluster answered lately.
    pub(super) fn hears_member(&self, me: &LocalNode, cluster: ClusterId) -> bool {
        let fresh = self.answers.values().filter(|answer| answer.asked >= validity_cutoff(me.now));
        let is_member = |stage| matches!(stage, FoundingStage::Founded { cluster: theirs, .. } if theirs == cluster);
        fresh.map(|answer| answer.hello.stage).any(is_member)
    }

    /// Decides to join the cluster that the seeds founded without this node, unless they are in
    /// several.
    fn join(&self, me: &LocalNode) -> Decision {
        match self.clusters(me).into_iter().collect::<Vec<_>>().as_slice() {
            [cluster] => Decision::Join(*cluster),
            _ => Decision::Wait,
        }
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
            && let Ok(Gathered { proposal, .. }) = self.gather(me, validity_cutoff(me.now))
            && proposal != *vote
        {
            return Decision::Vote(proposal);
        }
        // Only fresh answers start a withdrawal.
        let changed =
            |since| self.gather(me, since).is_ok_and(|gathered| gathered.proposal != *vote);
        if !changed(validity_cutoff(me.now)) {
            // The founders no longer look different, so confirm the vote again at once.
            if self.doubting_since.take().is_some() {
                self.next_round = me.now;
            }
            return Decision::Wait;
        }
        match self.doubting_since {
            None => {
                self.doubting_since = Some(me.now);
                Decision::Wait
            }
            // Answers to questions sent after the withdrawal time prove that no node founded the
            // cluster with this vote, and none can any more.
            Some(since)
                if me.now >= since + WITHDRAWAL_TIME && changed(since + WITHDRAWAL_TIME) =>
            {
                Decision::TakeNewId
            }
            Some(_) => Decision::Wait,
        }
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
                || self.answers.values().any(|answer| {
                    answer.asked >= validity_cutoff(me.now)
                        && answer.hello.card.id == id
                        && answer.hello.stage == FoundingStage::Voted { proposal, ring }
                })
        };
        vote.cards().iter().filter(|card| !given(card.id)).collect()
    }

    /// The message about a founder that has voted for the same founders but makes a different ring,
    /// if there is one.
    fn dissent(&self, me: &LocalNode) -> Option<String> {
        let ballot = self.ballot?;
        self.answers.values().find_map(|answer| match answer.hello.stage {
            FoundingStage::Voted { proposal, ring } if answer.asked >= validity_cutoff(me.now) => {
                let other = proposal == ballot.proposal && ring != ballot.ring;
                other.then(|| other_table(&answer.hello.card))
            }
            FoundingStage::Voted { .. }
            | FoundingStage::Gathering
            | FoundingStage::Doubting
            | FoundingStage::Ready { .. }
            | FoundingStage::Founded { .. } => None,
        })
    }

    /// The proposal to vote for, or the obstacles, in sentences.
    fn proposal_to_vote_for(&self, me: &LocalNode) -> Result<Proposal, Vec<String>> {
        let gathered = self.gather(me, validity_cutoff(me.now))?;
        let mut obstacles = Vec::new();
        let ballot = VoteHashes::of(&gathered.proposal);
        for hello in gathered.others {
            let who = shown(&hello.card);
            match hello.stage {
                FoundingStage::Gathering => {}
                FoundingStage::Voted { proposal, ring } if proposal == ballot.proposal => {
                    if ring != ballot.ring {
                        obstacles.push(other_table(&hello.card));
                    }
                }
                // That node never votes again under its ID, so a vote for this proposal could not
                // win and would be wasted.
                FoundingStage::Voted { .. } => {
                    obstacles.push(format!("{who} has already voted for other founders"));
                }
                FoundingStage::Doubting => {
                    obstacles.push(format!("{who} is about to take a new node ID"))
                }
                FoundingStage::Founded { .. } | FoundingStage::Ready { .. } => {
                    unreachable!("gathering refuses nodes that are in a cluster, or about to be")
                }
            }
        }
        if obstacles.is_empty() { Ok(gathered.proposal) } else { Err(obstacles) }
    }

    /// Builds the proposal from all seeds' answers to questions sent at `since` or later. If that
    /// is not possible, returns the obstacles as sentences.
    fn gather<'s>(&'s self, me: &LocalNode, since: Now) -> Result<Gathered<'s>, Vec<String>> {
        let mine = me.card();
        let mut obstacles = Vec::new();
        let mut silent = Vec::new();
        let mut listed: BTreeMap<NodeId, (&String, Option<&Hello>)> = BTreeMap::new();
        // The vote names the old seed list and cannot be changed, so this node must not gather
        // another set of founders.
        if mine.seeds != seeds_hash(&me.config.seeds) {
            obstacles.push(
                "this node has voted to found a cluster with another seed list; start it with that list, \
                 or with an empty data directory"
                    .to_owned(),
            );
        }
        for (seed, lookup) in me.seeds.iter() {
            let there = self.at_seed(me, &lookup.addrs, since);
            let (id, hello) = match there.as_slice() {
                _ if lookup.ambiguous() => {
                    obstacles.push(several(seed));
                    continue;
                }
                [] if lookup.failed => {
                    silent.push(format!("{seed} (the name is not found)"));
                    continue;
                }
                [] if lookup.addrs.iter().any(|addr| me.locked_out.contains(addr)) => {
                    silent.push(format!("{seed} (it does not have the same secret)"));
                    continue;
                }
                [] => {
                    silent.push(format!("{seed} (no answer yet)"));
                    continue;
                }
                [one] => *one,
                [_, _, ..] => {
                    obstacles.push(several(seed));
                    continue;
                }
            };
            if let Some(hello) = hello {
                obstacles.extend(objection(&mine, seed, hello));
            }
            // A node that answers for two seeds would count twice, and stand in for a founder that
            // was never asked.
            if let Some((other, _)) = listed.insert(id, (seed, hello)) {
                obstacles.push(format!(
                    "{other} and {seed} are one node, or use copies of one data directory; list each node once"
                ));
            }
        }
        if !silent.is_empty() {
            obstacles.insert(0, format!("waiting for {}", silent.join(", ")));
        } else if obstacles.is_empty() && !listed.contains_key(&me.state.id) {
            obstacles.push(
                "this node is not in its seed list; it will join the cluster that the listed nodes found"
                    .to_owned(),
            );
        }
        let others: Vec<&Hello> = listed.values().filter_map(|(_, hello)| *hello).collect();
        // The ring would have two members at one address, and only one of them could be reached.
        obstacles.extend(shared_address(&mine, &others));
        if !obstacles.is_empty() {
            return Err(obstacles);
        }
        let cards = others.iter().map(|hello| hello.card.clone()).chain([mine]).collect();
        // The cluster starts with the newest protocol that every founder offers.
        let offers = others.iter().map(|hello| hello.protocols.offers);
        let protocol = offers.fold(me.protocols().offers, u16::min);
        Ok(Gathered { proposal: Proposal::new(cards, protocol), others })
    }

    /// The distinct nodes that answer at the addresses of one seed. This node itself has no hello.
    fn at_seed(
        &self,
        me: &LocalNode,
        addrs: &[SocketAddr],
        since: Now,
    ) -> Vec<(NodeId, Option<&Hello>)> {
        let mut there: Vec<(NodeId, Option<&Hello>)> = Vec::new();
        for addr in addrs {
            let one = if *addr == me.config.advertise {
                Some((me.state.id, None))
            } else {
                self.answers.get(addr).filter(|answer| answer.asked >= since).map(|answer| {
                    let hello = &answer.hello;
                    (hello.card.id, (!me.is_me(hello)).then_some(hello))
                })
            };
            there.extend(one.filter(|one| there.iter().all(|(id, _)| *id != one.0)));
        }
        there
    }

    /// What this node waits for, as a sentence.
    pub(super) fn waiting(&self, me: &LocalNode) -> String {
        if let Some((_, refusal)) =
            self.refusal.as_ref().filter(|(at, _)| *at >= validity_cutoff(me.now))
        {
            return refusal.clone();
        }
        if let Some(dissent) = self.dissent(me) {
            return dissent;
        }
        match self.pending {
            Pending::Vote => return "waiting for the disk to save this node's vote".to_owned(),
            Pending::NewId => return "waiting for the disk to save this node's new ID".to_owned(),
            Pending::Ring => return "waiting for the disk to save the first ring".to_owned(),
            Pending::Bound => {
                return "waiting for the disk to save that this node joins".to_owned();
            }
            Pending::Nothing => {}
        }
        if let Some(cluster) = me.state.bound {
            return format!(
                "this node is ready to join cluster {cluster}; waiting for a majority of the members to admit \
                 it"
            );
        }
        let gathered = self.gather(me, validity_cutoff(me.now));
        match (&me.state.vote, self.ballot, gathered) {
            (Some(_), Some(_), _) if self.doubting_since.is_some() => {
                "the founder set changed after this node voted; it will take a new node ID and vote again"
                    .to_owned()
            }
            (Some(vote), Some(ballot), Ok(_)) => {
                let missing = self.votes_missing(me, vote, ballot);
                let names: Vec<_> = missing.into_iter().map(shown).collect();
                format!("this node has voted; waiting for the vote of {}", names.join(", "))
            }
            (_, _, Err(obstacles)) => obstacles.join("; "),
            (_, _, Ok(_)) => match self.proposal_to_vote_for(me) {
                Ok(_) => "all listed nodes have answered; about to vote".to_owned(),
                Err(obstacles) => obstacles.join("; "),
            },
        }
    }

    /// The nodes that answer at listed addresses, except this one.
    pub(super) fn present(&self, now: Now) -> BTreeMap<NodeId, &FounderInfo> {
        let answers = self.answers.values().filter(|answer| answer.asked >= validity_cutoff(now));
        answers.map(|answer| (answer.hello.card.id, &answer.hello.card)).collect()
    }
}

/// The proposal made of all listed nodes, and the hellos of the others.
struct Gathered<'s> {
    proposal: Proposal,
    others: Vec<&'s Hello>,
}

/// The send time of the oldest question whose answer still counts.
fn validity_cutoff(now: Now) -> Now {
    now.saturating_sub(ANSWER_VALIDITY)
}
