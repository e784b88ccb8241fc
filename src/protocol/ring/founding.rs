//! The first ring of a cluster.
//!
//! Invariants: all founders compute the same table from the same members. Every member holds the
//! same number of partitions, as far as zones allow. A replica set has `copies` distinct members,
//! or all members if there are fewer.

use super::planner::plan;
use super::{ClusterId, Epoch, Member, MemberNumber, Partition, Ring, SLOTS, Settings, Slot};
use crate::causality::{RetiredActors, Secret};

/// How many partitions there are for each member: enough that shares are even and a new member can
/// take a little from each, few enough that the table stays small.
pub const PARTITIONS_PER_MEMBER: usize = 16;

/// The founding ring of these members, in epoch 1. Replicas are assigned round robin. If founders
/// share a zone, the planner then spreads each replica set over the zones, as it would at the first
/// change.
///
/// # Panics
/// When `members` is empty or not in the ascending order of their numbers.
pub fn found(cluster: ClusterId, secret: Secret, members: Vec<Member>, settings: Settings) -> Ring {
    assert!(!members.is_empty(), "a ring needs members");
    let count = (members.len() * PARTITIONS_PER_MEMBER).min(usize::from(SLOTS));
    let mut first = 0;
    let partitions = (0..count).map(|index| {
        let replica_set = replica_set(index, &members, usize::from(settings.copies));
        let partition =
            Partition::settled(Slot::new(first).expect("below the last slot"), replica_set);
        first += slots(index, count, members.len());
        partition
    });
    let partitions = partitions.collect();
    let (epoch, previous, dead) = (Epoch(1), 0, RetiredActors::NONE);
    let (highest, paused, lineage) = (0, false, 0);
    let ring = Ring {
        cluster,
        epoch,
        previous,
        members,
        partitions,
        settings,
        lost: Vec::new(),
        away: Vec::new(),
        policies: Default::default(),
        placement: Default::default(),
        restores: Vec::new(),
        copy_rate: None,
        secret,
        dead,
        highest,
        paused,
        lineage,
        protocol: super::PROTOCOL_MAX,
    };
    let ring = if share_a_zone(&ring.members) { planned(ring) } else { ring };
    ring.check().expect("the founding table is a ring");
    ring
}

/// Whether two members share a zone, and others are elsewhere. A member without a zone shares none.
fn share_a_zone(members: &[Member]) -> bool {
    let mut zones: Vec<&str> = members.iter().map(|member| member.zone.as_str()).collect();
    zones.sort_unstable();
    let shared = zones.windows(2).any(|two| two[0] == two[1] && !two[0].is_empty());
    shared && zones.first() != zones.last()
}

/// A copy of the ring with the planner's replica sets. There is no data to move yet.
fn planned(ring: Ring) -> Ring {
    let Some(target) = plan(&ring, |_| true) else { return ring };
    let replica_sets =
        target.partitions.into_iter().map(|at| Partition::settled(at.first, at.replica_set));
    Ring { partitions: replica_sets.collect(), ..ring }
}

/// How many slots partition `index` of `count` has. The remainder of the division goes first to
/// whole rounds of partitions, one slot each, because all members have equally many replicas in a
/// round. What is left is spread evenly over one more round.
fn slots(index: usize, count: usize, members: usize) -> u16 {
    let (least, over) = (usize::from(SLOTS) / count, usize::from(SLOTS) % count);
    let (round, place) = (index / members, index % members);
    let (whole, rest) = (over / members, over % members);
    let spread = (place + 1) * rest / members > place * rest / members;
    (least + usize::from(round < whole || (round == whole && spread))) as u16
}

/// The replica set of partition `index`. A round has as many partitions as there are members. In
/// each round, the k-th replica visits every member once. Its distance from the first replica
/// changes from round to round, so that a member shares partitions with many others.
fn replica_set(index: usize, members: &[Member], copies: usize) -> Vec<MemberNumber> {
    let (round, place, size) = (index / members.len(), index % members.len(), members.len());
    let copies = copies.min(size);
    let mut distances: Vec<usize> = vec![0];
    // Distances step by 1 + round, skipping those taken; with `size` values there are always
    // enough.
    let mut distance = 0;
    while distances.len() < copies {
        distance = (distance + 1 + round) % size;
        while distances.contains(&distance) {
            distance = (distance + 1) % size;
        }
        distances.push(distance);
    }
    distances.into_iter().map(|distance| members[(place + distance) % size].number).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::rings::{member, ring_of};
    use std::collections::{BTreeMap, BTreeSet};

    #[test]
    fn shares_are_even_and_replicas_distinct() {
        for count in [1, 2, 3, 4, 5, 7, 16, 33, 100] {
            let ring = ring_of((1..=count).map(member));
            assert_eq!(ring.partitions.len(), usize::from(count) * PARTITIONS_PER_MEMBER);
            let mut slots: BTreeMap<MemberNumber, usize> = BTreeMap::new();
            for slot in Slot::all() {
                let replica_set = ring.replica_set(slot);
                assert_eq!(replica_set.len(), usize::from(count.min(3)));
                replica_set.iter().for_each(|replica| *slots.entry(*replica).or_default() += 1);
            }
            let ideal = f64::from(SLOTS) * f64::from(count.min(3)) / f64::from(count);
            for held in slots.values() {
                assert!((*held as f64 - ideal).abs() / ideal < 0.01, "{held} slots, ideal {ideal}");
            }
        }
    }

    #[test]
    fn the_replicas_of_a_partition_are_in_different_zones() {
        for count in [3, 4, 6, 9, 20] {
            let mut members = Vec::from_iter((1..=count).map(member));
            // Neighbours by number share a zone, so a plain round robin would repeat it in a
            // replica set.
            let zone = |at: usize| if at < usize::from(count) / 3 { 1 } else { 2 + at % 2 };
            let zoned = members.iter_mut().enumerate();
            zoned.for_each(|(at, member)| member.zone = format!("z{}", zone(at)));
            let ring = ring_of(members);
            for partition in &ring.partitions {
                let zone = |replica: &MemberNumber| &ring.member(*replica).expect("a member").zone;
                let zones: BTreeSet<_> = partition.row.iter().map(zone).collect();
                assert_eq!(zones.len(), 3, "{count} members: {:?}", partition.row);
            }
        }
    }

    #[test]
    fn a_member_shares_partitions_with_many_others() {
        let ring = ring_of((1..=9).map(member));
        let first = MemberNumber(1);
        let mut partners: Vec<_> = ring
            .partitions
            .iter()
            .filter(|p| p.row.contains(&first))
            .flat_map(|p| p.row.clone())
            .collect();
        partners.sort_unstable();
        partners.dedup();
        assert_eq!(partners.len(), 9);
    }
}
