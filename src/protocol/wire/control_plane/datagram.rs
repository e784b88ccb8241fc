//! The datagrams of the control plane: founding, SWIM failure detection, and gossip. They travel over
//! UDP, or in frames of the kind `Datagram` over TCP where UDP does not pass.
//!
//! | datagram | from → to | answered by | if it is lost |
//! |---|---|---|---|
//! | `Hello` | founder → every seed | `Hello` with `answer` | the next round |
//! | `Hello` | member → seeds, down members and joining nodes | `Hello` with `answer` | the next round |
//! | `Probe` | member → member | `Ack` | indirect probes |
//! | `Ask` | prober → relay | `Told` | other relays answer |
//! | `Rumours` | member → three members | nothing | others pass them on |
//!
//! A member whose fingerprint of the membership differs from a heartbeat's starts anti-entropy:
//! `Root` → `Digests` → `Pull` → up to four `Facts`. If one of these is lost, the next heartbeat
//! that differs starts it again. `Facts` also go to a node that has outdated facts about itself, or
//! is not a member.
//!
//! Bytes: magic `RDOV` (4), version 2 (1), zeros (3), CRC-32C of all that follows (4,
//! little-endian), then the [`Datagram`] as MessagePack with named fields. A reader skips fields
//! that it does not know, so fields can be added.
//!
//! Invariant: a datagram has at most [`MAX_DATAGRAM`] bytes, and an answer is about as long as its
//! request. The worst outcome of any bytes is [`Malformed`]. Not here: what a node does with
//! datagrams (`control`).

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::gossip::{
    self, BucketHashes, Digests, Gossip, GossipHeader, Heartbeat, IndirectProbe, Protocols, Pull,
};
pub use super::limits::{MAX_DATAGRAM, MAX_NAME, MAX_SEEDS_SHOWN, MAX_SHARDS};
use crate::causality::Secret;
use crate::checksum::crc32c;
use crate::fields::{Malformed, Reader, WriteFields};
use crate::pack::{pack, unpack};
use crate::ring::{ClusterId, Epoch, NodeId, is_name};
use crate::wire::{Header, Kind, PROTOCOL_MAX, WireError, seal};

const MAGIC: &[u8; 4] = b"RDOV";
const VERSION: u8 = 2;

/// A datagram of the control plane. The module's documentation has an overview.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "one is decoded at a time, and none is stored")]
pub enum Datagram {
    /// The sender's identity and its progress in founding a cluster.
    Hello(Hello),
    /// A SWIM ping.
    Probe(Heartbeat),
    /// The answer to a `Probe`.
    Ack(Heartbeat),
    /// A SWIM indirect probe (ping-req): asks a relay to probe a member that does not answer the
    /// sender.
    Ask(IndirectProbe),
    /// The relay's answer to an indirect probe, positive or negative.
    Told(IndirectProbe),
    /// Recent changes of members, which the receiver passes on.
    Rumours(Gossip),
    /// Starts anti-entropy of the membership with a hash of each bucket of members.
    Root(BucketHashes),
    /// The sender's versions of the members in the buckets that differ.
    Digests(Digests),
    /// Asks for newer facts about some members, and brings those that the receiver lacks.
    Pull(Pull),
    /// Facts about members that the receiver lacks.
    Facts(Gossip),
}

/// What a founder contributes to a new cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FounderInfo {
    /// The founder's node ID.
    pub id: NodeId,
    /// The founder's name.
    pub name: String,
    /// The founder's address, for both TCP and UDP.
    pub addr: SocketAddr,
    /// The founder's zone.
    pub zone: String,
    /// The replication factor that the founder wants.
    pub copies: u8,
    /// The hash of the founder's seed list, or of the number of founders that it expects.
    pub seeds: u64,
    /// The founder's share of the cluster's secret.
    pub share: Secret,
}

impl FounderInfo {
    /// The identity under which a node only asks questions. `id` must be a made-up one.
    pub fn anonymous(id: NodeId, addr: SocketAddr) -> Self {
        let (name, zone) = Default::default();
        FounderInfo { id, name, addr, zone, copies: 1, seeds: 0, share: Secret([0; 16]) }
    }
}

/// A node's progress in founding its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum FoundingStage {
    /// The node has not voted.
    Gathering,
    /// The node has voted, durably, and will never vote for anything else.
    Voted {
        /// The hash of the [`FounderInfo`]s that the node voted for.
        proposal: u64,
        /// The hash of the ring that the node builds from them.
        ring: u64,
    },
    /// The node has voted for a proposal that can no longer win, and will take a new ID. Its vote
    /// does not count.
    Doubting,
    /// The node is durably bound to a cluster, and will join no other.
    Ready {
        /// The cluster.
        cluster: ClusterId,
    },
    /// The node is a member of a cluster.
    Founded {
        /// The cluster.
        cluster: ClusterId,
        /// The hash of the [`FounderInfo`]s that the founders voted for.
        proposal: u64,
        /// The hash of the founding ring.
        ring: u64,
    },
}

