//! The handshake that opens every connection: which node or client dials, for what purpose, and
//! whether it is accepted.
//!
//! The dialler sends [`Hello`]. The listener answers with [`Welcome`], after which messages flow
//! both ways, or with [`Refused`], after which it closes the connection. If one of them is lost,
//! the connection is given up.
//!
//! All three are ordinary frames with MessagePack with named fields. An earlier release skips
//! fields that a later one adds, so any two releases can at least tell each other why they are
//! incompatible.
//!
//! Invariant: no message is sent before both sides agree on the protocol, the cluster, and each
//! other's identity. Not here: sockets, deadlines, and authentication (`security`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::pack::pack_into;
use crate::ring::{
    ClusterId, MemberNumber, NodeId, PROTOCOL_MAX, PROTOCOL_MIN, Ring, protocol_of_peers,
};
use crate::wire::framing::codec::unpack;
use crate::wire::framing::frame::{Header, seal};
use crate::wire::{Kind, WireError};

/// The longest name of a client or node, in bytes.
pub const NAME_BYTES_MAX: usize = 256;

/// The message with which a node refuses a client because its native front is off. The refusal has
/// the same code as one of credentials, so clients recognise it by these words, which must not change.
pub const NATIVE_CLOSED: &str = "this node takes no clients of the native protocol; open it with the setting fronts, or ask another node";

/// A connection's first frame, from the dialler.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The oldest protocol that the dialler speaks.
    pub protocol_min: u16,
    /// The newest protocol that the dialler speaks.
    pub protocol_max: u16,
    /// The connection's purpose.
    pub purpose: Purpose,
    /// How many milliseconds the dialler waits for an answer, if it says so. A node that delays its
    /// answer stays within that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub patience_ms: Option<u32>,
    /// The client's access token. It is only sent under TLS, to a node that has authenticated
    /// itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<Credential>,
}

/// An access token as it is sent. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential(pub String);

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Pass(…)")
    }
}

/// A connection's purpose.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    /// Requests of a client.
    Client {
        /// The client's name for itself.
        name: String,
    },
    /// Data between one shard of each of two members.
    Lane {
        /// The dialling member.
        from: Caller,
        /// The dialler's shard that the lane belongs to.
        shard: u16,
        /// How many shards the dialler has.
        shards: u16,
        /// The listener's shard that the lane leads to.
        to_shard: u16,
    },
    /// Messages of the control plane between two nodes, which need not be members yet.
    Control {
        /// The dialling node.
        from: Caller,
    },
}

/// A node that dials another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    /// The dialler's node ID.
    pub node: NodeId,
    /// The dialler's cluster; `None` while it has none.
    pub cluster: Option<ClusterId>,
    /// The dialler's member number in that cluster.
    pub member: Option<MemberNumber>,
    /// The node that the dialler means to reach; `None` if it knows only an address.
    pub to: Option<NodeId>,
}

/// The answer that accepts a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// The protocol spoken from here on.
    pub protocol: u16,
    /// The ID of the answering node.
    pub node: NodeId,
    /// The node's name.
    pub name: String,
    /// The node's cluster; `None` while it has none.
    pub cluster: Option<ClusterId>,
    /// The node's member number in that cluster.
    pub member: Option<MemberNumber>,
    /// How many shards the node has.
    pub shards: u16,
    /// Whether the node takes requests now: it has a ring and is not stopping.
    pub serving: bool,
}

/// The answer that refuses a connection. The connection then closes, and nothing else has happened.
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error("{message}")]
pub struct Refused {
    /// The reason, for programs.
    pub why: Refusal,
    /// The problem, and the remedy.
    pub message: String,
}

impl Refused {
    /// A refusal of this kind, with this message.
    pub fn new(why: Refusal, message: impl Into<String>) -> Self {
        Refused { why, message: message.into() }
    }
}

/// Why a connection is not opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The two sides have no protocol in common.
    Protocol,
    /// The two sides belong to different clusters.
    OtherCluster,
    /// The dialler is not a member of the ring, or not under this number.
    UnknownMember,
    /// The node at this address is not the one that the dialler meant.
    OtherNode,
    /// The lane leads to a shard that does not exist, or that shares no slots with the dialler's.
    NoSuchShard,
    /// The node has reached its limit of connections.
    TooMany,
    /// The node has no ring yet, or is stopping.
    NotReady,
    /// Something in the hello is not allowed.
    Malformed,
    /// A reason of a later release; see its message.
    #[serde(other)]
    Other,
}

