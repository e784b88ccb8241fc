//! Messages between control machines over UDP: founding, heartbeats and gossip.
//!
//! | datagram | from → to | answered by | if it is lost |
//! |---|---|---|---|
//! | [`Hello`](Datagram::Hello), `answer: false` | founder → every seed; member → seeds, while a member is down | `Hello`, `answer: true` | the next round |
//! | [`Hello`](Datagram::Hello), `answer: true` | the asked node → the asker | nothing | the next round |
//! | [`Probe`](Datagram::Probe) | member → member | `Ack` | another round, with relays |
//! | [`Ack`](Datagram::Ack) | member → the prober | nothing | another round |
//! | [`Ask`](Datagram::Ask) | prober → relay: probe the target for me | `Told` | other relays' answers |
//! | [`Told`](Datagram::Told) | relay → the prober: it answered, or did not | nothing | other relays' answers |
//! | [`Rumours`](Datagram::Rumours) | member → three members, while there are any | nothing | others send it again |
//! | [`Root`](Datagram::Root) | member → one whose fingerprint differs | `Digests` | the next heartbeat that differs |
//! | [`Digests`](Datagram::Digests) | → the sender of the root | `Pull` | the same |
//! | [`Pull`](Datagram::Pull) | → the sender of the digests | `Facts`, as many as it takes, at most 4 | the same |
//! | [`Facts`](Datagram::Facts) | → a node that pulled, has old facts on itself, or is no member | nothing | the same |
//!
//! Bytes: magic `RDOV` (4), version 2 (1), zeros (3), crc32c of all that follows (4, little-endian), then the
//! [`Datagram`] as MessagePack with named fields. A reader skips fields that it does not know, so fields can be added.
//!
//! Invariant: a datagram has at most [`MAX_DATAGRAM`] bytes and every answer about as many as its question; the worst
//! outcome of any bytes is [`Malformed`]. Not here: their meaning (`control`).

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::PROTOCOL_MAX;
use super::gossip::{
    self, BucketHashes, Digests, Gossip, GossipHeader, Heartbeat, IndirectProbe, Protocols, Pull,
};
pub use super::limits::{MAX_DATAGRAM, MAX_NAME, MAX_SEEDS_SHOWN, MAX_SHARDS};
use crate::causality::Secret;
use crate::fields::{Malformed, Reader, WriteFields};
use crate::pack::{pack, unpack};
use crate::ring::{ClusterId, Epoch, NodeId};

crate::released_names!(wire::datagram);

const MAGIC: &[u8; 4] = b"RDOV";
const VERSION: u8 = 2;

/// All messages of control machines over UDP. See the table at the top.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "one is decoded at a time, and none is stored")]
pub enum Datagram {
    /// My identity, and my founding stage.
    Hello(Hello),
    /// I am here; are you?
    Probe(Heartbeat),
    /// I am here too.
    Ack(Heartbeat),
    /// Is this member up? I do not hear it.
    Ask(IndirectProbe),
    /// It is, or I do not hear it either.
    Told(IndirectProbe),
    /// Pass it on.
    Rumours(Gossip),
    /// Our knowledge differs; where?
    Root(BucketHashes),
    /// Here.
    Digests(Digests),
    /// I have this, and want that.
    Pull(Pull),
    /// Here it is.
    Facts(Gossip),
}

/// A founder's part in the founding of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FounderInfo {
    /// Its node id.
    pub id: NodeId,
    /// Its name for people.
    pub name: String,
    /// Its address, TCP and UDP alike.
    pub addr: SocketAddr,
    /// Its zone.
    pub zone: String,
    /// How many copies it wants.
    pub copies: u8,
    /// The hash of its seed list.
    pub seeds: u64,
    /// Its share of the cluster's secret.
    pub share: Secret,
}

