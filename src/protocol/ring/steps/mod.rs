//! From one ring to the next: requested changes, and the steps towards them.
//!
//! [`apply_changes`] applies requests and sets goals. [`advance`] takes partitions to their goals
//! step by step, as members report progress. [`replica_sets_follow`] checks that the replica sets
//! of one ring may follow those of another. `control/README.md` explains why quorums overlap across
//! each step.
//!
//! Invariants: every function is pure, and returns a ring that passes [`Ring::check`] and
//! [`replica_sets_follow`]. A partition changes one replica at a time. `planner` chooses the
//! replica sets, and `control` gets rings decided.

#[cfg(feature = "node")]
mod advance;
#[cfg(feature = "node")]
mod change;
#[cfg(feature = "node")]
mod follows;
#[cfg(feature = "node")]
mod goals;
mod origins;
#[cfg(feature = "node")]
mod preparation;
mod refusal;
#[cfg(feature = "node")]
mod restores;
mod setting;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Cover, Epoch, MemberNumber, Partition, Ring, Slot};

#[cfg(feature = "node")]
pub use advance::{Limits, advance};
#[cfg(feature = "node")]
pub use change::{Newcomer, RingChange, apply_changes, rename, retire_actors};
#[cfg(feature = "node")]
pub use follows::replica_sets_follow;
#[cfg(feature = "node")]
pub use goals::{plan_around, plan_for_returned, set_goals};
#[cfg(feature = "node")]
pub use preparation::advance_preparation;
pub use refusal::Refused;
#[cfg(feature = "node")]
pub use restores::record_restores;
pub use setting::SettingChange;

/// A member's progress with its own replica change, or another's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Stage {
    /// The member has copied the replicas' data, and may become a replica.
    Copied,
    /// The member has pulled from enough replicas of each earlier set, and counts for quorums.
    Settled,
    /// The member has pulled from the removed replica, or from enough of the larger set.
    Covered,
    /// The member was a replica, and has dropped its copy.
    Dropped,
    /// The member is leaving, and has no hints left. This concerns no partition, so it is reported
    /// for the first.
    Delivered,
    /// A shard of the member has lost data that no other replica may have, and waits for a new
    /// epoch of all its partitions. It recognizes that ring by this random number. The report names
    /// no particular partition or step.
    Restored(u64),
    /// The member has done the step of a [`Preparation`](super::Preparation) that began in this
    /// epoch. The report names no particular partition.
    Prepared(Epoch),
}

/// A member's report on a partition. It is valid until the partition takes its next step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Report {
    /// The first slot of the partition.
    pub first: Slot,
    /// The epoch of the partition's last step, as the member knew it.
    pub since: Epoch,
    /// The member that reports.
    pub by: MemberNumber,
    /// How far the member has got.
    pub stage: Stage,
}

impl Report {
    /// Whether a ring still waits for this report: the partition is in the same step, and needs it.
    pub fn is_awaited(&self, ring: &Ring) -> bool {
        let at = ring.partition(self.first);
        let awaited = match self.stage {
            Stage::Copied => at.incoming() == Some(self.by),
            Stage::Settled => at.settling().is_some_and(|(incoming, _)| incoming == self.by),
            // Kept even while no cover needs it. A change of copies can bring a cover back within
            // the same step, and a member reports only once.
            Stage::Covered => !at.before().is_empty() && at.row.contains(&self.by),
            Stage::Dropped => at.former.contains(&self.by),
            Stage::Delivered => ring.member(self.by).is_some_and(|member| member.leaving),
            Stage::Restored(nonce) => {
                return ring.member(self.by).is_some() && !ring.restores.contains(&nonce);
            }
            Stage::Prepared(epoch) => {
                return ring.member(self.by).is_some()
                    && ring.policies.preparation().is_some_and(|it| it.epoch == epoch);
            }
        };
        awaited && (at.first, at.since) == (self.first, self.since)
    }
}

/// A shard's answer about an actor that may be retired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// The shard still writes as this actor, so it must not be retired.
    Mine,
    /// The shard's fence of the actor is not durable yet, or the shard has hints of it.
    NotYet,
    /// The actor can be retired.
    MayList,
}

/// The members' progress reports, at most a few per changing partition, and the members that have
/// been down for long or take no writes.
#[derive(Debug, Clone, Default)]
pub struct Progress {
    reports: BTreeSet<Report>,
    missing: BTreeSet<MemberNumber>,
    read_only: BTreeSet<MemberNumber>,
}

impl Progress {
    /// Records a report, if the ring waits for it.
    pub fn note(&mut self, ring: &Ring, report: Report) {
        if report.is_awaited(ring) {
            self.reports.insert(report);
        }
    }

    /// Notes that a member has been down for so long that steps wait for it only if they must.
    pub fn miss(&mut self, member: MemberNumber) {
        self.missing.insert(member);
    }

    /// Whether a member was noted with [`Progress::miss`].
    pub fn misses(&self, member: MemberNumber) -> bool {
        self.missing.contains(&member)
    }

    /// Notes that a member's disk takes no writes, so that it cannot catch up.
    pub fn note_read_only(&mut self, member: MemberNumber) {
        self.read_only.insert(member);
    }

    /// All reports.
    pub fn all(&self) -> Vec<Report> {
        self.reports.iter().copied().collect()
    }

    /// Keeps only the reports for which `these` is true.
    pub fn keep(&mut self, these: impl Fn(&Report) -> bool) {
        self.reports.retain(these);
    }

    /// Whether a member has reported a stage of this step.
    pub fn has(&self, partition: &Partition, by: MemberNumber, stage: Stage) -> bool {
        self.reports.contains(&Report { first: partition.first, since: partition.since, by, stage })
    }
}

impl Ring {
    /// Whether the members have reported all that a partition's settle or cover step requires.
    pub fn is_step_done(
        &self,
        partition: &Partition,
        has_reported: impl Fn(MemberNumber, Stage) -> bool,
    ) -> bool {
        let incoming = partition.settling().map(|(incoming, _)| incoming);
        // The report of a settling replica stands for its whole duty, including any cover.
        let is_done = |member: MemberNumber| {
            has_reported(
                member,
                if Some(member) == incoming { Stage::Settled } else { Stage::Covered },
            )
        };
        // What a member has pulled is lost with it, so its report no longer counts.
        let has_covered =
            |member: &&MemberNumber| is_done(**member) && !self.never_answers(**member);
        let is_covered =
            |cover: &Cover<'_>| cover.by.iter().filter(has_covered).count() >= cover.needed;
        incoming.is_none_or(is_done) && self.covers(partition).iter().all(is_covered)
    }
}

/// Whether two replica sets are equal, in any order.
fn same_members(a: &[MemberNumber], b: &[MemberNumber]) -> bool {
    a.len() == b.len() && a.iter().all(|replica| b.contains(replica))
}

/// The ring that would follow without any change.
#[cfg(feature = "node")]
fn successor(ring: &Ring) -> Ring {
    let given = ring.members.iter().map(|member| member.number.0).max().unwrap_or(0);
    let (epoch, previous) = (Epoch(ring.epoch.0 + 1), ring.hash());
    Ring { epoch, previous, highest: given.max(ring.highest), ..ring.clone() }
}

/// Undoes a prepare step.
#[cfg(feature = "node")]
fn undo(partition: &mut Partition, epoch: Epoch) {
    if let Some(super::Change::Prepare { incoming, .. }) = partition.change {
        (partition.change, partition.since) = (None, epoch);
        // The incoming replica may have part of a copy, which it must hand back and drop.
        partition.former.push(incoming);
    }
}