/// One of the three frames that open a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Greeting {
    /// The dialler's first frame.
    Hello(Hello),
    /// The answer that accepts the connection.
    Welcome(Welcome),
    /// The answer that refuses the connection.
    Refused(Refused),
}

impl Greeting {
    /// Appends the greeting as a frame.
    pub fn encode(&self, out: &mut Vec<u8>) -> Result<(), WireError> {
        match self {
            Greeting::Hello(hello) => {
                seal(Header::new(Kind::Hello), out, |out| pack_into(hello, out))
            }
            Greeting::Welcome(welcome) => {
                seal(Header::new(Kind::Welcome), out, |out| pack_into(welcome, out))
            }
            Greeting::Refused(refused) => {
                seal(Header::new(Kind::Refused), out, |out| pack_into(refused, out))
            }
        }
    }

    /// Reads the greeting of a frame that [`crate::wire::split_raw`] took off a buffer. A message is out
    /// of place here.
    pub fn decode(header: Header, body: &Bytes) -> Result<Self, WireError> {
        let kind = header.kind;
        match kind {
            Kind::Hello => unpack(kind, body).map(Greeting::Hello),
            Kind::Welcome => unpack(kind, body).map(Greeting::Welcome),
            Kind::Refused => unpack(kind, body).map(Greeting::Refused),
            _ => Err(WireError::OutOfPlace { kind }),
        }
    }
}

impl Hello {
    /// A hello of this release.
    pub fn new(purpose: Purpose) -> Self {
        let (protocol_min, protocol_max) = (PROTOCOL_MIN, PROTOCOL_MAX);
        Hello { protocol_min, protocol_max, purpose, patience_ms: None, token: None }
    }

    /// A hello to another node. It offers no protocol that is too old for the dialler's ring.
    pub fn to_node(purpose: Purpose, ring: Option<&Ring>) -> Self {
        Hello { protocol_min: protocol_of_peers(ring), ..Hello::new(purpose) }
    }
}

/// What the listening node knows about itself when it answers a hello.
#[derive(Debug, Clone, Copy)]
pub struct Host<'a> {
    /// The node's ID.
    pub node: NodeId,
    /// The node's name.
    pub name: &'a str,
    /// The node's ring, once it has one.
    pub ring: Option<&'a Ring>,
    /// How many shards the node has.
    pub shards: u16,
    /// Whether the node is running and not stopping.
    pub open: bool,
}

