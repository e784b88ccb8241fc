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
//! - While rebalancing is paused, a partition still finishes a step in which it cannot stay.

use std::collections::{BTreeMap, BTreeSet};

use crate::ring::{Change, Epoch, Member, MemberNumber, Partition, Ring};

use super::change::{successor, undo};
use super::{Progress, Stage, same_members};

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
    let mut next = successor(ring);
    let leaving = ring.members.iter().filter(|member| member.leaving).map(|member| member.number);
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
        let incoming = partition.incoming().filter(|_| known.can_settle(&partition.row));
        incoming.into_iter().for_each(|it| *known.copying.entry(it).or_default() += 1);
    }
    next.partitions.iter_mut().for_each(|partition| known.step(partition));
    known.remove_departed(&mut next);
    let changed = next.partitions != ring.partitions || next.members != ring.members;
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
            Some(Change::Settle { incoming, before }) => self.settle(partition, *incoming, before),
            Some(Change::Cover { before, .. }) => self.cover(partition, before),
        }
    }

    /// Whether enough replicas are up for a new one to settle.
    fn can_settle(&self, replica_set: &[MemberNumber]) -> bool {
        self.count_up(replica_set) >= self.ring.needed(replica_set)
    }

    fn count_up(&self, replica_set: &[MemberNumber]) -> usize {
        replica_set.iter().filter(|replica| (self.is_up)(**replica)).count()
    }

    /// Whether a member could settle after these replica sets.
    fn could_settle(&self, incoming: MemberNumber, sets: &[Vec<MemberNumber>]) -> bool {
        sets.iter().all(|set| {
            let others =
                set.iter().filter(|replica| **replica != incoming && (self.is_up)(**replica));
            others.count() >= self.ring.needed_by(incoming, set)
        })
    }

    /// A planned new replica that is up, is below its limit of copies, and could settle after these
    /// replica sets.
    fn newcomer(&self, partition: &Partition, sets: &[Vec<MemberNumber>]) -> Option<MemberNumber> {
        let mut goal = partition.goal.iter().flatten().copied();
        goal.find(|member| {
            !partition.row.contains(member)
                && (self.is_up)(*member)
                && !self.leaving.contains(member)
                && self.has_room(*member)
                && self.could_settle(*member, sets)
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

    fn loses_one(&self, partition: &Partition) -> bool {
        partition.row.iter().any(|replica| self.leaving.contains(replica))
    }

    /// The member with the fewest partitions that could take this one and settle after these sets.
    /// Members that wait for an operator to give them data come last.
    fn stand_in(&self, partition: &Partition, sets: &[Vec<MemberNumber>]) -> Option<MemberNumber> {
        let could = |number: &MemberNumber| {
            (self.is_up)(*number)
                && !partition.row.contains(number)
                && !self.leaving.contains(number)
                && self.could_settle(*number, sets)
        };
        let replica_sets = |number: &MemberNumber| {
            let replica_sets =
                self.ring.partitions.iter().filter(|other| other.row.contains(number));
            let replica_sets = replica_sets.count();
            (self.ring.settings.manual && replica_sets == 0, replica_sets)
        };
        self.ring.members.iter().map(|member| member.number).filter(could).min_by_key(replica_sets)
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
        let replica_set = partition.row.clone();
        let lacks = goal.iter().any(|member| !replica_set.contains(member));
        // A leaving member does not wait for missing successors. Another member stands in until
        // they are back, and if there is none, the replica set shrinks until then.
        let stuck = lacks && self.is_stuck(partition);
        let incoming =
            if stuck { self.stand_in(partition, &[]) } else { self.newcomer(partition, &[]) };
        let goes = |replica: &MemberNumber| {
            !goal.contains(replica) && (!stuck || self.leaving.contains(replica))
        };
        // Down replicas go first: the set already counts them as failures.
        let outgoing =
            replica_set.iter().copied().filter(goes).min_by_key(|replica| (self.is_up)(*replica));
        if lacks && (!stuck || incoming.is_some()) {
            // Do not start a copy that could not settle.
            let incoming =
                incoming.filter(|it| self.has_room(*it) && self.can_settle(&replica_set));
            let Some(incoming) = incoming else {
                return;
            };
            // A set below its planned size grows first, without losing a replica.
            let gains = !stuck && replica_set.len() < goal.len();
            let outgoing = if gains { None } else { outgoing };
            partition.former.retain(|former| *former != incoming);
            partition.change = Some(Change::Prepare { incoming, outgoing });
            partition.since = self.epoch;
            *self.copying.entry(incoming).or_default() += 1;
        } else if let Some(lost) = outgoing {
            let rest: Vec<MemberNumber> =
                replica_set.iter().copied().filter(|replica| *replica != lost).collect();
            // A copy that no other member can take is not given up if too few would be left. The
            // cover step also needs a live majority of the smaller set.
            let few = stuck && rest.len() < self.ring.wanted() / 2 + 1;
            if self.count_up(&rest) < rest.len() / 2 + 1 || few && !self.ring.lost.contains(&lost) {
                return;
            }
            partition.row = rest;
            partition.former.push(lost);
            // A write may now be on less than a majority of the rest, so they must pull before the
            // set changes again.
            partition.change = Some(Change::Cover { lost, before: replica_set });
            partition.since = self.epoch;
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
        let others = || self.loses_one(partition) || self.newcomer(partition, &[]).is_some();
        if self.leaving.contains(&incoming) || self.progress.misses(incoming) && others() {
            undo(partition, self.epoch);
            return;
        }
        // After the switch the outgoing replica no longer counts, and the incoming one does not
        // count until it has settled. So switch only if settling can finish soon.
        let copied = self.progress.has(partition, incoming, Stage::Copied);
        let settles = self.can_settle(&partition.row);
        if self.paused || !copied || !settles || !(self.is_up)(incoming) {
            return;
        }
        // The incoming replica must still pull what the old set acknowledged up to its fence.
        let before = vec![partition.row.clone()];
        match outgoing {
            Some(outgoing) => {
                replace(&mut partition.row, outgoing, incoming);
                // The outgoing replica keeps its copy until the new set has everything in it.
                partition.former.push(outgoing);
            }
            None => partition.row.push(incoming),
        }
        partition.change = Some(Change::Settle { incoming, before });
        // The new epoch is the fence: replicas that know it refuse requests for the old set.
        partition.since = self.epoch;
    }

    /// Ends a settle step, or gives the position of a replica that cannot settle to another member.
    fn settle(
        &mut self,
        partition: &mut Partition,
        incoming: MemberNumber,
        before: &[Vec<MemberNumber>],
    ) {
        if self.progress.has(partition, incoming, Stage::Settled) {
            (partition.change, partition.since) = (None, self.epoch);
            return;
        }
        // Wait for a member that is merely down, because the others have a quorum. Do not wait for
        // a leaving member, nor for a missing one that keeps another from leaving.
        let parties = partition.parties();
        let in_the_way =
            || self.progress.misses(incoming) && parties.iter().any(|it| self.leaving.contains(it));
        let gone = !(self.is_up)(incoming) && (self.leaving.contains(&incoming) || in_the_way());
        if !gone {
            return;
        }
        // The current set may have acknowledged writes, too, so the next replica pulls from every
        // set since the last settled one.
        let mut before = before.to_vec();
        before.push(partition.row.clone());
        // A former replica still has a copy, so it can take over again until the next plan.
        let mut had = partition.former.iter().copied();
        let had = had.find(|it| (self.is_up)(*it) && self.could_settle(*it, &before));
        let other = self.newcomer(partition, &before).or(had);
        if let Some(other) = other.or_else(|| self.stand_in(partition, &before)) {
            replace(&mut partition.row, incoming, other);
            partition.former.retain(|former| *former != other);
            partition.former.push(incoming);
            partition.change = Some(Change::Settle { incoming: other, before });
            partition.since = self.epoch;
        }
    }

    /// Ends a cover step once a majority has pulled, or adds a replica if too few are left for
    /// that.
    fn cover(&mut self, partition: &mut Partition, before: &[MemberNumber]) {
        let covered =
            |replica: &&MemberNumber| self.progress.has(partition, **replica, Stage::Covered);
        let majority = partition.row.len() / 2 + 1;
        if partition.row.iter().filter(covered).count() >= majority {
            (partition.change, partition.since) = (None, self.epoch);
            return;
        }
        // A replica is gone, and too few are left to cover: a new one is added in its place.
        let gone = |it: MemberNumber| self.leaving.contains(&it) || self.progress.misses(it);
        let stays = |replica: &&MemberNumber| (self.is_up)(**replica) || !gone(**replica);
        let few = partition.row.iter().filter(stays).count() < majority;
        let before = vec![before.to_vec(), partition.row.clone()];
        if let Some(incoming) = self.newcomer(partition, &before).filter(|_| few) {
            partition.row.push(incoming);
            partition.former.retain(|former| *former != incoming);
            partition.change = Some(Change::Settle { incoming, before });
            partition.since = self.epoch;
        }
    }
}

fn replace(replica_set: &mut [MemberNumber], old: MemberNumber, new: MemberNumber) {
    replica_set.iter_mut().filter(|replica| **replica == old).for_each(|replica| *replica = new);
}

impl<F: Fn(MemberNumber) -> bool> StepContext<'_, F> {
    /// Removes leaving members that hold no partitions and no hints.
    fn remove_departed(&self, next: &mut Ring) {
        // A lost or missing member need not drop its copies first, because partitions are complete
        // without it. Nor need it deliver its hints.
        let not_awaited =
            |number: MemberNumber| self.ring.lost.contains(&number) || self.progress.misses(number);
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
        for partition in &mut next.partitions {
            partition.former.retain(|former| !gone.contains(former));
        }
    }
}