/// A node's identity and founding progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Whether this hello answers another.
    pub answer: bool,
    /// The requester's number for this round. The answer repeats it.
    pub round: u64,
    /// The address that the request was sent to. The answer repeats it, which shows which node is
    /// behind that address.
    pub at: SocketAddr,
    /// The sender's boot counter.
    pub boot: u64,
    /// The random ID of the sender's process.
    #[serde(rename = "life")]
    pub process_nonce: u64,
    /// The sender's identity and settings.
    pub card: FounderInfo,
    /// The sender's progress in founding.
    pub stage: FoundingStage,
    /// The beginning of a founder's seed list, for messages to operators.
    pub seeds: String,
    /// The address of the member that admits new nodes, if the sender is in a cluster and not that
    /// member itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<SocketAddr>,
    /// The sender's earlier IDs, and the ring that it remembers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "past")]
    pub history: Option<NodeHistory>,
    /// The sender's protocols. They are not in `card`, because founders of all releases must
    /// compute the same hash of it.
    #[serde(default, skip_serializing_if = "Protocols::is_unknown")]
    pub protocols: Protocols,
    /// A member about which the sender asks. A copy of a member asks about that member, a new node
    /// about its own name, and a member about the one that it misses at this address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seeks: Option<SoughtMember>,
    /// A member's answer to `seeks`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sighting: Option<Sighting>,
    /// The name of the sender's cluster, or of the one that it wants to be in; empty if there is
    /// none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cluster_name: String,
    /// The sender's `--expect`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expect: Option<Expectation>,
    /// The position in the sender's seed list of the seed that led to `at`. It tells a receiver with
    /// the same list which seed stands for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seed: Option<u16>,
    /// The address of some node that answers the sender, so that founders find each other although
    /// their seeds have different records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<SocketAddr>,
    /// What the sender's cluster holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<ClusterSize>,
    /// Why the sender does not admit the node that it answers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<JoinRefusal>,
    /// Whether some node has reached the sender at its advertised address. A member says so if that is
    /// still the address with which it was admitted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not", rename = "reached")]
    pub is_reached: bool,
    /// Whether the sender wants to replace the member of its name, at whatever address.
    #[serde(default, skip_serializing_if = "std::ops::Not::not", rename = "n")]
    pub replaces_by_name: bool,
    /// Whether the sender was started with `--restored` on a directory that is not known to be a
    /// backup. If its earlier ID was removed while it was down, this is the disk that the ring remembers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not", rename = "d")]
    pub has_own_disk: bool,
}

/// The settings of a node that was started with `--expect`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expectation {
    /// The number of founders.
    pub nodes: u16,
    /// The hash of the node's seed list.
    pub seeds: u64,
}

/// What a cluster holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSize {
    /// The number of members.
    pub members: u32,
    /// An estimate of the number of keys; `None` from a member that holds no data.
    pub keys: Option<u64>,
}

/// Why a member does not admit a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinRefusal {
    /// The node has another cluster name.
    ClusterName,
    /// The node does not answer at its advertised address.
    Unreachable,
    /// The node advertises a loopback address, and the members are on several machines.
    Loopback,
    /// A member that is up has the node's advertised address.
    Taken,
    /// The node would replace the member of its name, which a quorum has not seen down for long.
    Namesake,
    /// The cluster has gone back to backups from before the node joined, and the node has its later data.
    RolledBack,
    /// A reason of a later release.
    #[serde(other)]
    Other,
}

impl Hello {
    /// A hello to the node at this address, from a node that neither founds a cluster nor wants to
    /// join one.
    pub fn anonymous(card: FounderInfo, at: SocketAddr) -> Self {
        Hello {
            answer: false,
            round: 0,
            at,
            boot: 0,
            process_nonce: 0,
            card,
            stage: FoundingStage::Doubting,
            seeds: String::new(),
            leader: None,
            history: None,
            protocols: Protocols { speaks: PROTOCOL_MAX, ..Protocols::default() },
            seeks: None,
            sighting: None,
            cluster_name: String::new(),
            expect: None,
            seed: None,
            peer: None,
            size: None,
            refusal: None,
            is_reached: false,
            replaces_by_name: false,
            has_own_disk: false,
        }
    }

    /// The cluster that the sender is in, is about to join, or was in before it was restored.
    pub fn cluster(&self) -> Option<ClusterId> {
        match self.stage {
            FoundingStage::Founded { cluster, .. } | FoundingStage::Ready { cluster } => {
                Some(cluster)
            }
            FoundingStage::Gathering | FoundingStage::Voted { .. } | FoundingStage::Doubting => {
                self.history.as_ref().map(|past| past.cluster)
            }
        }
    }
}

