//! This node's identity and saved state, and the hellos in which it introduces itself.
//!
//! Invariant: between its vote and its first ring, a node presents the identity that it voted with,
//! whatever options it is restarted with.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::event::Now;
use super::member_names::command_name;
use super::proposal::seeds_hash;
use super::seeds::Seeds;
use super::state::{ControlConfig, ControlState};
use super::zones::final_zone;
use crate::ring::Ring;
use crate::shell;
use crate::wire::PROTOCOL_MAX;
use crate::wire::datagram::{FounderInfo, FoundingStage, Hello, MAX_SEEDS_SHOWN, NodeHistory};
use crate::wire::gossip::Protocols;

/// The node, as its control machine knows it.
#[derive(Debug)]
pub(super) struct LocalNode {
    pub config: ControlConfig,
    pub state: ControlState,
    pub seeds: Seeds,
    /// A random ID of this run of the process.
    pub run_id: u64,
    pub now: Now,
    /// The earlier IDs and the remembered ring that this node's hellos carry.
    pub past: Option<NodeHistory>,
    /// The addresses of silent nodes that accept connections but do not have the same secret.
    pub locked_out: BTreeSet<SocketAddr>,
    /// Whether an operator has this node delay the switch to a newer protocol.
    pub holds_protocol: bool,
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
            seeds: seeds_hash(&self.config.seeds),
            share: self.state.share,
        })
    }

    /// The warning if the ring has this node in another zone than it was started with. The ring's
    /// zone counts.
    pub(super) fn zone_mismatch(&self, ring: &Ring) -> Option<String> {
        let (given, member) = (&self.config.zone, ring.member_by_id(self.state.id)?);
        let (name, zone) = (&member.name, &member.zone);
        let stands = if zone.is_empty() { "no zone".to_owned() } else { format!("zone {zone}") };
        (!given.is_empty() && given != zone && given != final_zone(ring, member)).then(|| {
            let separator = if given.starts_with('-') { "-- " } else { "" };
            let arguments = format!("{separator}{} {}", command_name(ring, member.number), shell::quote(given));
            format!(
                "started with zone {given}, but the ring has {name} in {stands}, and that counts: `ringdove apply zone \
                 {arguments}` changes it"
            )
        })
    }

    /// The protocols that this node announces. Like its identity, its offer stays the same between
    /// its vote and its first ring.
    pub(super) fn protocols(&self) -> Protocols {
        let offers = match (&self.state.ring, &self.state.vote) {
            (None, Some(vote)) => vote.protocol(),
            (ring, _) if self.holds_protocol => ring.as_ref().map_or(0, |ring| ring.protocol),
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
        leader: Option<SocketAddr>,
    ) -> Hello {
        let mut seeds = self.config.seeds.join(", ");
        let past = self.past.clone();
        let most = if past.is_some() { SEEDS_BESIDE_PAST } else { MAX_SEEDS_SHOWN };
        if seeds.len() > most {
            seeds.truncate(most - 4); // seeds are ASCII
            seeds.push_str(" ...");
        }
        let (boot, run_id, card) = (self.state.boot, self.run_id, self.card());
        let protocols = self.protocols();
        Hello {
            answer,
            round,
            at,
            boot,
            run_id,
            card,
            stage,
            seeds,
            leader,
            history: past,
            protocols,
            seeks: None,
            sighting: None,
        }
    }

    /// Whether this very process sent the hello.
    pub(super) fn is_me(&self, hello: &Hello) -> bool {
        hello.card.id == self.state.id && hello.run_id == self.run_id
    }
}
