//! How a ring's copies fit its members: in the whole cluster, or zone by zone.
//!
//! Invariant: a member that is changing its zone counts in the next one, because that is where it
//! will hold data. Not here: the texts about this (`problems`, `plan_warnings`).

use std::collections::BTreeMap;

use ringdove_protocol::ring::{Member, Ring};

/// A zone with copies, or the whole cluster if copies are not counted by zone.
pub(crate) struct Group<'a> {
    pub zone: Option<&'a str>,
    pub copies: usize,
    /// How many members stay in it.
    pub members: usize,
}

/// The zone in which a member will be when its change is complete.
pub(crate) fn final_zone<'a>(ring: &'a Ring, member: &'a Member) -> &'a str {
    ring.placement.next_zones.get(&member.number).unwrap_or(&member.zone)
}

/// The groups in which the ring counts its copies.
pub(crate) fn groups(ring: &Ring) -> Vec<Group<'_>> {
    let zones = ring.placement.by_zone.iter().map(|(zone, copies)| (Some(zone.as_str()), *copies));
    let whole = (!ring.counts_by_zone()).then_some((None, ring.settings.copies));
    let groups = zones.chain(whole).map(|(zone, copies)| {
        let is_in =
            |it: &&Member| !it.leaving && zone.is_none_or(|zone| final_zone(ring, it) == zone);
        Group { zone, copies: copies.into(), members: ring.members.iter().filter(is_in).count() }
    });
    groups.collect()
}

/// The groups that have fewer members than copies.
pub(crate) fn short_groups(ring: &Ring) -> Vec<Group<'_>> {
    groups(ring).into_iter().filter(|group| group.members < group.copies).collect()
}

/// Each group with the number of replicas that a partition should have there now.
pub(crate) fn wanted_by_group(ring: &Ring) -> Vec<(Option<&str>, usize)> {
    groups(ring).into_iter().map(|group| (group.zone, ring.wanted_in(group.zone))).collect()
}

/// The zones that have no copies although copies are counted by zone, with the members that stay.
pub(crate) fn zones_without_copies(ring: &Ring) -> BTreeMap<&str, Vec<&Member>> {
    let mut zones: BTreeMap<&str, Vec<&Member>> = BTreeMap::new();
    for member in ring.members.iter().filter(|member| ring.counts_by_zone() && !member.leaving) {
        let zone = final_zone(ring, member);
        if !ring.placement.by_zone.contains_key(zone) {
            zones.entry(zone).or_default().push(member);
        }
    }
    zones
}
