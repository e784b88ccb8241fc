//! Since when partitions are in their step of rebalancing: it tells a slow step from a stuck one.
//!
//! Invariant: a partition keeps its moment until it takes a step. Not here: what it waits for (`problems`).

use std::collections::BTreeMap;

use super::event::Now;
use crate::ring::{Epoch, Partition, Ring, Slot};

/// Since when partitions are in their step, as this node knows it.
#[derive(Debug, Default)]
pub(super) struct StepTimes(BTreeMap<(Slot, Epoch), Now>);

impl StepTimes {
    /// A ring is in force.
    pub(super) fn on_ring_adopted(&mut self, ring: &Ring, now: Now) {
        let before = std::mem::take(&mut self.0);
        let moving =
            |at: &&Partition| at.change.is_some() || at.goal.is_some() || !at.former.is_empty();
        let since = |at: &Partition| {
            let replica_set = (at.first, at.since);
            (replica_set, before.get(&replica_set).copied().unwrap_or(now))
        };
        self.0 = ring.partitions.iter().filter(moving).map(since).collect();
    }

    /// Since when a partition is in its step; `None` when it does not change.
    pub(super) fn since(&self, at: &Partition) -> Option<Now> {
        self.0.get(&(at.first, at.since)).copied()
    }
}
