//! What a ring breaks on its way to its goals: disks that are too small, keys without a replica, buckets
//! whose policies cannot be met, and members that get far more than their weight.
//!
//! `plan` asks this of the ring that a change would make, and `doctor` of the ring in force, so both find
//! the same. Not here: the texts (`plan_warnings`, `problems`).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;

use ringdove_protocol::ring::planner::ideal;
use ringdove_protocol::ring::{
    Level, Liveness, MemberNumber, Partition, Peer, Placement, Ring, Unserved, View,
};
use ringdove_protocol::wire::gossip::DiskSpace;

use super::shares::{shares, slots_where};
use super::zones::final_zone;

/// A member that zones give more than this many times its share by weight needs a larger disk than the others.
const OVERWEIGHT_FACTOR: f64 = 1.5;

/// The most that the reserve and the headroom of a shard grow through longer segments.
const SEGMENT_GROWTH_KIB_MAX: u64 = 256 << 10;

/// The ring as it will be once all its changes are complete.
pub(crate) fn at_rest(ring: &Ring) -> Ring {
    let mut last = ring.clone();
    for (member, before) in last.members.iter_mut().zip(&ring.members) {
        final_zone(ring, before).clone_into(&mut member.zone);
    }
    last.members.retain(|member| !member.leaving);
    last.placement.next_zones.clear();
    for at in &mut last.partitions {
        *at = Partition::settled(at.first, at.goal.clone().unwrap_or_else(|| at.heading()));
    }
    last
}

/// A member that has less room than it needs for the data that it has yet to copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SmallDisk {
    pub member: MemberNumber,
    pub needed_bytes: u64,
    pub room_bytes: u64,
}

/// The members whose disks are too small to get from `ring` to `last`. All slots are taken to be of one size.
pub(crate) fn small_disks(
    ring: &Ring,
    last: &Ring,
    spaces: &BTreeMap<MemberNumber, DiskSpace>,
) -> Vec<SmallDisk> {
    let held = |member| slots_where(ring, |at| at.is_party(member));
    let incoming = |member| slots_where(ring, |at| at.incoming() == Some(member));
    let average = |counts: &dyn Fn(MemberNumber) -> bool| {
        let counted = || spaces.iter().filter(|(member, _)| counts(**member));
        let used: f64 = counted().map(|(_, space)| space.used_kib as f64).sum();
        let slots: f64 = counted().map(|(member, _)| f64::from(held(*member))).sum();
        (slots > 0.0).then(|| used / slots)
    };
    // A member that is copying has only a part of some slots, so the others tell their size better.
    let slot_kib = average(&|member| incoming(member) == 0).or_else(|| average(&|_| true));
    let size = |slots: u32| f64::from(slots) * slot_kib.unwrap_or(0.0);
    let after = shares(last);
    let small = spaces.iter().filter_map(|(member, space)| {
        let complete = held(*member) - incoming(*member);
        let gained = after.get(member)?.saturating_sub(complete);
        let copied = (space.used_kib as f64 - size(complete)).clamp(0.0, size(incoming(*member)));
        let data_kib = (size(gained) - copied) as u64;
        // The headroom grows with the data, and so do the segments that a store keeps room for.
        let needed_kib = data_kib + data_kib / 20 + (data_kib / 4).min(SEGMENT_GROWTH_KIB_MAX);
        (needed_kib > space.room_kib).then(|| SmallDisk {
            member: *member,
            needed_bytes: needed_kib.saturating_mul(1 << 10),
            room_bytes: space.room_kib.saturating_mul(1 << 10),
        })
    });
    small.collect()
}

/// Partitions whose replicas are all gone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Orphans {
    pub slots: u32,
    /// The members that had them.
    pub members: Vec<MemberNumber>,
}

