//! From one ring to the next: requested changes, and the steps towards them.
//!
//! [`apply_changes`] takes in requests and sets goals; [`advance`] takes partitions step by step to their goals, as
//! members report progress; [`rows_follow`] says whether replica sets of one ring may come after those of another. The
//! steps and their numbers are those of the model in `tests/core/moves`.
//!
//! Invariant: every function is pure, and returns a ring that passes [`Ring::check`] and [`rows_follow`]. A partition
//! changes one replica at a time. Not here: planning replica sets (`planner`), and decisions (`control`).

mod advance;
mod change;
mod follows;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Change, Epoch, MemberNumber, Partition, Ring, Slot};

pub use advance::{Limits, advance};
pub use change::{Newcomer, Refused, RingChange, apply_changes, list_dead, plan_around, set_goals};
#[doc(hidden)]
pub use change::{RingChange as Wish, apply_changes as wish};
pub use follows::replica_sets_follow;

/// A member's progress with its own replica change, or another's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Stage {
    /// It has copied the replicas' data, and may become one.
    Copied,
    /// It has pulled from enough replicas of each set before, and counts.
    Settled,
    /// It has pulled from the removed replica, or from enough of the larger set.
    Covered,
    /// It was a replica, and has dropped its copy.
    Dropped,
    /// It is leaving, and has no hints any more. Reported for the first partition, because it is about none.
    Delivered,
}

/// A member's report on a partition, valid until that changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Report {
    /// The first slot of the partition.
    pub first: Slot,
    /// The epoch of the partition's last step, as the member knew it.
    pub since: Epoch,
    /// Its sender.
    pub by: MemberNumber,
    /// Its progress.
    pub stage: Stage,
}

impl Report {
    /// Whether a ring still waits for this: the partition is unchanged, and has not taken it in.
    pub fn is_awaited(&self, ring: &Ring) -> bool {
        let at = ring.partition(self.first);
        let awaited = match self.stage {
            Stage::Copied => at.incoming() == Some(self.by),
            Stage::Settled => at.settling().is_some_and(|(incoming, _)| incoming == self.by),
            Stage::Covered => {
                matches!(at.change, Some(Change::Cover { .. })) && at.row.contains(&self.by)
            }
            Stage::Dropped => at.former.contains(&self.by),
            Stage::Delivered => ring.member(self.by).is_some_and(|member| member.leaving),
        };
        awaited && (at.first, at.since) == (self.first, self.since)
    }
}

/// A shard's answer about an actor that may be retired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// It writes as this actor: it must not be listed.
    Mine,
    /// It refuses the actor, but not durably yet, or has hints of it.
    NotYet,
    /// The actor can be retired.
    MayList,
}

/// Reports of members, at most a few for each partition that changes; and members that have been down for long.
#[derive(Debug, Clone, Default)]
pub struct Progress {
    reports: BTreeSet<Report>,
    missing: BTreeSet<MemberNumber>,
}

impl Progress {
    /// Takes a report in, if the ring waits for it.
    pub fn note(&mut self, ring: &Ring, report: Report) {
        if report.is_awaited(ring) {
            self.reports.insert(report);
        }
    }

    /// Notes that a member has been down for so long that steps wait for it only if they must.
    pub fn miss(&mut self, member: MemberNumber) {
        self.missing.insert(member);
    }

    /// Whether a member has been down for so long.
    pub fn misses(&self, member: MemberNumber) -> bool {
        self.missing.contains(&member)
    }

    /// All reports.
    pub fn all(&self) -> Vec<Report> {
        self.reports.iter().copied().collect()
    }

    /// Forgets all other reports than these.
    pub fn keep(&mut self, these: impl Fn(&Report) -> bool) {
        self.reports.retain(these);
    }

    /// Whether a member has reported a stage of this step.
    pub fn has(&self, partition: &Partition, by: MemberNumber, stage: Stage) -> bool {
        self.reports.contains(&Report { first: partition.first, since: partition.since, by, stage })
    }
}

/// Whether two replica sets are equal, in any order.
fn same_members(a: &[MemberNumber], b: &[MemberNumber]) -> bool {
    a.len() == b.len() && a.iter().all(|replica| b.contains(replica))
}
