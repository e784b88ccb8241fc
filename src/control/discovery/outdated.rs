//! Nodes whose release is too old for the protocol that this node needs of its peers.
//!
//! Their heartbeats are ignored, so they count as down, and they are not admitted. Their
//! connections are refused in the handshake (`wire`).
//!
//! Invariant: the table of such nodes is bounded, and each is logged once while it keeps trying.
//! The switch itself is in `upgrade`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use ringdove_protocol::ring::{NodeId, PROTOCOL_MAX, PROTOCOL_MIN};
use ringdove_protocol::wire::datagram::{Datagram, FounderInfo, FoundingStage, Hello};

use crate::core::{Core, Phase};
use crate::event::{Effect, Now};
use crate::problems::{Found, Problem, Subject};

/// The most nodes that are remembered.
const MAX_NODES: usize = 64;
/// For how long a node is reported after it was last heard.
const REPORT_TIME: Duration = Duration::from_secs(20);
/// How long a new node listens to the members of a cluster of the previous release before it joins.
/// Only the one that holds the cluster back shows that it needs a full stop.
const LISTEN_TIME: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Refused {
    name: String,
    addr: SocketAddr,
    /// The random ID of the node's process.
    process_nonce: u64,
    last_seen: Now,
    /// Whether the node is a member of a cluster that is too old for a rolling upgrade.
    needs_full_stop: bool,
}

/// The nodes that were refused lately.
#[derive(Debug, Default)]
pub(crate) struct Outdated {
    nodes: BTreeMap<NodeId, Refused>,
    /// When this node, without a ring, first heard a member that runs an older release.
    older_member_since: Option<Now>,
}

impl Outdated {
    /// Whether a datagram comes from a node that is too old for this cluster.
    pub(crate) fn refuses(&mut self, core: &mut Core, datagram: &Datagram) -> bool {
        let (needed, now) = (core.protocol(), core.me.now);
        self.nodes.retain(|_, node| now <= node.last_seen + REPORT_TIME);
        let (id, process_nonce, speaks) = match datagram {
            Datagram::Hello(hello) if is_of_another_cluster(core, hello) => return false,
            // A question from a node that does not introduce itself. Its other datagrams name it.
            Datagram::Hello(hello) if hello.card.name.is_empty() => {
                return hello.protocols.speaks < needed;
            }
            // The previous release behaves as the protocol that it offers, if the cluster gets no newer one.
            Datagram::Hello(hello)
                if core.register.ring().is_none() && hello.protocols.speaks < PROTOCOL_MAX =>
            {
                if hello.cluster().is_some() {
                    self.older_member_since.get_or_insert(now);
                }
                (hello.card.id, hello.process_nonce, hello.protocols.offers)
            }
            Datagram::Hello(hello) => (hello.card.id, hello.process_nonce, hello.protocols.speaks),
            Datagram::Probe(beat) | Datagram::Ack(beat) => {
                (beat.head.from, beat.head.process_nonce, beat.protocols.speaks)
            }
            // Other datagrams carry no protocol, so they are recognised by the process that sent
            // them.
            other => {
                let known = |from| self.nodes.get(from).map(|node| node.process_nonce);
                return other
                    .head()
                    .is_some_and(|head| known(&head.from) == Some(head.process_nonce));
            }
        };
        // The common case needs no look-up of the sender.
        if speaks >= needed && self.nodes.is_empty() {
            return false;
        }
        let Some((name, addr)) = sender(core, datagram) else { return false };
        if speaks >= needed {
            // The node was upgraded, perhaps with a new data directory.
            self.nodes.retain(|other, node| *other != id && node.addr != addr);
            return false;
        }
        let needs_full_stop = match core.register.ring() {
            Some(ring) => ring.protocol < PROTOCOL_MIN && ring.member_by_id(id).is_some(),
            None => matches!(datagram, Datagram::Hello(hello) if hello.cluster().is_some()),
        };
        let node = Refused { name, addr, process_nonce, last_seen: now, needs_full_stop };
        let is_new = !self.has(id);
        if is_new && self.nodes.len() >= MAX_NODES {
            return true;
        }
        if is_new {
            let sentence = node.problem(needed).of(Subject::Node).sentence();
            core.effects.push(Effect::Log(log::Level::Warn, sentence));
        }
        self.nodes.insert(id, node);
        true
    }

