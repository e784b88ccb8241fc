//! Gives up the actor ID when the machine may have gone back to a snapshot with its memory. The
//! counters go back with it, so the shard would mint dots that other nodes know as other writes.
//!
//! | sign | the shard |
//! |---|---|
//! | the wall clock jumps ahead, or the process was paused for long | takes a new ID |
//! | after a restart, it is about to acknowledge a write before it has reached any member | takes a new ID |
//! | a member reports the rollback, or has dots of this ID that were not minted here | takes a new ID, and catches up |
//!
//! Invariant: the view that reports a rollback comes no later than the one in which the member that has
//! reported it is up. Not here: the report (`control`), and the dots that were minted before any sign
//! (`rebalancing::slot_reset`).

use std::time::Duration;

use rand::RngExt;
use ringdove_protocol::causality::DotSet;
use ringdove_protocol::ring::{MemberNumber, Slot, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{Request, SideEffect};

use crate::shard::core::Core;
use crate::shard::quorum::zones::replicas_needed;

/// A shorter pause is more likely a busy machine or a live migration, and each new ID costs a ring change.
const SUSPICIOUS_PAUSE: Duration = Duration::from_secs(10);

impl Core {
    /// Changes to an actor ID that no snapshot of this process can lead to.
    fn leave_snapshots_behind(&mut self) {
        self.is_actor_unchecked = false;
        if holds(Rule::NewActorAfterRollback) {
            // The generator goes back too, and would repeat itself after a second rollback.
            let time = self.now.elapsed.as_nanos() as u64 ^ self.now.wall_ms.rotate_left(20);
            self.rng = rand::SeedableRng::seed_from_u64(self.rng.random::<u64>() ^ time);
            self.give_up_actor();
            self.recent_dots.on_new_actor(self.now.elapsed);
        }
    }

    /// Handles a pause of the process, or a jump of the wall clock.
    pub(in crate::shard) fn on_woken(&mut self, away: Duration) {
        let has_peers = self.view.as_ref().is_some_and(|view| view.ring.members.len() > 1);
        if has_peers && away >= SUSPICIOUS_PAUSE * self.config.timeout_factor {
            self.leave_snapshots_behind();
        }
    }

    /// Gives up an unchecked actor ID before a write that needs no other node.
    pub(in crate::shard) fn before_request(&mut self, request: &Request, slot: Slot) {
        let Some(view) = self.view.as_ref().filter(|_| self.is_actor_unchecked) else { return };
        let needs_no_peer = request.keyed().is_some_and(|keyed| {
            keyed.options.available
                || replicas_needed(view, slot, keyed.level, keyed.options) == Ok(1)
        });
        let is_first_id = self.actor_nonce == self.config.actor_nonce;
        if needs_no_peer && is_first_id && matches!(request.spec().effect, SideEffect::Write { .. })
        {
            self.leave_snapshots_behind();
        }
    }

    /// Follows what the view that was just installed says about rollbacks.
    pub(in crate::shard) fn check_for_rollback(&mut self, view: &View, before: Option<&View>) {
        self.is_actor_unchecked &= view.ring.members.len() > 1 && !view.reaches_a_peer();
        if before.is_some_and(|before| before.memory_rollbacks < view.memory_rollbacks) {
            self.recover_from_rollback();
        } else if view.rolled_back && before.is_none_or(|before| !before.rolled_back) {
            self.leave_snapshots_behind();
        }
    }

    /// Compares another replica's clock of a slot with the dots that were minted here.
    pub(in crate::shard) fn check_own_dots(&mut self, slot: Slot, theirs: &DotSet) {
        let knows_more = self.actor().is_some_and(|own| theirs.highest(own) > self.minted(slot));
        if knows_more && holds(Rule::NewActorAfterRollback) {
            log::error!(
                "shard {}: another replica has writes of this node that it does not remember, so the node was \
                 rolled back",
                self.config.shard
            );
            self.recover_from_rollback();
        }
    }

    fn recover_from_rollback(&mut self) {
        self.leave_snapshots_behind();
        // An earlier recovery of this process does not make up for this loss.
        self.recovery = Default::default();
        self.start_recovery();
    }

    /// Notes that a member's frame has arrived.
    #[inline]
    pub(in crate::shard) fn note_contact(&mut self, member: MemberNumber) {
        if self.recent_dots.awaits_contact(self.now.elapsed) && self.is_up(member) {
            self.recent_dots.on_contact(self.now.elapsed);
        }
    }
}
