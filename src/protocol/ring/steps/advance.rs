//! The next step of each partition, if any.
//!
//! ```text
//! whole ── Prepare ── Settle ── whole        a replica moves, or is added
//!    └──── Cover ──── whole                  a replica is removed
//! ```
//!
//! Invariants:
//!
//! - A step is taken only when the member that it depends on has reported that it is done, and only
//!   if enough replicas are up for the step after it.
//! - Nothing else waits for down members. A partition with too few live replicas delays no other,
//!   and a member can leave although its planned successor is missing.
//! - If copies are counted by zone, a replica is replaced from its own zone, unless that zone is to
//!   shrink.
//! - While rebalancing is paused, a partition still finishes a step in which it cannot stay.

use std::collections::{BTreeMap, BTreeSet};

use crate::ring::{Change, Epoch, Member, MemberNumber, Partition, Ring};

use super::change::finish_zone_changes;
use super::{Progress, Stage, same_members, successor, undo};

/// Limits on how much changes at once.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Partitions that one member copies at a time. The default exceeds a member's usual share, so
    /// that a join needs few rings. Shards limit the bytes per second themselves.
    pub copies: usize,
    /// How many live members may be removed in one ring. It is lowered where too few would be left
    /// for a quorum.
    pub departures: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Limits { copies: 64, departures: usize::MAX }
    }
}

/// The facts that decide on steps.
struct StepContext<'a, F> {
    ring: &'a Ring,
    epoch: Epoch,
    paused: bool,
    /// The members that should hold no data: they leave the cluster, or their zone.
    leaving: Vec<MemberNumber>,
    progress: &'a Progress,
    is_up: F,
    limits: Limits,
    copying: BTreeMap<MemberNumber, usize>,
}

/// The next ring, with every step in it that can be taken now; `None` when none can.
pub fn advance(
    ring: &Ring,
    progress: &Progress,
    is_up: impl Fn(MemberNumber) -> bool,
    limits: Limits,
) -> Option<Ring> {
    // This needs a new plan, which may split partitions, so it gets a ring without steps.
    if let Some(next) = finish_zone_changes(ring, &is_up) {
        return Some(next);
    }
    let mut next = successor(ring);
    let leaving =
        ring.members.iter().filter(|member| !ring.may_hold(member)).map(|member| member.number);
    let mut known = StepContext {
        ring,
        epoch: next.epoch,
        paused: ring.paused,
        leaving: leaving.collect(),
        progress,
        is_up,
        limits,
        copying: BTreeMap::new(),
    };
    // A stuck copy does not count against its member's limit.
    for partition in &ring.partitions {
        if let Some(Change::Prepare { incoming, outgoing }) = partition.change
            && known.can_switch(partition, incoming, outgoing)
        {
            *known.copying.entry(incoming).or_default() += 1;
        }
    }
    // A member copies only so many partitions at a time, and restoring a replica goes before balancing.
    let mut partitions = Vec::from_iter(&mut next.partitions);
    partitions.sort_by_cached_key(|partition| !ring.lacks_replica(partition, &known.is_up));
    partitions.into_iter().for_each(|partition| known.step(partition));
    known.remove_departed(&mut next);
    super::origins::record(ring, &mut next);
    super::origins::forget_if_settled(&mut next);
    if next.partitions.iter().all(|at| at.change.is_none() && at.goal.is_none()) {
        // The change of copies is complete, so an abort no longer reverses it.
        next.placement.previous = None;
    }
    let changed = next.partitions != ring.partitions
        || next.members != ring.members
        || next.placement != ring.placement;
    changed.then(|| {
        next.check().expect("valid steps lead to a valid ring");
        next
    })
}

