//! The cluster as shards know it: a ring, and a guess at which nodes are up.
//!
//! The control machine publishes a new view whenever either changes, and shards keep the last one.
//!
//! Invariant: the ring is decided, and the same on every node. Liveness is this node's own opinion,
//! and is used only to choose which nodes to ask.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{MemberNumber, Ring, Slot};

/// This node's opinion of another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Liveness {
    /// The member answers heartbeats, and its data lanes are open.
    Up,
    /// The member does not answer at present, or its data lanes are closed, or it is stalled and
    /// requests can do without it.
    Down,
    /// The member is down for this node, but others reach it.
    CutOff,
}

/// The facts a shard needs to talk to another member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Peer {
    /// Whether the member seems to be up.
    pub liveness: Liveness,
    /// How many shards the member has. A slot lies in its shard `slot mod shards`.
    pub shards: u16,
}

/// A snapshot of the cluster as one node sees it. Immutable; a change is a new view.
#[derive(Debug, Clone)]
pub struct View {
    /// This node's number.
    pub me: MemberNumber,
    /// The ring in force.
    pub ring: Arc<Ring>,
    /// Whether a member remembers more of this node's logs than they hold, so that durable data is
    /// missing.
    pub rolled_back: bool,
    /// How often members have reported that this process has gone back to a snapshot of its memory.
    pub memory_rollbacks: u32,
    /// Whether this node has given up the ID that the ring names. It serves no requests until it has
    /// been admitted under its new one.
    pub is_retired: bool,
    /// Whether this node has founded a cluster of its own in the place of a member of another, probably
    /// because it has lost its disk. It serves no requests for keys.
    pub is_misplaced: bool,
    /// Whether this node does not store writes in time, so that the other members do without it.
    pub is_avoided: bool,
    /// The members that are steadily slower than the others, which may include this node. They are up,
    /// but are asked last. Each of them yields the keys for which it is the preferred replica.
    pub slow: Vec<MemberNumber>,
    /// The members that count as silent whatever arrives from them, because their lanes have carried no
    /// large message for a few seconds, or their disks hang. They may be up, but coordinate only what no
    /// other replica can.
    pub silent: Vec<MemberNumber>,
    /// Every other member. One that is missing has never answered, and is down.
    pub peers: BTreeMap<MemberNumber, Peer>,
}

impl View {
    /// Whether this node is a replica of a slot.
    pub fn is_replica(&self, slot: Slot) -> bool {
        self.ring.replica_set(slot).contains(&self.me)
    }

    /// The name of a member, or its number when the ring does not know it.
    pub fn name_of(&self, number: MemberNumber) -> String {
        let gone = || format!("member {number} (gone)");
        self.ring.member(number).map_or_else(gone, |member| member.name.clone())
    }

    /// Whether this node is still in the ring.
    #[inline]
    pub fn is_member(&self) -> bool {
        self.ring.member(self.me).is_some()
    }

    /// Whether this node is leaving the ring: it hands over its data, and takes no new hints.
    pub fn leaves(&self) -> bool {
        self.ring.member(self.me).is_none_or(|member| member.leaving)
    }

    /// Whether a slot has a replica that is up and may still be settling.
    pub fn settles(&self, slot: Slot) -> bool {
        let settling = self.ring.partition(slot).settling();
        settling.is_some_and(|(member, _)| member == self.me || self.is_up(member))
    }

    /// Whether writes of a slot are sent to this node, as a replica or a new one.
    pub fn takes(&self, slot: Slot) -> bool {
        self.ring.partition(slot).is_sent(self.me)
    }

    /// Whether this node is the first live replica in the order in which a slot's coordinator is chosen.
    pub fn is_first_coordinator(&self, slot: Slot) -> bool {
        let partition = self.ring.partition(slot);
        let live = partition.row.iter().copied().filter(|it| self.is_up(*it));
        live.min_by_key(|it| partition.coordinator_rank(slot, *it)) == Some(self.me)
    }

    /// Whether this node and another one both have a copy of a slot, or part of one.
    pub fn share(&self, slot: Slot, other: MemberNumber) -> bool {
        let partition = self.ring.partition(slot);
        partition.is_party(self.me) && partition.is_party(other)
    }

    /// The zone of a member, if the ring knows the member.
    pub fn zone_of(&self, member: MemberNumber) -> Option<&str> {
        self.ring.zone_of(member)
    }

    /// Whether a member is in this node's zone. The members without a zone form one zone.
    pub fn is_near(&self, member: MemberNumber) -> bool {
        self.zone_of(member) == self.zone_of(self.me)
    }

    /// Whether a member seems to be up. This node itself always is.
    pub fn is_up(&self, member: MemberNumber) -> bool {
        member == self.me
            || self.peers.get(&member).is_some_and(|peer| peer.liveness == Liveness::Up)
    }

    /// Whether any other member seems to be up.
    pub fn reaches_a_peer(&self) -> bool {
        self.peers.values().any(|peer| peer.liveness == Liveness::Up)
    }
}
