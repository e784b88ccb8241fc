//! The progress of this shard in replica set changes.
//!
//! Not here: the protocol that uses this state (`replica_sets::transitions`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::ring::steps::Report;
use crate::ring::{Change, Epoch, MemberNumber, Ring, Slot};
use crate::rules::{Rule, holds};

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
    /// The members from which the slot was copied completely, after they had learned of the step.
    pub(in crate::shard) copied_from: BTreeSet<MemberNumber>,
    pub(in crate::shard) done: bool,
}

impl IncomingSlot {
    /// Whether `me` has copied from enough members to complete the step.
    pub(in crate::shard) fn suffices(&self, ring: &Ring, slot: Slot, me: MemberNumber) -> bool {
        let copied =
            |set: &[MemberNumber]| set.iter().filter(|o| self.copied_from.contains(o)).count();
        let wanted =
            |set: &[MemberNumber]| if holds(Rule::Enough) { ring.needed_by(me, set) } else { 1 };
        let all_of = |set: &[MemberNumber]| copied(set) >= wanted(set);
        let partition = ring.partition(slot);
        match &partition.change {
            Some(Change::Prepare { .. }) => all_of(&partition.row),
            // The replica that left is enough by itself. Otherwise this node counts as one of the
            // old replicas, because it was one.
            Some(Change::Cover { lost, before }) => {
                self.copied_from.contains(lost) || copied(before) + 1 >= ring.needed(before)
            }
            Some(Change::Settle { before, .. }) => {
                // An acknowledged write may be on a quorum of any set since the last settled one.
                let sets = if holds(Rule::EverySet) { before.len() } else { 1 };
                before.iter().take(sets).all(|set| all_of(set))
            }
            None => false,
        }
    }
}
