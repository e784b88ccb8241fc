//! Gives partitions their goals, and plans again when a member that they wait for goes or returns.
//!
//! Invariant: a member that is down gets no new replicas, and gets those that it was to have when it is
//! back. `planner` chooses the replica sets.

use crate::ring::planner::plan;
use crate::ring::{MemberNumber, Partition, Ring};
use crate::rules::{Rule, holds};

use super::{origins, same_members, successor, undo};

/// The next ring, with new goals for the partitions that were planned for members that are `gone`,
/// as far as others can take them. `None` if that helps no partition.
///
/// A change that only balances waits instead, because its replicas would otherwise move twice.
pub fn plan_around(
    ring: &Ring,
    gone: impl Fn(MemberNumber) -> bool,
    is_up: impl Fn(MemberNumber) -> bool,
) -> Option<Ring> {
    let waits = |at: &&Partition| {
        let mut coming = at.goal.iter().flatten().filter(|replica| !at.row.contains(replica));
        at.incoming().is_some_and(&gone) || coming.any(|replica| gone(*replica))
    };
    let waiting = |ring: &Ring| ring.partitions.iter().filter(waits).count();
    let is_leaving =
        |number: &MemberNumber| ring.member(*number).is_none_or(|it| !ring.may_hold(it));
    let cannot_wait = |at: &Partition| {
        at.row.iter().any(is_leaving) || at.goal.as_ref().is_some_and(|it| it.len() != at.row.len())
    };
    // With manual joins, a new plan would also give data to members that wait for an operator.
    if ring.paused || ring.settings.manual || !ring.partitions.iter().filter(waits).any(cannot_wait)
    {
        return None;
    }
    let mut next = successor(ring);
    let epoch = next.epoch;
    let prepared = |at: &&mut Partition| at.incoming().is_some_and(&gone);
    next.partitions.iter_mut().filter(prepared).for_each(|at| undo(at, epoch));
    set_goals(&mut next, is_up);
    origins::forget_if_settled(&mut next);
    // Without this test the leader would propose the same useless plan for ever.
    (waiting(&next) < waiting(ring)).then_some(next)
}

/// The next ring, with new goals, if a member is back whose planned replicas have gone to others.
pub fn plan_for_returned(ring: &Ring, is_up: impl Fn(MemberNumber) -> bool) -> Option<Ring> {
    let is_back = ring.placement.planned_around.iter().any(|member| is_up(*member));
    // With manual joins, `doctor` asks for the rebalancing instead.
    if !is_back || ring.paused || ring.settings.manual || !holds(Rule::PlanForReturned) {
        return None;
    }
    let mut next = successor(ring);
    next.placement.planned_around.retain(|member| !is_up(*member));
    set_goals(&mut next, is_up);
    origins::forget_if_settled(&mut next);
    Some(next)
}

/// Runs the planner, splits partitions as planned, and gives each its planned replica set as a
/// goal.
pub fn set_goals(next: &mut Ring, is_up: impl Fn(MemberNumber) -> bool) {
    let Some(target) = plan(next, &is_up) else { return };
    note_planned_around(next, is_up);
    let planned = target.partitions.into_iter().map(|planned| {
        let now = next.partition(planned.first);
        // A partition in a change may have to turn back, and then needs its goal.
        let is_there = now.change.is_none() && same_members(&now.row, &planned.replica_set);
        let goal = if is_there { None } else { Some(planned.replica_set) };
        Partition { first: planned.first, goal, ..now.clone() }
    });
    next.partitions = planned.collect();
}

/// Takes the members that have no room out of new goals, where a replica can stay instead, or its
/// successor can take it. The planner uses them like any other member if too few have room.
pub(super) fn spare_passed_over(
    next: &mut Ring,
    is_passed_over: impl Fn(MemberNumber) -> bool,
    may_own: impl Fn(MemberNumber) -> bool,
) {
    let ring = next.clone();
    let keeper = |replica: &MemberNumber| {
        let member = ring.member(*replica)?;
        let successor = || ring.successor_of(member).filter(|it| may_own(it.number));
        let keeper = if ring.may_hold(member) { member } else { successor()? };
        ring.may_hold(keeper).then_some(keeper.number)
    };
    for partition in &mut next.partitions {
        let Some(goal) = &mut partition.goal else { continue };
        for at in 0..goal.len() {
            let full = goal[at];
            if !is_passed_over(full) || partition.row.contains(&full) {
                continue;
            }
            let fits =
                |it: &MemberNumber| !goal.contains(it) && ring.group_of(*it) == ring.group_of(full);
            goal[at] = partition.row.iter().filter_map(keeper).find(fits).unwrap_or(full);
        }
        if partition.change.is_none() && same_members(goal, &partition.row) {
            partition.goal = None;
        }
    }
}

/// Records the members that await replicas, and are down for the plan that is being made.
fn note_planned_around(next: &mut Ring, is_up: impl Fn(MemberNumber) -> bool) {
    let is_owed = |number: MemberNumber| {
        next.placement.planned_around.contains(&number)
            || next.partitions.iter().any(|partition| partition.awaits(number))
    };
    let staying = next.members.iter().filter(|it| next.may_hold(it)).map(|it| it.number);
    next.placement.planned_around = staying.filter(|it| !is_up(*it) && is_owed(*it)).collect();
}