impl<F: Fn(MemberNumber) -> bool> StepContext<'_, F> {
    fn step(&mut self, partition: &mut Partition) {
        let now = partition.clone();
        // Reports name the step that they were made in, so they are checked before it changes.
        partition.former.retain(|former| !self.progress.has(&now, *former, Stage::Dropped));
        match &now.change {
            None => self.start(partition),
            Some(Change::Prepare { incoming, outgoing }) => {
                self.switch(partition, *incoming, *outgoing);
            }
            Some(Change::Settle { .. } | Change::Cover { .. }) => {
                let has_reported = |by, stage| self.progress.has(&now, by, stage);
                if self.ring.is_step_done(&now, has_reported) {
                    (partition.change, partition.since) = (None, self.epoch);
                } else if let Some((incoming, _)) = now.settling() {
                    self.replace_if_gone(partition, incoming);
                } else {
                    self.add_if_too_few(partition);
                }
            }
        }
    }

    /// Whether enough members are up for the step that a partition would be in.
    fn can_finish(&self, partition: &Partition) -> bool {
        self.ring.blockers(partition, &self.is_up).is_empty()
    }

    /// Whether enough others are up for a member to settle in place of `outgoing`, or in addition.
    fn can_switch(
        &self,
        partition: &Partition,
        incoming: MemberNumber,
        outgoing: Option<MemberNumber>,
    ) -> bool {
        let switched = self.switched(partition, incoming, outgoing);
        self.ring.blockers(&switched, |it| it == incoming || (self.is_up)(it)).is_empty()
    }

    /// A partition in which a member settles in place of `outgoing`, or in addition.
    fn switched(
        &self,
        partition: &Partition,
        incoming: MemberNumber,
        outgoing: Option<MemberNumber>,
    ) -> Partition {
        let mut next = partition.clone();
        match outgoing {
            Some(outgoing) => {
                next.row.iter_mut().filter(|it| **it == outgoing).for_each(|it| *it = incoming);
                // The outgoing replica keeps its copy until the new set has everything in it.
                next.former.push(outgoing);
            }
            None => next.row.push(incoming),
        }
        next.former.retain(|former| *former != incoming);
        next.change = Some(Change::Settle { incoming, before: all_sets(partition) });
        // The new epoch is the fence: replicas that know it refuse requests for the old set.
        next.since = self.epoch;
        next
    }

    /// A partition without one of its replicas. A write may then be on less than a majority of the
    /// rest, so they must pull before the set changes again.
    fn without(&self, partition: &Partition, outgoing: MemberNumber) -> Partition {
        let mut next = partition.clone();
        next.row.retain(|replica| *replica != outgoing);
        next.former.push(outgoing);
        next.change = Some(match partition.settling() {
            Some(_) => Change::Settle { incoming: outgoing, before: all_sets(partition) },
            None => Change::Cover { lost: outgoing, before: partition.row.clone() },
        });
        next.since = self.epoch;
        next
    }

    /// The planned new replicas that are up, and are below their limit of copies.
    fn newcomers(&self, partition: &Partition) -> impl Iterator<Item = MemberNumber> {
        partition.goal.iter().flatten().copied().filter(|member| {
            !partition.row.contains(member)
                && (self.is_up)(*member)
                && !self.leaving.contains(member)
                && self.has_room(*member)
        })
    }

    fn has_room(&self, member: MemberNumber) -> bool {
        self.copying.get(&member).copied().unwrap_or(0) < self.limits.copies
    }

    /// Whether a replica is leaving, and all planned new replicas have been down for long.
    fn is_stuck(&self, partition: &Partition) -> bool {
        let mut coming = partition.goal.iter().flatten().filter(|it| !partition.row.contains(it));
        self.loses_one(partition) && coming.all(|member| self.progress.misses(*member))
    }

    /// Whether a replaced member runs again at the address of its successor. That cannot return
    /// before this member has left and rejoined, so to wait for it would never end.
    fn keeps_successor_down(&self, number: MemberNumber) -> bool {
        let is_in_its_place = |member: &Member| {
            self.ring.successor_of(member).is_some_and(|successor| successor.addr == member.addr)
        };
        (self.is_up)(number) && self.ring.member(number).is_some_and(is_in_its_place)
    }

    fn loses_one(&self, partition: &Partition) -> bool {
        partition.row.iter().any(|replica| self.leaving.contains(replica))
    }

    /// The member with the fewest partitions that `fits`, and could take this one. Members that
    /// wait for an operator to give them data come last.
    fn stand_in(
        &self,
        partition: &Partition,
        fits: impl Fn(MemberNumber) -> bool,
    ) -> Option<MemberNumber> {
        let could = |number: &MemberNumber| {
            (self.is_up)(*number)
                && !partition.row.contains(number)
                && !self.leaving.contains(number)
                && fits(*number)
        };
        let replica_sets = |number: &MemberNumber| {
            let replica_sets =
                self.ring.partitions.iter().filter(|other| other.row.contains(number));
            let replica_sets = replica_sets.count();
            (self.ring.settings.manual && replica_sets == 0, replica_sets)
        };
        self.ring.members.iter().map(|member| member.number).filter(could).min_by_key(replica_sets)
    }

    /// Whether one member may stand in for another without changing a zone's number of copies.
    fn is_same_group(&self, one: MemberNumber, other: MemberNumber) -> bool {
        self.ring.group_of(one) == self.ring.group_of(other)
    }

    /// Begins the next replica change towards the goal. Moves and additions go before removals.
    fn start(&mut self, partition: &mut Partition) {
        let Some(goal) = partition.goal.clone() else {
            return;
        };
        if same_members(&goal, &partition.row) {
            partition.goal = None;
            return;
        }
        if self.paused {
            return;
        }
        let lacks = goal.iter().any(|member| !partition.row.contains(member));
        // A leaving member does not wait for missing successors. Another member stands in until
        // they are back, and if there is none, the replica set shrinks until then.
        let stuck = lacks && self.is_stuck(partition);
        let goes = |replica: &MemberNumber| {
            !goal.contains(replica) && (!stuck || self.leaving.contains(replica))
        };
        // Down replicas go first: the set already counts them as failures.
        let mut going = Vec::from_iter(partition.row.iter().copied().filter(goes));
        going.sort_by_key(|replica| (self.is_up)(*replica));
        let replaced_by = |member| going.iter().copied().find(|it| self.is_same_group(*it, member));
        let moves: Vec<(MemberNumber, Option<MemberNumber>)> = if stuck {
            let stand_in = self.stand_in(partition, |member| replaced_by(member).is_some());
            Vec::from_iter(stand_in.map(|member| (member, replaced_by(member))))
        } else {
            let pair = |member| (member, self.outgoing_for(partition, &goal, &going, member));
            self.newcomers(partition).map(pair).collect()
        };
        if lacks && (!stuck || !moves.is_empty()) {
            // Do not start a copy that could not settle.
            let is_possible = |(incoming, outgoing): &(MemberNumber, Option<MemberNumber>)| {
                self.has_room(*incoming) && self.can_switch(partition, *incoming, *outgoing)
            };
            let Some((incoming, outgoing)) = moves.into_iter().find(is_possible) else {
                return;
            };
            partition.former.retain(|former| *former != incoming);
            partition.change = Some(Change::Prepare { incoming, outgoing });
            partition.since = self.epoch;
            *self.copying.entry(incoming).or_default() += 1;
            return;
        }
        // A copy that no other member can take is not given up if too few would be left.
        let may_go = |replica: &MemberNumber| {
            let group = self.ring.group_of(*replica);
            let (left, wanted) =
                (self.ring.count_in(&partition.row, group) - 1, self.ring.wanted_in(group));
            !stuck
                || wanted == 0
                || left > wanted / 2
                || self.ring.lost.contains(replica)
                || self.keeps_successor_down(*replica)
        };
        let mut smaller = going.into_iter().filter(may_go).map(|it| self.without(partition, it));
        if let Some(next) = smaller.find(|next| !next.row.is_empty() && self.can_finish(next)) {
            *partition = next;
        }
    }

    /// Which of the replicas that are `going` a planned new one replaces, if any.
    fn outgoing_for(
        &self,
        partition: &Partition,
        goal: &[MemberNumber],
        going: &[MemberNumber],
        incoming: MemberNumber,
    ) -> Option<MemberNumber> {
        let surplus = |member: MemberNumber| {
            let count = |set| self.ring.count_in(set, self.ring.group_of(member));
            count(&partition.row).cmp(&count(goal))
        };
        let mut going = going.iter().copied();
        if surplus(incoming).is_ge() {
            going.find(|replica| self.is_same_group(*replica, incoming))
        } else if partition.row.len() < goal.len() {
            // A set below its planned size grows first, without losing a replica.
            None
        } else {
            going.find(|replica| surplus(*replica).is_gt())
        }
    }

    /// Ends a prepare step: makes the incoming replica a member of the set, or undoes the step.
    fn switch(
        &mut self,
        partition: &mut Partition,
        incoming: MemberNumber,
        outgoing: Option<MemberNumber>,
    ) {
        // A member that is merely down resumes later, unless others can go on without it.
        let others = || self.loses_one(partition) || self.newcomers(partition).next().is_some();
        if self.leaving.contains(&incoming) || self.progress.misses(incoming) && others() {
            undo(partition, self.epoch);
            return;
        }
        // After the switch the outgoing replica no longer counts, and the incoming one does not
        // count until it has settled. So switch only if settling can finish soon.
        let copied = self.progress.has(partition, incoming, Stage::Copied);
        if self.paused || !copied {
            return;
        }
        let next = self.switched(partition, incoming, outgoing);
        if self.can_finish(&next) {
            *partition = next;
        }
    }

    /// Gives the position of a replica that cannot settle to another member, or removes it.
    fn replace_if_gone(&mut self, partition: &mut Partition, incoming: MemberNumber) {
        // Wait for a member that is merely down, because the others have a quorum. Do not wait for
        // a leaving member, nor for a missing one that keeps another from leaving or is no longer
        // needed.
        let group = self.ring.group_of(incoming);
        let is_spare = self.ring.count_in(&partition.row, group) > self.ring.wanted_in(group);
        let parties = partition.parties();
        let in_the_way = || {
            self.progress.misses(incoming)
                && (is_spare || parties.iter().any(|it| self.leaving.contains(it)))
        };
        let gone = !(self.is_up)(incoming) && (self.leaving.contains(&incoming) || in_the_way());
        if !gone {
            return self.turn_back_if_read_only(partition, incoming);
        }
        let smaller = Some(self.without(partition, incoming))
            .filter(|next| is_spare && !next.row.is_empty() && self.can_finish(next));
        let next = smaller.or_else(|| {
            let fits = |other: &MemberNumber| self.can_switch(partition, *other, Some(incoming));
            let planned = self.newcomers(partition).filter(fits);
            let planned = planned.min_by_key(|other| !self.is_same_group(*other, incoming));
            // A former replica still has a copy, so it can take over again until the next plan.
            let had = || partition.former.iter().copied().find(|it| (self.is_up)(*it) && fits(it));
            let stand_in =
                || self.stand_in(partition, |it| self.is_same_group(it, incoming) && fits(&it));
            let other = planned.or_else(had).or_else(stand_in)?;
            Some(self.switched(partition, other, Some(incoming)))
        });
        if let Some(next) = next {
            *partition = next;
        }
    }

    /// After an abort, gives the position of a replica that has no room to settle back to a former one.
    fn turn_back_if_read_only(&self, partition: &mut Partition, incoming: MemberNumber) {
        let read_only = &self.progress.read_only;
        if partition.goal.is_some() || !read_only.contains(&incoming) {
            return;
        }
        let can_return = |former: &MemberNumber| {
            (self.is_up)(*former)
                && !read_only.contains(former)
                && !self.leaving.contains(former)
                && self.is_same_group(*former, incoming)
                && self.can_switch(partition, *former, Some(incoming))
        };
        if let Some(former) = partition.former.iter().copied().find(can_return) {
            *partition = self.switched(partition, former, Some(incoming));
        }
    }

    /// Adds a replica to a set that got smaller, if too few are left to cover for it.
    fn add_if_too_few(&mut self, partition: &mut Partition) {
        let gone = |it: MemberNumber| self.leaving.contains(&it) || self.progress.misses(it);
        // A member that was declared lost may be running again, but its report does not count.
        let stays = |replica: &&MemberNumber| {
            !self.ring.never_answers(**replica) && ((self.is_up)(**replica) || !gone(**replica))
        };
        let covers = self.ring.covers(partition);
        if covers.iter().all(|cover| cover.by.iter().filter(stays).count() >= cover.needed) {
            return;
        }
        let fits = |incoming: &MemberNumber| self.can_switch(partition, *incoming, None);
        let incoming = self.newcomers(partition).find(fits);
        if let Some(incoming) = incoming {
            *partition = self.switched(partition, incoming, None);
        }
    }
}

