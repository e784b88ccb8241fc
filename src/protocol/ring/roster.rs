//! The members to which a node may direct clients, as that node sees them now.
//!
//! Invariant: like the liveness in a [`View`](super::View), this is one node's opinion, and no
//! promise about data depends on it. Not here: the choice among these members (`resp`).

use std::net::SocketAddr;

use super::{Epoch, MemberNumber};

/// The members of one ring, with their current addresses and states.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Roster {
    /// This node's number.
    pub me: MemberNumber,
    /// The epoch of the ring.
    pub epoch: Epoch,
    /// All members, including this node, the oldest first.
    pub members: Vec<RosterEntry>,
}

/// One member in a [`Roster`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RosterEntry {
    /// The member's number.
    pub number: MemberNumber,
    /// The address that the member advertises now, which may differ from the one in the ring.
    pub addr: SocketAddr,
    /// Whether this node reaches the member.
    pub is_up: bool,
    /// Whether the member takes all writes: it is not stalled, has room on its disks and for new keys, and does
    /// not lack a quorum that this node has.
    pub takes_writes: bool,
    /// Whether the member is steadily slower than the others.
    pub is_slow: bool,
    /// Whether the member is known to answer the Redis protocol with its Sentinel and Cluster
    /// commands.
    pub serves_redis: bool,
}
