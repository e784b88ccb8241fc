//! The slots that must catch up after this node lost durable data, and which replicas they have
//! been copied from.
//!
//! Not here: the protocol that uses this state (`local_replica::recovery`).

use std::collections::{BTreeMap, BTreeSet};

use ringdove_protocol::ring::{MemberNumber, Partition, Scope, Slot, View, enough};

/// The slots that have not caught up.
#[derive(Debug, Default)]
pub(in crate::shard) struct Recovery {
    /// Whether recovery has begun in this process.
    pub(in crate::shard) begun: bool,
    /// For each slot that has not caught up, the members that this process has copied it from.
    pub(in crate::shard) slots: BTreeMap<Slot, CopiedFrom>,
    /// The slots that had dots of fenced or listed actors when recovery began, and have not been
    /// reset since. Other replicas may have folded these actors without them (`slot_reset`).
    pub(in crate::shard) with_retired_dots: BTreeSet<Slot>,
    pub(in crate::shard) new_epoch: NewEpoch,
    /// While `slots` catch up only as a precaution: until when they wait for members that seem down.
    pub(in crate::shard) precaution_listens_until: Option<std::time::Duration>,
}

/// Whether a shard needs a new epoch for its partitions before it votes in serial operations.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(in crate::shard) enum NewEpoch {
    /// It has lost nothing, or has found all of it again so far.
    #[default]
    NotNeeded,
    /// It needs one, and has not asked yet, because the cluster has no serial operations.
    Needed,
    /// It has asked for one with this random number.
    Awaited(u64),
    /// The ring has given one since the shard lost its data.
    Given,
}

/// The members from which a slot was copied completely, each with whether its own copy was
/// complete.
pub(in crate::shard) type CopiedFrom = BTreeMap<MemberNumber, bool>;

impl Recovery {
    /// How many slots have not caught up.
    pub(in crate::shard) fn len(&self) -> u64 {
        self.slots.len() as u64
    }

    /// How many slots of a class have not caught up.
    pub(in crate::shard) fn count_class(&self, class: u16, classes: u16) -> u64 {
        self.slots.keys().filter(|slot| slot.shard(classes) == class).count() as u64
    }

    /// The unreachable members without which slots of a class cannot catch up, because the other
    /// replicas may lack acknowledged writes.
    pub(in crate::shard) fn waits_for(
        &self,
        view: &View,
        class: u16,
        classes: u16,
    ) -> BTreeSet<MemberNumber> {
        let mut missed = BTreeSet::new();
        if self.precaution_listens_until.is_some() {
            return missed;
        }
        for (slot, copied_from) in
            self.slots.iter().filter(|(slot, _)| slot.shard(classes) == class)
        {
            // Assume the best of members that are up: they will be copied from, and be complete.
            let answers =
                |replica: &MemberNumber| view.is_up(*replica) && !copied_from.contains_key(replica);
            let mut hoped = copied_from.clone();
            for set in source_sets(view.ring.partition(*slot)) {
                hoped.extend(set.iter().copied().filter(answers).map(|replica| (replica, true)));
                let in_zone = view.ring.part(view.ring.group_of(view.me), set);
                for set in [set, &in_zone] {
                    if !suffices(&hoped, set, view) {
                        missed.extend(others(set, view).filter(|it| !hoped.contains_key(it)));
                    }
                }
            }
        }
        missed
    }
}

/// The replica sets from each of which enough members must be copied. Earlier sets are among them,
/// because a write that their quorum acknowledged may be on no other member of the current set yet.
fn source_sets(partition: &Partition) -> impl Iterator<Item = &[MemberNumber]> {
    partition.before().iter().map(Vec::as_slice).chain([partition.row.as_slice()])
}

/// The members of a replica set that can be copied from: all but this node and those that an
/// operator has declared lost.
fn others(set: &[MemberNumber], view: &View) -> impl Iterator<Item = MemberNumber> {
    let there = |replica: &MemberNumber| *replica != view.me && !view.ring.lost.contains(replica);
    set.iter().copied().filter(there)
}

/// Whether a slot has been copied from enough members to count for quorums of this scope again.
pub(in crate::shard) fn may_count(
    view: &View,
    slot: Slot,
    copied_from: &CopiedFrom,
    scope: Scope,
) -> bool {
    let sets = || source_sets(view.ring.partition(slot));
    let in_cluster = || sets().all(|set| suffices(copied_from, set, view));
    let zone = view.ring.group_of(view.me).filter(|_| scope == Scope::Zone);
    if zone.is_none() {
        return in_cluster();
    }
    // If the zone has too few complete copies, its writes may survive only in other zones.
    sets().map(|set| view.ring.part(zone, set)).all(|set| {
        overlaps_quorums(copied_from, &set, view)
            || suffices(copied_from, &set, view) && in_cluster()
    })
}

/// Whether a slot has been copied from enough members to count for all quorums again.
pub(in crate::shard) fn has_caught_up(view: &View, slot: Slot, copied_from: &CopiedFrom) -> bool {
    [Scope::Cluster, Scope::Zone].into_iter().all(|scope| may_count(view, slot, copied_from, scope))
}

/// Whether the members that a slot was copied from hold everything that a majority has
/// acknowledged. If not, a majority has lost data.
pub(in crate::shard) fn has_lost_nothing(
    view: &View,
    slot: Slot,
    copied_from: &CopiedFrom,
) -> bool {
    source_sets(view.ring.partition(slot)).all(|set| overlaps_quorums(copied_from, set, view))
}

/// Whether the members that were copied from hold everything that a quorum of this set can have
/// acknowledged, or there is no more to be had from the set.
fn suffices(copied_from: &CopiedFrom, set: &[MemberNumber], view: &View) -> bool {
    overlaps_quorums(copied_from, set, view)
        || others(set, view).all(|replica| copied_from.contains_key(&replica))
}

/// Whether every write quorum of a set includes a complete replica that was copied from.
fn overlaps_quorums(copied_from: &CopiedFrom, set: &[MemberNumber], view: &View) -> bool {
    let whole = others(set, view).filter(|replica| copied_from.get(replica) == Some(&true)).count();
    !set.is_empty() && whole >= enough(set.len())
}
