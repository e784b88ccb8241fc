//! Which quorums must have which writes while copies and zones change.
//!
//! A *group* is a whole replica set, or its members in one zone. A write that a quorum of a group
//! has acknowledged is promised to that group. A zone's first replica takes over the promises of
//! the whole set, and its last replica hands the zone's promises to the whole set. A group's
//! promises end only if too many of its members are lost, or, for a zone, if copies are no longer
//! counted by zone.
//!
//! Invariant: this reads only the decided rings. It does not use `Ring::duty` or `Ring::covers`,
//! which it is meant to check.
//!
//! Not here: whether the promises are kept (`checkers`, `replica_sets`).

use std::ops::Range;
use std::time::Duration;

use ringdove_protocol::ring::{Epoch, MemberNumber, Ring, Slot};

use crate::mix::ZONES;

/// The replicas of which a request needs a majority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Group {
    /// The whole replica set.
    Cluster,
    /// The replicas in one zone.
    Zone(&'static str),
}

impl Group {
    /// The members of a replica set that are in this group.
    pub(crate) fn part_of(self, ring: &Ring, replica_set: &[MemberNumber]) -> Vec<MemberNumber> {
        let is_in = |member: &MemberNumber| match self {
            Group::Cluster => true,
            Group::Zone(zone) => ring.zone_of(*member) == Some(zone),
        };
        replica_set.iter().copied().filter(is_in).collect()
    }

    /// Whether this group does without a member. A zone also does if the member was wiped and its
    /// node has joined again.
    fn has_lost(self, ring: &Ring, number: MemberNumber) -> bool {
        let is_reborn = || ring.member(number).is_some_and(|member| ring.is_reborn(member));
        ring.lost.contains(&number) || self != Group::Cluster && is_reborn()
    }

    /// How many members of a replica set are in this group, and are not lost.
    pub(crate) fn left_in(self, ring: &Ring, replica_set: &[MemberNumber]) -> usize {
        self.part_of(ring, replica_set).iter().filter(|it| !self.has_lost(ring, **it)).count()
    }
}

/// How a ring changes the promises of a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HandoverKind {
    /// A zone gets its first replica, or the first beside lost ones.
    FirstReplica(&'static str),
    /// The step has ended that removed a zone's last replica.
    LastReplica(&'static str),
    /// A group has lost so many members that the rest may lack an acknowledged write.
    TooManyLost(Group),
    /// Copies are no longer counted by zone.
    NoZones,
}

/// A ring's change of the promises of a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Handover {
    pub(crate) kind: HandoverKind,
    pub(crate) slot: Slot,
    /// The epoch of the ring.
    pub(crate) epoch: Epoch,
    /// When the ring was decided.
    pub(crate) at: Duration,
}

/// How the promises of a slot change from one ring to the next.
pub(crate) fn handovers(old: &Ring, new: &Ring, slot: Slot) -> Vec<HandoverKind> {
    let (was, is) = (old.partition(slot), new.partition(slot));
    let zones = ZONES.into_iter().filter(|_| new.counts_by_zone());
    let mut found = Vec::new();
    for group in zones.clone().map(Group::Zone).chain([Group::Cluster]) {
        let is_too_few = |set: &Vec<MemberNumber>| {
            let (size, left) = (group.part_of(new, set).len(), group.left_in(new, set));
            // Such a rest can be disjoint from a majority.
            left < group.left_in(old, set) && left + size / 2 < size
        };
        if was.before().iter().chain([&was.row]).any(is_too_few) {
            found.push(HandoverKind::TooManyLost(group));
        }
    }
    for zone in zones {
        let left = |set: &[MemberNumber]| Group::Zone(zone).left_in(new, set);
        if left(&was.row) == 0 && left(&is.row) > 0 {
            found.push(HandoverKind::FirstReplica(zone));
        }
        let had_one = was.before().iter().any(|set| left(set) > 0);
        if had_one && is.before().is_empty() && left(&is.row) == 0 {
            found.push(HandoverKind::LastReplica(zone));
        }
    }
    if old.counts_by_zone() && !new.counts_by_zone() {
        found.push(HandoverKind::NoZones);
    }
    found
}

