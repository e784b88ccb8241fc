//! Dry runs of ring changes, and the translation of an operator's request into ring changes.
//!
//! Invariant: a plan depends only on this member's ring and on its view of which members are up.
//! Planning changes nothing and asks no other node. An impossible change is refused with a message.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;

use ringdove_protocol::pack::pack;
use ringdove_protocol::ring::preview::{Link, Preview, Share, after_handover, preview_phases};
use ringdove_protocol::ring::steps::{Newcomer, RingChange, SettingChange, apply_changes};
use ringdove_protocol::ring::{Change, MemberNumber, NodeId, Partition, Ring};
use ringdove_protocol::wire::gossip::DiskSpace;
use ringdove_protocol::wire::{
    ChangePlan, ChangeSet, FailureReason, PlanInfo, PlannedLink, PlannedMember, ProposedChange,
    RingRequest, literal,
};
use siphasher::sip::SipHasher24;

use super::plan_warnings::{Forecast, warnings};
use crate::Control;
use crate::core::{Core, Phase};
use crate::register::forced;
use crate::ring_analysis::zones::final_zone;

/// The most changes in one plan.
const MAX_CHANGES: usize = 1000;
/// The most new nodes in one plan. The limit bounds how long the client waits.
const MAX_NEW_NODES: usize = 100;

/// The inputs of a plan. Working a plan out takes long in a large cluster, so it can be done on
/// another thread while the control machine goes on.
#[derive(Debug)]
pub struct Draft {
    ring: Ring,
    ring_changes: Vec<RingChange>,
    /// For the plan of a forced epoch, the members that are left.
    left: Option<BTreeSet<NodeId>>,
    up: BTreeSet<MemberNumber>,
    may_own: BTreeSet<MemberNumber>,
    spaces: BTreeMap<MemberNumber, DiskSpace>,
}

impl Draft {
    /// The outcome of the changes, all at once; or why they cannot be made.
    pub fn work_out(&self) -> Result<ChangePlan, FailureReason> {
        let ring = &self.ring;
        let may_own = |number| ring.member(number).is_none() || self.may_own.contains(&number);
        let planned = match &self.left {
            Some(left) => forced(ring, left).map_err(|why| {
                RingRequest::Force.refused(why.to_string(), "run `ringdove members`")
            })?,
            None => apply_changes(ring, &self.ring_changes, may_own)?,
        };
        let second = after_handover(&planned, may_own)?;
        let last = second.as_ref().unwrap_or(&planned);
        let is_up = |number| self.up.contains(&number);
        let preview = preview_phases(ring, &planned, second.as_ref(), is_up);
        Ok(literal::ChangePlan {
            info: shown(ring, last, &preview, is_up),
            copies_before: ring.copies(),
            copies_after: last.copies(),
            warnings: warnings(&Forecast {
                ring,
                planned: &planned,
                last,
                up: &self.up,
                spaces: &self.spaces,
            }),
        }
        .build())
    }
}

/// The refusal of a request by a node that is in no cluster.
pub(super) fn no_ring(core: &Core, request: RingRequest) -> FailureReason {
    match core.phase {
        Phase::Left(_) => request.refused("this node has left the cluster", "ask another node"),
        _ => request.refused("there is no ring yet", "run `ringdove status`"),
    }
}

impl Control {
    /// The outcome of these changes, all at once; or why they cannot be made.
    pub fn plan_shown(&self, proposed: &[ProposedChange]) -> Result<PlanInfo, FailureReason> {
        Ok(self.draft(&proposed.to_vec().into())?.work_out()?.info)
    }

