//! What a step of a replica set change requires: who must pull from whom before the step ends.
//!
//! Quorums overlap across a step because of two rules. A new replica *settles*: it counts only
//! after it has pulled from enough of each old set. And if the set got smaller, a majority of the
//! rest *covers*: it pulls what only the removed replica may have had. Once copies are counted by
//! zone, both rules also hold for each zone's part of the set, so that local quorums overlap too.
//!
//! Shards, the leader and the diagnosis of a stuck step all ask this module, so they cannot
//! disagree. Not here: that a pull counts only after its source's fence (`shard`), and the choice
//! of the next step (`steps`).

use super::steps::Stage;
use super::{Change, MemberNumber, Partition, Ring, enough};
use crate::rules::{Rule, holds};

/// The quorums for which a replica may count.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Scope {
    /// Quorums of the whole replica set.
    #[default]
    Cluster,
    /// Quorums of the replicas in its own zone.
    Zone,
}

impl Scope {
    /// The scope of a request that is local, or is not.
    #[inline]
    pub const fn of_local(is_local: bool) -> Self {
        if is_local { Scope::Zone } else { Scope::Cluster }
    }
}

/// One condition of a step: a member must have pulled from `needed` of `among`.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Sources {
    among: Vec<MemberNumber>,
    needed: usize,
    /// For a cover, the removed replicas. Pulling from all of them meets the condition, too.
    removed: Option<Vec<MemberNumber>>,
}

impl Sources {
    fn is_met(&self, has_pulled: &impl Fn(MemberNumber) -> bool) -> bool {
        self.among.iter().filter(|source| has_pulled(**source)).count() >= self.needed
            || self.removed.as_ref().is_some_and(|removed| removed.iter().copied().all(has_pulled))
    }
}

/// The pulls that a step requires of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Duty {
    /// The stage that the member reports when it has done them all.
    pub stage: Stage,
    to_count_in_cluster: Vec<Sources>,
    to_count_in_zone: Vec<Sources>,
    to_cover: Vec<Sources>,
}

impl Duty {
    /// Whether a new replica counts for quorums of this scope after these pulls.
    pub fn may_count(&self, scope: Scope, has_pulled: impl Fn(MemberNumber) -> bool) -> bool {
        let conditions = match scope {
            Scope::Cluster => &self.to_count_in_cluster,
            Scope::Zone => &self.to_count_in_zone,
        };
        conditions.iter().all(|sources| sources.is_met(&has_pulled))
    }

    /// Whether these pulls complete the duty.
    pub fn is_done(&self, has_pulled: impl Fn(MemberNumber) -> bool) -> bool {
        self.conditions().all(|sources| sources.is_met(&has_pulled))
    }

    /// The members from which a further pull would help. Some may be named more than once.
    pub fn awaited(&self, has_pulled: impl Fn(MemberNumber) -> bool) -> Vec<MemberNumber> {
        let open = self.conditions().filter(|sources| !sources.is_met(&has_pulled));
        open.flat_map(|sources| &sources.among).copied().filter(|it| !has_pulled(*it)).collect()
    }

    fn conditions(&self) -> impl Iterator<Item = &Sources> {
        self.to_count_in_cluster.iter().chain(&self.to_count_in_zone).chain(&self.to_cover)
    }
}

/// A group that got smaller in a step: the whole replica set, or its part in one zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cover<'a> {
    /// The zone, or `None` for the whole set.
    pub zone: Option<&'a str>,
    /// The replicas that can cover for the group.
    pub by: Vec<MemberNumber>,
    /// How many of them must.
    pub needed: usize,
}

fn majority(replicas: usize) -> usize {
    replicas / 2 + 1
}

impl Ring {
    /// How many of a replica set a new replica must pull from: [`enough`] of them, or all that are
    /// not lost if those are fewer.
    pub fn needed(&self, replicas: &[MemberNumber]) -> usize {
        self.needed_in(None, replicas)
    }

    /// How many of a replica set this new replica must pull from. It may have been in that set
    /// before, and does not pull from itself.
    pub fn needed_by(&self, newcomer: MemberNumber, replicas: &[MemberNumber]) -> usize {
        self.to_settle(newcomer, None, replicas).needed
    }

