//! A draft of the table: partitions with their present and their planned replica sets.
//!
//! Members are identified by their index in the ring's list. Invariant: `held` and `load` match
//! `parts`.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use super::Planned;
use super::pairs::{MemberIndex, Pairs};
use super::quota::Quota;
use crate::ring::{Partition, Ring, SLOTS, Slot};

/// One partition of the draft.
#[derive(Debug, Clone)]
pub(super) struct Part {
    pub first: u16,
    pub slots: u16,
    /// Whether the partition may be split: no change is in progress, and none was just undone.
    pub splittable: bool,
    /// The partition's replica set, after any change in progress.
    pub base: Vec<MemberIndex>,
    /// The planned replica set. A position that is not filled yet is `None`.
    pub replica_set: Vec<Option<MemberIndex>>,
}

impl Part {
    pub fn replicas(&self) -> impl Iterator<Item = MemberIndex> {
        self.replica_set.iter().copied().flatten()
    }
    pub fn has(&self, member: MemberIndex) -> bool {
        self.replica_set.contains(&Some(member))
    }
}

pub(super) struct Draft<'a> {
    pub quota: &'a Quota,
    pub parts: Vec<Part>,
    /// The parts that each member holds.
    pub held: Vec<BTreeSet<usize>>,
    /// The slots each member holds.
    pub load: Vec<f64>,
    pairs: Pairs,
}

impl<'a> Draft<'a> {
    pub(super) fn of(ring: &Ring, quota: &'a Quota) -> Self {
        let place = |number| {
            let found = ring.members.binary_search_by_key(&number, |member| member.number);
            found.expect("a replica set names members, by the ring's check")
        };
        let part = |(at, partition): (usize, &Partition)| {
            let end = ring.partitions.get(at + 1).map_or(SLOTS, |next| next.first.number());
            let first = partition.first.number();
            let base: Vec<MemberIndex> = partition.heading().into_iter().map(place).collect();
            let replica_set = base.iter().copied().map(Some).collect();
            // A partition whose change was undone in this epoch has had its step.
            let undone = partition.since == ring.epoch && !partition.former.is_empty();
            let whole = partition.change.is_none() && !undone;
            Part { first, slots: end - first, splittable: whole, base, replica_set }
        };
        let parts: Vec<Part> = ring.partitions.iter().enumerate().map(part).collect();
        let mut draft = Draft {
            quota,
            held: vec![BTreeSet::new(); ring.members.len()],
            load: vec![0.0; ring.members.len()],
            pairs: Pairs::new(ring.members.len()),
            parts,
        };
        for at in 0..draft.parts.len() {
            let part = &draft.parts[at];
            for (position, replica) in part.replicas().enumerate() {
                draft.held[replica].insert(at);
                draft.load[replica] += f64::from(part.slots);
                draft.pairs.count(replica, part.replicas().take(position), part.slots.into());
            }
        }
        draft
    }

    /// Splits the largest partitions in half until there are `wanted`, or none can be split.
    pub(super) fn cut(&mut self, wanted: usize) {
        let size = |(at, part): (usize, &Part)| (part.slots, Reverse(part.first), at);
        let parts = self.parts.iter().enumerate();
        let mut largest: BinaryHeap<_> =
            parts.filter(|(_, part)| part.splittable && part.slots > 1).map(size).collect();
        while self.parts.len() < wanted {
            let Some((slots, _, at)) = largest.pop() else {
                return;
            };
            let new = self.cut_off(at, slots / 2);
            for at in [at, new] {
                if self.parts[at].slots > 1 {
                    largest.push(size((at, &self.parts[at])));
                }
            }
        }
    }

    /// Splits a partition after its first `slots`, and returns the index of the rest.
    pub(super) fn cut_off(&mut self, at: usize, slots: u16) -> usize {
        let part = &mut self.parts[at];
        assert!(part.splittable && 0 < slots && slots < part.slots, "a cut leaves two parts");
        let mut rest = part.clone();
        (rest.first, rest.slots) = (part.first + slots, part.slots - slots);
        part.slots = slots;
        let place = self.parts.len();
        for replica in rest.replicas() {
            self.held[replica].insert(place);
        }
        self.parts.push(rest);
        place
    }

