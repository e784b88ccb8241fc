//! The partitions about which there is nothing to consider: this node is a replica, and no replica changes.
//!
//! Invariant: it is made anew from each view, so it says what the view says. Not here: all other partitions (`seats`).

use std::time::Duration;

use super::silent::Silent;
use crate::ring::{Epoch, Member, MemberNumber, Slot, View};

/// The most other replicas. A partition with more is none of these.
const OTHERS: usize = 6;

/// The other replicas of a settled partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::shard) struct Others {
    /// The epoch of the replica set.
    pub(in crate::shard) since: Epoch,
    /// First those that are up, then the others.
    members: [MemberNumber; OTHERS],
    up: u8,
    count: u8,
    /// Whether another member could keep hints for those that are down.
    has_fallbacks: bool,
}

impl Others {
    /// The numbers of those that are up, in the order in which they are asked.
    pub(in crate::shard) fn members(&self) -> &[MemberNumber] {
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

    /// The same, with silent ones last.
    pub(in crate::shard) fn heard_first(mut self, silent: &Silent, now: Duration) -> Self {
        if self.members().first().is_some_and(|first| silent.rank(*first, now) > 0) {
            // The sort is stable.
            self.members[..usize::from(self.up)].sort_by_key(|it| silent.rank(*it, now));
        }
        self
    }

    /// The place of a member among them.
    pub(in crate::shard) fn place(&self, member: MemberNumber) -> Option<usize> {
        self.members().iter().position(|other| *other == member)
    }
}

/// The partitions of a ring.
#[derive(Debug, Default)]
pub(in crate::shard) struct Settled {
    firsts: Vec<Slot>,
    partitions: Vec<Option<Others>>,
}

impl Settled {
    /// The partitions as this view has them.
    pub(in crate::shard) fn of(view: &View) -> Self {
        let others = |partition: &crate::ring::Partition| {
            let others = partition.row.iter().copied().filter(|member| *member != view.me);
            let count = others.clone().count();
            let is_replica = count < partition.row.len();
            if !is_replica || count > OTHERS || partition.change.is_some() {
                return None;
            }
            let mut members = [view.me; OTHERS];
            members.iter_mut().zip(others).for_each(|(place, other)| *place = other);
            members[..count].sort_by_key(|member| !view.is_up(*member));
            let up = members[..count].iter().filter(|member| view.is_up(**member)).count();
            let is_fallback =
                |member: &Member| !member.leaving && !partition.row.contains(&member.number);
            let has_fallbacks = view.ring.members.iter().any(is_fallback);
            let (up, count) = (up as u8, count as u8);
            Some(Others { since: partition.since, members, up, count, has_fallbacks })
        };
        let partitions = &view.ring.partitions;
        Settled {
            firsts: partitions.iter().map(|partition| partition.first).collect(),
            partitions: partitions.iter().map(others).collect(),
        }
    }

    /// The other replicas of a slot, if it is in a settled partition of which this node is a replica.
    pub(in crate::shard) fn others(&self, slot: Slot) -> Option<&Others> {
        let after = self.firsts.partition_point(|first| *first <= slot);
        self.partitions.get(after.checked_sub(1)?)?.as_ref()
    }
}
