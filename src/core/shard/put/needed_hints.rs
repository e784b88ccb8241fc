//! Asking a fallback again for a hint that a write needs for its level.
//!
//! Most hints only help a replica to catch up, and a fallback declines those when half of its room is
//! used. Whether a write needs one may turn out late, when another replica fails. So every hint is first
//! sent as optional, and a fallback that has declined it is asked once more if the level depends on it.
//!
//! Not here: the fallback's decision (`hints::limits`).

use ringdove_protocol::causality::DotSet;
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::{Payload, WriteBatch};

use super::{AckState, PutRequest, Puts};
use crate::shard::core::Core;
use crate::shard::hints::Priority;
use crate::shard::replies::Head;

/// A fallback that had no room for a write's optional hint.
#[derive(Debug, Clone, Copy)]
pub(super) struct FullFallback {
    member: MemberNumber,
    was_asked_again: bool,
}

impl Puts {
    /// Notes that a member has declined a request as overloaded, in case that was a hint.
    pub(in crate::shard) fn note_overloaded(&mut self, id: u64, member: MemberNumber) {
        let Some(mut put) = self.waiting.take(id) else { return };
        if put.pending_hints.contains_key(&member)
            && put.full_fallbacks.iter().all(|it| it.member != member)
        {
            put.full_fallbacks.push(FullFallback { member, was_asked_again: false });
        }
        self.waiting.restore(id, put);
    }
}

/// Asks as many full fallbacks again as the write's level needs.
pub(super) fn send_needed_hints(core: &mut Core, id: u64, put: &mut PutRequest) {
    for place in 0..put.full_fallbacks.len() {
        let FullFallback { member, was_asked_again } = put.full_fallbacks[place];
        if was_asked_again || !may_count(core, put, member) || !is_short(core, put) {
            continue;
        }
        let Some(owed_to) = replica_without_fallback(core, put) else { return };
        let batch = put.as_batch().unwrap_or_else(|| {
            let deltas = vec![(put.key.clone(), put.delta.clone())];
            WriteBatch::new(put.key.clone(), DotSet::EMPTY, deltas)
        });
        let hint = Payload::WriteBatch(Priority::Needed.mark(batch, owed_to));
        core.send(member, Head::key(put.token, id), hint);
        put.pending_hints.insert(member, owed_to);
        put.full_fallbacks[place].was_asked_again = true;
    }
}

/// Whether a needed hint can be sent to a fallback, and would count.
fn may_count(core: &Core, put: &PutRequest, fallback: MemberNumber) -> bool {
    put.acks.is_sloppy()
        && put.is_in_scope(core, fallback)
        && core.view.as_ref().is_some_and(|view| {
            view.is_up(fallback) && !view.ring.replica_set(put.slot()).contains(&fallback)
        })
}

/// Whether the level is not met even if all nodes acknowledge that are still expected to.
fn is_short(core: &Core, put: &PutRequest) -> bool {
    let counts = |member: &MemberNumber| put.is_in_scope(core, *member);
    let replicas =
        put.ack_states.iter().filter(|(it, state)| **state == AckState::Pending && counts(it));
    let hints = put.pending_hints.iter().filter(|(it, owed_to)| counts(it) && counts(owed_to));
    // A fallback that has not answered by the time of the hedge may never do so.
    let hints = if core.now.elapsed < put.hedge_at { hints.count() } else { 0 };
    let acknowledged = usize::from(put.acks.replicas()) + usize::from(put.acks.fallbacks());
    acknowledged + usize::from(put.local_pending) + replicas.count() + hints
        < usize::from(put.acks.needed())
}

/// A missing replica that counts for the level, preferably one for which no fallback is being asked.
fn replica_without_fallback(core: &Core, put: &PutRequest) -> Option<MemberNumber> {
    put.ack_states
        .iter()
        .filter(|(_, state)| matches!(state, AckState::Unavailable | AckState::Late))
        .map(|(member, _)| *member)
        .filter(|member| put.is_in_scope(core, *member) && !put.acks.covers(*member))
        .min_by_key(|member| put.pending_hints.values().any(|owed_to| owed_to == member))
}