/// The groups that must have a write after these handovers, under the replica set of the epoch
/// `since`. A quorum of `group` acknowledged the write, which was in flight for the time `span`.
pub(crate) fn promised_to<'a>(
    group: Group,
    span: Range<Duration>,
    since: Epoch,
    handovers: impl Iterator<Item = &'a Handover>,
) -> Vec<Group> {
    let mut groups = vec![group];
    for handover in handovers.filter(|handover| handover.at >= span.start) {
        let mut pass_on = |from: Group, to: Group| {
            // A node that has not heard of the handover still asks the replicas from before it.
            let applies = handover.at >= span.end && handover.epoch <= since;
            if applies && groups.contains(&from) && !groups.contains(&to) {
                groups.push(to);
            }
        };
        match handover.kind {
            HandoverKind::FirstReplica(zone) => pass_on(Group::Cluster, Group::Zone(zone)),
            HandoverKind::LastReplica(zone) => pass_on(Group::Zone(zone), Group::Cluster),
            // A zone may not have copied yet what it takes over from the whole set.
            HandoverKind::TooManyLost(Group::Cluster) if groups.contains(&Group::Cluster) => {
                groups.clear();
            }
            HandoverKind::TooManyLost(lost) => groups.retain(|group| *group != lost),
            HandoverKind::NoZones => groups.retain(|group| *group == Group::Cluster),
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::ring::{Change, Copies, Partition};

    use super::HandoverKind::{FirstReplica, LastReplica, NoZones, TooManyLost};
    use super::*;
    use crate::mix::{Mix, Profile};

    const A: Group = Group::Zone("a");
    const B: Group = Group::Zone("b");

    fn slot() -> Slot {
        Slot::new(0).expect("a slot")
    }

    /// A ring with one partition. Members 1 to 3 are in the zone `a`, and 4 to 6 in `b`.
    fn ring(row: &[u16], before: &[u16], lost: &[u16]) -> Ring {
        let numbers = |set: &[u16]| Vec::from_iter(set.iter().copied().map(MemberNumber));
        let zones = vec!["a", "a", "a", "b", "b", "b"];
        let mut ring = crate::setup::ring(&Mix { zones, ..Mix::draw(0, Some(6), Profile::Calm) });
        ring.set_copies(&Copies::from_words(&["a=3", "b=3"]).expect("copies"));
        let incoming = MemberNumber(row[row.len() - 1]);
        let step = Change::Settle { incoming, before: vec![numbers(before)] };
        let change = (!before.is_empty()).then_some(step);
        ring.partitions = vec![Partition { change, ..Partition::settled(slot(), numbers(row)) }];
        Ring { lost: numbers(lost), ..ring }
    }

    #[test]
    fn a_first_replica_counts_from_the_start_of_its_step_and_a_last_from_the_end() {
        let (one, both) = (ring(&[1, 2], &[], &[]), ring(&[1, 2, 4], &[], &[]));
        let (adding, removing) = (ring(&[1, 2, 4], &[1, 2], &[]), ring(&[1, 2], &[1, 2, 4], &[]));
        assert_eq!(handovers(&one, &adding, slot()), [FirstReplica("b")]);
        assert_eq!(handovers(&adding, &both, slot()), []);
        assert_eq!(handovers(&both, &removing, slot()), []);
        assert_eq!(handovers(&removing, &one, slot()), [LastReplica("b")]);
    }

    #[test]
    fn only_the_loss_of_a_possible_quorum_ends_a_promise() {
        let losing = |lost| {
            let all = [1, 2, 3, 4, 5, 6];
            handovers(&ring(&all, &[], &[]), &ring(&all, &[], lost), slot())
        };
        assert_eq!(losing(&[1, 4]), []);
        assert_eq!(losing(&[4, 5, 6]), [TooManyLost(B)]);
        assert_eq!(losing(&[1, 4, 5, 6]), [TooManyLost(B), TooManyLost(Group::Cluster)]);
    }

    #[test]
    fn promises_follow_the_handovers_after_a_write() {
        let second = Duration::from_secs;
        // The handovers happen in the seconds and epochs 2, 3 and so on.
        let after = |group, span: Range<u64>, since, kinds: &[HandoverKind]| {
            let handover = |(at, kind): (u32, &HandoverKind)| Handover {
                kind: *kind,
                slot: slot(),
                epoch: Epoch(at),
                at: second(at.into()),
            };
            let all = Vec::from_iter((2..).zip(kinds).map(handover));
            promised_to(group, second(span.start)..second(span.end), Epoch(since), all.iter())
        };
        let moved = [LastReplica("a"), FirstReplica("b")];
        assert_eq!(after(A, 0..1, 9, &moved), [A, Group::Cluster, B]);
        assert_eq!(after(A, 0..1, 2, &moved), [A, Group::Cluster], "under an old ring");
        assert_eq!(after(Group::Cluster, 0..4, 9, &moved), [Group::Cluster], "still in flight");
        assert_eq!(after(A, 0..1, 9, &[TooManyLost(B), TooManyLost(Group::Cluster)]), [A]);
        assert_eq!(after(A, 0..4, 9, &[TooManyLost(A)]), []);
        assert_eq!(after(A, 3..4, 9, &[TooManyLost(A)]), [A], "written after the loss");
        assert_eq!(after(A, 0..1, 9, &[LastReplica("a"), NoZones]), [Group::Cluster]);
    }
}
