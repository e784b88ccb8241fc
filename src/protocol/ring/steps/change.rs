//! Requested changes of a ring, and the goals that follow.
//!
//! Invariant: a request that cannot be met is refused and says why; nothing is applied in part.

use std::net::SocketAddr;

use crate::causality::Actor;
use crate::ring::{MAX_NAME, Member, MemberNumber, NodeId, REVOKED_MAX, Ring, is_name};
use crate::rules::{Rule, holds};

use super::goals::{set_goals, spare_passed_over};
use super::refusal::{Refused, refused};
use super::setting::{self, SettingChange};
use super::{origins, same_members, successor, undo};

/// A node that will become a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Newcomer {
    /// The ID of the node's data directory.
    pub id: NodeId,
    /// The node's display name.
    pub name: String,
    /// The node's address.
    pub addr: SocketAddr,
    /// The node's zone; empty if it has none.
    pub zone: String,
    /// The node's share of the data, relative to the other members' weights.
    pub weight: u32,
}

/// A requested change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RingChange {
    /// A node joins.
    Admit(Newcomer),
    /// A node joins and replaces a member, with its weight. It leaves too if that member was leaving.
    Succeed {
        /// The old member, which is down, or was removed while it was down.
        old: MemberNumber,
        /// The node that replaces it.
        new: Newcomer,
    },
    /// Like [`RingChange::Succeed`], for a node that neither has the member's directory nor runs at
    /// its address. That directory may still exist, so the ring will remember it.
    ReplaceByName {
        /// The old member, which is down.
        old: MemberNumber,
        /// The node that replaces it.
        new: Newcomer,
    },
    /// A member hands over all its partitions, and then leaves. It may be down.
    Leave(MemberNumber),
    /// A member leaves, and another one takes its weight. The other one has been admitted before.
    Replace {
        /// The old member, which may be down.
        old: MemberNumber,
        /// The member that replaces it.
        new: MemberNumber,
    },
    /// A member gets another weight.
    Weight(MemberNumber, u32),
    /// A member gets another zone. If copies are counted by zone, it hands over its partitions
    /// first.
    Zone(MemberNumber, String),
    /// A member is lost for good, with all data that only it had. It leaves, and no step waits for
    /// it.
    Lost(MemberNumber),
    /// All partitions are planned again.
    Rebalance,
    /// Whether joins wait for an operator to rebalance.
    Manual(bool),
    /// These access tokens are no longer valid, and the list of such tokens is complete.
    Revoke {
        /// The numbers of the tokens.
        tokens: Vec<u32>,
        /// Whether the tokens that were revoked before are forgotten.
        only: bool,
    },
    /// A setting such as a bucket policy changes.
    Setting(SettingChange),
    /// Steps that can wait are paused.
    Pause,
    /// Paused steps continue.
    Resume,
    /// Pending changes are cancelled: prepared replicas are undone, goals are dropped, and leaving
    /// members stay, unless they are lost or have rejoined with a new node ID. Completed replica
    /// changes stay, except that an unfinished change of copies is reversed.
    Abort,
    /// The replicas that a member has received in the current rebalancing go back. This follows an
    /// abort.
    GiveBack(MemberNumber),
    /// If the other changes need a new plan, that gives a member nothing more, and its unfinished
    /// copies are undone.
    PassOver(MemberNumber),
}

