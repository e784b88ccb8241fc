//! Asks the members of a cluster whether they run, and whether a certain member does, without
//! affecting them.
//!
//! Invariant: the questions come from a made-up node ID that does not ask to join. Under its real
//! ID, a copy of a member would be mistaken for that member at a new address. `predecessor` and
//! `last_copy` act on the answers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use rand::{Rng, RngExt};
use ringdove_protocol::ring::{ClusterId, NodeId, PROTOCOL_MAX};
use ringdove_protocol::wire::datagram::{
    Datagram, FounderInfo, FoundingStage, Hello, Sighting, SoughtMember,
};

use crate::event::Now;
use crate::state::{ControlState, Predecessor};

/// How long an answer counts. Members that no question reaches still say hello to their seeds every
/// five seconds.
const ANSWER_VALIDITY: Duration = Duration::from_secs(12);
/// The longest that an answer is assumed to travel.
const IN_TRANSIT: Duration = Duration::from_secs(1);
/// The most members that are remembered.
const MAX_ANSWERS: usize = 1024;

/// What one member has said.
#[derive(Debug)]
pub(crate) struct Answer {
    addr: SocketAddr,
    /// When the member first answered.
    pub(crate) since: Now,
    last: Now,
    /// What the member knows of the sought member.
    pub(crate) sighting: Option<Sighting>,
}

/// Questions to the members of a cluster, and their answers.
#[derive(Debug)]
pub struct RollCall {
    card: FounderInfo,
    cluster: ClusterId,
    /// The addresses of members that the asking node remembers.
    known: BTreeSet<SocketAddr>,
    pub(crate) began: Now,
    answers: BTreeMap<NodeId, Answer>,
    /// The member that the questions are about.
    pub(super) sought: Option<Predecessor>,
    /// Whether the asking node has given up the sought member's ID.
    is_successor: bool,
    /// Whether the asking node says that it has the sought member's own disk.
    pub(super) has_own_disk: bool,
    /// Whether the sought member was the only one of its cluster.
    sought_was_alone: bool,
    /// Whether the sought member has certainly run since the roll call began.
    pub(crate) found: bool,
    /// Whether a question to the sought member's address has reached the asking node itself.
    pub(super) echoed: bool,
    /// The name of a member that has answered with an older release than this one.
    older_member: Option<String>,
}

impl RollCall {
    /// The time between two rounds of questions.
    pub const INTERVAL: Duration = Duration::from_millis(250);

    /// Begins a roll call for a node with this state and address. `None` if the node belongs to no
    /// cluster.
    pub fn new(
        state: &ControlState,
        addr: SocketAddr,
        sought: Option<Predecessor>,
        now: Now,
        random: &mut impl Rng,
    ) -> Option<Self> {
        let ring = state.newest_ring();
        let cluster = ring.map(|ring| ring.cluster).or(state.bound)?;
        let listed = ring.iter().flat_map(|ring| &ring.members).map(|member| member.addr);
        let moved = state.moved.iter().map(|moved| moved.addr);
        Some(RollCall {
            card: FounderInfo::anonymous(NodeId(random.random()), addr),
            cluster,
            known: listed.chain(moved).chain(state.contacts.iter().copied()).collect(),
            began: now,
            answers: BTreeMap::new(),
            sought,
            is_successor: state.ring.is_none(),
            has_own_disk: false,
            sought_was_alone: state.ring.is_some() && !state.has_others(),
            found: false,
            echoed: false,
            older_member: None,
        })
    }

    /// One round of questions, each with its destination. `seeds` are asked beside the members that
    /// the node remembers.
    pub fn questions(&self, seeds: &BTreeSet<SocketAddr>) -> Vec<(SocketAddr, Vec<u8>)> {
        let mut targets = &self.known | seeds;
        targets.extend(self.answers.values().map(|answer| answer.addr));
        // This node's own address is asked only if the sought member had it. An echo then shows
        // that the member no longer runs there.
        targets.remove(&self.card.addr);
        targets.extend(self.sought.as_ref().map(|sought| sought.addr));
        targets.retain(|addr| !addr.ip().is_unspecified() && addr.port() != 0);
        let seeks = self.sought.as_ref().map(|sought| {
            let name = if self.counts_replacements() { sought.name.clone() } else { String::new() };
            SoughtMember { id: sought.id, name }
        });
        let question = |at| {
            let hello = Hello {
                seeks: seeks.clone(),
                has_own_disk: self.has_own_disk,
                ..Hello::anonymous(self.card.clone(), at)
            };
            (at, Datagram::Hello(hello).encode())
        };
        targets.into_iter().map(question).collect()
    }

