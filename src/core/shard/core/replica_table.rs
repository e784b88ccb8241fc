//! A compact table of the partitions in which this node is a replica that counts, with their other
//! replicas. It is all that the fast path needs of the ring.
//!
//! Invariant: the table is rebuilt from each view, so it always agrees with the view. Not here: the
//! other partitions (`replica_sets`).

use std::time::Duration;

use ringdove_protocol::ring::{COPIES_MAX, Epoch, Member, MemberNumber, Partition, Slot, View};
use ringdove_protocol::wire::{Level, Options};

use super::relay_groups::RelayGroup;
use crate::shard::flow_control::peers::{Peers, Rank};

/// The most other replicas that the table holds for a partition. A partition with more always takes
/// the slow path.
const OTHER_REPLICAS_MAX: usize = COPIES_MAX as usize - 1;

/// The other replicas of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::shard) struct OtherReplicas {
    /// The epoch of the replica set.
    pub(in crate::shard) replica_set_epoch: Epoch,
    /// The other replicas, with those that are up first.
    members: [MemberNumber; OTHER_REPLICAS_MAX],
    up: u8,
    count: u8,
    /// One bit for each of `members` that is in another zone.
    far: u8,
    /// Whether any member could keep hints for the replicas that are down.
    has_fallbacks: bool,
    /// The member that is about to join the set, if it is up. It gets writes, but has no vote.
    pub(in crate::shard) incoming: Option<MemberNumber>,
    /// The replica that has just joined the set, and may not count yet.
    settling: Option<MemberNumber>,
}

impl OtherReplicas {
    /// Returns the other replicas of a partition, if this node is one of its replicas and certainly
    /// counts.
    fn of(view: &View, partition: &Partition) -> Option<Self> {
        let others = partition.row.iter().copied().filter(|member| *member != view.me);
        let count = others.clone().count();
        let settling = partition.settling().map(|(member, _)| member);
        // An unchanged count means that this node is not in the set.
        if count == partition.row.len() || count > OTHER_REPLICAS_MAX || settling == Some(view.me) {
            return None;
        }
        let mut members = [view.me; OTHER_REPLICAS_MAX];
        members.iter_mut().zip(others).for_each(|(member, other)| *member = other);
        members[..count].sort_by_key(|member| !view.is_up(*member));
        let up = members[..count].iter().filter(|member| view.is_up(**member)).count();
        let is_fallback =
            |member: &Member| !member.leaving && !partition.row.contains(&member.number);
        Some(OtherReplicas {
            replica_set_epoch: partition.since,
            members,
            up: up as u8,
            count: count as u8,
            far: mask(&members[..count], |member| !view.is_near(member)),
            has_fallbacks: view.ring.members.iter().any(is_fallback),
            incoming: partition.incoming().filter(|member| view.is_up(*member)),
            settling,
        })
    }

    /// Whether every acknowledgement counts for this level without a further check. That of a
    /// settling replica does so only for a quorum.
    pub(in crate::shard) fn count_for(&self, level: Level) -> bool {
        self.settling.is_none() || level == Level::Quorum
    }

    /// Whether a member is one of these replicas, is up, and certainly counts for a read.
    #[inline]
    pub(in crate::shard) fn counts(&self, member: MemberNumber) -> bool {
        self.settling != Some(member) && self.up().contains(&member)
    }

    /// The other replicas that are up, in the order in which they are asked.
    #[inline]
    pub(in crate::shard) fn up(&self) -> &[MemberNumber] {
        &self.members[..usize::from(self.up)]
    }

    /// The other replicas that are down.
    pub(in crate::shard) fn down(&self) -> &[MemberNumber] {
        &self.members[usize::from(self.up)..usize::from(self.count)]
    }

    /// The size of the replica set, including this node and the replicas that are down.
    pub(in crate::shard) fn copies(&self) -> usize {
        usize::from(self.count) + 1
    }

    /// Whether a write needs no hints, because all replicas are up or no member could keep one.
    pub(in crate::shard) fn needs_no_hints(&self) -> bool {
        self.up == self.count || !self.has_fallbacks
    }

    /// Whether the replica at this index of [`Self::up`] is in another zone.
    #[inline]
    pub(in crate::shard) fn is_far(&self, index: usize) -> bool {
        self.far & (1 << index) != 0
    }

