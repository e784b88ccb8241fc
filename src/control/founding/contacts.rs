//! The rounds of hellos by which a node without a ring learns which node is behind which address.
//!
//! The node asks every address of its seeds, its own address, and the addresses that other nodes
//! name. It also asks the members of any cluster that calls it, because it may have been one of them
//! before it lost its disk.
//!
//! Invariants: only an answer says which node is at an address, and it is as old as its question.
//! Every table is bounded. `founders` draws the conclusions.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use ringdove_protocol::ring::NodeId;
use ringdove_protocol::wire::datagram::{FoundingStage, Hello, SoughtMember};

use crate::event::{Effect, Now};
use crate::local_node::LocalNode;

/// How often all addresses are asked, with jitter of a quarter.
const ROUND_INTERVAL: Duration = Duration::from_millis(400);
/// With more addresses than this, the rounds are twice as far apart, because all ask all.
const FEW_ADDRESSES_MAX: usize = 16;

/// How long an answer counts, measured from when its question was sent.
pub(super) const ANSWER_VALIDITY: Duration = Duration::from_secs(3);
/// How long another node's call, or an address that it named, is remembered. The members of a large
/// cluster call only every five seconds.
const CALL_VALIDITY: Duration = Duration::from_secs(12);
/// How many rounds are remembered. That many rounds take longer than [`ANSWER_VALIDITY`].
const MAX_ROUNDS: usize = 32;
/// How many addresses of leaders are tried.
const MAX_LEADERS: usize = 8;
/// The most entries of a table that other nodes fill.
const MAX_ENTRIES: usize = 512;

/// Keys that expire [`CALL_VALIDITY`] after they were last noted.
#[derive(Debug)]
struct Recent<K>(BTreeMap<K, Now>);

impl<K> Default for Recent<K> {
    fn default() -> Self {
        Recent(BTreeMap::new())
    }
}

impl<K: Ord + Copy> Recent<K> {
    fn note(&mut self, key: K, now: Now) {
        if self.0.len() < MAX_ENTRIES || self.0.contains_key(&key) {
            self.0.insert(key, now);
        }
    }

    fn expire(&mut self, now: Now) {
        self.0.retain(|_, noted| now <= *noted + CALL_VALIDITY);
    }

    fn has(&self, key: K) -> bool {
        self.0.contains_key(&key)
    }

    fn keys(&self) -> impl Iterator<Item = K> {
        self.0.keys().copied()
    }
}

/// What an address answered, and when it was asked.
#[derive(Debug)]
struct Answer {
    hello: Hello,
    asked: Now,
}

/// The addresses that a node without a ring asks, and what came back.
#[derive(Debug, Default)]
pub(super) struct Contacts {
    round: u64,
    rounds: VecDeque<(u64, Now)>,
    pub next_round: Now,
    /// The addresses of the last round.
    asked: BTreeSet<SocketAddr>,
    answers: BTreeMap<SocketAddr, Answer>,
    /// Addresses that the nodes behind the seeds have named, and those of other founders that call.
    peers: Recent<SocketAddr>,
    /// The addresses from which members of some cluster have called.
    callers: Recent<SocketAddr>,
    /// The callers that sent heartbeats, so that their cluster has a member at this node's address.
    heartbeats: Recent<SocketAddr>,
    /// The nodes whose questions have arrived at this node's advertised address.
    reached_by: Recent<NodeId>,
    /// The positions of the seeds by which other nodes have reached this one.
    own_seeds: Recent<u16>,
    /// Since when each of the other nodes has been answering.
    answering_since: BTreeMap<NodeId, Now>,
    /// Since when other nodes answer, but none reaches this node at its advertised address.
    unreached_since: Option<Now>,
    /// The addresses that members of the existing cluster last named as their leader, which admits
    /// new nodes.
    leaders: VecDeque<SocketAddr>,
}

impl Contacts {
    /// The addresses to send hellos to.
    fn targets(&self, me: &LocalNode) -> BTreeSet<SocketAddr> {
        let mut addrs = me.seeds.addrs();
        // The answer at its own address shows whether another node has that address.
        addrs.insert(me.config.advertise);
        addrs.extend(self.peers.keys().chain(self.callers.keys()));
        // The votes of the co-founders are needed even if a seed's name now resolves to another
        // address.
        let founders = me.state.vote.iter().flat_map(|vote| vote.cards());
        addrs.extend(founders.map(|card| card.addr));
        // Only the leader admits nodes, and it need not be a seed.
        if me.state.bound.is_some() {
            addrs.extend(self.leaders.iter().chain(&me.state.contacts));
        }
        addrs
    }

