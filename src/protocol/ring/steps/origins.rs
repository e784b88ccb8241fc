//! Remembers where the replicas of a rebalancing have come from, so that an abort can move them back.
//!
//! Invariant: a ring in which nothing moves has no origins, so each belongs to the current
//! rebalancing. Not here: whose replicas go back (`control`).

use super::same_members;
use crate::ring::{MemberNumber, Partition, Ring};

/// Records the origins of the replica sets that a step has changed for the first time. Both rings have
/// the same partitions.
pub(super) fn record(ring: &Ring, next: &mut Ring) {
    for (old, new) in ring.partitions.iter().zip(&mut next.partitions) {
        if new.origin.is_empty() && new.row != old.row {
            new.origin.clone_from(&old.row);
        }
    }
}

/// Drops all origins if the rebalancing has ended.
pub(super) fn forget_if_settled(next: &mut Ring) {
    if next.partitions.iter().all(|at| at.change.is_none() && at.goal.is_none()) {
        next.partitions.iter_mut().for_each(|at| at.origin.clear());
    }
}

/// Sets goals that take from a member the replicas that it has received. A replica stays if none of the
/// members that had it before can take it back.
pub(super) fn give_back(
    next: &mut Ring,
    member: MemberNumber,
    is_up: impl Fn(MemberNumber) -> bool,
) {
    let ring = next.clone();
    let can_take = |it: &MemberNumber| {
        ring.member(*it).is_some_and(|it| ring.may_hold(it))
            && is_up(*it)
            && ring.group_of(*it) == ring.group_of(member)
    };
    let has_received = |at: &&mut Partition| !at.origin.contains(&member);
    for at in next.partitions.iter_mut().filter(has_received) {
        let mut goal = at.goal.clone().unwrap_or_else(|| at.row.clone());
        let giver = at.origin.iter().copied().find(|it| !goal.contains(it) && can_take(it));
        if let (Some(giver), Some(place)) = (giver, goal.iter().position(|it| *it == member)) {
            goal[place] = giver;
            at.goal = Some(goal).filter(|it| at.change.is_some() || !same_members(it, &at.row));
        }
    }
}
