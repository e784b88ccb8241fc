//! Which nodes count for the level of a write on the slow path, and which may still answer.
//!
//! Not here: what a level needs (`quorum`).

use ringdove_protocol::ring::MemberNumber;

use super::{AckState, PutRequest};
use crate::shard::core::Core;
use crate::shard::quorum::zones;

impl PutRequest {
    /// Whether no acknowledgement can arrive any more.
    pub(super) fn has_nothing_pending(&self) -> bool {
        let asked = |state: &AckState| matches!(state, AckState::Pending | AckState::Late);
        !self.local_pending && self.pending_hints.is_empty() && !self.ack_states.values().any(asked)
    }

    /// Whether a member may count for the level. For a local write, it must be in this zone.
    pub(super) fn is_in_scope(&self, core: &Core, member: MemberNumber) -> bool {
        core.view.as_ref().is_some_and(|view| zones::is_in_scope(view, self.options, member))
    }

    /// Whether an acknowledgement may still arrive that would count for the level.
    pub(super) fn awaits_counted_node(&self, core: &Core) -> bool {
        let counts = |member: &MemberNumber| self.is_in_scope(core, *member);
        let is_asked = |state: &AckState| matches!(state, AckState::Pending | AckState::Late);
        let hint_counts = |(fallback, owed_to)| counts(fallback) && counts(owed_to);
        self.local_pending
            || self.ack_states.iter().any(|(member, state)| is_asked(state) && counts(member))
            || self.acks.takes_hints() && self.pending_hints.iter().any(hint_counts)
    }
}

/// Counts this node for a write that is durable here. Like any replica, it counts only after it has
/// settled.
pub(super) fn count_local_ack(core: &Core, put: &mut PutRequest) {
    // `on_local_uncovered` schedules this again when the siblings have been read.
    if put.checking_uncovered {
        return;
    }
    let view = core.view.as_ref().expect("admitted only with a ring");
    let (me, slot) = (view.me, put.token.slot());
    if !put.as_replica {
        put.acks.add_fallback(me, None);
    } else if view.is_replica(slot) {
        if core.is_unsettled(slot, put.options.scope())
            || put.applied_while_copying
            || put.is_serial() && core.abstains(slot)
            || !ack_counts(core, put, me)
        {
            // The write is on this disk, which is as good as a hint until the replica counts.
            put.acks.add_fallback(me, Some(me));
            put.to_retry.insert(me);
            return;
        }
        put.acks.add_replica(me);
    }
    // A node that has left the replica set meanwhile gets here without being counted.
    put.local_pending = false;
}

/// Whether a replica's acknowledgement counts for the level of this write.
pub(super) fn ack_counts(core: &Core, put: &PutRequest, replica: MemberNumber) -> bool {
    core.counts_for_level(
        put.token.slot(),
        replica,
        (put.level, put.options.scope()),
        put.acks.needed().into(),
    )
}
