//! The progress of this shard in replica set changes.
//!
//! Not here: the protocol that uses this state (`replica_sets::transitions`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::ring::steps::Report;
use crate::ring::{Change, Epoch, MemberNumber, Ring, Slot};
use crate::rules::{Rule, holds};

/// The replica changes of this node: slots that it joins, and copies that it must drop.
#[derive(Debug, Default)]
pub(in crate::shard) struct Transitions {
    pub(in crate::shard) ring: Option<Arc<Ring>>,
    pub(in crate::shard) incoming: BTreeMap<Slot, IncomingSlot>,
    pub(in crate::shard) reported: BTreeSet<Report>,
}

/// A slot that this node copies for a step.
#[derive(Debug)]
pub(in crate::shard) struct IncomingSlot {
    /// The step that it belongs to.
    pub(in crate::shard) since: Epoch,
    /// The members that have sent everything they had after they knew of the step.
    pub(in crate::shard) copied_from: BTreeSet<MemberNumber>,
    pub(in crate::shard) done: bool,
}

impl IncomingSlot {
    /// Whether `me` has copied all that the step needs.
    pub(in crate::shard) fn suffices(&self, ring: &Ring, slot: Slot, me: MemberNumber) -> bool {
        let heard =
            |set: &[MemberNumber]| set.iter().filter(|o| self.copied_from.contains(o)).count();
        let wanted =
            |set: &[MemberNumber]| if holds(Rule::Enough) { ring.needed_by(me, set) } else { 1 };
        let all_of = |set: &[MemberNumber]| heard(set) >= wanted(set);
        let partition = ring.partition(slot);
        match &partition.change {
            Some(Change::Prepare { .. }) => all_of(&partition.row),
            // This node was a replica itself, and counted.
            Some(Change::Cover { lost, before }) => {
                self.copied_from.contains(lost) || heard(before) + 1 >= ring.needed(before)
            }
            Some(Change::Settle { before, .. }) => {
                let sets = if holds(Rule::EverySet) { before.len() } else { 1 };
                before.iter().take(sets).all(|set| all_of(set))
            }
            None => false,
        }
    }
}