    pub fn are_many(&self) -> bool {
        self.answers.len() > FEW_ADDRESSES_MAX
    }

    /// Sends a round of hellos, if one is due.
    pub fn ask(
        &mut self,
        me: &LocalNode,
        stage: FoundingStage,
        rng: &mut ChaCha8Rng,
        effects: &mut Vec<Effect>,
    ) {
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
        self.next_round = me.now
            + (ROUND_INTERVAL * (1 + u32::from(self.are_many())))
                .mul_f64(rng.random_range(0.75..1.25));
        self.expire(me);
        self.asked = self.targets(me);
        let others = self.others(me, validity_cutoff(me.now));
        let others =
            Vec::from_iter(others.filter(|it| self.is_related(me, it) && me.has_cluster_name(it)));
        let question = me.hello(false, self.round, me.config.advertise, stage);
        let question = Hello { is_reached: self.is_reached(), ..question };
        // A bound node would mistake the answer for news of the member that it is a copy of.
        let is_new = me.state.bound.is_none();
        let namesake = SoughtMember { id: me.state.id, name: me.config.name.clone() };
        for &at in &self.asked {
            // One peer at a time is enough: after a few rounds every node has heard of every other.
            let peer = me.config.expect.and_then(|_| others.choose(rng)).map(|it| it.card.addr);
            let seeks = is_new.then(|| namesake.clone());
            let hello = Hello { at, seed: me.seeds.position(at), peer, seeks, ..question.clone() };
            effects.push(Effect::hello(at, hello));
        }
    }

    fn expire(&mut self, me: &LocalNode) {
        self.peers.expire(me.now);
        self.callers.expire(me.now);
        self.heartbeats.expire(me.now);
        self.reached_by.expire(me.now);
        self.own_seeds.expire(me.now);
        self.answers.retain(|_, answer| answer.asked >= validity_cutoff(me.now));
        let since = |id| (id, self.answering_since.get(&id).copied().unwrap_or(me.now));
        self.answering_since = self.answers.values().map(|it| since(it.hello.card.id)).collect();
        let is_unreached = !self.is_reached()
            && self.others(me, validity_cutoff(me.now)).any(|hello| me.has_cluster_name(hello));
        self.unreached_since = is_unreached.then(|| self.unreached_since.unwrap_or(me.now));
    }

    /// Forgets what was learnt about this node's previous address.
    pub fn moved(&mut self) {
        self.reached_by = Recent::default();
        self.unreached_since = None;
    }

    /// Notes a heartbeat or gossip, which a member sends only to another member's address.
    pub fn on_heartbeat(&mut self, from: SocketAddr, now: Now) {
        self.callers.note(from, now);
        self.heartbeats.note(from, now);
    }

    /// Records what a question or an answer shows.
    pub fn on_hello(&mut self, me: &LocalNode, from: SocketAddr, hello: Hello) {
        // The leader may change, so keep the addresses that were named last.
        if let (FoundingStage::Founded { .. }, Some(leader)) = (hello.stage, hello.leader) {
            self.leaders.retain(|known| *known != leader);
            self.leaders.push_back(leader);
            if self.leaders.len() > MAX_LEADERS {
                self.leaders.pop_front();
            }
        }
        // If this node receives its own question, that counts as an answer: it shows that the
        // address leads to this node.
        if hello.answer || me.is_me(&hello) {
            self.on_answer(me, hello);
        } else {
            self.on_question(me, from, &hello);
        }
    }

    fn on_question(&mut self, me: &LocalNode, from: SocketAddr, hello: &Hello) {
        if hello.at == me.config.advertise && me.has_cluster_name(hello) {
            self.reached_by.note(hello.card.id, me.now);
        }
        if let Some(seed) = hello.seed.filter(|_| me.has_same_seeds(hello)) {
            self.own_seeds.note(seed, me.now);
        }
        if matches!(hello.stage, FoundingStage::Founded { .. }) {
            self.callers.note(from, me.now);
        } else if me.config.expect.is_some() && hello.expect.is_some() && me.has_cluster_name(hello)
        {
            // The caller's records may name this node although this node's records lack the caller.
            self.note_peers(me, hello);
        }
    }