/// A node's progress in founding its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum FoundingStage {
    /// It has not voted.
    Gathering,
    /// It has voted, durably, and will never vote for anything else.
    Voted {
        /// The hash of the cards that it voted for.
        proposal: u64,
        /// The hash of the ring that it makes of them.
        ring: u64,
    },
    /// It has voted for a proposal that can no longer win, and will take a new ID. Its vote does not count.
    Doubting,
    /// It is bound to a cluster, durably, and wants to join it: it joins no other.
    Ready {
        /// The cluster.
        cluster: ClusterId,
    },
    /// It is in a cluster.
    Founded {
        /// The cluster.
        cluster: ClusterId,
        /// The hash of the cards that its founders voted for.
        proposal: u64,
        /// The hash of the founding ring.
        ring: u64,
    },
}

/// A node's identity and founding progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Whether it answers another.
    pub answer: bool,
    /// The asker's number for this round of questions; the answer repeats it.
    pub round: u64,
    /// The address that the question went to; the answer repeats it, which shows the node behind it.
    pub at: SocketAddr,
    /// The sender's boot counter.
    pub boot: u64,
    /// A random number of the sender's process.
    #[serde(rename = "life")]
    pub run_id: u64,
    /// Its card.
    pub card: FounderInfo,
    /// Its stage.
    pub stage: FoundingStage,
    /// The beginning of its seed list, for people to read.
    pub seeds: String,
    /// The address of the member that admits new nodes, if the sender is in a cluster and not that member itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<SocketAddr>,
    /// Its earlier IDs, and the ring it remembers. Earlier releases do not send this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "past")]
    pub history: Option<NodeHistory>,
    /// Its protocols. They are not in its card, because founders of all releases must compute one hash of the cards.
    #[serde(default, skip_serializing_if = "Protocols::is_unknown")]
    pub protocols: Protocols,
    /// A member about which the sender asks, because it has a copy of that member's data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seeks: Option<SoughtMember>,
    /// A member's answer to that. Earlier releases do not send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sighting: Option<Sighting>,
}

impl Hello {
    /// A question to the node at this address, from a node that neither founds a cluster nor wants to join one.
    pub fn anonymous(card: FounderInfo, at: SocketAddr) -> Self {
        Hello {
            answer: false,
            round: 0,
            at,
            boot: 0,
            run_id: 0,
            card,
            stage: FoundingStage::Doubting,
            seeds: String::new(),
            leader: None,
            history: None,
            protocols: Protocols { speaks: PROTOCOL_MAX, ..Protocols::default() },
            seeks: None,
            sighting: None,
        }
    }
}

/// A member that a node asks about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SoughtMember {
    /// Its node ID.
    pub id: NodeId,
    /// Its name. A member with this name counts, too, because it may have replaced that ID. May be empty.
    pub name: String,
}

/// What a member knows of a [`Sought`] one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sighting {
    /// It counts as up.
    Up {
        /// Where it runs.
        addr: SocketAddr,
        /// How many milliseconds ago this member last heard it, if it has.
        heard_ms: Option<u64>,
    },
    /// It counts as down.
    Down {
        /// For how many milliseconds.
        for_ms: u64,
    },
    /// It is not a member, or is the only one.
    Absent,
}

/// A node's memory of its earlier IDs. Successors of all members found the next ring with it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHistory {
    /// Its cluster.
    pub cluster: ClusterId,
    /// The lineage of the newest ring that it had or voted for.
    pub lineage: u16,
    /// The epoch of that ring; 0 when it remembers none.
    pub epoch: Epoch,
    /// The hash of that ring.
    pub ring: u64,
    /// IDs that it gave up: first those that the ring names, then the latest.
    pub ids: Vec<NodeId>,
    /// How many retired actor IDs its data know of.
    pub retired: u32,
    /// Whether it may vote for a founding now; of a member, whether its ring can be changed.
    #[serde(rename = "free")]
    pub may_vote: bool,
    /// Whether it remembers all that it ever knew: its restore-detection file was there after every restore.
    #[serde(rename = "sure")]
    pub is_complete: bool,
    /// Whether it sees that the next ring can be founded, and asks others to make themselves free.
    #[serde(rename = "calls")]
    pub calls_for_founding: bool,
    /// The hash of the ring that it voted to found.
    pub vote: Option<u64>,
    /// Whether it runs on the very directory of the first of `ids`, not on a copy, so that this member cannot return.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub original: bool,
}