    /// How far a member is above its quota, in slots.
    pub(super) fn excess(&self, member: MemberIndex) -> f64 {
        self.load[member] - self.quota.slots[member]
    }

    /// A member's excess relative to its quota. It is infinite for a member that should hold
    /// nothing but does.
    pub(super) fn excess_rate(&self, member: MemberIndex) -> f64 {
        let quota = self.quota.slots[member];
        if quota > 0.0 { self.excess(member) / quota } else { self.load[member] * f64::INFINITY }
    }

    /// A part's number of replicas in a zone.
    pub(super) fn in_zone(&self, part: &Part, zone: usize) -> usize {
        part.replicas().filter(|replica| self.quota.zones[*replica] == zone).count()
    }

    /// Removes replicas from leaving members, from zones that repeat too often, and from sets that
    /// are too large.
    pub(super) fn remove_excess_replicas(&mut self) {
        for at in 0..self.parts.len() {
            while let Some(position) = self.one_too_many(at) {
                let part = &mut self.parts[at];
                let replica = part.replica_set[position].take().expect("a position that is filled");
                self.pairs.count(replica, part.replicas(), -i32::from(part.slots));
                self.load[replica] -= f64::from(part.slots);
                self.held[replica].remove(&at);
            }
            let part = &mut self.parts[at];
            let mut free = part.replica_set.len().saturating_sub(self.quota.copies);
            part.replica_set.retain(|position| {
                position.is_some() || free == 0 || {
                    free -= 1;
                    false
                }
            });
            part.replica_set.resize(self.quota.copies, None);
        }
    }

    /// The position of the replica that a partition must give up first, if any.
    fn one_too_many(&self, at: usize) -> Option<usize> {
        let part = &self.parts[at];
        let too_long = part.replicas().count() > self.quota.copies;
        let goes = |replica: MemberIndex| {
            let zone = self.quota.zones[replica];
            self.quota.slots[replica] <= 0.0
                || self.in_zone(part, zone) > self.quota.zone_limits[zone]
        };
        let positions = || {
            (0..part.replica_set.len())
                .filter_map(|position| Some((position, part.replica_set[position]?)))
        };
        let worst = |a: &(usize, MemberIndex), b: &(usize, MemberIndex)| {
            self.excess_rate(a.1).total_cmp(&self.excess_rate(b.1)).then(b.cmp(a))
        };
        let must = positions().filter(|(_, replica)| goes(*replica)).max_by(worst);
        must.or_else(|| positions().max_by(worst).filter(|_| too_long))
            .map(|(position, _)| position)
    }

    /// Fills the empty positions, largest partitions first. Each goes to the zone, and then the
    /// member, that is furthest below its quota.
    pub(super) fn fill(&mut self) {
        let mut lacking = Lacking::of(self);
        let mut order: Vec<usize> = (0..self.parts.len()).collect();
        // Large partitions go first, so that the small ones can even out what is left.
        order.sort_by_key(|at| (Reverse(self.parts[*at].slots), self.parts[*at].first));
        for at in order {
            while let Some(position) = self.parts[at].replica_set.iter().position(Option::is_none) {
                let part = &self.parts[at];
                let best = lacking.most().find(|member| self.fits(part, *member, None));
                let best = best.or_else(|| self.stand_in(part, lacking.most()));
                let member = best.expect("zones repeat as often as it takes to fill a replica set");
                lacking.gets(self, member, part.slots);
                self.assign(at, position, member);
            }
        }
    }

    /// The member for a position that only down members could fill without repeating a zone. One
    /// that already has the partition is preferred. A ring that can change now is better than one
    /// that waits, and it is soon planned again.
    fn stand_in(
        &self,
        part: &Part,
        members: impl Iterator<Item = MemberIndex>,
    ) -> Option<MemberIndex> {
        let free = members.filter(|member| !self.quota.absent[*member] && !part.has(*member));
        let repeats = |member: MemberIndex| self.in_zone(part, self.quota.zones[member]);
        free.min_by_key(|member| (repeats(*member), !part.base.contains(member)))
    }