/// The next ring with all these changes applied, and goals that follow from them and from which
/// members are up.
pub fn apply_changes(
    ring: &Ring,
    ring_changes: &[RingChange],
    is_up: impl Fn(MemberNumber) -> bool,
) -> Result<Ring, Refused> {
    let mut next = successor(ring);
    for ring_change in ring_changes {
        grant(&mut next, ring_change, &is_up)?;
    }
    next.forget_departed();
    if next.members.iter().all(|member| member.leaving) {
        return refused("no member would be left", "keep one member, or stop the cluster");
    }
    change_zones(ring, &mut next, ring_changes)?;
    if next.wanted() == 0 && ring.wanted() > 0 {
        return refused(
            format!("no member would be left in the zones with copies ({})", next.copies()),
            "give another zone copies first: `ringdove apply copies ZONE=NUMBER`",
        );
    }
    // A copy to a member that should hold no data would only have to move again.
    let unfit = next.members.iter().filter(|member| !next.may_hold(member));
    for number in Vec::from_iter(unfit.map(|member| member.number)) {
        undo_for(&mut next, number);
    }
    // A request that repeats an earlier one leaves the members and settings as they are, and needs
    // no new plan. Only a rebalance or an abort plans again regardless.
    let same = (&next.members, &next.settings, &next.placement)
        == (&ring.members, &ring.settings, &ring.placement);
    let asked =
        |ring_change: &RingChange| matches!(ring_change, RingChange::Rebalance | RingChange::Abort);
    let anew = !same || ring_changes.iter().any(asked);
    if anew && ring_changes.iter().any(|ring_change| needs_new_plan(ring_change, &next)) {
        // A new member may get partitions before gossip calls it up, because it has just said that
        // it is ready.
        let is_passed_over = |number| {
            ring_changes.contains(&RingChange::PassOver(number))
                || waits_for_operator(ring, ring_changes, number)
        };
        let may_own =
            |number| ring.member(number).is_none() || is_up(number) && !is_passed_over(number);
        let numbers = ring.members.iter().map(|member| member.number);
        numbers.filter(|it| is_passed_over(*it)).for_each(|it| undo_for(&mut next, it));
        set_goals(&mut next, may_own);
        spare_passed_over(&mut next, is_passed_over, may_own);
        // Only a member that was down gets its replicas back, and none does after an abort.
        let is_abort = ring_changes.contains(&RingChange::Abort);
        next.placement.planned_around.retain(|it| !is_abort && !is_passed_over(*it));
        // An abort needs goals for the members that still leave, but must start no other move.
        if ring_changes.iter().all(|it| matches!(it, RingChange::Abort | RingChange::GiveBack(_))) {
            give_up_other_goals(&mut next, may_own);
        }
    }
    for ring_change in ring_changes {
        if let RingChange::GiveBack(number) = ring_change {
            origins::give_back(&mut next, *number, &is_up);
        }
    }
    origins::forget_if_settled(&mut next);
    match next.check() {
        Ok(()) => Ok(next),
        Err(why) => refused(why.to_string(), "run `ringdove ring`, and try again"),
    }
}

/// Whether a member that has joined manually must stay empty in the plan for these changes. The leader
/// replaces a wiped member by itself, so that is not the request that the member waits for.
fn waits_for_operator(ring: &Ring, ring_changes: &[RingChange], number: MemberNumber) -> bool {
    let is_replacement = |change: &RingChange| {
        matches!(change, RingChange::Succeed { .. } | RingChange::ReplaceByName { .. })
    };
    let is_empty =
        || !ring.partitions.iter().any(|it| it.row.contains(&number) || it.awaits(number));
    ring.settings.manual
        && ring_changes.iter().any(is_replacement)
        && ring.member(number).is_some()
        && is_empty()
}

/// Puts the members whose zone was changed into their next zones, unless they must hand over their
/// partitions first.
fn change_zones(ring: &Ring, next: &mut Ring, ring_changes: &[RingChange]) -> Result<(), Refused> {
    let by_zone = ring.counts_by_zone() && next.counts_by_zone() && holds(Rule::DrainFirst);
    for (number, zone) in next.placement.next_zones.clone() {
        let is_named =
            |change: &RingChange| matches!(change, RingChange::Zone(it, _) if *it == number);
        // A replica may be part of a local quorum of its old zone, and lacks the writes of the new.
        let counts = || ring.partitions.iter().any(|partition| partition.relies_on(number));
        if by_zone && (!ring_changes.iter().any(is_named) || counts()) {
            continue;
        }
        if next.counts_by_zone() {
            // These steps were chosen for a member of the old zone.
            undo_for(next, number);
        }
        next.placement.next_zones.remove(&number);
        member(next, number)?.zone = zone;
    }
    Ok(())
}