impl Host<'_> {
    /// Accepts or refuses a hello. No other code accepts a connection.
    pub fn answer(&self, hello: &Hello) -> Result<Welcome, Refused> {
        let protocol = self.protocol(hello)?;
        match &hello.purpose {
            Purpose::Client { name } => check_name(name)?,
            Purpose::Control { from } => {
                self.check_target(from)?;
                self.check_cluster(from)?;
            }
            Purpose::Lane { from, shard, shards, to_shard } => {
                self.check_target(from)?;
                self.check_cluster(from)?;
                self.check_member(from)?;
                self.check_shards(*shard, *shards, *to_shard)?;
            }
        }
        let member = self.ring.and_then(|ring| ring.member_by_id(self.node));
        Ok(Welcome {
            protocol,
            node: self.node,
            name: self.name.to_owned(),
            cluster: self.ring.map(|ring| ring.cluster),
            member: member.map(|member| member.number),
            shards: self.shards,
            serving: self.open && member.is_some(),
        })
    }

    fn protocol(&self, hello: &Hello) -> Result<u16, Refused> {
        let (name, protocol) = (self.name, hello.protocol_max.min(PROTOCOL_MAX));
        // The switch changes nothing that a client of the previous release sees.
        let (caller, needed) = match hello.purpose {
            Purpose::Client { .. } => ("client", PROTOCOL_MIN),
            Purpose::Lane { .. } | Purpose::Control { .. } => {
                ("node", protocol_of_peers(self.ring))
            }
        };
        let words = if protocol < needed {
            format!(
                "{name} needs protocol {needed}, and this {caller} speaks only up to {protocol}; upgrade this {caller}"
            )
        } else if protocol < hello.protocol_min {
            format!(
                "{name} speaks only up to protocol {protocol}, and this {caller} needs {}; upgrade ringdove on {name}",
                hello.protocol_min
            )
        } else {
            return Ok(protocol);
        };
        Err(Refused::new(Refusal::Protocol, words))
    }

    fn check_target(&self, from: &Caller) -> Result<(), Refused> {
        match from.to {
            Some(meant) if meant != self.node => {
                let words = format!(
                    "this is node {} ({}), and node {meant} was meant; \
                     an address in the configuration is wrong, or a data directory was replaced",
                    self.node, self.name
                );
                Err(Refused::new(Refusal::OtherNode, words))
            }
            _ if from.node == self.node => {
                let words = format!(
                    "the caller has this node's own id {}; \
                     its data directory is a copy, and two nodes never share one",
                    self.node
                );
                Err(Refused::new(Refusal::OtherNode, words))
            }
            _ => Ok(()),
        }
    }

    fn check_cluster(&self, from: &Caller) -> Result<(), Refused> {
        match (self.ring, from.cluster) {
            (Some(ring), Some(theirs)) if ring.cluster != theirs => {
                let words = format!(
                    "{} belongs to cluster {}, the caller to cluster {theirs}; \
                     nodes of two clusters never share data: check addresses and seeds",
                    self.name, ring.cluster
                );
                Err(Refused::new(Refusal::OtherCluster, words))
            }
            _ => Ok(()),
        }
    }

    fn check_member(&self, from: &Caller) -> Result<(), Refused> {
        let Some(ring) = self.ring.filter(|_| self.open) else {
            let words = format!("{} has no ring yet, or is stopping; try again later", self.name);
            return Err(Refused::new(Refusal::NotReady, words));
        };
        let known = ring.member_by_id(from.node);
        if known.is_some_and(|member| Some(member.number) == from.member) {
            return Ok(());
        }
        let words = match known {
            Some(member) => format!(
                "{} knows the calling node {} as member {}, and it calls itself {}",
                self.name,
                from.node,
                member.number,
                from.member.map_or("none".to_owned(), |number| format!("member {number}"))
            ),
            None => format!(
                "the calling node {} is no member of the ring that {} has (epoch {}); \
                 it may have been removed, or this node has yet to hear of it",
                from.node, self.name, ring.epoch
            ),
        };
        Err(Refused::new(Refusal::UnknownMember, words))
    }

    fn check_shards(&self, shard: u16, shards: u16, to_shard: u16) -> Result<(), Refused> {
        let ours = self.shards;
        // A shard's slots are those with `slot mod shards == shard`, so two shards share slots only
        // if they agree on the smaller modulus.
        let shared = shards.min(ours).max(1);
        let exist = shards.is_power_of_two() && shard < shards && to_shard < ours;
        if exist && shard % shared == to_shard % shared {
            return Ok(());
        }
        let words = format!(
            "a lane from shard {shard} of {shards} to shard {to_shard} of {ours} shares no slot"
        );
        Err(Refused::new(Refusal::NoSuchShard, words))
    }
}

impl Welcome {
    /// The dialler's check of the answer: whether it is from the node and the cluster that were
    /// meant.
    pub fn check(&self, hello: &Hello) -> Result<(), Refused> {
        if self.protocol < hello.protocol_min || self.protocol > hello.protocol_max {
            let words =
                format!("{} chose protocol {}, which was not offered", self.name, self.protocol);
            return Err(Refused::new(Refusal::Protocol, words));
        }
        let (Purpose::Lane { from, .. } | Purpose::Control { from }) = &hello.purpose else {
            return Ok(());
        };
        if from.to.is_some_and(|meant| meant != self.node) {
            let words = format!("node {} ({}) answered, another was meant", self.node, self.name);
            return Err(Refused::new(Refusal::OtherNode, words));
        }
        match (from.cluster, self.cluster) {
            (Some(ours), Some(theirs)) if ours != theirs => {
                let words = format!("{} belongs to cluster {theirs}, not to {ours}", self.name);
                Err(Refused::new(Refusal::OtherCluster, words))
            }
            _ => Ok(()),
        }
    }
}

fn check_name(name: &str) -> Result<(), Refused> {
    if name.len() <= NAME_BYTES_MAX {
        return Ok(());
    }
    let words = format!(
        "the client's name has {} bytes, and a name has at most {NAME_BYTES_MAX}",
        name.len()
    );
    Err(Refused::new(Refusal::Malformed, words))
}
