//! What a node without a ring tells its operator: what it waits for, what came back from each seed,
//! and what helps.
//!
//! Invariant: a remedy follows from the facts beside it. `founders` decides when there is an
//! obstacle.

use std::net::SocketAddr;

use ringdove_protocol::wire::datagram::{FounderInfo, FoundingStage, Hello, JoinRefusal};

use super::founders::{Obstacle, Survey};
use crate::event::Dialled;
use crate::gossip::MISSING_AFTER;
use crate::local_node::seeds::Lookup;
use crate::ring_analysis::member_names::doctor_at;

/// The most seeds, addresses of one seed, and obstacles that a message lists.
const MAX_SHOWN: usize = 12;

/// What a node waits for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Waiting {
    /// The facts, as clauses.
    pub facts: String,
    /// What helps, as clauses. There are none if the wait ends by itself.
    pub remedies: Vec<String>,
}

impl Waiting {
    /// A wait that needs no help.
    pub fn on(facts: impl Into<String>) -> Self {
        Waiting { facts: facts.into(), remedies: Vec::new() }
    }

    /// The facts and the remedies in one line.
    pub fn line(&self) -> String {
        Vec::from_iter([&self.facts].into_iter().chain(&self.remedies).cloned()).join("; ")
    }
}

/// A node's name and address, as messages show them.
fn shown(card: &FounderInfo) -> String {
    format!("{} ({})", card.name, card.addr)
}

/// `the cluster name "shop"`, or `no cluster name`.
pub(crate) fn cluster_name(name: &str) -> String {
    if name.is_empty() {
        "no cluster name".to_owned()
    } else {
        format!("the cluster name {name:?}")
    }
}

/// The first few items, and how many more there are.
fn some(items: impl Iterator<Item = String>, separator: &str) -> String {
    let mut items = Vec::from_iter(items);
    // A node with several addresses answers several times.
    items.dedup();
    if let more @ 1.. = items.len().saturating_sub(MAX_SHOWN) {
        items.truncate(MAX_SHOWN);
        items.push(format!("{more} more"));
    }
    items.join(separator)
}

