//! Short writes: an available write is acknowledged below its level if too few nodes are reachable.
//!
//! The write waits for every node that may still count. It stops waiting for one that is down or
//! has declined, and for all of them when they are late, after a third of the timeout.
//!
//! Invariants:
//!
//! - A short write is on at least one synced disk. If it is strict, that is the disk of a replica.
//! - A delete without a context is never short if its coordinator has no value to remove.
//! - A write stays short once one of its steps was: the read of a renewal, or the first round of an
//!   overwrite. Such a step may have missed values that the level would have found.
//!
//! Not here: writes that a replica of another zone coordinates (`forward`).

use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::Outcome;

use super::{AckState, PutRequest};
use crate::shard::core::Core;

impl PutRequest {
    /// Whether the write has waited long enough, and goes on although its level is not met.
    pub(super) fn goes_on_short(&self, core: &Core) -> bool {
        if !self.options.available {
            return false;
        }
        // A replica of another zone does not count for a local write, but it has a disk.
        let is_durable =
            self.acks.has_any() || self.ack_states.values().any(|state| *state == AckState::Acked);
        let is_late = core.now.elapsed >= self.hedge_at.min(self.deadline);
        (is_durable || !holds(Rule::ShortIsDurable)) && (is_late || !self.awaits_counted_node(core))
    }

    /// The replicas and fallbacks that the reply names.
    pub(super) fn reported_acks(&self, outcome: Outcome) -> (u8, u8) {
        let is_short = !self.acks.is_met() || self.fell_short && holds(Rule::ShortStays);
        match outcome {
            Outcome::Ok if is_short && self.options.available => match holds(Rule::ShortIsSaid) {
                true => self.acks.below_level(),
                false => (self.acks.needed(), 0),
            },
            Outcome::Ok | Outcome::Unknown => (self.acks.replicas(), self.acks.fallbacks()),
        }
    }
}
