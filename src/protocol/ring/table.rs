//! The ring: one epoch's members, partitions and settings.
//!
//! Invariants, which `check` enforces before any ring is used: partitions ascend from slot 0 and
//! cover all slots, a replica set has distinct members, and member numbers and IDs are unique.

use std::hash::Hasher;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher24;

use super::{
    ClusterId, Epoch, Member, MemberNumber, NodeId, Partition, Placement, Policies, SLOTS, Slot,
    Token,
};
use crate::causality::{RetiredActors, Secret};
use crate::pack::{is_zero, pack};

/// Settings on which all members agree.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Settings {
    /// The replication factor, in all zones together.
    pub copies: u8,
    /// Whether rebalancing waits for an operator when a node joins. Not serialized while false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub manual: bool,
    /// The numbers of revoked access tokens. Not serialized while empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revoked: Vec<u32>,
    /// The latest [lineage](Ring::lineage) in which `revoked` is known to be complete. Not serialized
    /// while 0.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub confirmed_lineage: u16,
}

/// The first protocol whose rings have [`Settings::confirmed_lineage`].
const CONFIRMS_LINEAGE: u16 = 12;

/// The most access tokens that can be revoked at a time.
pub const REVOKED_MAX: usize = 1_000;

impl Default for Settings {
    fn default() -> Self {
        Settings { copies: 3, manual: false, revoked: Vec::new(), confirmed_lineage: 0 }
    }
}

/// One epoch: the members and all replica sets.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Ring {
    /// The cluster's ID.
    pub cluster: ClusterId,
    /// The version of this ring.
    pub epoch: Epoch,
    /// The hash of the ring before, 0 for the first.
    pub previous: u64,
    /// The members, by ascending number.
    pub members: Vec<Member>,
    /// The partitions, by ascending first slot.
    pub partitions: Vec<Partition>,
    /// Other settings.
    pub settings: Settings,
    /// The key that authenticates the causal contexts given to clients.
    pub secret: Secret,
    /// Retired actors, which never write again. A later ring only appends to this list. Not
    /// serialized while empty.
    #[serde(default, skip_serializing_if = "RetiredActors::is_empty")]
    pub dead: RetiredActors,
    /// The highest member number that was ever assigned, so that none is assigned twice. Not
    /// serialized while 0, as in the founding ring.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub highest: u16,
    /// Whether the operator has paused rebalancing between two steps.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// How often an operator forced an epoch without a quorum. Nodes on the other side have another
    /// lineage and are kept out.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub lineage: u16,
    /// Members whose copies an operator has given up, in that order. Some may have left. No node
    /// waits for data that only they had.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<MemberNumber>,
    /// Members that left while they were down, and were not given up. Not serialized while empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub away: Vec<Away>,
    /// The protocol that the cluster has switched to: see [`required_protocol`](super::required_protocol).
    /// A 0 is not serialized, because stored hashes were computed without it.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub protocol: u16,
    /// The bucket policies. Not serialized while empty.
    #[serde(default, skip_serializing_if = "Policies::is_unused")]
    pub policies: Policies,
    /// The copies in each zone, and changes of copies and zones. Not serialized while empty.
    #[serde(default, skip_serializing_if = "Placement::is_empty")]
    pub placement: Placement,
    /// The random numbers of the latest [restores](super::steps::Stage::Restored) for which
    /// partitions got a new epoch, oldest first. Not serialized while empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restores: Vec<u64>,
    /// The most bytes per second that one member copies. Not serialized while there is no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_rate: Option<u64>,
}

/// A member that left while it did not answer. Only its disk may hold some writes, so its actors
/// are not retired before it rejoins or an operator gives it up.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Away {
    /// The number that the node had as a member.
    pub number: MemberNumber,
    /// The ID of the node's data directory.
    pub id: NodeId,
    /// The node's display name.
    pub name: String,
    /// The node's last address. A node that joins with this name and address is its successor.
    pub addr: SocketAddr,
    /// The weight that its successor gets. `None` if it was not recorded, or if a node that
    /// replaced it by name has that weight.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weight: Option<u32>,
    /// The zone of a successor that names none. Empty if it was not recorded.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub zone: String,
}

impl Away {
    /// The record of a member that leaves, without its weight and its zone.
    pub fn of(member: &Member) -> Self {
        let Member { number, id, name, addr, .. } = member.clone();
        Away { number, id, name, addr, weight: None, zone: String::new() }
    }
}

impl Ring {
    /// Whether revocations may have been lost when this lineage began, and nobody has confirmed them
    /// since. `None` if the ring's protocol cannot record that.
    pub fn doubts_revocations(&self) -> Option<bool> {
        (self.protocol >= CONFIRMS_LINEAGE)
            .then_some(self.lineage > self.settings.confirmed_lineage)
    }

    /// Records that the list of revoked tokens is complete.
    pub fn confirm_revocations(&mut self) {
        if self.doubts_revocations() == Some(true) {
            self.settings.confirmed_lineage = self.lineage;
        }
    }

    /// The partition that a slot lies in.
    pub fn partition(&self, slot: Slot) -> &Partition {
        &self.partitions[self.partition_index(slot)]
    }

