//! The members of a ring and their three identifiers.
//!
//! Invariant: a [`NodeId`] is made once, with a data directory, and never reused; a
//! [`MemberNumber`] is given once by a ring and never given again. Names and addresses are mere
//! values, which may change.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::Epoch;

/// The permanent ID of a data directory: 128 random bits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeId(pub u128);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}..", self.0 >> 96)
    }
}

impl FromStr for NodeId {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        u128::from_str_radix(text, 16).map(NodeId)
    }
}

/// The ID of a cluster: a hash of its founders' IDs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterId(pub u64);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A member's short ID inside one cluster, used in replica sets and actor IDs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MemberNumber(pub u16);

impl fmt::Display for MemberNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The most bytes of a node's name, and of a zone.
pub const MAX_NAME: usize = 64;

/// Whether this is a valid name for a node or zone. A zone's may be empty.
pub fn is_name(text: &str) -> bool {
    text.len() <= MAX_NAME && !text.chars().any(char::is_control)
}

/// A node that is in the ring.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Member {
    /// The member's short ID in this cluster.
    pub number: MemberNumber,
    /// The ID of the member's data directory.
    pub id: NodeId,
    /// The member's display name. The leader renews it when the member is restarted with another.
    pub name: String,
    /// The member's address, for both TCP and UDP.
    pub addr: SocketAddr,
    /// The member's failure zone. Replicas of a partition should not share a zone.
    pub zone: String,
    /// The member's share of the data, relative to the other members' weights. It is 0 only if the
    /// member [was replaced by name](Member::is_replaced_by_name).
    pub weight: u32,
    /// The epoch in which the member joined. The oldest live member drives ring changes.
    pub since: Epoch,
    /// Whether the member is handing over its data in order to leave. Not serialized while false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub leaving: bool,
}

impl Member {
    /// Whether `later` has taken this member's place under its name: at the same address, because the
    /// node lost its directory, or at another one.
    pub fn became(&self, later: &Member) -> bool {
        let is_in_place = self.addr == later.addr || self.is_replaced_by_name();
        self.number < later.number && self.name == later.name && is_in_place
    }

    /// Whether a node at another address has taken this member's name and weight. No step waits for
    /// such a member, but it may only be cut off, and its disk may have the only copy of some writes.
    pub fn is_replaced_by_name(&self) -> bool {
        self.leaving && self.weight == 0
    }
}
