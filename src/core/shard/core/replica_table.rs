//! The partitions in which this node is a replica that counts, and their other replicas. Usual requests need no more of the ring.
//!
//! Invariant: it is made anew from each view, so it says what the view says. Not here: all other partitions (`seats`).

use std::time::Duration;

use crate::ring::{Epoch, Member, MemberNumber, Partition, Slot, View};
use crate::shard::flow_control::slow_peers::SlowPeers;
use crate::wire::Level;

/// The most other replicas. A partition with more is none of these.
const OTHER_REPLICAS_MAX: usize = 6;

/// The other replicas of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::shard) struct OtherReplicas {
    /// The epoch of the replica set.
    pub(in crate::shard) replica_set_epoch: Epoch,
    /// First those that are up, then the others.
    members: [MemberNumber; OTHER_REPLICAS_MAX],
    up: u8,
    count: u8,
    /// Whether another member could keep hints for those that are down.
    has_fallbacks: bool,
    /// The member that will be a replica, if it is up. It gets writes, and has no vote.
    pub(in crate::shard) incoming: Option<MemberNumber>,
    /// The replica that may not count yet.
    settling: Option<MemberNumber>,
}

impl OtherReplicas {
    /// Those of a partition, if this node is one of its replicas and counts for sure.
    fn of(view: &View, partition: &Partition) -> Option<Self> {
        let others = partition.row.iter().copied().filter(|member| *member != view.me);
        let count = others.clone().count();
        let settling = partition.settling().map(|(member, _)| member);
        if count == partition.row.len() || count > OTHER_REPLICAS_MAX || settling == Some(view.me) {
            return None;
        }
        let mut members = [view.me; OTHER_REPLICAS_MAX];
        members.iter_mut().zip(others).for_each(|(place, other)| *place = other);
        members[..count].sort_by_key(|member| !view.is_up(*member));
        let up = members[..count].iter().filter(|member| view.is_up(**member)).count();
        let is_fallback =
            |member: &Member| !member.leaving && !partition.row.contains(&member.number);
        Some(OtherReplicas {
            replica_set_epoch: partition.since,
            members,
            up: up as u8,
            count: count as u8,
            has_fallbacks: view.ring.members.iter().any(is_fallback),
            incoming: partition.incoming().filter(|member| view.is_up(*member)),
            settling,
        })
    }

    /// Whether each of them counts for this level if it says so. A replica that settles may count for a quorum only.
    pub(in crate::shard) fn count_for(&self, level: Level) -> bool {
        self.settling.is_none() || level == Level::Quorum
    }

    /// The numbers of those that are up, in the order in which they are asked.
    #[inline]
    pub(in crate::shard) fn up(&self) -> &[MemberNumber] {
        &self.members[..usize::from(self.up)]
    }

    /// Those that are down.
    pub(in crate::shard) fn down(&self) -> &[MemberNumber] {
        &self.members[usize::from(self.up)..usize::from(self.count)]
    }

    /// How many replicas there are, with this node and those that are down.
    pub(in crate::shard) fn copies(&self) -> usize {
        usize::from(self.count) + 1
    }

    /// Whether a write is sent to replicas only.
    pub(in crate::shard) fn needs_no_hints(&self) -> bool {
        self.up == self.count || !self.has_fallbacks
    }

    /// The same in the order in which a read asks them: silent ones last, and before those the one that settles.
    #[inline]
    pub(in crate::shard) fn in_read_order(mut self, silent: &SlowPeers, now: Duration) -> Self {
        if let Some(settling) = self.settling {
            self.members[..usize::from(self.up)].sort_by_key(|member| *member == settling);
        }
        if self.up().first().is_some_and(|first| silent.rank(*first, now) > 0) {
            // The sort is stable.
            self.members[..usize::from(self.up)].sort_by_key(|it| silent.rank(*it, now));
        }
        self
    }

    /// The place of a member among them.
    pub(in crate::shard) fn position(&self, member: MemberNumber) -> Option<usize> {
        self.up().iter().position(|other| *other == member)
    }
}

/// The partitions of a ring.
#[derive(Debug, Default)]
pub(in crate::shard) struct ReplicaTable {
    firsts: Vec<Slot>,
    partitions: Vec<Option<OtherReplicas>>,
}

impl ReplicaTable {
    /// The partitions as this view has them.
    pub(in crate::shard) fn of(view: &View) -> Self {
        let partitions = &view.ring.partitions;
        ReplicaTable {
            firsts: partitions.iter().map(|partition| partition.first).collect(),
            partitions: partitions
                .iter()
                .map(|partition| OtherReplicas::of(view, partition))
                .collect(),
        }
    }

    /// The other replicas of a slot, if this node is a replica that counts.
    #[inline]
    pub(in crate::shard) fn others(&self, slot: Slot) -> Option<&OtherReplicas> {
        let after = self.firsts.partition_point(|first| *first <= slot);
        self.partitions.get(after.checked_sub(1)?)?.as_ref()
    }
}