    /// Whether the sought member had the address that the asking node has now.
    pub(super) fn sought_is_here(&self) -> bool {
        self.sought.as_ref().is_some_and(|sought| sought.addr == self.card.addr)
    }

    /// Whether a member that has replaced the sought one counts as that member. It does not if the
    /// asking node has the sought member's ID or address, and so has the better claim to its place.
    fn counts_replacements(&self) -> bool {
        self.is_successor && !self.sought_is_here()
    }

    /// Handles a datagram that the node has received.
    pub fn receive(&mut self, now: Now, bytes: &[u8]) {
        if let Ok(Datagram::Hello(hello)) = Datagram::decode(bytes) {
            self.on_hello(now, &hello);
        }
    }

    /// Handles a hello that the node has received, whether it answers a question or not.
    pub(crate) fn on_hello(&mut self, now: Now, hello: &Hello) {
        let FounderInfo { id, addr, .. } = hello.card;
        self.echoed |= id == self.card.id;
        if !matches!(hello.stage, FoundingStage::Founded { cluster, .. } if cluster == self.cluster)
        {
            return;
        }
        if hello.protocols.speaks < PROTOCOL_MAX {
            self.older_member = Some(hello.card.name.clone());
        }
        // Members consider a killed process up for a while. If it had this node's own address, the
        // question to that address is the better evidence.
        let sighting = hello.sighting.map(|sighting| match sighting {
            Sighting::Up { addr, .. } if addr == self.card.addr && self.sought_is_here() => {
                Sighting::Absent
            }
            other => other,
        });
        self.found |= self.proves_running(now, hello, sighting);
        self.answers.retain(|_, answer| now <= answer.last + ANSWER_VALIDITY);
        if self.answers.len() < MAX_ANSWERS || self.answers.contains_key(&id) {
            let first = Answer { addr, since: now, last: now, sighting: None };
            let answer = self.answers.entry(id).or_insert(first);
            (answer.last, answer.sighting) = (now, sighting.or(answer.sighting));
        }
    }

    /// Whether a member's hello shows that the sought member, or a node that has replaced it, runs.
    fn proves_running(&self, now: Now, hello: &Hello, sighting: Option<Sighting>) -> bool {
        let Some(sought) = &self.sought else { return false };
        let earlier =
            hello.history.iter().filter(|_| self.counts_replacements()).flat_map(|past| &past.ids);
        // Copies of a cluster of one are separate clusters, unless others have joined the original
        // since.
        let is_sought =
            earlier.chain([&hello.card.id]).any(|id| *id == sought.id) && !self.sought_was_alone;
        // A member's sighting proves something only if it is later than the start of this roll
        // call.
        let heard_since = match sighting {
            Some(Sighting::Up { heard_ms: Some(ago), .. }) => {
                Duration::from_millis(ago).saturating_add(IN_TRANSIT)
                    < now.saturating_sub(self.began)
            }
            Some(
                Sighting::Up { heard_ms: None, .. } | Sighting::Down { .. } | Sighting::Absent,
            )
            | None => false,
        };
        is_sought || heard_since
    }

    /// The members that have answered lately.
    pub(crate) fn answers(&self, now: Now) -> impl Iterator<Item = (NodeId, &Answer)> + Clone {
        let fresh =
            self.answers.iter().filter(move |(_, answer)| now <= answer.last + ANSWER_VALIDITY);
        fresh.map(|(id, answer)| (*id, answer))
    }

    /// The name of a member that runs an older release than this one, if any such has answered.
    pub fn older_member(&self) -> Option<&str> {
        self.older_member.as_deref()
    }

    /// Whether the member with this ID has answered lately.
    pub fn has_answered(&self, id: NodeId, now: Now) -> bool {
        self.answers(now).any(|(other, _)| other == id)
    }

    /// Whether any member says that the sought one is up.
    pub(super) fn is_said_to_be_up(&self, now: Now) -> bool {
        self.answers(now).any(|(_, answer)| matches!(answer.sighting, Some(Sighting::Up { .. })))
    }
}
