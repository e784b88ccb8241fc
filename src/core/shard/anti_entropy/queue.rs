//! The slots that wait to be pulled, most urgent first.
//!
//! A joining node may have hours of copying queued. A replica that already serves requests, or that
//! a quorum waits for, must not wait behind that.
//!
//! Invariant: a slot is queued at most once. Slots of equal urgency leave in ascending order, so
//! that partitions are completed one after the other. Not here: when a slot is pulled (`pull`).

use std::collections::{BTreeMap, BTreeSet};

use ringdove_protocol::ring::{Change, MemberNumber, Partition, Slot};

/// How soon a slot is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// The replica set has changed, and tolerates fewer failures until this node has pulled.
    Settle,
    /// This node is a replica, and has missed writes.
    Repair,
    /// This node is not a replica yet, and will take the place of one that is missing.
    Restore,
    /// This node is not a replica yet, so no request depends on its copy.
    Prepare,
}

impl Urgency {
    fn of(partition: &Partition, me: MemberNumber, lacks_replica: bool) -> Self {
        match &partition.change {
            Some(Change::Prepare { incoming, .. }) if *incoming == me => {
                if lacks_replica {
                    Urgency::Restore
                } else {
                    Urgency::Prepare
                }
            }
            Some(Change::Settle { .. } | Change::Cover { .. })
                if partition.settling().is_none_or(|(incoming, _)| incoming == me) =>
            {
                Urgency::Settle
            }
            Some(Change::Prepare { .. } | Change::Settle { .. } | Change::Cover { .. }) | None => {
                Urgency::Repair
            }
        }
    }
}

/// The peer from which a queued slot is to be pulled.
#[derive(Debug, Clone, Copy)]
pub(super) enum Source {
    /// This peer, or another replica that is nearer or has less to do.
    Preferred(MemberNumber),
    /// Only this peer, because another replica was asked in its place already.
    Required(MemberNumber),
}

impl Source {
    pub(super) fn peer(self) -> MemberNumber {
        let (Source::Preferred(peer) | Source::Required(peer)) = self;
        peer
    }
}

/// The slots that wait to be pulled, and the source for each.
#[derive(Debug, Default)]
pub(super) struct PullQueue {
    /// The urgency of each partition, by its first slot.
    urgencies: BTreeMap<Slot, Urgency>,
    sources: BTreeMap<Slot, Source>,
    order: BTreeSet<(Urgency, Slot)>,
    /// Whether any member is restoring a replica.
    is_any_restored: bool,
}

impl PullQueue {
    /// Keeps the slots for which `keep` is true, and orders them for the partitions of a new ring.
    pub(super) fn reorder(
        &mut self,
        partitions: &[Partition],
        me: MemberNumber,
        lacks_replica: impl Fn(&Partition) -> bool,
        keep: impl Fn(Slot, MemberNumber) -> bool,
    ) {
        self.is_any_restored =
            partitions.iter().any(|at| at.incoming().is_some() && lacks_replica(at));
        self.urgencies = partitions
            .iter()
            .map(|at| (at.first, Urgency::of(at, me, lacks_replica(at))))
            .collect();
        self.sources.retain(|slot, source| keep(*slot, source.peer()));
        self.order = self.sources.keys().map(|slot| (self.urgency(*slot), *slot)).collect();
    }

    pub(super) fn urgency(&self, slot: Slot) -> Urgency {
        self.urgencies.range(..=slot).next_back().map_or(Urgency::Repair, |(_, urgency)| *urgency)
    }

    /// Whether this node copies a slot in order to become its replica.
    pub(super) fn is_prepared(&self, slot: Slot) -> bool {
        self.urgency(slot) >= Urgency::Restore
    }

    /// Whether the copy of a slot should leave its sources to members that restore a replica.
    pub(super) fn gives_way(&self, slot: Slot) -> bool {
        self.is_any_restored && self.urgency(slot) == Urgency::Prepare
    }

    /// The first queued slot from this one on.
    pub(super) fn next_from(&self, first: Slot) -> Option<Slot> {
        self.sources.range(first..).next().map(|(slot, _)| *slot)
    }

    pub(super) fn len(&self) -> usize {
        self.sources.len()
    }

    /// Queues a slot, unless it is queued already.
    pub(super) fn push(&mut self, slot: Slot, source: Source) {
        self.sources.entry(slot).or_insert(source);
        self.order.insert((self.urgency(slot), slot));
    }

    /// The slot that [`PullQueue::pop`] would return.
    pub(super) fn first(&self) -> Option<Slot> {
        self.order.first().map(|(_, slot)| *slot)
    }

    /// Removes the most urgent slot, and returns it with its source.
    pub(super) fn pop(&mut self) -> Option<(Slot, Source)> {
        let (_, slot) = self.order.pop_first()?;
        self.sources.remove_entry(&slot)
    }

    pub(super) fn contains(&self, slot: Slot) -> bool {
        self.sources.contains_key(&slot)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sources.is_empty()
    }

    pub(super) fn slots(&self) -> impl Iterator<Item = &Slot> {
        self.sources.keys()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settling_slots_go_first_and_those_of_a_future_replica_last() {
        let (me, peer) = (MemberNumber(4), MemberNumber(1));
        let slot = |number| Slot::new(number).expect("a slot");
        let partition =
            |first, change| Partition { change, ..Partition::settled(slot(first), vec![peer]) };
        let prepare = || Some(Change::Prepare { incoming: me, outgoing: None });
        let mut partitions = [
            partition(0, prepare()),
            partition(10, None),
            partition(20, prepare()),
            partition(30, prepare()),
        ];
        let mut queue = PullQueue::default();
        queue.reorder(&partitions, me, |_| false, |_, _| true);
        [21, 2, 11, 1, 20, 3, 30, 11]
            .into_iter()
            .for_each(|number| queue.push(slot(number), Source::Preferred(peer)));
        assert_eq!(queue.first(), Some(slot(11)));

        partitions[2].change = Some(Change::Settle { incoming: me, before: vec![vec![peer]] });
        queue.reorder(&partitions, me, |at| at.first == slot(30), |kept, _| kept != slot(3));
        let order = Vec::from_iter(std::iter::from_fn(|| queue.pop()).map(|(at, _)| at.number()));
        assert_eq!(order, [20, 21, 11, 30, 1, 2]);
        assert!(queue.is_empty());
    }
}