    /// Whether this node may ask a cluster for its admission. A cluster that needs a full stop would
    /// admit it as a member that it cannot talk to.
    pub(crate) fn allows_join(&self, core: &Core) -> bool {
        let has_listened = self.older_member_since.is_none_or(|it| core.me.now >= it + LISTEN_TIME);
        has_listened && self.awaited_full_stop(core).is_none()
    }

    /// The problem of a member that was refused lately, and whose cluster needs a full stop.
    pub(crate) fn awaited_full_stop(&self, core: &Core) -> Option<Problem> {
        let mut lately = self.nodes.values().filter(|it| core.me.now <= it.last_seen + REPORT_TIME);
        lately.find(|node| node.needs_full_stop).map(|node| node.problem(core.protocol()))
    }

    /// Whether this node was refused lately.
    pub(crate) fn has(&self, id: NodeId) -> bool {
        self.nodes.contains_key(&id)
    }

    /// Whether a node at this address was refused lately. It may have a new ID, if its data was
    /// restored.
    pub(crate) fn runs_at(&self, addr: SocketAddr) -> bool {
        self.nodes.values().any(|node| node.addr == addr)
    }

    /// A problem for each node that was refused recently. Its subject is the member, if the node is
    /// one.
    pub(crate) fn problems(&self, core: &Core) -> Vec<Found> {
        let lately =
            self.nodes.iter().filter(|(_, node)| core.me.now <= node.last_seen + REPORT_TIME);
        let found = |(id, node): (&NodeId, &Refused)| {
            let member = core.number_of(*id).map(|number| Subject::Members(vec![number]));
            node.problem(core.protocol()).of(member.unwrap_or_default())
        };
        lately.map(found).collect()
    }
}

impl Refused {
    fn problem(&self, protocol: u16) -> Problem {
        Problem::TooOld {
            name: self.name.clone(),
            addr: self.addr,
            protocol,
            needs_full_stop: self.needs_full_stop,
        }
    }
}

fn is_of_another_cluster(core: &Core, hello: &Hello) -> bool {
    match hello.stage {
        FoundingStage::Founded { cluster, .. } | FoundingStage::Ready { cluster } => {
            core.register.bound().is_some_and(|bound| bound != cluster)
        }
        FoundingStage::Gathering | FoundingStage::Voted { .. } | FoundingStage::Doubting => false,
    }
}

/// The name and address of a node that introduces itself, or of a member.
fn sender(core: &Core, datagram: &Datagram) -> Option<(String, SocketAddr)> {
    if let Datagram::Hello(Hello { card, .. }) = datagram {
        return Some((card.name.clone(), card.addr));
    }
    let Phase::Member(members) = &core.phase else { return None };
    let known = members.others.get(&core.number_of(datagram.head()?.from)?)?;
    Some((known.name.clone(), known.addr))
}

/// Answers a node that is too old, so that it shows the reason if it can.
pub(crate) fn answer(core: &mut Core, from: SocketAddr, asked: Hello) {
    if matches!(core.phase, Phase::Member(_)) && asked.stage != FoundingStage::Gathering {
        return core.on_hello(from, asked);
    }
    // A node without a ring must neither found a cluster with an old node nor join through one.
    if asked.answer || asked.stage != FoundingStage::Gathering {
        return;
    }
    // If an old node heard of the cluster, it would wait for its admission for ever without saying
    // why. The only text of another node that it prints is a seed list that differs from its own,
    // and that also keeps it from founding.
    let hello = core.me.hello(true, asked.round, asked.at, FoundingStage::Gathering);
    let seeds = format!(
        "none that this node can use. It needs protocol {}, and refuses the older release of this \
         node. Upgrade ringdove here, and start it again",
        core.protocol()
    );
    let card = FounderInfo { seeds: !asked.card.seeds, ..hello.card };
    core.effects.push(Effect::hello(from, Hello { card, seeds, history: None, ..hello }));
}
