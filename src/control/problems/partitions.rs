//! What partitions wait for while they get other replicas.
//!
//! The members that a step waits for follow from the ring and from which ones answer, so any member
//! can tell. Partitions that wait for the same thing are one problem.
//!
//! Invariant: a stall that is `Bad` ends only if an operator acts. The steps themselves are in
//! `ring::steps`.

use std::collections::{BTreeMap, BTreeSet};

use ringdove_protocol::ring::{Change, MemberNumber, Partition};

use super::diagnosis::Diagnosis;
use super::kinds::{Problem, Stall};
use super::{Found, Subject};
use crate::event::Now;
use crate::ring_analysis::member_names::command_name;
use crate::ring_analysis::step_times::StepTimes;

/// What a partition waits for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Wait {
    /// The new replica is down.
    NewcomerDown(MemberNumber),
    /// Too few of these replicas answer to give the new one every acknowledged write.
    ReplicasDown { newcomer: Option<MemberNumber>, needed: usize, down: Vec<MemberNumber> },
    /// The step, or the next one, needs some of these members, which are down.
    Blocked(Vec<MemberNumber>),
    /// Every new replica is down.
    AllNewDown(Vec<MemberNumber>),
    /// The new replica has no room for more.
    NoRoom(MemberNumber),
    /// Rebalancing is paused.
    Paused,
    /// Extra copies are kept until these members, which are down, have caught up.
    KeptFor(Vec<MemberNumber>),
    /// This member is copying the partition.
    Copies(MemberNumber),
    /// The new replica is catching up.
    CatchesUp(MemberNumber),
    /// The replicas collect writes that a removed replica may have had alone.
    Collects,
    /// The partition waits for its turn.
    Turn,
    /// These former replicas are about to delete their copies.
    Deletes(Vec<MemberNumber>),
}

