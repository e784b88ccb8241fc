//! How nodes that were started with one seed list become one cluster: by unanimous vote, and in no other way.
//!
//! Every node asks every listed address, in rounds, which node is there and what stage it is at. Once a node has a
//! fresh card from *every* listed address, all with the same list, it votes for these cards, saves its vote, and only
//! then announces it. A node takes the cluster as founded once it knows that all have voted as it did, or hears from
//! one of them that it is founded.
//!
//! Invariants. A node ID votes once, ever. A vote counts only if the voter confirmed it in answer to a question of the
//! last [`FRESH`], so a voter can withdraw it by no longer confirming it. Nothing happens merely because time has
//! passed.
//!
//! **Giving way.** A node may have voted for a cluster that can no longer be founded: another founder lost its disk
//! (and so has a new ID) or was restarted with another name. When all listed addresses answer, none of them is founded,
//! and their cards differ from those voted for, the voter *doubts*: it stops confirming its vote. After [`QUIET`], when
//! no node can count its vote any more and all still say that they are not founded, it takes a new ID, which has not
//! voted. Its old ID is never used again, so no ring ever has it.
//!
//! Not here: what is saved and when (`Control`), and what the ring looks like ([`Proposal`]).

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
/// How long after the question its answer counts.
const ANSWER_VALIDITY: Duration = Duration::from_secs(3);
/// How long a doubting node withholds its vote before it takes a new ID. Longer than [`FRESH`], with a margin for
/// clocks that run at different speeds.
const WITHDRAWAL_TIME: Duration = Duration::from_secs(4);
/// How many rounds of questions are remembered: those of more than [`FRESH`].
const MAX_ROUNDS: usize = 32;
/// How many addresses of leaders are tried.
const MAX_LEADERS: usize = 8;

/// What is being saved. Until it is, the node goes on as before; with a new ID it is silent.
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
    /// That it is ready to join a cluster.
    Bound,
}

/// What a node should do now.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// Wait.
    Wait,
    /// Vote for this.
    Vote(Proposal),
    /// Take a new ID: the cluster that it voted for cannot be founded.
    TakeNewId,
    /// All have voted as this node did.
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

