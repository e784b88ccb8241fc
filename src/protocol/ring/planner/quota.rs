//! Each member's quota: its share by weight, as far as zones and replica sets allow.
//!
//! Invariants: the quotas add up to all copies of all slots. No member's quota exceeds one copy of
//! everything, and no zone's exceeds the replicas that a set may have there. The others share the
//! excess by weight. A down member's quota is at most what it has. If the zones have no room for
//! the rest, the quotas add up to less. If copies are counted by zone, each zone shares out its
//! own.

use std::collections::BTreeMap;

use crate::ring::{MemberNumber, Ring, SLOTS};

/// The shares of a ring's members, by ascending number.
#[derive(Debug)]
pub(super) struct Quota {
    /// The slots that each member should hold; 0 for one that should hold no data.
    pub slots: Vec<f64>,
    /// The zone of each member. A member without a zone is in a zone of its own.
    pub zones: Vec<usize>,
    /// The size of a replica set.
    pub copies: usize,
    /// How many replicas of a set may be in each zone.
    pub zone_limits: Vec<usize>,
    /// Members that get no new partitions: they are down, and there are enough others.
    pub absent: Vec<bool>,
}

impl Quota {
    /// `None` if no member stays.
    pub(super) fn of(ring: &Ring, is_up: impl Fn(MemberNumber) -> bool) -> Option<Quota> {
        if ring.counts_by_zone() { Quota::by_zone(ring, is_up) } else { Quota::spread(ring, is_up) }
    }

    /// The quotas if each zone has its own number of copies. No zone makes up for another, even if
    /// all its members are down.
    fn by_zone(ring: &Ring, is_up: impl Fn(MemberNumber) -> bool) -> Option<Quota> {
        let (zones, count) = (zones(ring), ring.members.len());
        let mut holders: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for at in (0..count).filter(|at| ring.may_hold(&ring.members[*at])) {
            holders.entry(zones[at]).or_default().push(at);
        }
        let is_up = |at: &&usize| is_up(ring.members[**at].number);
        let (mut zone_limits, mut absent) = (vec![0; count], vec![false; count]);
        for (zone, members) in &holders {
            zone_limits[*zone] = ring.wanted_in(Some(&ring.members[*zone].zone));
            if members.iter().filter(is_up).count() >= zone_limits[*zone] {
                members.iter().for_each(|at| absent[*at] = !is_up(&at));
            }
        }
        let (most, mut slots) = (most(ring, &absent), vec![0.0; count]);
        let weight = |at: usize| f64::from(ring.members[at].weight.max(1));
        for (zone, members) in &holders {
            let total = zone_limits[*zone] as f64 * f64::from(SLOTS);
            share_out(members, total, &most, weight, &mut slots);
        }
        let copies = zone_limits.iter().sum();
        (copies > 0).then_some(Quota { slots, zones, copies, zone_limits, absent })
    }

    /// The quotas if the copies are spread over as many zones as possible.
    fn spread(ring: &Ring, is_up: impl Fn(MemberNumber) -> bool) -> Option<Quota> {
        let zones = zones(ring);
        let weight = |at: usize| {
            let member = &ring.members[at];
            if member.leaving { 0.0 } else { f64::from(member.weight.max(1)) }
        };
        let staying: Vec<usize> = (0..ring.members.len()).filter(|at| weight(*at) > 0.0).collect();
        let copies = usize::from(ring.settings.copies).min(staying.len());
        if copies == 0 {
            return None;
        }
        let mut sizes: BTreeMap<usize, usize> = BTreeMap::new();
        staying.iter().for_each(|at| *sizes.entry(zones[*at]).or_default() += 1);
        let room = |repeats: usize| sizes.values().map(|size| repeats.min(*size)).sum::<usize>();
        let zone_repeats = (1..=copies).find(|repeats| room(*repeats) >= copies)?;
        let is_up = |at: usize| is_up(ring.members[at].number);
        let few = staying.iter().filter(|at| is_up(**at)).count() < copies;
        let absent: Vec<bool> = (0..ring.members.len()).map(|at| !few && !is_up(at)).collect();
        let most = most(ring, &absent);
        let mut slots = vec![0.0; ring.members.len()];
        let all = f64::from(SLOTS);
        let (mut left, mut free) = (copies as f64 * all, staying);
        // A zone, or else a member, that would get too much gets its maximum, and the rest is
        // shared again.
        while !free.is_empty() {
            let sum: f64 = free.iter().map(|at| weight(*at)).sum();
            let share = |at: usize| left * weight(at) / sum;
            let full = |at: &&usize| share(**at) > most[**at];
            let fixed = too_much(&free, &zones, all * zone_repeats as f64, &most, share)
                .or_else(|| free.iter().find(full).map(|at| (vec![*at], most[*at])));
            let (members, total) = fixed.unwrap_or_else(|| (free.clone(), left));
            share_out(&members, total, &most, weight, &mut slots);
            left -= total;
            free.retain(|at| !members.contains(at));
        }
        let zone_limits = vec![zone_repeats; zones.len()];
        Some(Quota { slots, zones, copies, zone_limits, absent })
    }
}