impl Diagnosis<'_> {
    /// One problem for all partitions that wait for the same thing.
    pub(crate) fn partitions(&self, steps: &StepTimes) -> Vec<Found> {
        let mut waits: BTreeMap<Wait, (u32, Option<Now>)> = BTreeMap::new();
        for partition in &self.ring.partitions {
            let Some(wait) = self.waits_for(partition) else { continue };
            let since = steps.since(partition);
            let (count, oldest) = waits.entry(wait).or_insert((0, since));
            *count += 1;
            *oldest = (*oldest).min(since);
        }
        waits.into_iter().map(|(wait, (count, since))| self.stalled(&wait, count, since)).collect()
    }

    fn stalled(&self, wait: &Wait, count: u32, since: Option<Now>) -> Found {
        let names = |set: &[MemberNumber]| self.names(set);
        let (stall, members) = match wait {
            Wait::NewcomerDown(newcomer) => {
                let set = vec![*newcomer];
                let back = self.recovery_advice(&set, false);
                (Stall::NewcomerDown { names: names(&set), started: true, back }, set)
            }
            Wait::AllNewDown(coming) => {
                let back = self.recovery_advice(coming, false);
                (Stall::NewcomerDown { names: names(coming), started: false, back }, coming.clone())
            }
            Wait::ReplicasDown { newcomer, needed, down } => {
                let newcomer = newcomer.map(|number| self.name(number));
                let (needed, back) = (*needed, self.recovery_advice(down, true));
                (Stall::ReplicasDown { newcomer, needed, down: names(down), back }, down.clone())
            }
            Wait::Blocked(down) => {
                let zones = down.iter().filter_map(|number| self.ring.group_of(*number));
                let zones = BTreeSet::from_iter(zones.filter(|zone| !zone.is_empty()));
                let zones = zones.into_iter().map(str::to_owned).collect();
                let back = self.recovery_advice(down, true);
                (Stall::Blocked { zones, down: names(down), back }, down.clone())
            }
            Wait::NoRoom(newcomer) => {
                let member = command_name(self.ring, *newcomer);
                (Stall::NoRoom { name: self.name(*newcomer), member }, vec![*newcomer])
            }
            Wait::Paused => (Stall::Paused, Vec::new()),
            Wait::KeptFor(down) => {
                let back = self.catch_up_advice(down);
                (Stall::KeptFor { down: names(down), back }, down.clone())
            }
            Wait::Copies(newcomer) => (Stall::Copies(self.name(*newcomer)), vec![*newcomer]),
            Wait::CatchesUp(newcomer) => (Stall::CatchesUp(self.name(*newcomer)), vec![*newcomer]),
            Wait::Collects => (Stall::Collects, Vec::new()),
            Wait::Turn => (Stall::Turn, Vec::new()),
            Wait::Deletes(former) => {
                let down = self.down(former);
                let set = if down.is_empty() { former } else { &down };
                (Stall::Deletes { names: names(set), down: !down.is_empty() }, former.clone())
            }
        };
        // A step can have run for long before something held it up.
        let since = match wait {
            Wait::NoRoom(_) | Wait::Paused => None,
            _ => {
                let down = self.down(&members).into_iter();
                since.max(down.filter_map(|it| Some(self.members.others.get(&it)?.since)).max())
            }
        };
        let found = Problem::Partitions { count, stall }.of(Subject::Partitions(count, members));
        Found { since, ..found }
    }

    /// Whether too few of these replicas answer for the new one to have every acknowledged write.
    fn too_few(&self, newcomer: Option<MemberNumber>, set: &[MemberNumber]) -> Option<Wait> {
        // A replica pulls nothing from itself, nor data that was given up.
        let others = set.iter().copied().filter(|replica| Some(*replica) != newcomer);
        let others: Vec<MemberNumber> =
            others.filter(|replica| !self.ring.lost.contains(replica)).collect();
        let by = |newcomer| self.ring.needed_by(newcomer, set);
        let (needed, down) = (newcomer.map_or(self.ring.needed(set), by), self.down(&others));
        (others.len() - down.len() < needed).then_some(Wait::ReplicasDown {
            newcomer,
            needed,
            down,
        })
    }

    /// The members that are down, if a partition's step cannot end without some of them.
    fn blocked(&self, at: &Partition) -> Option<Wait> {
        let mut down = self.ring.blockers(at, |number| self.is_up(number));
        // A lost member is named beside the others, but no step waits for it.
        if down.iter().any(|number| !self.ring.lost.contains(number)) {
            down.retain(|number| !self.ring.lost.contains(number));
        }
        (!down.is_empty()).then_some(Wait::Blocked(down))
    }

    /// What keeps a member that is up from settling in place of `outgoing`, or in addition.
    fn cannot_settle(
        &self,
        at: &Partition,
        incoming: MemberNumber,
        outgoing: Option<MemberNumber>,
    ) -> Option<Wait> {
        let before = Vec::from_iter(at.before().iter().chain([&at.row]).cloned());
        if !self.ring.counts_by_zone() {
            return before.iter().find_map(|set| self.too_few(Some(incoming), set));
        }
        let row = at.row.iter().copied().filter(|it| Some(*it) != outgoing).chain([incoming]);
        let change = Some(Change::Settle { incoming, before });
        self.blocked(&Partition { change, ..Partition::settled(at.first, row.collect()) })
    }

    /// What keeps the replicas that are `going` from being removed, if none of them can be.
    fn cannot_shrink(&self, at: &Partition, going: &[MemberNumber]) -> Option<Wait> {
        let waits = going.iter().map(|lost| {
            let row = at.row.iter().copied().filter(|replica| replica != lost).collect();
            let change = Some(Change::Cover { lost: *lost, before: at.row.clone() });
            self.blocked(&Partition { change, ..Partition::settled(at.first, row) })
        });
        waits.min().flatten()
    }

    /// What a partition waits for; `None` when it does not change.
    fn waits_for(&self, at: &Partition) -> Option<Wait> {
        match &at.change {
            Some(Change::Prepare { incoming, outgoing }) => Some(if !self.is_up(*incoming) {
                Wait::NewcomerDown(*incoming)
            } else if let Some(few) = self.cannot_settle(at, *incoming, *outgoing) {
                few
            } else if self.ring.paused {
                Wait::Paused
            } else if self.members.lacks_room(*incoming) {
                Wait::NoRoom(*incoming)
            } else {
                Wait::Copies(*incoming)
            }),
            Some(Change::Settle { .. }) if at.settling().is_none() => {
                Some(self.blocked(at).unwrap_or(Wait::Collects))
            }
            Some(Change::Settle { incoming, before }) => Some(if !self.is_up(*incoming) {
                self.passes_on(at).unwrap_or(Wait::NewcomerDown(*incoming))
            } else if self.ring.counts_by_zone() {
                self.blocked(at).unwrap_or(Wait::CatchesUp(*incoming))
            } else if let Some(few) =
                before.iter().find_map(|set| self.too_few(Some(*incoming), set))
            {
                few
            } else {
                Wait::CatchesUp(*incoming)
            }),
            Some(Change::Cover { .. }) if self.ring.counts_by_zone() => {
                Some(self.blocked(at).unwrap_or(Wait::Collects))
            }
            Some(Change::Cover { lost, before }) => {
                let majority = at.row.len() / 2 + 1;
                let down = self.down(&at.row);
                let covers = self.is_up(*lost) || self.too_few(None, before).is_none();
                let few = at.row.len() - down.len() < majority || !covers;
                Some(if few {
                    Wait::ReplicasDown { newcomer: None, needed: majority, down }
                } else {
                    Wait::Collects
                })
            }
            None => self.rests(at),
        }
    }

    /// What keeps another member from taking the place of a new replica that is down and leaving.
    /// That member must pull from the current replicas, too.
    fn passes_on(&self, at: &Partition) -> Option<Wait> {
        let (incoming, _) = at.settling()?;
        self.ring.member(incoming).filter(|member| member.leaving)?;
        let could = |it: &&ringdove_protocol::ring::Member| {
            let is_near = self.ring.group_of(it.number) == self.ring.group_of(incoming);
            self.is_up(it.number)
                && self.ring.may_hold(it)
                && is_near
                && !at.row.contains(&it.number)
        };
        let other = self.ring.members.iter().find(could)?.number;
        self.cannot_settle(at, other, Some(incoming))
    }

    /// What a partition waits for that has no step in progress.
    fn rests(&self, at: &Partition) -> Option<Wait> {
        if let Some(goal) = &at.goal {
            let coming = |number: &&MemberNumber| !at.row.contains(number);
            let coming: BTreeSet<MemberNumber> = goal.iter().filter(coming).copied().collect();
            let coming: Vec<MemberNumber> = coming.into_iter().collect();
            let going = Vec::from_iter(at.row.iter().copied().filter(|it| !goal.contains(it)));
            let waits = coming.iter().copied().filter(|it| self.is_up(*it)).map(|incoming| {
                let is_near =
                    |it: &&MemberNumber| self.ring.group_of(**it) == self.ring.group_of(incoming);
                let elsewhere = going.first().filter(|_| at.row.len() >= goal.len());
                self.cannot_settle(at, incoming, going.iter().find(is_near).or(elsewhere).copied())
            });
            return Some(if self.ring.paused {
                Wait::Paused
            } else if coming.is_empty() {
                self.cannot_shrink(at, &going).unwrap_or(Wait::Turn)
            } else if let Some(least) = waits.min() {
                // One new replica that can begin is enough, and `None` sorts first.
                least.unwrap_or(Wait::Turn)
            } else {
                Wait::AllNewDown(coming)
            });
        }
        let down = self.down(&at.row);
        match at.former.as_slice() {
            [] => None,
            former if down.is_empty() => Some(Wait::Deletes(former.to_vec())),
            _ => Some(Wait::KeptFor(down)),
        }
    }
}
