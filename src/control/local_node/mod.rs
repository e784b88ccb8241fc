//! This node's identity and saved state, and the hellos in which it introduces itself.
//! `seeds` has the addresses behind its seeds, and `notice` the problems that its server has found.
//!
//! Invariant: between its vote and its first ring, a node presents the identity that it voted with,
//! whatever options it is restarted with.

pub(super) mod notice;
pub(super) mod seeds;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use ringdove_protocol::ring::Ring;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::shell::Command;
use ringdove_protocol::wire::datagram::{
    Expectation, FounderInfo, FoundingStage, Hello, MAX_SEEDS_SHOWN, NodeHistory, Sighting,
};
use ringdove_protocol::wire::gossip::Protocols;
use ringdove_protocol::wire::{PROTOCOL_MAX, PROTOCOL_MIN};

use super::event::{Dialled, Now};
use super::ring_analysis::member_names::command_name;
use super::ring_analysis::zones::final_zone;
use super::state::proposal::seeds_hash;
use super::state::saved_time::{MachineBoot, StartTime};
use super::state::{ControlConfig, ControlState};
use seeds::Seeds;

use ringdove_protocol::timeouts::TimeoutFactor;

/// The node, as its control machine knows it.
#[derive(Debug)]
pub(super) struct LocalNode {
    pub config: ControlConfig,
    pub state: ControlState,
    pub seeds: Seeds,
    /// A random number that this process drew when it started.
    pub process_nonce: u64,
    pub now: Now,
    /// The system clock in milliseconds since 1970; 0 if the machine is given none.
    pub wall_ms: u64,
    /// The boot of the machine, if the server knows it.
    pub machine_boot: Option<MachineBoot>,
    /// The earlier IDs and the remembered ring that this node's hellos carry.
    pub past: Option<NodeHistory>,
    /// What came of TCP connections to addresses that do not answer.
    pub dialled: BTreeMap<SocketAddr, Dialled>,
    /// The address of this node's sockets, if the server has said it.
    pub listen: Option<SocketAddr>,
    /// When the advertised address last changed in this process; zero if it has not.
    pub moved_at: Now,
    /// How many keys this node's shards hold.
    pub keys: u64,
    /// Whether an operator has this node delay the switch to a newer protocol.
    pub holds_protocol: bool,
    /// A lineage of the ring that is known to have lost no revocation of a token.
    pub trusted_lineage: Option<u16>,
    /// Whether this node, if it is new, replaces the member of its name at any address.
    pub replaces_by_name: bool,
    /// Whether this node was started with `--restored` on a directory that is not known to be a backup.
    pub has_own_disk: bool,
    /// Multiplies the deadlines at which this node gives up.
    pub timeout_factor: TimeoutFactor,
    /// Whether this node's Redis front is turned off.
    pub redis_off: bool,
    /// The [`ControlState::protocol`] that is fsynced.
    pub committed: u16,
}

/// How many bytes of the seed list a hello shows if it also carries earlier IDs.
const SEEDS_BESIDE_PAST: usize = 100;

impl LocalNode {
    /// This node's identity and settings as a founder. Between its vote and its first ring they
    /// come from the vote, and otherwise from its options.
    pub(super) fn card(&self) -> FounderInfo {
        let vote = self.state.vote.as_ref().filter(|_| self.state.ring.is_none());
        vote.and_then(|vote| vote.card(self.state.id)).cloned().unwrap_or_else(|| FounderInfo {
            id: self.state.id,
            name: self.config.name.clone(),
            addr: self.config.advertise,
            zone: self.config.zone.clone(),
            copies: self.config.copies,
            seeds: self.founding_terms(),
            share: self.state.share,
        })
    }

    /// What this node knows of the time without other members.
    pub(super) fn start_time(&self) -> StartTime {
        StartTime { boot: self.machine_boot, saved: self.state.time }
    }

    /// The hash of what founders must have in common: their seed list, or only their number if they
    /// were started with `--expect`.
    pub(super) fn founding_terms(&self) -> u64 {
        // No seed has a space, so no seed list has such a hash.
        self.config.expect.map_or(self.seeds.hash, |count| seeds_hash(&[format!("expect {count}")]))
    }

    /// The warning if the ring has this node in another zone than it was started with. The ring's
    /// zone counts.
    pub(super) fn zone_mismatch(&self, ring: &Ring) -> Option<String> {
        let (given, member) = (&self.config.zone, ring.member_by_id(self.state.id)?);
        let (name, zone) = (&member.name, &member.zone);
        let stands = if zone.is_empty() { "no zone".to_owned() } else { format!("zone {zone}") };
        (!given.is_empty() && given != zone && given != final_zone(ring, member)).then(|| {
            let change = Command::new("apply zone").argument(command_name(ring, member.number));
            format!(
                "started with zone {given}, but the ring has {name} in {stands}, and that counts: {} changes it",
                change.argument(given).in_backticks()
            )
        })
    }

