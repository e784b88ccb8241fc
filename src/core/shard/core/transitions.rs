//! The progress of this shard in replica set changes.
//!
//! Not here: the protocol that uses this state (`replica_sets::transitions`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::ring::steps::Report;
use crate::ring::{Duty, Epoch, MemberNumber, Ring, Scope, Slot};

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
    pub(in crate::shard) done: bool,
}

impl IncomingSlot {
    /// Whether this node has copied from enough members to complete the step.
    pub(in crate::shard) fn suffices(&self) -> bool {
        self.duty.is_done(|source| self.copied_from.contains(&source))
    }

    /// Whether this node, as a new replica, has copied enough to count for quorums of this scope.
    pub(in crate::shard) fn counts(&self, scope: Scope) -> bool {
        self.done || self.duty.may_count(scope, |source| self.copied_from.contains(&source))
    }
}