    fn on_answer(&mut self, me: &LocalNode, hello: Hello) {
        // An answer is as old as its question, because it may have been delayed for any time. One
        // that was overtaken must not replace a newer one.
        let asked = self.rounds.iter().find(|(round, _)| *round == hello.round);
        let Some((_, asked)) = asked.copied() else { return };
        let is_overtaken = self.answers.get(&hello.at).is_some_and(|last| last.asked > asked);
        if is_overtaken || !self.asked.contains(&hello.at) {
            return;
        }
        // The advertised address is asked, too, to see that it works. But a member that the seeds no longer lead to must not keep itself in the table.
        let is_wanted = match hello.stage {
            FoundingStage::Founded { .. } => {
                me.seeds.position(hello.at).is_some() || me.is_missed(&hello)
            }
            _ => self.is_related(me, &hello),
        };
        if is_wanted && !me.is_me(&hello) && me.has_cluster_name(&hello) {
            self.note_peers(me, &hello);
        }
        self.answers.insert(hello.at, Answer { hello, asked });
    }

    fn note_peers(&mut self, me: &LocalNode, hello: &Hello) {
        for addr in [hello.card.addr].into_iter().chain(hello.peer) {
            self.peers.note(addr, me.now);
        }
    }

    /// Whether an answer is from a node that belongs with this one by their settings: the seeds lead
    /// to it, directly or through other nodes, or its cluster misses this node.
    pub fn is_related(&self, me: &LocalNode, answer: &Hello) -> bool {
        // A seed list names all founders, so there a peer's address only serves to try it.
        let is_peer =
            me.config.expect.is_some() && answer.expect.is_some() && self.peers.has(answer.at);
        me.seeds.position(answer.at).is_some() || is_peer || me.is_missed(answer)
    }

    /// The answer at an address to a question sent at `since` or later.
    pub fn at(&self, addr: SocketAddr, since: Now) -> Option<&Hello> {
        self.answers.get(&addr).filter(|answer| answer.asked >= since).map(|answer| &answer.hello)
    }

    /// The answers of other processes to questions sent at `since` or later. A node with several
    /// addresses may have several.
    pub fn others<'s>(&'s self, me: &'s LocalNode, since: Now) -> impl Iterator<Item = &'s Hello> {
        let fresh = self.answers.values().filter(move |answer| answer.asked >= since);
        fresh.map(|answer| &answer.hello).filter(|hello| !me.is_me(hello))
    }

    /// Whether the sender of a hello also answers at the address that it advertises.
    pub fn is_at_own_address(&self, hello: &Hello, now: Now) -> bool {
        let there = self.at(hello.card.addr, validity_cutoff(now));
        there.is_some_and(|there| {
            there.card.id == hello.card.id && there.process_nonce == hello.process_nonce
        })
    }

    /// Whether a node has answered for so long that it and this node have tried each other's
    /// addresses, over UDP and over TCP.
    pub fn has_been_tried(&self, id: NodeId, now: Now) -> bool {
        self.answering_since.get(&id).is_some_and(|since| now >= *since + ANSWER_VALIDITY)
    }

    /// Whether any node has reached this one at its advertised address.
    pub fn is_reached(&self) -> bool {
        self.reached_by.keys().next().is_some()
    }

    /// Whether a node has reached this one at its advertised address.
    pub fn is_reached_by(&self, id: NodeId) -> bool {
        self.reached_by.has(id)
    }

    /// Whether other nodes have answered for a while, but none has reached this node at its
    /// advertised address.
    pub fn is_unreached(&self, now: Now) -> bool {
        self.unreached_since.is_some_and(|since| now >= since + ANSWER_VALIDITY)
    }

    /// Whether another node has reached this one by the seed at this position.
    pub fn is_own_seed(&self, position: usize) -> bool {
        u16::try_from(position).is_ok_and(|position| self.own_seeds.has(position))
    }

    /// The addresses from which heartbeats have come.
    pub fn heartbeat_senders(&self) -> impl Iterator<Item = SocketAddr> {
        self.heartbeats.keys()
    }

    /// The addresses at which another transport, or another connection, may find a further node.
    pub fn silent(&self, me: &LocalNode) -> BTreeSet<SocketAddr> {
        let is_settled = |addr: &SocketAddr| match self.at(*addr, validity_cutoff(me.now)) {
            // A load balancer leads each flow to one node, and may lead the next one to another.
            Some(answer) => me.config.expect.is_none() || answer.card.addr == *addr,
            None => *addr == me.config.advertise,
        };
        self.targets(me).into_iter().filter(|addr| !is_settled(addr)).collect()
    }
}

/// The send time of the oldest question whose answer still counts.
pub(super) fn validity_cutoff(now: Now) -> Now {
    now.saturating_sub(ANSWER_VALIDITY)
}