/// The most that each member may hold: one copy of everything, or if down, its present slots.
fn most(ring: &Ring, absent: &[bool]) -> Vec<f64> {
    let most = |absent: &bool| if *absent { 0.0 } else { f64::from(SLOTS) };
    let mut most: Vec<f64> = absent.iter().map(most).collect();
    if !absent.contains(&true) {
        return most;
    }
    for (at, partition) in ring.partitions.iter().enumerate() {
        let slots = ring.slots_of(at).count() as f64;
        for replica in partition.heading() {
            let place = ring.members.binary_search_by_key(&replica, |member| member.number);
            let place = place.ok().filter(|place| absent[*place]);
            place.into_iter().for_each(|place| most[place] += slots);
        }
    }
    most
}

/// The zone that is furthest above its maximum: its members, and the slots they get.
fn too_much(
    free: &[usize],
    zones: &[usize],
    zone_most: f64,
    most: &[f64],
    share: impl Fn(usize) -> f64,
) -> Option<(Vec<usize>, f64)> {
    let mut sums: BTreeMap<usize, f64> = BTreeMap::new();
    free.iter().for_each(|at| *sums.entry(zones[*at]).or_default() += share(*at));
    let (zone, sum) = sums.into_iter().max_by(|a, b| a.1.total_cmp(&b.1))?;
    // A tiny excess is only a rounding error.
    (sum > zone_most * (1.0 + 1e-9)).then(|| {
        let members: Vec<usize> = free.iter().copied().filter(|at| zones[*at] == zone).collect();
        let room = zone_most.min(members.iter().map(|at| most[*at]).sum());
        (members, room)
    })
}

/// Shares `total` by weight, up to each member's `most`.
fn share_out(
    members: &[usize],
    mut total: f64,
    most: &[f64],
    weight: impl Fn(usize) -> f64,
    slots: &mut [f64],
) {
    let mut free = members.to_vec();
    while !free.is_empty() {
        let sum: f64 = free.iter().map(|at| weight(*at)).sum();
        let full = |at: &usize| total * weight(*at) / sum > most[*at];
        let (over, rest): (Vec<usize>, Vec<usize>) = free.iter().partition(|at| full(at));
        if over.is_empty() {
            rest.iter().for_each(|at| slots[*at] = total * weight(*at) / sum);
            return;
        }
        over.iter().for_each(|at| slots[*at] = most[*at]);
        total -= over.iter().map(|at| most[*at]).sum::<f64>();
        free = rest;
    }
}

/// The zone of each member, as the index of the first member in it. A member without a zone gets
/// its own index.
fn zones(ring: &Ring) -> Vec<usize> {
    let mut known: BTreeMap<&str, usize> = BTreeMap::new();
    let mut zones = Vec::with_capacity(ring.members.len());
    for (at, member) in ring.members.iter().enumerate() {
        let first = known.entry(&member.zone).or_insert(at);
        zones.push(if member.zone.is_empty() { at } else { *first });
    }
    zones
}