/// A member that a node asks about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SoughtMember {
    /// The member's node ID.
    pub id: NodeId,
    /// The member's name, or empty. A member with this name matches, too, because it may have
    /// replaced that ID.
    pub name: String,
}

/// What a member knows about a [`SoughtMember`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sighting {
    /// The sought member is considered up.
    Up {
        /// The sought member's address.
        addr: SocketAddr,
        /// How many milliseconds ago the sender last heard from it, if it has.
        heard_ms: Option<u64>,
    },
    /// The sought member is considered down.
    Down {
        /// For how many milliseconds.
        for_ms: u64,
    },
    /// The sought node is not a member, or is the only one.
    Absent,
}

/// What a node remembers of its earlier IDs. If all members have been restored, their successors
/// use this to found the next ring.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHistory {
    /// The node's cluster.
    pub cluster: ClusterId,
    /// The lineage of the newest ring that the node has had or voted for.
    pub lineage: u16,
    /// The epoch of that ring; 0 if the node remembers none.
    pub epoch: Epoch,
    /// The hash of that ring.
    pub ring: u64,
    /// The IDs that the node has given up: first those that the ring names, then the latest.
    pub ids: Vec<NodeId>,
    /// How many retired actor IDs the node's data know of.
    pub retired: u32,
    /// Whether the node may vote for a founding now. From a member: whether its ring can be
    /// changed.
    #[serde(rename = "free")]
    pub may_vote: bool,
    /// Whether the node remembers everything that it ever knew, because its restore-detection file
    /// survived every restore.
    #[serde(rename = "sure")]
    pub is_complete: bool,
    /// Whether the node sees that the next ring can be founded, and asks the others to get ready to
    /// vote.
    #[serde(rename = "calls")]
    pub calls_for_founding: bool,
    /// The hash of the ring that the node has voted to found.
    pub vote: Option<u64>,
    /// Whether the node runs on the original directory of the first of `ids` and not on a copy, so
    /// that this member cannot return.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub original: bool,
    /// The epoch of the ring in the backup that the node was restored from.
    #[serde(default, skip_serializing_if = "Option::is_none", rename = "b")]
    pub backup_epoch: Option<Epoch>,
}

/// The maximum number of earlier IDs that a node sends.
pub const MAX_IDS: usize = 6;

/// Appends an encoded datagram as a frame, in which it travels over TCP.
pub fn frame(datagram: &[u8], out: &mut Vec<u8>) -> Result<(), WireError> {
    seal(Header::new(Kind::Datagram), out, |out| out.extend_from_slice(datagram))
}

impl Datagram {
    /// Encodes the datagram.
    ///
    /// # Panics
    /// If a text or list in the datagram exceeds its limit. The caller must check that.
    pub fn encode(&self) -> Vec<u8> {
        let body = pack(self);
        let mut bytes = Vec::with_capacity(12 + body.len());
        bytes.extend_from_slice(MAGIC);
        bytes.extend_from_slice(&[VERSION, 0, 0, 0]);
        bytes.put_u32_le(crc32c(&body));
        bytes.extend_from_slice(&body);
        assert!(bytes.len() <= MAX_DATAGRAM, "a datagram of {} bytes", bytes.len());
        bytes
    }

    /// Decodes a datagram, and checks its limits.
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
        if reader.u32_le()? != crc32c(reader.rest()) {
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
                if !is_name(&hello.cluster_name) {
                    return Err(Malformed("a cluster's name is invalid"));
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
            Datagram::Ask(probe) | Datagram::Told(probe) => gossip::check_news(&probe.news),
            Datagram::Rumours(gossip) | Datagram::Facts(gossip) => gossip::check_news(&gossip.news),
            Datagram::Root(root) => gossip::check_bucket_hashes(root),
            // The size of the datagram limits the number of digests.
            Datagram::Digests(_) => Ok(()),
            Datagram::Pull(pull) => gossip::check_news(&pull.news),
        }
    }

    /// The gossip header, which every datagram but `Hello` has.
    pub fn head(&self) -> Option<&GossipHeader> {
        match self {
            Datagram::Hello(_) => None,
            Datagram::Probe(beat) | Datagram::Ack(beat) => Some(&beat.head),
            Datagram::Ask(probe) | Datagram::Told(probe) => Some(&probe.head),
            Datagram::Rumours(gossip) | Datagram::Facts(gossip) => Some(&gossip.head),
            Datagram::Root(root) => Some(&root.head),
            Datagram::Digests(digests) => Some(&digests.head),
            Datagram::Pull(pull) => Some(&pull.head),
        }
    }
}