    /// [`Ring::needed`] for the part of a replica set in a zone, or for the whole set.
    pub fn needed_in(&self, zone: Option<&str>, replicas: &[MemberNumber]) -> usize {
        let part = self.part(zone, replicas);
        let left = part.iter().filter(|replica| !self.is_lost_in(zone, **replica)).count();
        if left == 0 { 0 } else { enough(part.len()).min(left) }
    }

    /// The members of a replica set in a zone, or all of them.
    pub fn part(&self, zone: Option<&str>, replicas: &[MemberNumber]) -> Vec<MemberNumber> {
        let is_in = |replica: &MemberNumber| zone.is_none() || self.zone_of(*replica) == zone;
        replicas.iter().copied().filter(is_in).collect()
    }

    /// Whether no step of this zone, or of the whole set, waits for a member. A zone also gives up
    /// a member that was wiped and has rejoined, or a zone with one replica would wait for ever.
    pub fn is_lost_in(&self, zone: Option<&str>, number: MemberNumber) -> bool {
        if zone.is_some() { self.never_answers(number) } else { self.lost.contains(&number) }
    }

    /// Whether a member is lost, or has rejoined under a new node ID.
    pub fn never_answers(&self, number: MemberNumber) -> bool {
        self.lost.contains(&number) || self.member(number).is_some_and(|it| self.is_reborn(it))
    }

    /// Whether a partition lacks a replica: it has too few, or one that is lost or down.
    pub fn lacks_replica(
        &self,
        partition: &Partition,
        is_up: impl Fn(MemberNumber) -> bool,
    ) -> bool {
        partition.row.len() < usize::from(self.settings.copies)
            || partition.row.iter().any(|it| !is_up(*it) || self.lost.contains(it))
    }

    /// The pulls that a partition's step requires of a member, if it requires any.
    pub fn duty(&self, partition: &Partition, member: MemberNumber) -> Option<Duty> {
        let none = |stage| Duty {
            stage,
            to_count_in_cluster: Vec::new(),
            to_count_in_zone: Vec::new(),
            to_cover: Vec::new(),
        };
        if let Change::Prepare { incoming, .. } = partition.change.as_ref()? {
            // This copy is only a head start, so zones do not matter for it.
            let copy = || vec![self.to_settle(member, None, &partition.row)];
            return (*incoming == member)
                .then(|| Duty { to_count_in_cluster: copy(), ..none(Stage::Copied) });
        }
        if !partition.row.contains(&member) {
            return None;
        }
        let covers = self.covers(partition);
        let covers = covers.iter().filter(|cover| cover.by.contains(&member));
        let to_cover = Vec::from_iter(covers.flat_map(|cover| {
            earlier_sets(partition).map(|set| self.to_cover(member, cover.zone, set, partition))
        }));
        if partition.settling().is_some_and(|(incoming, _)| incoming == member) {
            let (to_count_in_cluster, to_count_in_zone) = self.to_count(partition, member);
            return Some(Duty {
                stage: Stage::Settled,
                to_count_in_cluster,
                to_count_in_zone,
                to_cover,
            });
        }
        (!to_cover.is_empty()).then(|| Duty { to_cover, ..none(Stage::Covered) })
    }

    /// The conditions under which a settling replica counts in the cluster, and in its zone.
    fn to_count(
        &self,
        partition: &Partition,
        member: MemberNumber,
    ) -> (Vec<Sources>, Vec<Sources>) {
        let pulls = |zone| {
            Vec::from_iter(earlier_sets(partition).map(|set| self.to_settle(member, zone, set)))
        };
        let Some(zone) = self.group_of(member) else { return (pulls(None), pulls(None)) };
        // A zone's first replica has no neighbour to pull from. It would count at once, with an
        // empty copy, if it did not wait for the other zones.
        let is_first = earlier_sets(partition).any(|set| self.needed_in(Some(zone), set) == 0);
        let in_cluster = pulls((!is_first && !holds(Rule::ClusterPull)).then_some(zone));
        let mut in_zone = pulls(holds(Rule::ZonePull).then_some(zone));
        if is_first && holds(Rule::FirstInZone) || !holds(Rule::ZonesApart) {
            in_zone.extend(pulls(None));
        }
        (in_cluster, in_zone)
    }