/// The most earlier IDs that a node sends.
pub const MAX_IDS: usize = 6;

impl Datagram {
    /// Its bytes.
    ///
    /// # Panics
    /// When a text or list in it passes its limit: the caller checks.
    pub fn encode(&self) -> Vec<u8> {
        let body = pack(self);
        let mut bytes = Vec::with_capacity(12 + body.len());
        bytes.extend_from_slice(MAGIC);
        bytes.extend_from_slice(&[VERSION, 0, 0, 0]);
        bytes.put_u32_le(crc32c::crc32c(&body));
        bytes.extend_from_slice(&body);
        assert!(bytes.len() <= MAX_DATAGRAM, "a datagram of {} bytes", bytes.len());
        bytes
    }

    /// The datagram of these bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        if bytes.len() > MAX_DATAGRAM {
            return Err(Malformed("a datagram is too long"));
        }
        let mut reader = Reader::new(bytes);
        if reader.take(4)? != MAGIC {
            return Err(Malformed("not a datagram of this protocol"));
        }
        if reader.take(4)? != [VERSION, 0, 0, 0] {
            return Err(Malformed("a datagram of another version"));
        }
        if reader.u32_le()? != crc32c::crc32c(reader.rest()) {
            return Err(Malformed("a datagram's checksum is wrong"));
        }
        let datagram: Datagram =
            unpack(reader.rest()).map_err(|_| Malformed("a datagram's fields are wrong"))?;
        datagram.check()?;
        Ok(datagram)
    }

    fn check(&self) -> Result<(), Malformed> {
        match self {
            Datagram::Hello(hello) => {
                let card = &hello.card;
                if card.name.len() > MAX_NAME || card.zone.len() > MAX_NAME {
                    return Err(Malformed("a name or zone is too long"));
                }
                if hello.seeks.as_ref().is_some_and(|sought| sought.name.len() > MAX_NAME) {
                    return Err(Malformed("a sought member's name is too long"));
                }
                if hello.seeds.len() > MAX_SEEDS_SHOWN {
                    return Err(Malformed("a seed list is too long"));
                }
                if hello.history.as_ref().is_some_and(|past| past.ids.len() > MAX_IDS) {
                    return Err(Malformed("more earlier ids than are told"));
                }
                if card.copies == 0 {
                    return Err(Malformed("at least one copy is wanted"));
                }
                Ok(())
            }
            Datagram::Probe(beat) | Datagram::Ack(beat) => gossip::check_heartbeat(beat),
            Datagram::Ask(errand) | Datagram::Told(errand) => gossip::check_news(&errand.news),
            Datagram::Rumours(gossip) | Datagram::Facts(gossip) => gossip::check_news(&gossip.news),
            Datagram::Root(root) => gossip::check_bucket_hashes(root),
            // The size of a datagram limits them.
            Datagram::Digests(_) => Ok(()),
            Datagram::Pull(pull) => gossip::check_news(&pull.news),
        }
    }

    /// Its head, if it is about members.
    pub fn head(&self) -> Option<&GossipHeader> {
        match self {
            Datagram::Hello(_) => None,
            Datagram::Probe(beat) | Datagram::Ack(beat) => Some(&beat.head),
            Datagram::Ask(errand) | Datagram::Told(errand) => Some(&errand.head),
            Datagram::Rumours(gossip) | Datagram::Facts(gossip) => Some(&gossip.head),
            Datagram::Root(root) => Some(&root.head),
            Datagram::Digests(digests) => Some(&digests.head),
            Datagram::Pull(pull) => Some(&pull.head),
        }
    }
}
