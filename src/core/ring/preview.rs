//! The effects of a ring change, before it is decided.
//!
//! Invariant: a preview depends only on two rings and on which members are up, and changes nothing.
//! It counts slots and replicas. The caller derives bytes and seconds from the size of a slot and
//! the speed at which members copy.

use std::collections::BTreeMap;

use super::{MemberNumber, Ring, Slot};

/// Effects of a ring change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Preview {
    /// Every member of either ring, by ascending number.
    pub members: Vec<Share>,
    /// Copies between members, by ascending numbers.
    pub links: Vec<Link>,
    /// The number of partitions before and after. A split moves no data.
    pub partitions: (usize, usize),
    /// Partitions with a replica change.
    pub replica_sets: usize,
    /// How many of these have so few live replicas that one more failure during the change stops
    /// quorums.
    pub at_risk: usize,
    /// Partitions with two replicas in one zone afterwards.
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
    let mut shares: BTreeMap<MemberNumber, Share> = BTreeMap::new();
    for member in ring.members.iter().chain(&planned.members) {
        let leaves = planned.member(member.number).is_none_or(|member| member.leaving);
        let (member, before, after, copies, sends) = (member.number, 0, 0, 0, 0);
        shares.insert(member, Share { member, before, after, copies, sends, leaves });
    }
    let mut links: BTreeMap<(MemberNumber, MemberNumber), u32> = BTreeMap::new();
    let (mut replica_sets, mut at_risk, mut zones_shared) = (0, 0, 0);
    for (at, partition) in planned.partitions.iter().enumerate() {
        let slots = planned.slots_of(at).count() as u32;
        let replica_set = ring.replica_set(partition.first);
        let end = partition.goal.clone().unwrap_or_else(|| partition.heading());
        let mut add = |members: &[MemberNumber], field: fn(&mut Share) -> &mut u32| {
            for member in members {
                shares.get_mut(member).into_iter().for_each(|share| *field(share) += slots);
            }
        };
        add(replica_set, |share| &mut share.before);
        add(&end, |share| &mut share.after);
        zones_shared += usize::from(shares_zone(planned, &end));
        let comes: Vec<MemberNumber> =
            end.iter().copied().filter(|replica| !replica_set.contains(replica)).collect();
        let goes = || replica_set.iter().copied().filter(|replica| !end.contains(replica));
        if comes.is_empty() && goes().next().is_none() {
            continue;
        }
        replica_sets += 1;
        let living = replica_set.iter().filter(|replica| is_up(**replica)).count();
        at_risk += usize::from(living <= replica_set.len() / 2 + 1);
        for to in comes {
            let Some(from) = source(&shares, replica_set, goes(), &is_up, partition.first) else {
                continue;
            };
            *links.entry((from, to)).or_default() += slots;
            let both = [(from, true), (to, false)];
            for (member, is_source) in both {
                let share = shares.get_mut(&member).expect("links are between members");
                *(if is_source { &mut share.sends } else { &mut share.copies }) += slots;
            }
        }
    }
    let link = |((from, to), slots)| Link { from, to, slots };
    Preview {
        members: shares.into_values().collect(),
        links: links.into_iter().map(link).collect(),
        partitions: (ring.partitions.len(), planned.partitions.len()),
        replica_sets,
        at_risk,
        zones_shared,
    }
}

/// The source of a copy: the outgoing replica, if it is up, else the live replica that sends least
/// so far.
fn source(
    shares: &BTreeMap<MemberNumber, Share>,
    replica_set: &[MemberNumber],
    mut goes: impl Iterator<Item = MemberNumber>,
    is_up: impl Fn(MemberNumber) -> bool,
    first: Slot,
) -> Option<MemberNumber> {
    let sends = |replica: &MemberNumber| shares.get(replica).map_or(0, |share| share.sends);
    let living = replica_set.iter().copied().filter(|replica| is_up(*replica));
    let turn = |replica: &MemberNumber| replica.0.wrapping_add(first.number());
    goes.find(|replica| is_up(*replica))
        .or_else(|| living.min_by_key(|replica| (sends(replica), turn(replica))))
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
    use crate::ring::steps::{Newcomer, RingChange, apply_changes};
    use crate::ring::{Member, NodeId, SLOTS};
    use crate::rings::{member, ring_of};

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