    /// Collects the inputs for the plan of these changes, without working it out.
    pub fn draft(&self, set: &ChangeSet) -> Result<Draft, FailureReason> {
        let members = match &self.core.phase {
            Phase::Member(members) => Some(members),
            Phase::New | Phase::Booting | Phase::Founding(_) | Phase::Left(_) => None,
        };
        // A restored node has no ring, but can force the one after that which it remembers.
        let remembered = || self.succession.base(&self.core).filter(|_| set.forced.is_some());
        let ring = members.map(|it| it.ring_with_current_names()).or_else(|| remembered().cloned());
        let ring = ring.ok_or_else(|| no_ring(&self.core, RingRequest::Plan))?;
        let mut draft = Draft {
            ring_changes: Vec::new(),
            left: None,
            up: BTreeSet::new(),
            may_own: BTreeSet::new(),
            spaces: members.map(|it| it.spaces()).unwrap_or_default(),
            ring,
        };
        let ring = &draft.ring;
        let numbers = || ring.members.iter().map(|member| member.number);
        if let Some(names) = &set.forced {
            draft.up = names.iter().map(|name| find(ring, name)).collect::<Result<_, _>>()?;
            draft.may_own = draft.up.clone();
            let left = ring.members.iter().filter(|member| draft.up.contains(&member.number));
            draft.left = Some(left.map(|member| member.id).collect());
        } else if let Some(members) = members {
            let settings = set.settings();
            draft.ring_changes = all_changes(ring, &set.changes, &settings, false)?;
            check_preconditions(&self.core, &draft.ring_changes)?;
            draft.up = numbers().filter(|number| members.is_up(*number)).collect();
            draft.may_own =
                numbers().filter(|number| members.may_own(*number, self.core.me.now)).collect();
        }
        Ok(draft)
    }
}

/// Replaces member names by IDs in these changes, because another node may know the members under
/// other names.
pub(super) fn by_id(
    core: &Core,
    proposed: &[ProposedChange],
) -> Result<Vec<ProposedChange>, FailureReason> {
    let Phase::Member(members) = &core.phase else { return Ok(proposed.to_vec()) };
    let ring = members.ring_with_current_names();
    let id_of = |number: MemberNumber| {
        let left = ring.away.iter().find(|away| away.number == number).map(|away| away.id);
        let id = ring.member(number).map(|member| member.id).or(left);
        id.map_or_else(String::new, |id| id.to_string())
    };
    let mut changes = proposed.to_vec();
    for change in &mut changes {
        match change {
            ProposedChange::Leave { member, lost: true } => {
                *member = id_of(find_lost(&ring, member)?)
            }
            ProposedChange::Leave { member, lost: false }
            | ProposedChange::Weight { member, .. }
            | ProposedChange::Zone { member, .. } => *member = id_of(find(&ring, member)?),
            ProposedChange::Replace { member, with, .. } => {
                *member = id_of(find(&ring, member)?);
                if let Some(with) = with {
                    *with = id_of(find(&ring, with)?);
                }
            }
            ProposedChange::Join { .. }
            | ProposedChange::Rebalance
            | ProposedChange::Manual(_)
            | ProposedChange::Revoke { .. }
            | ProposedChange::Pause
            | ProposedChange::Resume
            | ProposedChange::Abort => {}
        }
    }
    Ok(changes)
}

/// Refuses to declare a member lost while it answers, and to revoke access tokens while a secret is
/// not required.
pub(super) fn check_preconditions(
    core: &Core,
    ring_changes: &[RingChange],
) -> Result<(), FailureReason> {
    let Phase::Member(members) = &core.phase else { return Ok(()) };
    let revokes = ring_changes.iter().any(|it| matches!(it, RingChange::Revoke { .. }));
    // A member that takes connections without a secret would not enforce the revocation.
    if revokes && core.secrecy.is_none_or(|secrecy| secrecy.newest == 0 || secrecy.plain) {
        return Err(RingRequest::Change.refused(
            "tokens can be revoked once every member requires a secret",
            "run `ringdove doctor`",
        ));
    }
    for ring_change in ring_changes {
        let RingChange::Lost(number) = ring_change else { continue };
        if members.is_up(*number) {
            let name = members.ring.member(*number).map_or("?", |member| member.name.as_str());
            return Err(RingRequest::Change.refused(
                format!("{name} answers, so its data is not lost"),
                "remove it without --lost, or stop it for good and wait until it is seen as down",
            ));
        }
    }
    Ok(())
}

/// The changes of the ring for both parts of a request. `decided` says that the changes are to be
/// applied, not only planned.
pub(super) fn all_changes(
    ring: &Ring,
    proposed: &[ProposedChange],
    settings: &[SettingChange],
    decided: bool,
) -> Result<Vec<RingChange>, FailureReason> {
    if proposed.is_empty() && settings.is_empty() {
        return Err(
            RingRequest::Change.refused("no change was named", "run `ringdove apply --help`")
        );
    }
    let mut changes = ring_changes(ring, proposed, decided)?;
    changes.extend(settings.iter().cloned().map(RingChange::Setting));
    Ok(changes)
}