    /// The index of a slot's partition in [`Ring::partitions`].
    pub fn partition_index(&self, slot: Slot) -> usize {
        // A request asks this several times, and in most rings all partitions have the same size.
        let guess = usize::from(slot.number()) * self.partitions.len() / usize::from(SLOTS);
        let ends_later = self.partitions.get(guess + 1).is_none_or(|next| next.first > slot);
        if ends_later && self.partitions[guess].first <= slot {
            return guess;
        }
        self.partitions.partition_point(|partition| partition.first <= slot) - 1
    }

    /// The slots of the partition at `index`.
    pub fn slots_of(&self, index: usize) -> impl Iterator<Item = Slot> + use<> {
        let first = self.partitions[index].first.number();
        let end = self.partitions.get(index + 1).map_or(SLOTS, |next| next.first.number());
        (first..end).filter_map(Slot::new)
    }

    /// The replica set of a slot.
    pub fn replica_set(&self, slot: Slot) -> &[MemberNumber] {
        &self.partition(slot).row
    }

    /// The fallbacks for hinted handoff: the other members, in the order in which they stand in for
    /// a key's down replicas. The order is by rendezvous hash (Thaler, Ravishankar 1998), so that
    /// every coordinator picks the same ones. Leaving members take no new hints.
    pub fn fallbacks(&self, token: Token) -> Vec<MemberNumber> {
        let replica_set = self.replica_set(token.slot());
        let others =
            self.members.iter().filter(|member| !member.leaving).map(|member| member.number);
        let mut others: Vec<_> = others.filter(|number| !replica_set.contains(number)).collect();
        others.sort_by_key(|number| (rendezvous(token.slot(), *number), *number));
        others
    }

    /// Whether a member has no replica yet, or is to get further ones.
    pub fn lacks_share(&self, member: MemberNumber) -> bool {
        self.partitions.iter().any(|partition| partition.awaits(member))
            || !self.partitions.iter().any(|partition| partition.row.contains(&member))
    }

    /// Whether a member has rejoined with a new node ID: a later one has [taken its place](Member::became).
    pub fn is_reborn(&self, member: &Member) -> bool {
        self.members.iter().any(|other| member.became(other))
    }

    /// The records to keep of departing members, which may have data that no other node has.
    /// Members that an operator gave up, or that have rejoined at their address, need none.
    pub fn left_behind(&self, goes: impl Fn(&Member) -> bool) -> Vec<Away> {
        let is_wiped = |member: &Member| self.is_reborn(member) && !member.is_replaced_by_name();
        let nothing = |member: &Member| self.lost.contains(&member.number) || is_wiped(member);
        let record = |member: &Member| {
            let weight = (!member.is_replaced_by_name()).then_some(member.weight);
            Away { weight, zone: member.zone.clone(), ..Away::of(member) }
        };
        self.members.iter().filter(|member| goes(member) && !nothing(member)).map(record).collect()
    }

    /// The member number of a node that was removed or replaced by name while it was down, if its
    /// disk has neither come back nor been given up.
    pub fn remembered_disk(&self, id: NodeId) -> Option<MemberNumber> {
        let replaced = self.member_by_id(id).filter(|member| member.is_replaced_by_name());
        let away = || self.away.iter().find(|away| away.id == id).map(|away| away.number);
        replaced.map(|member| member.number).filter(|it| !self.lost.contains(it)).or_else(away)
    }

    /// The member of this number.
    #[inline]
    pub fn member(&self, number: MemberNumber) -> Option<&Member> {
        let at = self.members.binary_search_by_key(&number, |member| member.number).ok()?;
        self.members.get(at)
    }

    /// The member of this id.
    pub fn member_by_id(&self, id: NodeId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    /// A hash of the whole ring. Equal epochs with different hashes are a fork.
    pub fn hash(&self) -> u64 {
        let bytes = pack(self);
        let mut hasher = SipHasher24::new();
        hasher.write(&bytes);
        hasher.finish()
    }
}

fn rendezvous(slot: Slot, member: MemberNumber) -> u64 {
    let mut hasher = SipHasher24::new();
    hasher.write_u16(slot.number().to_le());
    hasher.write_u16(member.0.to_le());
    hasher.finish()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::causality::Actor;
    use crate::pack::{pack, unpack};
    use crate::testing::rings::{member, ring_of};

    /// The ring of one member.
    pub fn alone() -> Ring {
        ring_of([member(1)])
    }

    #[test]
    fn retired_actors_are_part_of_a_ring_and_of_its_hash() {
        let first = alone();
        let dead = RetiredActors::new(vec![Actor::new(2, 9), Actor::new(1, 5)]).expect("each once");
        let second = Ring { epoch: Epoch(2), previous: first.hash(), dead, ..first.clone() };
        assert_ne!(Ring { dead: RetiredActors::NONE, ..second.clone() }.hash(), second.hash());
        for ring in [&first, &second] {
            let read: Ring = unpack(&pack(ring)).expect("a ring");
            assert_eq!((&read, read.hash()), (ring, ring.hash()));
            assert_eq!(read.check(), Ok(()));
        }
        let twice = pack(&vec![Actor::new(2, 9); 2]);
        assert!(unpack::<RetiredActors>(&twice).is_err(), "an actor is listed once");
    }
}
