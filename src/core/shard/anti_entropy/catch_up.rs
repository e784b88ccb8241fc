//! Decides when a slot has caught up with a peer. A new replica and a recovering one count for
//! quorums only after they have caught up with enough others.
//!
//! A round shows what a peer has, under which ring, and whether that peer is itself recovering. The
//! slot has caught up with the peer once its own clock covers the clock that the peer showed. So it
//! does not matter which replicas sent the pages, or whether an exchange was interrupted.
//!
//! Invariant: the proof depends only on clocks, never on how pulls were scheduled. Not here: how
//! many peers are enough (`core::transitions`, `core::recovery`).

use std::collections::BTreeMap;

use ringdove_protocol::causality::DotSet;
use ringdove_protocol::ring::{Epoch, MemberNumber, Ring, Slot};
use ringdove_protocol::rules::{Rule, holds};

use crate::shard::core::Core;

/// A peer as it was when it showed a clock or a fingerprint.
#[derive(Debug, Clone, Copy)]
pub(super) struct Witness {
    pub(super) peer: MemberNumber,
    /// The epoch of the peer's ring.
    pub(super) epoch: Epoch,
    /// Whether the peer had lost data in the partition, and had not caught up itself.
    pub(super) is_recovering: bool,
}

/// A peer's clock that this copy did not cover when it was shown.
#[derive(Debug)]
struct Target {
    witness: Witness,
    clock: DotSet,
}

/// The latest target from each peer, for the slots that are incoming or recovering.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    targets: BTreeMap<(Slot, MemberNumber), Target>,
}

impl CatchUp {
    /// Notes that a peer's slot is empty, or has the same fingerprint as this copy.
    pub(super) fn on_nothing_missing(&mut self, core: &mut Core, slot: Slot, witness: Witness) {
        if needs_proof(core, slot) {
            self.grant(core, slot, witness);
        }
    }

    /// Notes a peer's clock of a slot.
    pub(super) fn on_clock(
        &mut self,
        core: &mut Core,
        slot: Slot,
        witness: Witness,
        clock: &DotSet,
    ) {
        // Under steady writes the peer is always a little ahead, and only its earlier clock is ever
        // covered.
        self.check(core, slot);
        if needs_proof(core, slot) {
            self.targets.insert((slot, witness.peer), Target { witness, clock: clock.clone() });
            self.check(core, slot);
        }
    }

    /// Grants the proof for each target that a slot has reached.
    pub(super) fn check(&mut self, core: &mut Core, slot: Slot) {
        let own = core.store.clock(slot);
        let reached = self
            .targets_of(slot)
            .filter(|target| target.clock.is_within(own) || !holds(Rule::CaughtUpCovers))
            .map(|target| target.witness);
        for witness in Vec::from_iter(reached) {
            self.grant(core, slot, witness);
        }
    }

    /// Records that this copy of a slot has everything that the witness had.
    fn grant(&mut self, core: &mut Core, slot: Slot, witness: Witness) {
        let Witness { peer, epoch, is_recovering } = witness;
        self.targets.remove(&(slot, peer));
        core.on_transition_pulled(slot, peer, epoch, is_recovering);
        core.on_recovery_pulled(slot, (peer, epoch), is_recovering);
    }

    /// Drops the targets of a slot that was emptied. It may have acknowledged writes after them.
    pub(super) fn forget(&mut self, slot: Slot) {
        for peer in Vec::from_iter(self.targets_of(slot).map(|target| target.witness.peer)) {
            self.targets.remove(&(slot, peer));
        }
    }

    fn targets_of(&self, slot: Slot) -> impl Iterator<Item = &Target> {
        let range = (slot, MemberNumber(0))..=(slot, MemberNumber(u16::MAX));
        self.targets.range(range).map(|(_, target)| target)
    }

    /// Drops the targets in partitions whose step has changed. A peer that has settled since then
    /// was no complete source when it showed its clock.
    pub(super) fn on_ring(&mut self, before: &Ring, ring: &Ring) {
        self.targets
            .retain(|(slot, _), _| before.partition(*slot).change == ring.partition(*slot).change);
    }

    /// Drops the targets that are left when all slots have caught up with enough peers.
    pub(super) fn drop_needless(&mut self, core: &Core) {
        if !core.is_recovering() && !core.has_incoming() {
            self.targets.clear();
        }
    }
}

fn needs_proof(core: &Core, slot: Slot) -> bool {
    core.is_recovering_slot(slot) || core.is_incoming(slot)
}