/// Translates proposed changes into ring changes. In a plan, nodes that would join are called
/// `new-1` and so on.
fn ring_changes(
    ring: &Ring,
    proposed: &[ProposedChange],
    decided: bool,
) -> Result<Vec<RingChange>, FailureReason> {
    if proposed.len() > MAX_CHANGES {
        return Err(RingRequest::Change
            .refused(format!("at most {MAX_CHANGES} changes can be made at once"), "name fewer"));
    }
    if proposed.iter().filter(|one| matches!(one, ProposedChange::Join { .. })).count()
        > MAX_NEW_NODES
    {
        return Err(RingRequest::Change
            .refused(format!("a plan has at most {MAX_NEW_NODES} new nodes"), "plan for fewer"));
    }
    let mut ring_changes = Vec::new();
    let mut joined: u16 = 0;
    let given = ring.members.iter().map(|member| member.number.0).max().unwrap_or(0);
    let mut newcomer = |zone: String, weight: u32| {
        joined = joined.saturating_add(1);
        let number = MemberNumber(given.max(ring.highest).saturating_add(joined));
        let id = NodeId(u128::MAX - u128::from(joined));
        let addr = ([0, 0, 0, 0], 0).into();
        (
            number,
            RingChange::Admit(Newcomer { id, name: format!("new-{joined}"), addr, zone, weight }),
        )
    };
    for one in proposed {
        match one {
            ProposedChange::Join { .. } if decided => {
                return Err(RingRequest::Change.refused(
                    "nodes join by themselves",
                    "start one with the address of a member as its seed",
                ));
            }
            ProposedChange::Join { zone, weight } => {
                ring_changes.push(newcomer(zone.clone(), *weight).1)
            }
            ProposedChange::Leave { member, lost: false } => {
                ring_changes.push(RingChange::Leave(find(ring, member)?));
            }
            ProposedChange::Leave { member, lost: true } => {
                ring_changes.push(RingChange::Lost(find_lost(ring, member)?));
            }
            ProposedChange::Replace { member, zone, with, lost } => {
                let old = find(ring, member)?;
                let new = match with {
                    Some(with) => find(ring, with)?,
                    None if decided => {
                        return Err(RingRequest::Change.refused(
                            "no new member was named",
                            "start a node with the address of a member as its seed, then name it \
                             as the replacement",
                        ));
                    }
                    None => {
                        let own =
                            || ring.member(old).map(|old| old.zone.clone()).unwrap_or_default();
                        let (new, admit) = newcomer(zone.clone().unwrap_or_else(own), 1);
                        ring_changes.push(admit);
                        new
                    }
                };
                if ring.member(new).is_some_and(|new| new.number == old || new.leaving) {
                    let with = with.as_deref().unwrap_or_default();
                    return Err(RingRequest::Change.refused(
                        format!("{with} cannot replace {member}"),
                        "name a member that stays",
                    ));
                }
                ring_changes.push(RingChange::Replace { old, new });
                // A member that was started without a zone takes that of the one that it replaces.
                let zone_of = |number| ring.member(number).map(|it| final_zone(ring, it));
                if let (Some(zone), Some("")) = (zone_of(old), zone_of(new))
                    && !zone.is_empty()
                {
                    ring_changes.push(RingChange::Zone(new, zone.to_owned()));
                }
                ring_changes.extend(lost.then_some(RingChange::Lost(old)));
            }
            ProposedChange::Weight { member, weight } => {
                ring_changes.push(RingChange::Weight(find(ring, member)?, *weight));
            }
            ProposedChange::Zone { member, zone } => {
                ring_changes.push(RingChange::Zone(find(ring, member)?, zone.clone()));
            }
            ProposedChange::Rebalance => ring_changes.push(RingChange::Rebalance),
            ProposedChange::Manual(manual) => ring_changes.push(RingChange::Manual(*manual)),
            ProposedChange::Revoke { tokens, only } => {
                ring_changes.push(RingChange::Revoke { tokens: tokens.clone(), only: *only });
            }
            ProposedChange::Pause => ring_changes.push(RingChange::Pause),
            ProposedChange::Resume => ring_changes.push(RingChange::Resume),
            ProposedChange::Abort => ring_changes.push(RingChange::Abort),
        }
    }
    Ok(ring_changes)
}