    /// The replicas to which a request applies its level: for a local one, those in this node's
    /// zone.
    #[inline]
    pub(in crate::shard) fn in_scope(self, options: Options) -> Self {
        if !options.local {
            return self;
        }
        let mut near = OtherReplicas { up: 0, count: 0, far: 0, ..self };
        for index in (0..self.count).filter(|index| !self.is_far(usize::from(*index))) {
            near.members[usize::from(near.count)] = self.members[usize::from(index)];
            near.count += 1;
            near.up += u8::from(index < self.up);
        }
        near
    }

    /// How many replicas a level needs, including this one. `None` unless that many are up and count.
    #[inline]
    pub(in crate::shard) fn needed_for(&self, level: Level, options: Options) -> Option<usize> {
        let counted = self.in_scope(options);
        let needed = level.needed(counted.copies());
        (self.count_for(level) && (1..=counted.up().len() + 1).contains(&needed)).then_some(needed)
    }

    /// Sorts the replicas into the order in which a read asks them: by rank, and a settling one after
    /// the others of its rank.
    #[inline]
    pub(in crate::shard) fn in_read_order(self, peers: &Peers, now: Duration) -> Self {
        // Normally the first of two is fine, and nothing needs sorting.
        let is_sorted = self.up < 2
            || self.up == 2
                && self.settling.is_none()
                && peers.read_rank(self.members[0], now) == Rank::default();
        if is_sorted { self } else { self.sorted_by_rank(peers, now) }
    }

    fn sorted_by_rank(self, peers: &Peers, now: Duration) -> Self {
        let all = &self.members[..usize::from(self.count)];
        let is_far =
            |member| all.iter().position(|it| *it == member).is_some_and(|at| self.is_far(at));
        let mut members = self.members;
        members[..usize::from(self.up)]
            .sort_by_key(|member| (peers.read_rank(*member, now), Some(*member) == self.settling));
        OtherReplicas { members, far: mask(&members[..all.len()], is_far), ..self }
    }

    /// The index of a member among the other replicas that are up.
    pub(in crate::shard) fn position(&self, member: MemberNumber) -> Option<usize> {
        self.up().iter().position(|other| *other == member)
    }
}

/// One bit for each of these members that passes a test.
fn mask(members: &[MemberNumber], test: impl Fn(MemberNumber) -> bool) -> u8 {
    members.iter().enumerate().map(|(index, member)| u8::from(test(*member)) << index).sum()
}

/// The other replicas of each partition, for the partitions in which this node counts.
#[derive(Debug, Default)]
pub(in crate::shard) struct ReplicaTable {
    /// The first slot of each partition, in ascending order.
    firsts: Vec<Slot>,
    partitions: Vec<Option<OtherReplicas>>,
    /// The relay groups of each partition. Empty if no partition has any.
    relay_groups: Vec<Vec<RelayGroup>>,
}

impl ReplicaTable {
    /// Builds the table for a view.
    pub(in crate::shard) fn of(view: &View) -> Self {
        let partitions = &view.ring.partitions;
        let mut relay_groups = Vec::new();
        if view.ring.members.iter().any(|member| !view.is_near(member.number)) {
            relay_groups.extend(partitions.iter().map(|it| RelayGroup::all_of(view, it)));
        }
        if relay_groups.iter().all(Vec::is_empty) {
            relay_groups.clear();
        }
        ReplicaTable {
            relay_groups,
            firsts: partitions.iter().map(|partition| partition.first).collect(),
            partitions: partitions
                .iter()
                .map(|partition| OtherReplicas::of(view, partition))
                .collect(),
        }
    }

    /// Whether the writes of any slot go through a relay.
    #[inline]
    pub(in crate::shard) fn has_relays(&self) -> bool {
        !self.relay_groups.is_empty()
    }

    /// The groups of members that get the writes of a slot through a relay.
    #[inline]
    pub(in crate::shard) fn relay_groups(&self, slot: Slot) -> &[RelayGroup] {
        if !self.has_relays() {
            return &[];
        }
        let after = self.firsts.partition_point(|first| *first <= slot);
        after.checked_sub(1).map_or(&[], |index| &self.relay_groups[index])
    }

    /// Whether a member gets the writes of a slot as a relay or from one.
    pub(in crate::shard) fn is_routed(&self, slot: Slot, member: MemberNumber) -> bool {
        self.relay_groups(slot).iter().any(|group| group.has(member))
    }

    /// The other replicas of a slot, if this node is a replica that counts.
    #[inline]
    pub(in crate::shard) fn others(&self, slot: Slot) -> Option<&OtherReplicas> {
        let after = self.firsts.partition_point(|first| *first <= slot);
        self.partitions.get(after.checked_sub(1)?)?.as_ref()
    }
}