/// The sets from which the next replica must pull. The current one may have acknowledged writes,
/// too, so they are all sets since the last settled one.
fn all_sets(partition: &Partition) -> Vec<Vec<MemberNumber>> {
    partition.before().iter().chain([&partition.row]).cloned().collect()
}

impl<F: Fn(MemberNumber) -> bool> StepContext<'_, F> {
    /// Removes leaving members that hold no partitions and no hints.
    fn remove_departed(&self, next: &mut Ring) {
        // A lost, wiped or missing member need not drop its copies first, because partitions are complete
        // without it. Nor need it deliver its hints.
        let not_awaited = |number: MemberNumber| {
            self.ring.lost.contains(&number)
                || self.progress.misses(number)
                || !(self.is_up)(number) && self.ring.never_answers(number)
        };
        let mut busy: Vec<MemberNumber> = Vec::new();
        for partition in &next.partitions {
            busy.extend(partition.parties().iter().filter(|party| {
                let lingers = partition.former.contains(party) && partition.change.is_none();
                !(lingers && not_awaited(**party))
            }));
            busy.extend(partition.goal.iter().flatten());
            if let Some(Change::Cover { before, .. }) = &partition.change {
                busy.extend(before);
            }
        }
        let delivered =
            |number| self.progress.has(&self.ring.partitions[0], number, Stage::Delivered);
        let goes = |member: &&Member| {
            let number = member.number;
            member.leaving && !busy.contains(&number) && (delivered(number) || not_awaited(number))
        };
        let ready = Vec::from_iter(next.members.iter().filter(goes));
        // A wiped node's old entry goes no later than its new one. Otherwise `abort` would make the
        // old entry a full member again.
        let outlives = |member: &Member| {
            let stays = |other: &Member| other.leaving && !ready.contains(&other);
            let mut former = next.members.iter().filter(|other| other.became(member));
            !next.lost.contains(&member.number) && former.any(stays)
        };
        let ready = ready.iter().filter(|member| !outlives(member)).map(|member| member.number);
        let (answer, mut gone): (Vec<_>, Vec<_>) = ready.partition(|number| (self.is_up)(*number));
        // The oldest goes last, because half of the members are a quorum if it is among them.
        gone.extend(answer.into_iter().rev().take(self.limits.departures));
        // A member that goes with copies or hints may bring them back one day, so the ring
        // remembers it.
        let copies = next.partitions.iter().flat_map(|at| at.former.iter().copied());
        let copies: BTreeSet<MemberNumber> = copies.collect();
        let keeps = |number| copies.contains(&number) || !delivered(number);
        let away = next.left_behind(|member| gone.contains(&member.number) && keeps(member.number));
        next.away.extend(away);
        next.members.retain(|member| !gone.contains(&member.number));
        next.forget_departed();
        for partition in &mut next.partitions {
            partition.former.retain(|former| !gone.contains(former));
        }
    }
}
