//! Which replicas count for a request while a replica set changes, and the epoch fence.
//!
//! Not here: how a new replica comes to count (`transitions`).

use ringdove_protocol::ring::{Epoch, MemberNumber, Partition, Scope, Slot};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{EpochRule, Frame, Level, Payload};

use crate::shard::core::Core;

impl Core {
    /// Whether this node has just joined the replica set of a slot, and has not copied enough to
    /// count for quorums of this scope.
    pub(in crate::shard) fn is_unsettled(&self, slot: Slot, scope: Scope) -> bool {
        let counts = || self.transitions.incoming.get(&slot).is_some_and(|it| it.counts(scope));
        self.view.as_ref().is_some_and(|view| {
            let settling = view.ring.partition(slot).settling();
            settling.is_some_and(|(member, _)| member == view.me)
        }) && !counts()
            && holds(Rule::SettledCounts)
    }

    /// Whether this node is still copying a slot, and does not count for it. This is cheap while no
    /// replica set changes.
    pub(in crate::shard) fn is_still_copying(&self, slot: Slot, scope: Scope) -> bool {
        self.is_incoming(slot) && self.has_no_vote(slot, scope)
    }

    /// Whether this node's acknowledgement of a write in a slot must not be counted.
    pub(in crate::shard) fn has_no_vote(&self, slot: Slot, scope: Scope) -> bool {
        // The normal case: the table lists only partitions in which this node counts.
        if self.replicas.others(slot).is_some() {
            return false;
        }
        let is_replica = self.view.as_ref().is_some_and(|view| view.is_replica(slot));
        (!is_replica && holds(Rule::SeatFirst)) || self.is_unsettled(slot, scope)
    }

    /// The epoch fence: whether a frame must be declined because its sender assumed another replica
    /// set than this node knows.
    pub(in crate::shard) fn is_of_another_epoch(&self, frame: &Frame<Payload>) -> bool {
        let is_fenced = frame.message.spec().epoch == EpochRule::Fenced;
        let since = self.replica_set_epoch(frame.slot);
        // Declining an older epoch keeps a quorum of the old set from forming. Under a newer one,
        // this node does not know its own role yet.
        is_fenced && (frame.epoch > since || frame.epoch < since && holds(Rule::Fence))
    }

    /// The epoch at which the replica set of a slot last changed or took a step.
    pub(in crate::shard) fn replica_set_epoch(&self, slot: Slot) -> Epoch {
        self.view.as_ref().map_or(Epoch(0), |view| view.ring.partition(slot).since)
    }

    /// Whether a replica's answer counts for a request that needs `needed` answers. A settling
    /// replica counts for a quorum and for lower levels.
    pub(in crate::shard) fn counts_for_level(
        &self,
        slot: Slot,
        replica: MemberNumber,
        (level, scope): (Level, Scope),
        needed: usize,
    ) -> bool {
        let Some(view) = &self.view else { return false };
        match view.ring.partition(slot).settling() {
            Some((settling, before)) if settling == replica && level != Level::Quorum => {
                // The new replica stands for only as many old replicas as it had to copy from. A
                // higher level would have asked more of them.
                let zone = view.ring.group_of(replica).filter(|_| scope == Scope::Zone);
                before.iter().all(|set| needed <= view.ring.needed_in(zone, set).max(1))
            }
            Some(_) | None => true,
        }
    }
}

/// The replicas that answer reads. A settling one comes last, because it may not count yet.
pub(in crate::shard) fn readers(partition: &Partition) -> Vec<MemberNumber> {
    let mut readers =
        Vec::from_iter(partition.row.iter().copied().chain(counted_too_early(partition)));
    if let Some((settling, _)) = partition.settling() {
        readers.sort_by_key(|member| *member == settling);
    }
    readers
}

/// Whether a member answers reads of a partition.
pub(in crate::shard) fn is_reader(partition: &Partition, member: MemberNumber) -> bool {
    partition.row.contains(&member) || counted_too_early(partition) == Some(member)
}

/// The incoming member if a test breaks the rule that it has no vote, and otherwise `None`.
fn counted_too_early(partition: &Partition) -> Option<MemberNumber> {
    partition.incoming().filter(|_| !holds(Rule::SeatFirst))
}