impl Survey<'_> {
    /// Puts obstacles into words, and adds what came back from each seed.
    pub(super) fn waiting(self, obstacles: &[Obstacle<'_>]) -> Waiting {
        let mut facts = some(obstacles.iter().map(|it| self.fact(it)), "; ");
        let silent = match obstacles.iter().find(|it| matches!(it, Obstacle::Silent(_))) {
            Some(Obstacle::Silent(seeds)) => seeds.as_slice(),
            _ => &[],
        };
        let rest = self.seeds(|seed| !silent.contains(&seed));
        if !rest.is_empty() {
            let other = if silent.is_empty() { "" } else { "other " };
            facts = format!("{facts}; {other}seeds: {rest}");
        }
        let mut remedies: Vec<String> = Vec::new();
        for remedy in obstacles.iter().take(MAX_SHOWN).flat_map(|it| self.remedies(it)) {
            if !remedies.contains(&remedy) {
                remedies.push(remedy);
            }
        }
        Waiting { facts, remedies }
    }

    /// Some of the seeds, each with its addresses and what came back.
    fn seeds(self, is_wanted: impl Fn(&str) -> bool) -> String {
        let seeds = self.me.seeds.iter().enumerate().filter(|(_, (seed, _))| is_wanted(seed));
        let described = seeds.map(|(position, (seed, lookup))| {
            let is_own = self.me.config.expect.is_none() && self.contacts.is_own_seed(position);
            let result = |addr: &SocketAddr| match self.contacts.at(*addr, self.since) {
                None if is_own => "this node".to_owned(),
                _ => self.result_at(*addr),
            };
            // A node with two addresses is named once.
            let mut groups: Vec<(String, Vec<String>)> = Vec::new();
            for addr in &lookup.addrs {
                let result = result(addr);
                match groups.iter_mut().find(|(known, _)| *known == result) {
                    Some((_, addrs)) => addrs.push(addr.to_string()),
                    None => groups.push((result, vec![addr.to_string()])),
                }
            }
            let results = groups.into_iter().map(|(result, addrs)| match Lookup::is_name(seed) {
                true => format!("{}: {result}", some(addrs.into_iter(), " and ")),
                false => result,
            });
            let lookup = match (lookup.failed, lookup.addrs.is_empty()) {
                (true, true) => Some("the name is not found"),
                (true, false) => Some("the name is no longer found"),
                (false, true) => Some("the name is being looked up"),
                (false, false) => None,
            };
            format!("{seed} ({})", some(lookup.map(str::to_owned).into_iter().chain(results), ", "))
        });
        some(described, ", ")
    }

    /// What came back from an address.
    fn result_at(self, addr: SocketAddr) -> String {
        let Some(hello) = self.contacts.at(addr, self.since) else {
            return match self.me.dialled.get(&addr) {
                _ if addr == self.me.config.advertise => "this node",
                Some(dialled) => dialled.words(),
                None => "no answer yet",
            }
            .to_owned();
        };
        let name = &hello.card.name;
        match hello.stage {
            _ if self.me.is_me(hello) => "this node".to_owned(),
            _ if !self.me.has_cluster_name(hello) => {
                format!("{name} has {}", cluster_name(&hello.cluster_name))
            }
            FoundingStage::Founded { cluster, .. } => format!("{name} is in cluster {cluster}"),
            FoundingStage::Ready { cluster } => format!("{name} is joining cluster {cluster}"),
            FoundingStage::Voted { .. } => format!("{name} has voted"),
            FoundingStage::Gathering | FoundingStage::Doubting => format!("{name} answers"),
        }
    }

    fn fact(self, obstacle: &Obstacle<'_>) -> String {
        let own = self.me.config.advertise;
        match obstacle {
            Obstacle::Silent(seeds) => {
                format!("waiting for {}", self.seeds(|seed| seeds.contains(&seed)))
            }
            Obstacle::TooFew { found, expected, .. } => {
                format!("waiting for a cluster, or for {expected} nodes to found one: {found} so far")
            }
            Obstacle::SeveralNodes(seed) => format!("{seed} leads to several nodes"),
            Obstacle::OneNode(first, second) => {
                format!("{first} and {second} are one node, or use copies of one data directory")
            }
            Obstacle::OnlyItself(seed) => format!("{seed} leads only to this node"),
            Obstacle::NotListed => {
                "this node is not in its seed list; it will join the cluster that the listed nodes found"
                    .to_owned()
            }
            Obstacle::NotPicked => {
                "enough other nodes answer; this node will join the cluster that they found".to_owned()
            }
            Obstacle::VotedOnOtherTerms => {
                "this node has voted to found a cluster with another seed list or --expect".to_owned()
            }
            Obstacle::OtherName(hello) | Obstacle::Refused(hello, JoinRefusal::ClusterName) => format!(
                "{} has {}, and this node has {}",
                shown(&hello.card),
                cluster_name(&hello.cluster_name),
                cluster_name(self.me.cluster_name())
            ),
            Obstacle::InCluster(hello, cluster) => {
                format!("{} already belongs to cluster {cluster}", hello.at)
            }
            Obstacle::TwoClusters(first, second) => format!(
                "{} and {} are in two clusters, so this node joins neither",
                shown(&first.card),
                shown(&second.card)
            ),
            Obstacle::SameId(hello) => format!(
                "{} has the ID of this node, because it runs on a copy of this data directory",
                hello.at
            ),
            Obstacle::OtherTerms(hello) => match (hello.expect, self.me.config.expect) {
                (None, None) => format!("{} has another seed list: {}", hello.at, hello.seeds),
                (None, Some(_)) => format!("{} runs without --expect", hello.at),
                (Some(theirs), _) => format!("{} runs with --expect {}", hello.at, theirs.nodes),
            },
            Obstacle::OtherCopies(hello) => {
                let mine = self.me.card().copies;
                format!("{} wants {} copies, this node {mine}", hello.at, hello.card.copies)
            }
            Obstacle::OtherRing(card) => {
                format!("{} makes a different ring of the same founders", shown(card))
            }
            Obstacle::VotedOtherwise(hello) => {
                format!("{} has already voted for other founders", shown(&hello.card))
            }
            Obstacle::Doubting(hello) => {
                format!("{} is about to take a new node ID", shown(&hello.card))
            }
            Obstacle::SharedAddress(first, hello) => {
                format!("{first} and {} both advertise {}", hello.card.name, hello.card.addr)
            }
            Obstacle::NotAtAddress(Hello { card, at, .. }) => format!(
                "{} answers at {at}, but not at the address that it advertises, {} ({})",
                card.name,
                card.addr,
                self.result_at(card.addr)
            ),
            Obstacle::NotReachedBy(hello) | Obstacle::Refused(hello, JoinRefusal::Unreachable) => {
                format!("{} has not reached this node at {own}", shown(&hello.card))
            }
            Obstacle::AddressTaken(hello) => {
                format!("this node advertises {own}, but {} answers there", hello.card.name)
            }
            Obstacle::Refused(_, JoinRefusal::Taken) => {
                format!("this node advertises {own}, but a member that is up has that address")
            }
            Obstacle::Refused(_, JoinRefusal::Loopback) => {
                format!("members on other machines cannot use the loopback address {own}")
            }
            Obstacle::Refused(_, JoinRefusal::Namesake) => format!(
                "this node replaces the member {} once that has been down for {} s, as seen by a \
                 quorum of the members",
                self.me.config.name,
                MISSING_AFTER.as_secs()
            ),
            Obstacle::Refused(_, JoinRefusal::RolledBack) => {
                "the cluster was rolled back to backups from before this node joined".into()
            }
            Obstacle::Refused(hello, JoinRefusal::Other) => {
                format!("{} does not admit this node", shown(&hello.card))
            }
            Obstacle::Called(from) => format!(
                "{} ({}) sends heartbeats to this address, so this node founds no second cluster",
                self.caller(*from).map_or(from.ip().to_string(), |addr| addr.to_string()),
                self.result_at(*from)
            ),
            Obstacle::VotesMissing(cards) => {
                let names = some(cards.iter().map(|card| shown(card)), ", ");
                format!("this node has voted; waiting for the vote of {names}")
            }
            Obstacle::NotAdmitted(cluster) => format!(
                "this node is ready to join cluster {cluster}; waiting for a majority of the members \
                 to admit it"
            ),
            Obstacle::Trying => "checking the advertised addresses".to_owned(),
            Obstacle::Step(step) => (*step).to_owned(),
        }
    }

    /// The address of the member that calls from `from`, once it has answered. Over TCP or through NAT
    /// it calls from another port.
    fn caller(self, from: SocketAddr) -> Option<SocketAddr> {
        self.contacts.at(from, self.since).map(|hello| hello.card.addr)
    }

    fn remedies(self, obstacle: &Obstacle<'_>) -> Vec<String> {
        let ask = |hello: &Hello| format!("run {}", doctor_at(hello.card.addr));
        let remedy = match obstacle {
            Obstacle::Silent(seeds) => return self.seed_remedies(|seed| seeds.contains(&seed)),
            Obstacle::TooFew { needs_more: true, .. } => {
                let mut remedies = self.seed_remedies(|_| true);
                if remedies.is_empty() {
                    remedies.push("start more nodes, or add their addresses to the seeds' records".into());
                }
                return remedies;
            }
            Obstacle::SeveralNodes(_) => {
                "add --expect with the number of founders, or list each node by an address of its own".into()
            }
            Obstacle::OnlyItself(_) => "add --expect with the number of founders, which is 1 for a single node".into(),
            Obstacle::OneNode(..) => "list each node once".into(),
            Obstacle::VotedOnOtherTerms => {
                "start it as before, or with an empty data directory".into()
            }
            Obstacle::OtherName(_) | Obstacle::Refused(_, JoinRefusal::ClusterName) => {
                "correct the seeds, or start both with the same --cluster".into()
            }
            Obstacle::Refused(_, JoinRefusal::Namesake) => {
                "if both are meant to run, give this node another --name".into()
            }
            Obstacle::Refused(_, JoinRefusal::RolledBack) => {
                "start it with an empty data directory, or with --restored to mix its later writes in"
                    .into()
            }
            Obstacle::TwoClusters(first, _) => format!("correct the seeds, or {}", ask(first)),
            Obstacle::SameId(_) => "start it with an empty one".into(),
            Obstacle::OtherTerms(Hello { expect: None, .. }) if self.me.config.expect.is_none() => {
                "start both with the same --seeds".into()
            }
            Obstacle::OtherTerms(_) => "start both with the same --expect".into(),
            Obstacle::OtherCopies(_) => "start both with the same --copies".into(),
            Obstacle::OtherRing(_) => "run one version of ringdove on all of them".into(),
            Obstacle::SharedAddress(..)
            | Obstacle::AddressTaken(_)
            | Obstacle::Refused(_, JoinRefusal::Taken) => {
                "give each its own address with --advertise".into()
            }
            Obstacle::NotAtAddress(hello) => format!(
                "let TCP pass to that address, or restart {} with an --advertise that others reach",
                hello.card.name
            ),
            Obstacle::NotReachedBy(hello)
            | Obstacle::Refused(hello, JoinRefusal::Unreachable | JoinRefusal::Loopback) => {
                // A loopback address is no fault in a cluster that runs on one machine.
                let is_local = hello.card.addr.ip().is_loopback()
                    && !matches!(obstacle, Obstacle::Refused(_, JoinRefusal::Loopback));
                match self.me.config.advertise.ip().is_loopback() && !is_local {
                    true => "restart this node with an address that is not a loopback address",
                    false => "let TCP pass to this node, or restart it with an --advertise that others reach",
                }
                .into()
            }
            Obstacle::Called(from) => format!(
                "to join that cluster, add {} to --seeds; to found another, name it with --cluster",
                self.caller(*from).map_or("a member".to_owned(), |addr| addr.to_string())
            ),
            Obstacle::VotesMissing(cards) => {
                let answers = |card: &&FounderInfo| self.answers().any(|it| it.card.id == card.id);
                let gone = cards.iter().filter(|card| !answers(card)).map(|it| it.name.clone());
                match some(gone, ", ").as_str() {
                    "" => {
                        let is_missing = |it: &&Hello| cards.iter().any(|card| card.id == it.card.id);
                        let Some(hello) = self.answers().find(is_missing) else { return Vec::new() };
                        format!("if this lasts, {}", ask(hello))
                    }
                    gone => format!(
                        "bring back {gone}; if that is impossible, start this node with an empty data directory"
                    ),
                }
            }
            Obstacle::NotAdmitted(cluster) => {
                let is_member = |it: &&Hello| matches!(it.stage, FoundingStage::Founded { cluster: its, .. } if its == *cluster);
                match self.answers().find(is_member) {
                    Some(member) => format!("if this lasts, {}", ask(member)),
                    None => "no member answers: start them, or start this node with an empty data \
                             directory if that cluster is gone"
                        .into(),
                }
            }
            Obstacle::InCluster(hello, _)
            | Obstacle::VotedOtherwise(hello)
            | Obstacle::Refused(hello, JoinRefusal::Other) => format!("if this lasts, {}", ask(hello)),
            Obstacle::TooFew { needs_more: false, .. } | Obstacle::Trying | Obstacle::NotListed | Obstacle::NotPicked | Obstacle::Doubting(_) | Obstacle::Step(_) => {
                return Vec::new();
            }
        };
        vec![remedy]
    }

    /// What helps with the addresses of some seeds at which no node answers.
    fn seed_remedies(self, is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
        let mut remedies = Vec::new();
        for (_, lookup) in self.me.seeds.iter().filter(|(seed, _)| is_wanted(seed)) {
            if lookup.failed {
                remedies.push("correct the name, or publish its DNS record");
            }
            let is_silent = |addr: &&SocketAddr| {
                self.contacts.at(**addr, self.since).is_none() && **addr != self.me.config.advertise
            };
            remedies.extend(lookup.addrs.iter().filter(is_silent).map(|addr| {
                match self.me.dialled.get(addr) {
                    None | Some(Dialled::Refused) => "start the nodes that it waits for",
                    Some(Dialled::NoRoute | Dialled::TimedOut) => {
                        "check that the machines run, and that TCP passes to them"
                    }
                    Some(Dialled::OtherSecret) => "start all nodes with the same --secret-file",
                    Some(Dialled::NoNode) => "check the seed's port, and the program behind it",
                }
            }));
        }
        remedies.into_iter().map(str::to_owned).collect()
    }
}
