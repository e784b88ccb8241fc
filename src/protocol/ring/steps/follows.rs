//! Checks that replica sets change only by valid steps.
//!
//! Invariant: code that passes this check, and waits for the reports that each step needs, loses no
//! quorum write (`control/README.md`). The register checks members and epochs.

use crate::ring::{Change, Member, Partition, Ring, RingError};
use crate::rules::{Rule, holds};

use super::same_members;

/// Whether `next` has replica sets that may follow `ring`'s.
pub fn replica_sets_follow(next: &Ring, ring: &Ring) -> Result<(), RingError> {
    let refuse = |why: &str, at: &Partition| {
        Err(RingError(format!("the partition at slot {}: {why}", at.first)))
    };
    // Local quorums of the old and the new zone would both change without a step.
    let changes_zone = |member: &&Member| {
        ring.counts_by_zone() && next.group_of(member.number).is_some_and(|it| it != member.zone)
    };
    for member in ring.members.iter().filter(changes_zone).filter(|_| holds(Rule::DrainFirst)) {
        let counts = |at: &&Partition| at.relies_on(member.number);
        if let Some(at) = ring.partitions.iter().find(counts) {
            return refuse("one of its replicas changed its zone", at);
        }
    }
    for old in &ring.partitions {
        if next.partition(old.first).first != old.first {
            return refuse("partitions are split, never merged", old);
        }
    }
    for (at, new) in next.partitions.iter().enumerate() {
        let old_at = ring.partition_index(new.first);
        let old = &ring.partitions[old_at];
        let cut = next.slots_of(at).count() != ring.slots_of(old_at).count();
        // Progress reports name a partition by its first slot, and cover all of its slots.
        if cut && old.change.is_some() {
            return refuse("it is split while its replicas change", new);
        }
        // The epoch is the fence for requests, so it must change exactly when the replicas or the
        // step do, or when a replica was restored.
        if (&new.row, &new.change) == (&old.row, &old.change) {
            let is_restored = next.restores != ring.restores && new.since == next.epoch;
            if new.since != old.since && !is_restored {
                return refuse("it is marked as changed, but is the same", new);
            }
        } else if new.since != next.epoch {
            return refuse("it changed, but is not marked as changed", new);
        } else if !is_step(old, new) {
            return refuse("its replicas skipped a step", new);
        }
        // An unlisted copy would never be pulled from, and it may have the only copy of a write.
        if has_unlisted_former_replica(next, old, new) {
            return refuse("a former replica is not listed any more", new);
        }
    }
    Ok(())
}

/// Whether one step leads from `old` to `new`.
fn is_step(old: &Partition, new: &Partition) -> bool {
    let without =
        |gone| old.row.iter().copied().filter(|replica| *replica != gone).collect::<Vec<_>>();
    let with = |replica_set: Vec<_>, new| replica_set.into_iter().chain([new]).collect::<Vec<_>>();
    match (&old.change, &new.change) {
        (None | Some(Change::Prepare { .. }), None | Some(Change::Prepare { .. }))
        | (Some(Change::Settle { .. } | Change::Cover { .. }), None) => old.row == new.row,
        (None, Some(Change::Cover { lost, before })) => {
            *before == old.row && same_members(&without(*lost), &new.row)
        }
        (
            Some(Change::Prepare { incoming, outgoing }),
            Some(Change::Settle { incoming: settles, before }),
        ) => {
            let rest = outgoing.map_or_else(|| old.row.clone(), without);
            incoming == settles
                && *before == [old.row.clone()]
                && same_members(&with(rest, *incoming), &new.row)
        }
        (
            Some(Change::Settle { incoming, before: earlier }),
            Some(Change::Settle { incoming: settles, before }),
        ) => {
            let sets = earlier.iter().chain([&old.row]);
            // Only the unsettled position may change again: to another member, or to none.
            let rest = without(*incoming);
            let is_taken_out = settles == incoming && old.row.contains(incoming);
            let row = if is_taken_out { rest } else { with(rest, *settles) };
            (is_taken_out || !old.row.contains(settles))
                && before.iter().eq(sets)
                && same_members(&row, &new.row)
        }
        (
            Some(Change::Cover { before: longer, .. }),
            Some(Change::Settle { incoming: settles, before }),
        ) => {
            *before == [longer.clone(), old.row.clone()]
                && same_members(&with(old.row.clone(), *settles), &new.row)
        }
        (None, Some(Change::Settle { .. }))
        | (Some(Change::Settle { .. }), Some(Change::Prepare { .. } | Change::Cover { .. }))
        | (Some(Change::Cover { .. }), Some(Change::Prepare { .. } | Change::Cover { .. }))
        | (Some(Change::Prepare { .. }), Some(Change::Cover { .. })) => false,
    }
}

/// Whether a member had a copy, is no replica now, and is not listed in `former`.
fn has_unlisted_former_replica(next: &Ring, old: &Partition, new: &Partition) -> bool {
    let had = old.row.iter().copied().chain(old.incoming());
    let mut gone = had.filter(|member| next.member(*member).is_some() && !new.is_sent(*member));
    gone.any(|member| !new.former.contains(&member))
}
