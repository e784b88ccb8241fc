//! The progress of this shard in replica set changes.
//!
//! Not here: the protocol that uses this state (`replica_sets::transitions`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringdove_protocol::ring::steps::Report;
use ringdove_protocol::ring::{Duty, Epoch, MemberNumber, Ring, Scope, Slot};

/// The slots that this shard must copy for replica set changes, and the steps that it has reported.
#[derive(Debug, Default)]
pub(in crate::shard) struct Transitions {
    /// The ring that this state was derived from.
    pub(in crate::shard) ring: Option<Arc<Ring>>,
    pub(in crate::shard) incoming: BTreeMap<Slot, IncomingSlot>,
    pub(in crate::shard) reported: BTreeSet<Report>,
}

/// A slot that this node copies for a step of a replica set change.
#[derive(Debug)]
pub(in crate::shard) struct IncomingSlot {
    /// The epoch of the replica set, which identifies the step.
    pub(in crate::shard) since: Epoch,
    /// The pulls that the step requires, under the newest ring.
    pub(in crate::shard) duty: Arc<Duty>,
    /// The members from which the slot was copied completely, after they had learned of the step.
    pub(in crate::shard) copied_from: BTreeSet<MemberNumber>,
    /// The same for former replicas that have lost data. They copy nothing, so they never catch up.
    pub(in crate::shard) copied_from_incomplete: BTreeSet<MemberNumber>,
    pub(in crate::shard) done: bool,
}

impl IncomingSlot {
    /// A slot of which nothing has been copied in this step.
    pub(in crate::shard) fn new(since: Epoch, duty: Arc<Duty>) -> Self {
        IncomingSlot {
            since,
            duty,
            copied_from: BTreeSet::new(),
            copied_from_incomplete: BTreeSet::new(),
            done: false,
        }
    }

    /// Whether this node has copied from enough members to complete the step, or from all that are
    /// left.
    pub(in crate::shard) fn suffices(&self, ring: &Ring) -> bool {
        let has_pulled = |source| self.copied_from.contains(&source);
        let has_no_more = |source: &MemberNumber| {
            self.copied_from_incomplete.contains(source) || ring.lost.contains(source)
        };
        self.duty.is_done(has_pulled)
            || !self.copied_from_incomplete.is_empty()
                && self.duty.awaited(has_pulled).iter().all(has_no_more)
    }

    /// Whether this node, as a new replica, has copied enough to count for quorums of this scope.
    pub(in crate::shard) fn counts(&self, scope: Scope) -> bool {
        self.done || self.duty.may_count(scope, |source| self.copied_from.contains(&source))
    }
}