/// The vote of this node, hashed once.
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
    /// A co-founder says that the cluster is founded.
    cofounder_has_ring: bool,
    /// Why this node will not found, though all have voted, and when that was heard last.
    refusal: Option<(Now, String)>,
    doubting_since: Option<Now>,
    /// Where the existing cluster admits new nodes, as its members say: the last addresses named.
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

    /// The vote is on the disk, so it is announced at once.
    pub(super) fn voted(&mut self, state: &ControlState, now: Now) {
        assert_eq!(self.pending, Pending::Vote, "only a vote that was given is written down");
        self.pending = Pending::Nothing;
        self.ballot = state.vote.as_ref().map(VoteHashes::of);
        self.next_round = now;
    }

    /// The stage of this node; `None` while it must be silent. Once it knows all votes it says that it is founded,
    /// before the ring is on the disk, so that no node that hears it has to give way.
    fn stage(&self, me: &LocalNode) -> Option<FoundingStage> {
        if self.pending == Pending::NewId {
            return None;
        }
        let former = me.state.former.as_ref().filter(|_| me.state.ring.is_none());
        if former.is_some_and(|it| !it.offered || self.pending == Pending::Bound) {
            // It will replace its predecessor, or is about to say that it is ready; it founds no new cluster.
            return Some(FoundingStage::Doubting);
        }
        let Some(VoteHashes { proposal, ring }) = self.ballot else {
            let bound = me.state.bound.filter(|_| self.pending != Pending::Bound);
            return Some(
                bound.map_or(FoundingStage::Gathering, |cluster| FoundingStage::Ready { cluster }),
            );
        };
        match (self.pending, &me.state.ring) {
            (Pending::NewId, _) => None,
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

    /// When [`Founding::ask`] is due; never while the node is silent.
    pub(super) fn next_deadline(&self, me: &LocalNode) -> Option<Now> {
        self.stage(me).map(|_| self.next_round)
    }

    /// Every address worth asking: those of the seeds, and of its co-founders once it has voted.
    fn targets(&self, me: &LocalNode) -> BTreeSet<SocketAddr> {
        let mut addrs = me.seeds.addrs();
        let founders = me.state.vote.iter().flat_map(|vote| vote.cards());
        addrs.extend(founders.map(|card| card.addr));
        if me.state.bound.is_some() {
            addrs.extend(self.leaders.iter().chain(&me.state.contacts));
        }
        addrs.remove(&me.config.advertise);
        addrs
    }

    /// Those that have not answered lately.
    pub(super) fn silent(&self, me: &LocalNode) -> BTreeSet<SocketAddr> {
        let answers = |addr: &SocketAddr| {
            self.answers.get(addr).is_some_and(|answer| answer.asked >= validity_cutoff(me.now))
        };
        self.targets(me).into_iter().filter(|addr| !answers(addr)).collect()
    }

    /// Asks all of them, when that is due.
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
        if self.rounds.len() > MAX_ROUNDS {
            self.rounds.pop_front();
        }
        self.next_round = me.now + ROUND_INTERVAL.mul_f64(rng.random_range(0.75..1.25));
        for addr in self.targets(me) {
            let hello = me.hello(false, self.round, addr, stage, None);
            effects.push(Effect::Datagram(addr, Datagram::Hello(hello).encode()));
        }
    }

    /// A node introduces itself: answers if it asked, and remembers its answer if this node asked.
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
        if let (FoundingStage::Founded { .. }, Some(leader)) = (hello.stage, hello.leader) {
            self.leaders.retain(|known| *known != leader);
            self.leaders.push_back(leader);
            if self.leaders.len() > MAX_LEADERS {
                self.leaders.pop_front();
            }
        }
        // A question of this node's own that came back is an answer, too: the address is its own.
        if hello.answer || me.is_me(&hello) {
            let asked = self.rounds.iter().find(|(round, _)| *round == hello.round);
            if let Some((_, asked)) = asked.copied()
                && self.targets(me).contains(&hello.at)
                && self.answers.get(&hello.at).is_none_or(|last| last.asked <= asked)
            {
                self.answers.insert(hello.at, Answer { hello, asked });
            }
        }
    }

    /// One co-founder that is founded is enough, however old its word is: it never becomes untrue.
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

    /// The next step, after all that was heard.
    pub(super) fn decide(&mut self, me: &LocalNode) -> Decision {
        if self.pending != Pending::Nothing {
            return Decision::Wait;
        }
        match (&me.state.vote, self.ballot) {
            (Some(vote), Some(ballot)) => self.decide_voted(me, vote, ballot),
            (None, _) | (_, None) if me.state.bound.is_some() => Decision::Wait,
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

    /// Listed nodes are in a cluster that was founded without this node: joins it, if there is only one.
    fn join(&self, me: &LocalNode) -> Decision {
        match self.clusters(me).into_iter().collect::<Vec<_>>().as_slice() {
            [cluster] => Decision::Join(*cluster),
            _ => Decision::Wait,
        }
    }

    fn decide_voted(&mut self, me: &LocalNode, vote: &Proposal, ballot: VoteHashes) -> Decision {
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
        // Answers must be fresh; those that decide on giving way must be from after the quiet time.
        let changed =
            |since| self.gather(me, since).is_ok_and(|gathered| gathered.proposal != *vote);
        if !changed(validity_cutoff(me.now)) {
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
            Some(since)
                if me.now >= since + WITHDRAWAL_TIME && changed(since + WITHDRAWAL_TIME) =>
            {
                Decision::TakeNewId
            }
            Some(_) => Decision::Wait,
        }
    }

    /// The founders that have not confirmed this vote. A vote for the same cards that makes another ring of them does
    /// not count: two versions that disagree must not found a cluster.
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

    /// A founder that has voted for the same cards and makes another ring of them.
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

    /// The cards of all listed addresses, from answers to questions asked at `since` or later; or the obstacles, in
    /// sentences.
    fn gather<'s>(&'s self, me: &LocalNode, since: Now) -> Result<Gathered<'s>, Vec<String>> {
        let mine = me.card();
        let mut obstacles = Vec::new();
        let mut silent = Vec::new();
        let mut seats: BTreeMap<NodeId, (&String, Option<&Hello>)> = BTreeMap::new();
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
            if let Some((other, _)) = seats.insert(id, (seed, hello)) {
                obstacles.push(format!(
                    "{other} and {seed} are one node, or use copies of one data directory; list each node once"
                ));
            }
        }
        if !silent.is_empty() {
            obstacles.insert(0, format!("waiting for {}", silent.join(", ")));
        } else if obstacles.is_empty() && !seats.contains_key(&me.state.id) {
            obstacles.push(
                "this node is not in its seed list; it will join the cluster that the listed nodes found"
                    .to_owned(),
            );
        }
        let others: Vec<&Hello> = seats.values().filter_map(|(_, hello)| *hello).collect();
        obstacles.extend(shared_address(&mine, &others));
        if !obstacles.is_empty() {
            return Err(obstacles);
        }
        let cards = others.iter().map(|hello| hello.card.clone()).chain([mine]).collect();
        let offers = others.iter().map(|hello| hello.protocols.offers);
        let protocol = offers.fold(me.protocols().offers, u16::min);
        Ok(Gathered { proposal: Proposal::new(cards, protocol), others })
    }

    /// The nodes that listen at these addresses of one seed, each once; this node itself without a hello.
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

/// The cards of all listed nodes.
struct Gathered<'s> {
    proposal: Proposal,
    others: Vec<&'s Hello>,
}

/// The oldest question whose answer still counts.
fn validity_cutoff(now: Now) -> Now {
    now.saturating_sub(ANSWER_VALIDITY)
}