    /// Whether a member may become a replica of a partition, in place of `instead` if that is
    /// given.
    pub(super) fn fits(
        &self,
        part: &Part,
        member: MemberIndex,
        instead: Option<MemberIndex>,
    ) -> bool {
        let zone = self.quota.zones[member];
        let given = instead.is_some_and(|instead| self.quota.zones[instead] == zone);
        self.quota.slots[member] > 0.0
            && !part.has(member)
            && (!self.quota.absent[member] || part.base.contains(&member))
            && self.in_zone(part, zone) < self.quota.zone_limits[zone] + usize::from(given)
    }

    /// How many slots a member already shares with the part's other replicas.
    pub(super) fn in_common(&self, at: usize, member: MemberIndex, instead: MemberIndex) -> u32 {
        let others = self.parts[at].replicas().filter(|replica| *replica != instead);
        self.pairs.with(member, others)
    }

    /// Puts a member at a position of a partition's replica set, replacing any member there.
    pub(super) fn assign(&mut self, at: usize, position: usize, member: MemberIndex) {
        let part = &mut self.parts[at];
        let slots = f64::from(part.slots);
        if let Some(old) = part.replica_set[position].take() {
            self.pairs.count(old, part.replicas(), -i32::from(part.slots));
            self.load[old] -= slots;
            self.held[old].remove(&at);
        }
        self.pairs.count(member, part.replicas(), part.slots.into());
        part.replica_set[position] = Some(member);
        self.load[member] += slots;
        self.held[member].insert(at);
    }

    /// The finished table.
    pub(super) fn planned(&self, ring: &Ring) -> Vec<Planned> {
        let number = |place: MemberIndex| ring.members[place].number;
        let planned = |part: &Part| Planned {
            first: Slot::new(part.first).expect("parts begin at slots"),
            slots: part.slots,
            replica_set: part.replicas().map(number).collect(),
        };
        let mut planned: Vec<Planned> = self.parts.iter().map(planned).collect();
        planned.sort_by_key(|partition| partition.first);
        planned
    }
}

/// Zones and their members, ordered by how far they are below their quotas.
struct Lacking {
    zones: BTreeSet<(i64, usize)>,
    /// The excess of each zone, which is negative if the zone lacks slots.
    lacks: Vec<i64>,
    members: Vec<BTreeSet<(i64, MemberIndex)>>,
}

/// A fractional number of slots as an integer, precise enough to sort by.
fn sort_key(slots: f64) -> i64 {
    (slots * 1024.0).round() as i64
}

impl Lacking {
    fn of(draft: &Draft<'_>) -> Lacking {
        let zones = draft.load.len();
        let mut lacking = Lacking {
            zones: BTreeSet::new(),
            lacks: vec![0; zones],
            members: vec![BTreeSet::new(); zones],
        };
        for member in (0..zones).filter(|member| draft.quota.slots[*member] > 0.0) {
            let (zone, excess) = (draft.quota.zones[member], sort_key(draft.excess(member)));
            lacking.lacks[zone] += excess;
            lacking.members[zone].insert((excess, member));
        }
        let some = |zone: &usize| !lacking.members[*zone].is_empty();
        lacking.zones = (0..zones).filter(some).map(|zone| (lacking.lacks[zone], zone)).collect();
        lacking
    }

    fn most(&self) -> impl Iterator<Item = MemberIndex> {
        let zones = self.zones.iter().map(|(_, zone)| *zone);
        zones.flat_map(|zone| self.members[zone].iter().map(|(_, member)| *member))
    }

    /// Counts slots that a member is about to get.
    fn gets(&mut self, draft: &Draft<'_>, member: MemberIndex, slots: u16) {
        let (zone, more) = (draft.quota.zones[member], sort_key(f64::from(slots)));
        self.zones.remove(&(self.lacks[zone], zone));
        self.lacks[zone] += more;
        self.zones.insert((self.lacks[zone], zone));
        let excess = draft.excess(member);
        self.members[zone].remove(&(sort_key(excess), member));
        self.members[zone].insert((sort_key(excess + f64::from(slots)), member));
    }
}