/// The partitions of which only members that are gone have a whole copy, if there are any.
pub(crate) fn orphans(ring: &Ring, is_gone: impl Fn(MemberNumber) -> bool) -> Option<Orphans> {
    let holders = |at: &Partition| {
        let new = at.incoming().or(at.settling().map(|(member, _)| member));
        // A former replica may be one whose copy was cancelled half way.
        let all = at.row.iter().chain(at.before().iter().flatten()).copied();
        Vec::from_iter(all.filter(|member| Some(*member) != new))
    };
    let is_orphan = |at: &Partition| holders(at).into_iter().all(&is_gone);
    let members = ring.partitions.iter().filter(|at| is_orphan(at)).flat_map(holders);
    let members = Vec::from_iter(BTreeSet::from_iter(members));
    (!members.is_empty()).then(|| Orphans { slots: slots_where(ring, is_orphan), members })
}

/// A policy that some partitions cannot meet although all members are up.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BrokenPolicy {
    /// The pattern of its buckets.
    pub pattern: String,
    /// For a local policy, the zone in which its requests fail.
    pub zone: Option<String>,
}

impl fmt::Display for BrokenPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "bucket {:?}", self.pattern)?;
        match self.zone.as_deref() {
            None => Ok(()),
            Some("") => write!(f, " at members without a zone"),
            Some(zone) => write!(f, " in zone {zone}"),
        }
    }
}

/// The policies under which a ring at rest would refuse some requests.
pub(crate) fn broken_policies(ring: &Ring) -> BTreeSet<BrokenPolicy> {
    let mut policies = ring.policies.list();
    // All other levels adapt to the replicas that there are.
    policies.retain(|(_, it)| {
        it.local || [it.read_level, it.write_level].iter().any(|it| matches!(it, Level::Count(_)))
    });
    if policies.is_empty() {
        return BTreeSet::new();
    }
    let peer = Peer { liveness: Liveness::Up, shards: 1 };
    let mut view = View {
        me: MemberNumber(0),
        ring: Arc::new(ring.clone()),
        rolled_back: false,
        memory_rollbacks: 0,
        is_retired: false,
        is_misplaced: false,
        is_avoided: false,
        slow: Vec::new(),
        silent: Vec::new(),
        peers: ring.members.iter().map(|member| (member.number, peer)).collect(),
    };
    let mut broken = BTreeSet::new();
    for (zone, me) in BTreeMap::from_iter(ring.members.iter().map(|it| (&it.zone, it.number))) {
        view.me = me;
        // Each count walks through all partitions, and many policies differ only in name and TTL.
        let mut counted = HashMap::new();
        for (pattern, policy) in &policies {
            let policy = policy.changed(|it| it.ttl_ms = None);
            if *counted.entry(policy).or_insert_with(|| view.unserved(&policy))
                != Unserved::default()
            {
                let zone = policy.local.then(|| zone.clone());
                broken.insert(BrokenPolicy { pattern: pattern.to_string(), zone });
            }
        }
    }
    broken
}

/// The members of one zone, which hold far more than their weights call for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Overweight {
    pub zone: String,
    pub members: Vec<MemberNumber>,
    /// The slots that the first of them holds, and those that it would hold without zones.
    pub slots: u32,
    pub slots_by_weight: u32,
}

/// The zones of a ring at rest that have so few members that each holds far more than its weight.
pub(crate) fn overweight(ring: &Ring) -> Vec<Overweight> {
    if ring.members.iter().all(|member| member.zone.is_empty()) {
        return Vec::new();
    }
    let mut without_zones = Ring { placement: Placement::default(), ..ring.clone() };
    without_zones.members.iter_mut().for_each(|member| member.zone.clear());
    let held = shares(ring);
    let mut zones = BTreeMap::new();
    let fair = ideal(ring).into_iter().zip(ideal(&without_zones));
    for (member, (by_zones, by_weight)) in ring.members.iter().zip(fair) {
        // A member may also hold too much because others wait for their share, which zones do not cause.
        let slots = held.get(&member.number).copied().unwrap_or(0);
        if by_zones.min(slots.into()) > OVERWEIGHT_FACTOR * by_weight {
            let first = || Overweight {
                zone: member.zone.clone(),
                members: Vec::new(),
                slots,
                slots_by_weight: by_weight as u32,
            };
            zones.entry(&member.zone).or_insert_with(first).members.push(member.number);
        }
    }
    zones.into_values().collect()
}