    /// The protocols that this node announces. Like its identity, its offer stays the same between
    /// its vote and its first ring.
    pub(super) fn protocols(&self) -> Protocols {
        let offers = match (&self.state.ring, &self.state.vote) {
            (None, Some(vote)) => vote.protocol(),
            (ring, _) if self.holds_protocol => {
                ring.as_ref().map_or(PROTOCOL_MIN, |ring| ring.protocol)
            }
            _ => PROTOCOL_MAX,
        };
        Protocols { speaks: PROTOCOL_MAX, offers, committed: self.committed, asks: 0 }
    }

    /// A hello of this node.
    pub(super) fn hello(
        &self,
        answer: bool,
        round: u64,
        at: SocketAddr,
        stage: FoundingStage,
    ) -> Hello {
        // Only founders compare their seed lists, and a member's hello needs the room.
        let is_member = matches!(stage, FoundingStage::Founded { .. });
        let mut seeds = if is_member { String::new() } else { self.config.seeds.join(", ") };
        let most = if self.past.is_some() { SEEDS_BESIDE_PAST } else { MAX_SEEDS_SHOWN };
        if seeds.len() > most {
            seeds.truncate(most - 4); // seeds are ASCII
            seeds.push_str(" ...");
        }
        Hello {
            answer,
            round,
            boot: self.state.boot,
            process_nonce: self.process_nonce,
            stage,
            seeds,
            history: self.past.clone(),
            protocols: self.protocols(),
            cluster_name: self.cluster_name().to_owned(),
            expect: self.config.expect.map(|nodes| Expectation { nodes, seeds: self.seeds.hash }),
            replaces_by_name: self.replaces_by_name && !is_member,
            has_own_disk: self.has_own_disk && !is_member,
            ..Hello::anonymous(self.card(), at)
        }
    }

    /// The name of this node's cluster; empty if it has none.
    pub(super) fn cluster_name(&self) -> &str {
        self.config.cluster.as_deref().unwrap_or(&self.state.cluster_name)
    }

    /// Whether the sender of a hello has this node's cluster name, or both have none.
    pub(super) fn has_cluster_name(&self, hello: &Hello) -> bool {
        hello.cluster_name == self.cluster_name() || !holds(Rule::ClusterNames)
    }

    /// Whether the sender of a hello was started with this node's seeds.
    pub(super) fn has_same_seeds(&self, hello: &Hello) -> bool {
        let theirs = hello.expect.map_or(hello.card.seeds, |expect| expect.seeds);
        theirs == self.seeds.hash && !self.config.seeds.is_empty()
    }

    /// Whether an answer is from a member of a cluster that this node was meant to be in: the member
    /// has the same seeds, or its cluster has lost a member of this node's name.
    pub(super) fn is_missed(&self, answer: &Hello) -> bool {
        let has_lost_namesake = match answer.sighting {
            Some(Sighting::Down { .. }) => true,
            // Members consider a killed process up for a while.
            Some(Sighting::Up { addr, .. }) => addr == self.config.advertise,
            Some(Sighting::Absent) | None => false,
        };
        matches!(answer.stage, FoundingStage::Founded { .. })
            && (has_lost_namesake || self.has_same_seeds(answer))
            && holds(Rule::CallersFirst)
    }

    /// The addresses of a seed's name. Debian maps a machine's own name to a loopback address, on
    /// which its nodes may not listen, so such a name also stands for this node's IP address.
    pub(super) fn with_own_machine(
        &self,
        seed: &str,
        mut addrs: Vec<SocketAddr>,
    ) -> Vec<SocketAddr> {
        let own = self.config.advertise.ip();
        let is_machine_name = !seed.starts_with("localhost")
            && !own.is_loopback()
            && addrs.iter().all(|addr| addr.ip().is_loopback());
        let port = addrs.first().filter(|_| is_machine_name).map(SocketAddr::port);
        addrs.extend(port.map(|port| SocketAddr::new(own, port)));
        addrs
    }

    /// Whether a TCP connection has shown that a node runs at this silent address.
    pub(super) fn finds_node_at(&self, addr: SocketAddr) -> bool {
        self.dialled.get(&addr).is_some_and(|dialled| dialled.shows_node())
    }

    /// Whether this very process sent the hello.
    pub(super) fn is_me(&self, hello: &Hello) -> bool {
        hello.card.id == self.state.id && hello.process_nonce == self.process_nonce
    }
}