/// Whether a change needs a new plan.
fn needs_new_plan(ring_change: &RingChange, next: &Ring) -> bool {
    match ring_change {
        // These change no goal.
        RingChange::Pause | RingChange::Resume | RingChange::Revoke { .. } => false,
        RingChange::Setting(
            SettingChange::SetPolicy { .. }
            | SettingChange::UnsetPolicy { .. }
            | SettingChange::CopyRate(_)
            | SettingChange::MapDatabase { .. }
            | SettingChange::Events { .. },
        ) => false,
        // These only adjust what other changes do.
        RingChange::GiveBack(_) | RingChange::PassOver(_) => false,
        // An abort leaves no goals, except for members that leave anyway, and for replica sets that
        // must return to their size.
        RingChange::Abort => {
            next.members.iter().any(|member| member.leaving) || !next.placement.is_empty()
        }
        RingChange::Admit(_) | RingChange::Manual(_) => !next.settings.manual,
        // The successor of a member that waits for an operator to give it data waits, too.
        RingChange::Succeed { old, .. } | RingChange::ReplaceByName { old, .. } => {
            !next.settings.manual
                || next.member(*old).is_none()
                || next.partitions.iter().any(|at| at.concerns(*old))
        }
        RingChange::Leave(_)
        | RingChange::Replace { .. }
        | RingChange::Weight(..)
        | RingChange::Zone(..)
        | RingChange::Lost(_)
        | RingChange::Setting(SettingChange::Copies(_))
        | RingChange::Rebalance => true,
    }
}

/// The next ring, with these actors retired; `None` if one of them is retired already.
pub fn retire_actors(ring: &Ring, over: &[Actor]) -> Option<Ring> {
    let dead = ring.dead.and(over.iter().copied()).ok()?;
    Some(Ring { dead, ..successor(ring) })
}

/// The next ring, in which these members have new names; `None` if no name can be changed.
pub fn rename<'a>(
    ring: &Ring,
    names: impl IntoIterator<Item = (MemberNumber, &'a str)>,
) -> Option<Ring> {
    let mut members = ring.members.clone();
    for (number, name) in names {
        let Some(before) = ring.member(number) else { continue };
        // Two members with one name and one address count as one node, of which the older has lost its disk.
        let is_taken = |other: &Member| other.name == name && other.addr == before.addr;
        if !is_name(name) || members.iter().any(is_taken) {
            continue;
        }
        for member in entries_of(&mut members, before) {
            name.clone_into(&mut member.name);
        }
    }
    (members != ring.members).then(|| Ring { members, ..successor(ring) })
}

/// A member, and the leaving ones that its node was before. A ring recognises those by their name and
/// address, so all must change together. Otherwise they would count as disks that may come back.
fn entries_of<'a>(
    members: &'a mut [Member],
    node: &'a Member,
) -> impl Iterator<Item = &'a mut Member> {
    members.iter_mut().filter(|it| it.number == node.number || it.leaving && it.became(node))
}

fn revoke(next: &mut Ring, tokens: &[u32], only: bool) -> Result<(), Refused> {
    next.confirm_revocations();
    let revoked = &mut next.settings.revoked;
    if only {
        revoked.clear();
    }
    revoked.extend(tokens);
    revoked.sort_unstable();
    revoked.dedup();
    if revoked.len() > REVOKED_MAX {
        return refused(
            format!("{} tokens would be revoked, and at most {REVOKED_MAX} can be", revoked.len()),
            "change the secret, which ends all tokens, then revoke with --only",
        );
    }
    Ok(())
}

