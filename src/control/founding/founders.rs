//! Which cluster a node should join, or else which nodes it should found one with.
//!
//! There are two ways to name the founders:
//!
//! - A *seed list* names each founder by a seed of its own.
//! - With `--expect N`, the founders are the N nodes with the lowest IDs among all that answer. Two
//!   nodes may pick different founders. But every founding needs the votes of N IDs, and an ID votes
//!   once, so fewer than 2N nodes cannot found two clusters.
//!
//! Invariant: the result depends only on the answers in `contacts`. `waiting` has the texts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use ringdove_protocol::ring::{ClusterId, NodeId};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::datagram::{FounderInfo, FoundingStage, Hello, JoinRefusal};

use super::contacts::{Contacts, validity_cutoff};
use crate::event::Now;
use crate::local_node::LocalNode;
use crate::local_node::seeds::Lookup;
use crate::state::proposal::Proposal;

/// Something that keeps a node from founding or joining a cluster.
#[derive(Debug)]
pub(super) enum Obstacle<'a> {
    /// No node answers at these seeds.
    Silent(Vec<&'a str>),
    /// Fewer nodes can take part than `--expect` says. `needs_more` says that they would be too few
    /// even without the other obstacles.
    TooFew { found: usize, expected: usize, needs_more: bool },
    /// A seed of a list leads to more than one node.
    SeveralNodes(&'a str),
    /// Two seeds of a list lead to one node ID.
    OneNode(&'a str, &'a str),
    /// The only seed is a name that leads to this node. It may have further records in a moment.
    OnlyItself(&'a str),
    /// No seed of the list leads to this node.
    NotListed,
    /// Enough nodes with lower IDs answer.
    NotPicked,
    /// This node has voted, and was then started with other seeds or another `--expect`.
    VotedOnOtherTerms,
    /// The node has another cluster name.
    OtherName(&'a Hello),
    /// The node is in this cluster, or about to join it.
    InCluster(&'a Hello, ClusterId),
    /// These two nodes are members of different clusters.
    TwoClusters(&'a Hello, &'a Hello),
    /// The node has this node's ID.
    SameId(&'a Hello),
    /// The node has another seed list, or another `--expect`.
    OtherTerms(&'a Hello),
    /// The node wants another replication factor.
    OtherCopies(&'a Hello),
    /// The node's release makes a different ring of the same founders.
    OtherRing(&'a FounderInfo),
    /// The node has voted for other founders.
    VotedOtherwise(&'a Hello),
    /// The node is withdrawing its vote.
    Doubting(&'a Hello),
    /// A node of this name, and the sender of the hello, advertise one address.
    SharedAddress(String, &'a Hello),
    /// The nodes are still trying each other's advertised addresses.
    Trying,
    /// The node does not answer at the address that it advertises.
    NotAtAddress(&'a Hello),
    /// The node has not reached this one at its advertised address.
    NotReachedBy(&'a Hello),
    /// The node answers at this node's advertised address.
    AddressTaken(&'a Hello),
    /// A member of some cluster sends heartbeats from this address.
    Called(SocketAddr),
    /// The member will not admit this node.
    Refused(&'a Hello, JoinRefusal),
    /// These founders have not confirmed this node's vote.
    VotesMissing(Vec<&'a FounderInfo>),
    /// This node waits to be admitted to this cluster.
    NotAdmitted(ClusterId),
    /// A step that needs no help.
    Step(&'static str),
}

/// The founders as a proposal, and the hellos of those that are not this node.
pub(super) struct Founders<'a> {
    pub proposal: Proposal,
    pub others: Vec<&'a Hello>,
}

/// What a node without a ring has found.
#[derive(Clone, Copy)]
pub(super) struct Survey<'a> {
    pub me: &'a LocalNode,
    pub contacts: &'a Contacts,
    /// Only answers to questions sent at this time or later count.
    pub since: Now,
}

impl<'a> Survey<'a> {
    /// The survey of all answers that still count.
    pub fn of(me: &'a LocalNode, contacts: &'a Contacts) -> Self {
        Survey { me, contacts, since: validity_cutoff(me.now) }
    }

    /// The answers of other processes.
    pub fn answers(self) -> impl Iterator<Item = &'a Hello> {
        self.contacts.others(self.me, self.since)
    }

    /// The answers of the nodes that this one may form a cluster with.
    fn peers(self) -> impl Iterator<Item = &'a Hello> {
        self.answers().filter(move |hello| {
            self.contacts.is_related(self.me, hello) && self.me.has_cluster_name(hello)
        })
    }

    /// The clusters that this node should be in, each with the answers of its members. There should
    /// be at most one.
    pub fn clusters(self) -> BTreeMap<ClusterId, Vec<&'a Hello>> {
        let mut clusters: BTreeMap<ClusterId, Vec<&Hello>> = BTreeMap::new();
        for hello in self.peers() {
            if let FoundingStage::Founded { cluster, .. } = hello.stage {
                clusters.entry(cluster).or_default().push(hello);
            }
        }
        clusters
    }

    /// The cluster to join; `None` if there is none, so that this node may found one.
    pub fn cluster_to_join(self) -> Option<Result<ClusterId, Obstacle<'a>>> {
        let mut clusters = self.clusters().into_iter();
        let (cluster, members) = clusters.next()?;
        if let Some((_, others)) = clusters.next() {
            return Some(Err(Obstacle::TwoClusters(members[0], others[0])));
        }
        // A node that cannot reach the members would enter the ring as one that is down.
        let is_usable = members.iter().any(|it| self.contacts.is_at_own_address(it, self.me.now));
        let fault = || self.once_tried(members[0], Obstacle::NotAtAddress(members[0]));
        Some(is_usable.then_some(cluster).ok_or_else(fault))
    }

    /// The founders, whether or not they are free to vote.
    pub fn founders(self) -> Result<Founders<'a>, Vec<Obstacle<'a>>> {
        let mut obstacles = Vec::new();
        let mine = self.me.card();
        // The vote names the old terms and cannot be changed, so this node must not gather another
        // set of founders.
        if mine.seeds != self.me.founding_terms() {
            obstacles.push(Obstacle::VotedOnOtherTerms);
        }
        let founders = match self.me.config.expect {
            Some(count) => self.expected(count.into(), &mut obstacles),
            None => self.listed(&mut obstacles),
        };
        let others = Vec::from_iter(founders.values().flatten().copied());
        // The ring would have two members at one address, and only one of them could be reached.
        let mut names = BTreeMap::from([(mine.addr, mine.name.clone())]);
        for hello in &others {
            if let Some(first) = names.insert(hello.card.addr, hello.card.name.clone()) {
                obstacles.push(Obstacle::SharedAddress(first, hello));
            }
        }
        if !obstacles.is_empty() {
            return Err(obstacles);
        }
        let card = |hello: &Option<&Hello>| hello.map_or(&mine, |hello| &hello.card).clone();
        // The cluster starts with the newest protocol that every founder offers.
        let offers = founders.values().map(|hello| match hello {
            Some(hello) => hello.protocols.offers,
            None => self.me.protocols().offers,
        });
        let protocol = offers.min().unwrap_or_default();
        let proposal = Proposal::new(founders.values().map(card).collect(), protocol);
        Ok(Founders { proposal, others })
    }

    /// The node behind each seed. This node itself has no hello.
    fn listed(self, obstacles: &mut Vec<Obstacle<'a>>) -> BTreeMap<NodeId, Option<&'a Hello>> {
        let mut silent = Vec::new();
        let mut founders = BTreeMap::new();
        let mut seeds: BTreeMap<NodeId, &str> = BTreeMap::new();
        for (position, (seed, lookup)) in self.me.seeds.iter().enumerate() {
            let mut there = self.at_seed(lookup);
            if there.is_empty() && self.contacts.is_own_seed(position) {
                there.insert(self.me.state.id, None);
            }
            if lookup.ambiguous() || there.len() > 1 {
                obstacles.push(Obstacle::SeveralNodes(seed));
                continue;
            }
            let Some((id, hello)) = there.pop_first() else {
                silent.push(seed.as_str());
                continue;
            };
            obstacles.extend(hello.and_then(|hello| self.objection(hello)));
            // A node that answers for two seeds would count twice, and stand in for a founder that
            // was never asked.
            if let Some(other) = seeds.insert(id, seed) {
                obstacles.push(Obstacle::OneNode(other, seed));
            }
            founders.insert(id, hello);
        }
        if !silent.is_empty() {
            obstacles.insert(0, Obstacle::Silent(silent));
        } else if obstacles.is_empty() && !founders.contains_key(&self.me.state.id) {
            obstacles.push(Obstacle::NotListed);
        } else if let [seed] = Vec::from_iter(seeds.into_values())[..]
            && obstacles.is_empty()
            && Lookup::is_name(seed)
        {
            obstacles.push(Obstacle::OnlyItself(seed));
        }
        founders
    }

    /// The distinct nodes at the addresses of one seed.
    fn at_seed(self, lookup: &Lookup) -> BTreeMap<NodeId, Option<&'a Hello>> {
        let me = (self.me.state.id, None);
        let node_at = |addr| match self.contacts.at(addr, self.since) {
            Some(hello) if !self.me.is_me(hello) => Some((hello.card.id, Some(hello))),
            Some(_) => Some(me),
            // Behind NAT a node often cannot reach its own public address.
            None => (addr == self.me.config.advertise).then_some(me),
        };
        lookup.addrs.iter().copied().filter_map(node_at).collect()
    }

    /// The `count` nodes with the lowest IDs among those that could found a cluster with this one.
    fn expected(
        self,
        count: usize,
        obstacles: &mut Vec<Obstacle<'a>>,
    ) -> BTreeMap<NodeId, Option<&'a Hello>> {
        let mut fit = BTreeMap::from([(self.me.state.id, None)]);
        let mut unfit = BTreeMap::new();
        for hello in self.answers().filter(|hello| self.contacts.is_related(self.me, hello)) {
            match self.objection(hello).or_else(|| self.address_fault(hello)) {
                // A cluster exists, and its members may answer in a moment.
                Some(obstacle @ Obstacle::InCluster(..)) => obstacles.push(obstacle),
                Some(obstacle) => drop(unfit.insert(hello.card.id, obstacle)),
                None => drop(fit.insert(hello.card.id, Some(hello))),
            }
        }
        let count = if holds(Rule::ExpectedVotes) { count } else { count.min(fit.len()) };
        // Before the first answer of the name server this node has not even looked for a cluster.
        let is_pending = self.me.seeds.is_first_lookup_pending();
        if fit.len() < count || is_pending {
            unfit.retain(|id, _| !fit.contains_key(id));
            let needs_more = fit.len() + unfit.len() < count && !is_pending && obstacles.is_empty();
            obstacles.insert(0, Obstacle::TooFew { found: fit.len(), expected: count, needs_more });
            obstacles.extend(unfit.into_values());
        }
        fit.into_iter().take(count).collect()
    }

    /// Why this node cannot found a cluster with the sender of a hello, if it cannot.
    fn objection(self, hello: &'a Hello) -> Option<Obstacle<'a>> {
        let mine = self.me.card();
        if !self.me.has_cluster_name(hello) {
            Some(Obstacle::OtherName(hello))
        } else if let Some(cluster) = hello.cluster() {
            Some(Obstacle::InCluster(hello, cluster))
        } else if hello.card.id == mine.id {
            Some(Obstacle::SameId(hello))
        } else if hello.card.seeds != mine.seeds {
            Some(Obstacle::OtherTerms(hello))
        } else {
            (hello.card.copies != mine.copies).then_some(Obstacle::OtherCopies(hello))
        }
    }

    /// Reports that this node and another have not reached each other at their advertised
    /// addresses, which the ring would record.
    pub fn address_fault(self, hello: &'a Hello) -> Option<Obstacle<'a>> {
        let fault = if !holds(Rule::AddressWorks) {
            None
        } else if !self.contacts.is_at_own_address(hello, self.me.now) {
            Some(Obstacle::NotAtAddress(hello))
        } else {
            (!self.contacts.is_reached_by(hello.card.id)).then_some(Obstacle::NotReachedBy(hello))
        };
        fault.map(|fault| self.once_tried(hello, fault))
    }

    /// The fault of an address, or only that it is being tried, while that is too early to tell.
    fn once_tried(self, hello: &'a Hello, fault: Obstacle<'a>) -> Obstacle<'a> {
        if self.contacts.has_been_tried(hello.card.id, self.me.now) {
            fault
        } else {
            Obstacle::Trying
        }
    }

    /// What speaks against a new cluster, whoever its founders are.
    pub fn vetoes(self) -> Vec<Obstacle<'a>> {
        let mut vetoes = Vec::new();
        let at_own_address = self.contacts.at(self.me.config.advertise, self.since);
        vetoes.extend(at_own_address.filter(|it| !self.me.is_me(it)).map(Obstacle::AddressTaken));
        if !holds(Rule::CallersFirst) {
            return vetoes;
        }
        // A name on only one side may have been forgotten, or be on its way to all members.
        let is_half_named = |hello: &&Hello| {
            hello.cluster_name.is_empty() != self.me.cluster_name().is_empty()
                && self.me.is_missed(hello)
        };
        vetoes.extend(self.answers().find(is_half_named).map(Obstacle::OtherName));
        let may_be_ours = |from: &_| {
            let answer = self.contacts.at(*from, self.since);
            answer.is_none_or(|hello| hello.cluster().is_some() && self.me.has_cluster_name(hello))
        };
        vetoes.extend(self.contacts.heartbeat_senders().find(may_be_ours).map(Obstacle::Called));
        vetoes
    }

    /// Whether the answers prove that no node has founded the cluster of `vote`.
    pub fn shows_unfounded(self, vote: &Proposal) -> bool {
        let cluster = vote.cluster();
        if self.answers().any(|hello| hello.cluster() == Some(cluster)) {
            return false;
        }
        let hash = vote.hash();
        let has_not_voted = |hello: &Hello| match hello.stage {
            FoundingStage::Voted { proposal, .. } => proposal != hash,
            FoundingStage::Doubting => false,
            FoundingStage::Gathering
            | FoundingStage::Ready { .. }
            | FoundingStage::Founded { .. } => true,
        };
        let mut others = vote.cards().iter().filter(|card| card.id != self.me.state.id);
        let of_founders = || self.answers().filter(|hello| vote.card(hello.card.id).is_some());
        // Addresses are reused, so only a founder's name shows that it has come back with a new ID.
        let names: BTreeSet<&String> = vote.cards().iter().map(|card| &card.name).collect();
        let are_names_distinct = names.len() == vote.cards().len();
        of_founders().any(has_not_voted)
            || others.all(|card| {
                self.answers().any(|hello| {
                    hello.card.id == card.id || are_names_distinct && hello.card.name == card.name
                })
            })
    }
}
