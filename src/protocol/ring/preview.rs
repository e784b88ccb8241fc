//! The effects of a ring change, before it is decided.
//!
//! Invariant: a preview depends only on the rings and on which members are up, and changes nothing.
//! It counts slots and replicas. The caller derives bytes and seconds from the size of a slot and
//! the speed at which members copy.

use std::collections::BTreeMap;

use super::steps::{Refused, RingChange, apply_changes};
use super::{MemberNumber, Partition, Ring, Slot};

/// Effects of a ring change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Preview {
    /// Every member of either ring, by ascending number.
    pub members: Vec<Share>,
    /// Copies between members, by ascending numbers.
    pub links: Vec<Link>,
    /// The number of partitions before the change.
    pub partitions_before: usize,
    /// The number of partitions after the change. A split moves no data.
    pub partitions_after: usize,
    /// Partitions with a replica change.
    pub replica_sets: usize,
    /// How many of these have so few live replicas that one more failure during the change stops
    /// quorums.
    pub at_risk: usize,
    /// Partitions with two replicas in one zone afterwards, unless copies are counted by zone.
    pub zones_shared: usize,
}

/// A member's share, in slots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Share {
    /// The member.
    pub member: MemberNumber,
    /// The member's slots now.
    pub before: u32,
    /// The member's planned slots.
    pub after: u32,
    /// Slots copied from others.
    pub copies: u32,
    /// Slots sent to others.
    pub sends: u32,
    /// Whether it would leave the cluster.
    pub leaves: bool,
}

/// The slots that one member would copy from another. This is an estimate, because a member pulls
/// from any replica that is up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    /// Sender.
    pub from: MemberNumber,
    /// Receiver.
    pub to: MemberNumber,
    /// How many slots.
    pub slots: u32,
}

impl Preview {
    /// The slots that would be copied in all.
    pub fn slots(&self) -> u64 {
        self.links.iter().map(|link| u64::from(link.slots)).sum()
    }

    /// The most slots one member would copy or send, which decides how long it takes.
    pub fn busiest(&self) -> u32 {
        self.members.iter().map(|share| share.copies.max(share.sends)).max().unwrap_or(0)
    }
}

/// The cost of getting from `ring` to the goals of `planned`, which follows it.
pub fn preview(ring: &Ring, planned: &Ring, is_up: impl Fn(MemberNumber) -> bool) -> Preview {
    preview_phases(ring, planned, None, is_up)
}

/// The second phase of the zone changes in `planned`: the ring in which those members have handed
/// over their partitions, and have goals in their next zones. `None` if no member changes its zone.
pub fn after_handover(
    planned: &Ring,
    may_own: impl Fn(MemberNumber) -> bool,
) -> Result<Option<Ring>, Refused> {
    let zones = planned.placement.next_zones.iter();
    let changes = Vec::from_iter(zones.map(|(it, zone)| RingChange::Zone(*it, zone.clone())));
    if changes.is_empty() {
        return Ok(None);
    }
    let partitions = planned.partitions.iter().map(|at| Partition::settled(at.first, end_of(at)));
    let handed_over = Ring { partitions: partitions.collect(), ..planned.clone() };
    apply_changes(&handed_over, &changes, may_own).map(Some)
}

/// Like [`preview`], but continues to the goals of the `second` phase, if there is one.
pub fn preview_phases(
    ring: &Ring,
    planned: &Ring,
    second: Option<&Ring>,
    is_up: impl Fn(MemberNumber) -> bool,
) -> Preview {
    let last = second.unwrap_or(planned);
    let mut traffic = Traffic::default();
    for member in ring.members.iter().chain(&planned.members) {
        let leaves = planned.member(member.number).is_none_or(|member| member.leaving);
        let (member, before, after, copies, sends) = (member.number, 0, 0, 0, 0);
        traffic.shares.insert(member, Share { member, before, after, copies, sends, leaves });
    }
    // A node that would join is up by the time that it has a copy.
    let is_up = |number| ring.member(number).is_none() || is_up(number);
    let is_fragile =
        |set: &[MemberNumber]| set.iter().filter(|it| is_up(**it)).count() <= set.len() / 2 + 1;
    let has_fewer_copies = last.settings.copies < ring.settings.copies;
    let (mut replica_sets, mut at_risk, mut zones_shared) = (0, 0, 0);
    for (at, partition) in last.partitions.iter().enumerate() {
        let (first, slots) = (partition.first, last.slots_of(at).count() as u32);
        let (now, between) = (ring.replica_set(first), end_of(planned.partition(first)));
        let end = end_of(partition);
        traffic.add(now, slots, |share| &mut share.before);
        traffic.add(&end, slots, |share| &mut share.after);
        // Copies that are counted by zone share zones on purpose.
        zones_shared += usize::from(!last.counts_by_zone() && shares_zone(last, &end));
        let first_phase = traffic.copy(planned, (first, slots), (now, &between), is_up);
        let second_phase = traffic.copy(last, (first, slots), (&between, &end), is_up);
        if first_phase || second_phase {
            replica_sets += 1;
            let shrinks = has_fewer_copies || second.is_some();
            at_risk += usize::from(is_fragile(now) || shrinks && is_fragile(&between));
        }
    }
    let link = |((from, to), slots)| Link { from, to, slots };
    Preview {
        members: traffic.shares.into_values().collect(),
        links: traffic.links.into_iter().map(link).collect(),
        partitions_before: ring.partitions.len(),
        partitions_after: last.partitions.len(),
        replica_sets,
        at_risk,
        zones_shared,
    }
}