fn grant(
    next: &mut Ring,
    ring_change: &RingChange,
    is_up: impl Fn(MemberNumber) -> bool,
) -> Result<(), Refused> {
    match ring_change {
        RingChange::Admit(newcomer) => admit(next, newcomer),
        RingChange::Succeed { old, new } => succeed(next, *old, new),
        RingChange::ReplaceByName { old, new } => replace_by_name(next, *old, new),
        RingChange::Leave(number) => leave(next, *number),
        RingChange::Replace { old, new } => replace(next, *old, *new, !is_up(*old)),
        RingChange::Weight(number, 0) => refused(
            format!("member {number} would have a weight of 0"),
            "give it at least 1, or remove it: `ringdove apply leave NODE`",
        ),
        RingChange::Weight(number, weight) => {
            member(next, *number)?.weight = *weight;
            Ok(())
        }
        RingChange::Zone(_, zone) if !is_name(zone) => invalid_name(zone),
        RingChange::Zone(number, zone) => {
            if member(next, *number)?.zone == *zone {
                next.placement.next_zones.remove(number);
            } else {
                next.placement.next_zones.insert(*number, zone.clone());
            }
            Ok(())
        }
        RingChange::Lost(number) => {
            // A node that was removed while it was down is no member any more. It is only
            // forgotten.
            let left = next.away.len();
            next.away.retain(|away| away.number != *number);
            if next.away.len() == left {
                leave(next, *number)?;
            }
            if !next.lost.contains(number) {
                next.lost.push(*number);
            }
            Ok(())
        }
        RingChange::Revoke { tokens, only } => revoke(next, tokens, *only),
        RingChange::Setting(change) => setting::grant(next, change),
        RingChange::Rebalance | RingChange::GiveBack(_) | RingChange::PassOver(_) => Ok(()),
        RingChange::Manual(manual) => {
            next.settings.manual = *manual;
            Ok(())
        }
        RingChange::Pause => {
            next.paused = true;
            Ok(())
        }
        RingChange::Resume => {
            next.paused = false;
            Ok(())
        }
        RingChange::Abort => {
            // A lost member, or the old ID of a node that has rejoined, cannot come back.
            let goes = |member: &Member| {
                next.lost.contains(&member.number)
                    || member.is_replaced_by_name()
                    || member.leaving && next.is_reborn(member)
            };
            let go: Vec<_> = next.members.iter().map(goes).collect();
            next.members.iter_mut().zip(go).for_each(|(member, goes)| member.leaving = goes);
            next.placement.next_zones.clear();
            next.placement.planned_around.clear();
            if let Some(previous) = next.placement.previous.clone() {
                next.set_copies(&previous);
            }
            let epoch = next.epoch;
            for partition in &mut next.partitions {
                partition.goal = None;
                undo(partition, epoch);
            }
            Ok(())
        }
    }
}

/// The next ring, in which the members that have handed over their partitions are in their next
/// zones. `None` if there is no such member.
pub(super) fn finish_zone_changes(
    ring: &Ring,
    is_up: impl Fn(MemberNumber) -> bool,
) -> Option<Ring> {
    let is_free = |number: MemberNumber| !ring.partitions.iter().any(|at| at.relies_on(number));
    let is_ready = |number: MemberNumber| ring.member(number).is_some() && is_free(number);
    let ready = ring.placement.next_zones.iter().filter(|(number, _)| is_ready(**number));
    let changes =
        Vec::from_iter(ready.map(|(number, zone)| RingChange::Zone(*number, zone.clone())));
    if changes.is_empty() || ring.paused {
        return None;
    }
    apply_changes(ring, &changes, is_up).ok()
}

/// Refuses an invalid name. Names are limited because they are shown to people and sent with every
/// ring.
fn invalid_name(name: &str) -> Result<(), Refused> {
    let shown: String = name.chars().take(MAX_NAME).collect();
    let next = format!("names and zones have at most {MAX_NAME} bytes, without control characters");
    refused(format!("invalid name {shown:?}"), next)
}

fn member(ring: &mut Ring, number: MemberNumber) -> Result<&mut Member, Refused> {
    match ring.members.iter_mut().find(|member| member.number == number) {
        Some(member) => Ok(member),
        None => refused(format!("there is no member {number}"), "run `ringdove members`"),
    }
}

fn leave(next: &mut Ring, number: MemberNumber) -> Result<(), Refused> {
    member(next, number)?.leaving = true;
    next.placement.next_zones.remove(&number);
    // A copy to a leaving member would only have to move again.
    undo_for(next, number);
    Ok(())
}

/// Lets the member `old` leave, and gives its weight to `new`.
fn replace(
    next: &mut Ring,
    old: MemberNumber,
    new: MemberNumber,
    is_old_down: bool,
) -> Result<(), Refused> {
    let weight = member(next, old)?.weight;
    let successor = member(next, new)?;
    if old == new || successor.leaving {
        let what = format!("member {new} cannot replace member {old}");
        return refused(what, "name a member that stays");
    }
    // A member that was replaced by name has no weight left to hand over.
    if weight > 0 {
        successor.weight = weight;
    }
    next.record_replacement(old, new, is_old_down);
    leave(next, old)
}

