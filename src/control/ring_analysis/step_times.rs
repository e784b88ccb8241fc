//! When each partition entered its current rebalancing step, so that a slow step can be told from a
//! stuck one.
//!
//! Invariant: a partition keeps its time until it takes a step. `problems` reports what it waits
//! for.

use std::collections::BTreeMap;

use ringdove_protocol::ring::{Epoch, Partition, Ring, Slot};

use crate::event::Now;

/// When this node first saw each changing partition in its current step.
#[derive(Debug, Default)]
pub(crate) struct StepTimes(BTreeMap<(Slot, Epoch), Now>);

impl StepTimes {
    /// Records the steps of a newly adopted ring.
    pub(crate) fn on_ring_adopted(&mut self, ring: &Ring, now: Now) {
        let before = std::mem::take(&mut self.0);
        let moving =
            |at: &&Partition| at.change.is_some() || at.goal.is_some() || !at.former.is_empty();
        let since = |at: &Partition| {
            let replica_set = (at.first, at.since);
            (replica_set, before.get(&replica_set).copied().unwrap_or(now))
        };
        self.0 = ring.partitions.iter().filter(moving).map(since).collect();
    }

    /// When a partition entered its current step; `None` if it is not changing.
    pub(crate) fn since(&self, at: &Partition) -> Option<Now> {
        self.0.get(&(at.first, at.since)).copied()
    }
}