/// A short hash of what a plan depends on: the members with their shares, the copies, and the
/// replica sets that partitions will end up with. The steps of a rebalancing do not change it,
/// except the step that completes a change of copies or of a member's zone.
pub(crate) fn basis(ring: &Ring) -> String {
    let members: Vec<_> =
        ring.members.iter().map(|m| (m.id, &m.zone, m.weight, m.leaving)).collect();
    let replica_set = |partition: &Partition| {
        let mut replica_set = partition.goal.clone().unwrap_or_else(|| partition.heading());
        replica_set.sort_unstable();
        (partition.first, replica_set)
    };
    let replica_sets: Vec<_> = ring.partitions.iter().map(replica_set).collect();
    let mut hasher = SipHasher24::new();
    hasher.write(&pack(&(members, replica_sets, &ring.settings, ring.paused)));
    // The leader may run the previous release, and must compute the same basis.
    if !ring.placement.is_empty() {
        hasher.write(&pack(&ring.placement));
    }
    format!("{:08x}", hasher.finish() as u32)
}

/// Finds a member by its name, its ID, or an unambiguous prefix of its ID.
pub(crate) fn find(ring: &Ring, called: &str) -> Result<MemberNumber, FailureReason> {
    let by_id = called.parse().ok().and_then(|id| ring.member_by_id(id));
    let named: Vec<_> = ring.members.iter().filter(|member| member.name == called).collect();
    let mut beginning = ring.members.iter().filter(|member| begins(member.id, called));
    let by_id = by_id.or(beginning.next().filter(|_| beginning.next().is_none()));
    match (by_id, named.as_slice()) {
        (Some(member), _) => Ok(member.number),
        (None, [member]) => Ok(member.number),
        (None, []) => Err(RingRequest::Change
            .refused(format!("no member is named {called}"), "run `ringdove members`")),
        (None, [_, _, ..]) => Err(RingRequest::Change.refused(
            format!("{} members are named {called}", named.len()),
            "use the ID that `ringdove members` shows",
        )),
    }
}

/// Whether these are the first digits of an ID, as `members` shows them.
fn begins(id: NodeId, called: &str) -> bool {
    called.len() >= 8 && id.to_string().starts_with(called)
}

/// Finds a member like [`find`], or a node that was removed while it was down and whose data has
/// not been given up.
fn find_lost(ring: &Ring, called: &str) -> Result<MemberNumber, FailureReason> {
    let left = ring.away.iter().filter(|away| away.name == called || begins(away.id, called));
    let is_member = ring.members.iter().any(|member| member.name == called);
    match (left.collect::<Vec<_>>().as_slice(), is_member) {
        ([], _) => find(ring, called),
        ([away], false) => Ok(away.number),
        ([_, ..], _) => Err(RingRequest::Change.refused(
            format!("a member and a removed one are named {called}"),
            "use the ID from `ringdove members` or `ringdove doctor`",
        )),
    }
}

/// Describes the rebalancing in progress: what each member is copying, and how many partitions
/// wait.
pub(crate) fn moves(ring: &Ring) -> Vec<String> {
    let [mut copies, mut settles] = [BTreeMap::new(), BTreeMap::new()];
    let (mut covers, mut waits, mut kept) = (0_usize, 0_usize, 0_usize);
    for partition in &ring.partitions {
        match &partition.change {
            Some(Change::Prepare { .. }) if ring.paused => waits += 1,
            Some(Change::Prepare { incoming, .. }) => *copies.entry(*incoming).or_insert(0) += 1,
            Some(Change::Settle { .. } | Change::Cover { .. }) => match partition.settling() {
                Some((incoming, _)) => *settles.entry(incoming).or_insert(0) += 1,
                None => covers += 1,
            },
            None if partition.goal.is_some() => waits += 1,
            None => kept += usize::from(!partition.former.is_empty()),
        }
    }
    let name = |number| ring.member(number).map_or("?", |member| member.name.as_str());
    let by_member = |counts: BTreeMap<MemberNumber, usize>, does: &str| {
        let line = |(number, count)| format!("{} {does} {}", name(number), partitions(count));
        counts.into_iter().map(line).collect::<Vec<_>>()
    };
    let mut moves = by_member(copies, "is copying");
    moves.extend(by_member(settles, "is catching up in"));
    let others = [
        (covers, "collecting writes of a removed replica"),
        (waits, if ring.paused { "paused" } else { "waiting" }),
        (kept, "old copies to delete"),
    ];
    let some = others.into_iter().filter(|(count, _)| *count > 0);
    moves.extend(some.map(|(count, what)| format!("{}: {what}", partitions(count))));
    let rests = |number| !ring.partitions.iter().any(|partition| partition.concerns(number));
    let leaving = ring.members.iter().filter(|member| member.leaving && rests(member.number));
    moves.extend(leaving.map(|member| format!("{} has no data left, and leaves", member.name)));
    moves
}