fn succeed(next: &mut Ring, old: MemberNumber, new: &Newcomer) -> Result<(), Refused> {
    // The old member is already removed, so it has no weight or partitions to hand over.
    if let Some(at) = next.away.iter().position(|away| away.number == old) {
        next.away.remove(at);
        return admit(next, new);
    }
    take_place(next, old, new)?;
    let before = member(next, old)?;
    // If it was replaced by name, its directory is accounted for now, and needs no record any more.
    before.weight = before.weight.max(1);
    before.addr = new.addr;
    Ok(())
}

fn replace_by_name(next: &mut Ring, old: MemberNumber, new: &Newcomer) -> Result<(), Refused> {
    take_place(next, old, new)?;
    member(next, old)?.weight = 0;
    Ok(())
}

/// Admits a node in place of a member, which leaves and keeps its address.
fn take_place(next: &mut Ring, old: MemberNumber, new: &Newcomer) -> Result<(), Refused> {
    let before = member(next, old)?.clone();
    for member in entries_of(&mut next.members, &before) {
        member.name.clone_from(&new.name);
        if member.number != old && !member.is_replaced_by_name() {
            member.addr = new.addr;
        }
    }
    admit(next, new)?;
    // Another node has taken its place already, so this one joins beside that.
    if before.is_replaced_by_name() {
        return Ok(());
    }
    let new = MemberNumber(next.highest);
    replace(next, old, new, true)?;
    // A lost disk does not cancel a leave. But a new node may take the place of a member that was given up.
    if before.leaving && !next.lost.contains(&old) {
        leave(next, new)?;
    }
    Ok(())
}

fn admit(next: &mut Ring, newcomer: &Newcomer) -> Result<(), Refused> {
    if let Some(member) = next.member_by_id(newcomer.id) {
        let what = format!("node {} is member {} already", newcomer.id, member.number);
        return refused(what, "there is nothing to do");
    }
    if let Some(name) = [&newcomer.name, &newcomer.zone].into_iter().find(|name| !is_name(name)) {
        return invalid_name(name);
    }
    // Actor IDs contain the member number, so no number is ever given twice.
    let Some(number) = next.highest.checked_add(1) else {
        return refused("all 65535 member numbers have been given", "found a new cluster");
    };
    next.highest = number;
    // If the newcomer has the name and address of a member that was removed while it was down, that
    // member has rejoined, and the ring need not remember it any more.
    next.away.retain(|away| (&away.name, away.addr) != (&newcomer.name, newcomer.addr));
    next.members.push(Member {
        number: MemberNumber(number),
        id: newcomer.id,
        name: newcomer.name.clone(),
        addr: newcomer.addr,
        zone: newcomer.zone.clone(),
        weight: newcomer.weight.max(1),
        since: next.epoch,
        leaving: false,
    });
    Ok(())
}

/// Keeps only the new goals that partitions need because of members that leave anyway or have left,
/// or to return to their size. Other goals would bring back the cancelled changes. A leaving member
/// is replaced by its successor, or else by the planned one.
fn give_up_other_goals(next: &mut Ring, may_own: impl Fn(MemberNumber) -> bool) {
    let ring = next.clone();
    let leaver = |number: &MemberNumber| ring.member(*number).filter(|it| !ring.may_hold(it));
    let heir = |of: &Member| {
        let successor = ring.successor_of(of).filter(|it| ring.may_hold(it));
        successor.map(|it| it.number).filter(|number| may_own(*number))
    };
    for at in &mut next.partitions {
        let Some(planned) = at.goal.take() else { continue };
        let mut stay = Vec::from_iter(at.row.iter().copied().filter(|it| leaver(it).is_none()));
        // Of a set that is too large, the replicas that the planner would keep come first.
        stay.sort_by_key(|replica| !planned.contains(replica));
        let heirs = at.row.iter().filter_map(leaver).filter_map(heir);
        let mut goal = Vec::new();
        for other in stay.into_iter().chain(heirs).chain(planned) {
            let group = ring.group_of(other);
            if !goal.contains(&other) && ring.count_in(&goal, group) < ring.wanted_in(group) {
                goal.push(other);
            }
        }
        at.goal = Some(goal).filter(|goal| !same_members(goal, &at.row));
    }
}

/// Undoes changes prepared for a leaving member.
fn undo_for(next: &mut Ring, leaving: MemberNumber) {
    let epoch = next.epoch;
    for partition in &mut next.partitions {
        if partition.incoming() == Some(leaving) {
            undo(partition, epoch);
        }
    }
}