/// The replica set that a partition has when it has reached its goal.
fn end_of(partition: &Partition) -> Vec<MemberNumber> {
    partition.goal.clone().unwrap_or_else(|| partition.heading())
}

/// The slots that members hold, copy and send.
#[derive(Default)]
struct Traffic {
    shares: BTreeMap<MemberNumber, Share>,
    links: BTreeMap<(MemberNumber, MemberNumber), u32>,
}

impl Traffic {
    fn add(&mut self, members: &[MemberNumber], slots: u32, field: fn(&mut Share) -> &mut u32) {
        for member in members {
            self.shares.get_mut(member).into_iter().for_each(|share| *field(share) += slots);
        }
    }

    /// Counts the copies that turn one replica set of a partition into another. Returns whether the
    /// two differ.
    fn copy(
        &mut self,
        ring: &Ring,
        (first, slots): (Slot, u32),
        (old, new): (&[MemberNumber], &[MemberNumber]),
        is_up: impl Fn(MemberNumber) -> bool,
    ) -> bool {
        let comes = Vec::from_iter(new.iter().copied().filter(|it| !old.contains(it)));
        for (done, to) in comes.iter().copied().enumerate() {
            // Replicas are added one at a time and copy from their own zone first, so only a zone's
            // first replica copies from another zone.
            let holders = old.iter().chain(&comes[..done]).copied();
            let is_near = |it: &MemberNumber| is_up(*it) && ring.group_of(*it) == ring.group_of(to);
            let near = Vec::from_iter(holders.filter(is_near));
            let among = if ring.counts_by_zone() && !near.is_empty() { &near } else { old };
            let Some(from) = source(&self.shares, among, &is_up, first) else { continue };
            *self.links.entry((from, to)).or_default() += slots;
            self.add(&[from], slots, |share| &mut share.sends);
            self.add(&[to], slots, |share| &mut share.copies);
        }
        !comes.is_empty() || old.len() != new.len()
    }
}

/// The source of a copy. All live replicas share the sending, so it is the one that sends least so far.
fn source(
    shares: &BTreeMap<MemberNumber, Share>,
    replica_set: &[MemberNumber],
    is_up: impl Fn(MemberNumber) -> bool,
    first: Slot,
) -> Option<MemberNumber> {
    let sends = |replica: &MemberNumber| shares.get(replica).map_or(0, |share| share.sends);
    let living = replica_set.iter().copied().filter(|replica| is_up(*replica));
    let turn = |replica: &MemberNumber| replica.0.wrapping_add(first.number());
    living.min_by_key(|replica| (sends(replica), turn(replica)))
}

/// Whether two of these are in one zone.
pub fn shares_zone(ring: &Ring, replica_set: &[MemberNumber]) -> bool {
    let zone = |replica: &MemberNumber| ring.member(*replica).map_or("", |member| &member.zone);
    let mut zones: Vec<&str> =
        replica_set.iter().map(zone).filter(|zone| !zone.is_empty()).collect();
    let named = zones.len();
    zones.sort_unstable();
    zones.dedup();
    zones.len() < named
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::steps::Newcomer;
    use crate::ring::{Member, NodeId, SLOTS};
    use crate::testing::rings::{member, ring_of};

    fn ring(zones: [&str; 4]) -> Ring {
        let zoned = |(zone, number): (&str, u16)| Member { zone: zone.into(), ..member(number) };
        ring_of(zones.into_iter().zip(1..).map(zoned))
    }

    #[test]
    fn a_newcomer_takes_its_share_from_all() {
        let ring = ring([""; 4]);
        let (id, addr) = (NodeId(5), ([127, 0, 0, 1], 7405).into());
        let newcomer = Newcomer { id, name: "n5".into(), addr, zone: String::new(), weight: 1 };
        let planned =
            apply_changes(&ring, &[RingChange::Admit(newcomer)], |_| true).expect("granted");
        let shown = preview(&ring, &planned, |_| true);
        let after: u32 = shown.members.iter().map(|share| share.after).sum();
        assert_eq!(after, 3 * u32::from(SLOTS));
        let new = &shown.members[4];
        assert_eq!((new.before, new.copies, new.sends), (0, new.after, 0));
        assert!((9700..=9960).contains(&new.after), "{new:?}");
        assert_eq!(shown.slots(), u64::from(new.copies), "nothing else moves");
        assert_eq!(shown.links.len(), 4, "every member sends a part");
        assert_eq!(shown.busiest(), new.copies);
        assert_eq!(shown.at_risk, 0);
        // With one member down, its partitions tolerate no more failure.
        let away = preview(&ring, &planned, |number| number != MemberNumber(1));
        assert!(away.at_risk > 0 && away.links.iter().all(|link| link.from != MemberNumber(1)));
    }

    #[test]
    fn a_zone_that_would_be_shared_is_counted() {
        let ring = ring(["a", "b", "c", "c"]);
        let planned =
            apply_changes(&ring, &[RingChange::Leave(MemberNumber(1))], |_| true).expect("granted");
        let shown = preview(&ring, &planned, |_| true);
        assert_eq!(shown.zones_shared, planned.partitions.len());
        assert!(shown.members[0].leaves && shown.members[0].after == 0);
        assert_eq!(
            shown.replica_sets,
            planned.partitions.iter().filter(|p| p.goal.is_some()).count()
        );
    }
}