fn partitions(count: usize) -> String {
    if count == 1 { "1 partition".to_owned() } else { format!("{count} partitions") }
}

fn shown(
    ring: &Ring,
    planned: &Ring,
    preview: &Preview,
    is_up: impl Fn(MemberNumber) -> bool,
) -> PlanInfo {
    let either = |number| planned.member(number).or_else(|| ring.member(number));
    let name = |number| either(number).map(|member| member.name.clone()).unwrap_or_default();
    let member = |share: &Share| {
        let member = either(share.member);
        let joins = ring.member(share.member).is_none();
        let fate = if share.leaves {
            "leaves"
        } else if joins {
            "joins"
        } else {
            "stays"
        };
        PlannedMember {
            name: name(share.member),
            zone: member.map(|member| member.zone.clone()).unwrap_or_default(),
            weight: member.map_or(0, |member| member.weight),
            fate: fate.to_owned(),
            slots: share.before,
            slots_after: share.after,
            copies: share.copies,
            sends: share.sends,
            down: !joins && !is_up(share.member),
        }
    };
    let link = |link: &Link| {
        let (from, to) = (name(link.from), name(link.to));
        PlannedLink { from, to, slots: link.slots }
    };
    let under_way = ring.partitions.iter().filter(|partition| partition.change.is_some()).count();
    PlanInfo {
        epoch: ring.epoch.0,
        copies: planned.settings.copies,
        members: preview.members.iter().map(member).collect(),
        links: preview.links.iter().map(link).collect(),
        partitions: preview.partitions_before as u32,
        partitions_after: preview.partitions_after as u32,
        rows: preview.replica_sets as u32,
        rows_at_risk: preview.at_risk as u32,
        zones_shared: preview.zones_shared as u32,
        under_way: under_way as u32,
        basis: basis(ring),
        manual: ring.settings.manual,
    }
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::causality::Secret;
    use ringdove_protocol::ring::steps::{Limits, Progress, advance};
    use ringdove_protocol::ring::{ClusterId, Epoch, Member, Settings, found};

    use super::*;

    #[test]
    fn what_moves_is_said_by_member() {
        let member = |number: u16| Member {
            number: MemberNumber(number),
            id: NodeId(u128::from(number)),
            name: format!("n{number}"),
            addr: ([127, 0, 0, 1], 7400).into(),
            zone: String::new(),
            weight: 1,
            since: Epoch(1),
            leaving: false,
        };
        let members = (1..=4).map(member).collect();
        let ring = found(ClusterId(1), Secret([0; 16]), members, Settings::default());
        assert_eq!(moves(&ring), Vec::<String>::new());
        let ring =
            apply_changes(&ring, &[RingChange::Leave(MemberNumber(1))], |_| true).expect("granted");
        assert_eq!(moves(&ring), ["48 partitions: waiting"]);
        let mut ring = advance(
            &ring,
            &Progress::default(),
            |_| true,
            Limits { copies: 1, ..Limits::default() },
        )
        .expect("every member begins");
        let said = moves(&ring);
        assert_eq!(
            said[..2],
            ["n2 is copying 1 partition", "n3 is copying 1 partition"],
            "{said:?}"
        );
        assert_eq!(said.last().map(String::as_str), Some("45 partitions: waiting"));
        ring.paused = true;
        assert_eq!(moves(&ring), ["48 partitions: paused"]);
        for partition in &mut ring.partitions {
            (partition.row, partition.change, partition.goal) = (vec![MemberNumber(2)], None, None);
        }
        assert_eq!(moves(&ring), ["n1 has no data left, and leaves"]);
    }
}