    fn to_settle(&self, member: MemberNumber, zone: Option<&str>, set: &[MemberNumber]) -> Sources {
        let mut among = self.part(zone, set);
        among.retain(|source| *source != member);
        let left = among.iter().filter(|source| !self.is_lost_in(zone, **source)).count();
        let needed = self.needed_in(zone, set).min(left);
        let needed = if holds(Rule::Enough) { needed } else { needed.min(1) };
        Sources { among, needed, removed: None }
    }

    fn to_cover(
        &self,
        member: MemberNumber,
        zone: Option<&str>,
        set: &[MemberNumber],
        partition: &Partition,
    ) -> Sources {
        let mut among = self.part(zone, set);
        // A member of the old set is one of the sources that it needs.
        let needed = self.needed_in(zone, set).saturating_sub(usize::from(among.contains(&member)));
        among.retain(|source| *source != member);
        let removed = among.iter().copied().filter(|source| !partition.row.contains(source));
        Sources { removed: Some(removed.collect()), among, needed }
    }

    /// The groups that got smaller in a partition's step. The step ends only when all are covered.
    pub fn covers(&self, partition: &Partition) -> Vec<Cover<'_>> {
        let row = &partition.row;
        let is_smaller = |zone| {
            let now = self.part(zone, row).len();
            earlier_sets(partition).any(|set| self.part(zone, set).len() > now)
        };
        let by_all = |zone| {
            // When a site is given up, or while there are to be fewer copies, most of the set may
            // be lost without successors. Quorums can then consist only of the others, so it
            // suffices that all of those cover.
            let left = row.iter().filter(|replica| !self.never_answers(**replica)).count();
            let may_lose_most = self.counts_by_zone() || self.placement.previous.is_some();
            let most = if may_lose_most { left.max(1) } else { row.len() };
            Cover { zone, by: row.clone(), needed: majority(row.len()).min(most) }
        };
        let has_shrunk = is_smaller(None);
        let mut covers = Vec::from_iter((has_shrunk && holds(Rule::Cover)).then(|| by_all(None)));
        if !has_shrunk && !holds(Rule::MovedCover) {
            return covers;
        }
        let zones = earlier_sets(partition).flatten().filter_map(|it| self.group_of(*it));
        let mut zones = Vec::from_iter(zones);
        zones.sort_unstable();
        zones.dedup();
        for zone in zones.into_iter().map(Some).filter(|zone| is_smaller(*zone)) {
            let mut by = self.part(zone, row);
            let needed = majority(by.len());
            by.retain(|replica| !self.is_lost_in(zone, *replica));
            if !by.is_empty() && holds(Rule::ZoneCover) {
                covers.push(Cover { zone, needed: needed.min(by.len()), by });
            } else if by.is_empty() && holds(Rule::LastInZone) {
                // The zone's local writes would go with its last replica, so the others take them.
                covers.push(by_all(zone));
            }
        }
        covers
    }

    /// The members without which a partition's step cannot end, and which are down. There are none
    /// if the step can end. Not all of them need to return.
    pub fn blockers(
        &self,
        partition: &Partition,
        is_up: impl Fn(MemberNumber) -> bool,
    ) -> Vec<MemberNumber> {
        let blockers_of = |member: MemberNumber| match self.duty(partition, member) {
            _ if !is_up(member) => vec![member],
            Some(duty) => duty.awaited(&is_up),
            None => Vec::new(),
        };
        let incoming = partition.incoming().or(partition.settling().map(|(incoming, _)| incoming));
        let mut blockers = incoming.map(blockers_of).unwrap_or_default();
        for cover in self.covers(partition) {
            let of_each = Vec::from_iter(cover.by.iter().copied().map(blockers_of));
            if of_each.iter().filter(|blockers| blockers.is_empty()).count() < cover.needed {
                blockers.extend(of_each.into_iter().flatten());
            }
        }
        blockers.sort_unstable();
        blockers.dedup();
        blockers
    }
}

/// Each replica set since the last settled one. An acknowledged write may be on a quorum of any.
fn earlier_sets(partition: &Partition) -> impl Iterator<Item = &[MemberNumber]> {
    let sets = if holds(Rule::EverySet) { usize::MAX } else { 1 };
    partition.before().iter().take(sets).map(Vec::as_slice)
}
