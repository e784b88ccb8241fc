//! Writes during which the replica set changes, or that reach a replica that does not count yet.
//!
//! Invariant: only replicas in the set that this node knows count, each once it has settled. A write waits for those as
//! long as it has time. All answers that count for the first write of an overwrite were given under one epoch of the
//! replica set. Not here: how a replica settles (`seats`), fallbacks for unreachable replicas (the module above).

use super::overwrite_round2::reset_acks;
use super::send::{replicate, send_delta, send_hint, send_incoming};
use super::{AckState, PutRequest, Puts, check_uncovered, count_local_ack};
use crate::ring::{MemberNumber, View};
use crate::rules::{Rule, holds};
use crate::shard::core::Core;
use crate::shard::core::continuations::{AfterFsync, Coordinator};
use crate::storage::Disk;

/// Asks those members again that knew another replica set, or did not count yet.
pub(super) fn retry_replicas<D: Disk>(core: &mut Core<D>, id: u64, put: &mut PutRequest) {
    for member in std::mem::take(&mut put.to_retry) {
        if core.is_me(member) {
            count_local_ack(core, put);
        } else if matches!(put.ack_states.get(&member), Some(AckState::Pending | AckState::Late)) {
            send_delta(core, id, put, member);
        }
    }
}

impl Puts {
    /// The replica set has changed during the write: the current replicas must get it. Acknowledgements of members that
    /// are still replicas stay valid: they had applied the write before they refused the old set. A member that left
    /// the set and settles in it again counts as a new one. Only the first write of an overwrite starts again.
    pub(in crate::shard) fn on_view<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        view: &View,
        id: u64,
        mut put: PutRequest,
    ) {
        let partition = view.ring.partition(put.token.slot());
        if put.replica_set_epoch == partition.since || !put.as_replica {
            return self.waiting.restore(id, put);
        }
        put.replica_set_epoch = partition.since;
        let replica_set = partition.row.clone();
        let settling = partition.settling().map(|(member, _)| member);
        put.acks.change_replica_set(&replica_set, settling, put.level.needed(replica_set.len()));
        if put.overwrites && holds(Rule::AskAgain) {
            return self.restart_overwrite(core, view, id, put);
        }
        put.ack_states.retain(|member, _| replica_set.contains(member));
        put.pending_hints.retain(|fallback, owed_to| {
            replica_set.contains(owed_to) && !replica_set.contains(fallback)
        });
        for member in replica_set.into_iter().filter(|member| *member != view.me) {
            if put.ack_states.get(&member) == Some(&AckState::Acked) && Some(member) != settling {
                continue;
            }
            let up = view.is_up(member);
            put.ack_states
                .insert(member, if up { AckState::Pending } else { AckState::Unavailable });
            if up {
                send_delta(core, id, &put, member);
            } else if !put.pending_hints.values().any(|owed_to| *owed_to == member) {
                send_hint(core, id, &mut put, member);
            }
        }
        send_incoming(core, view, &put);
        put.local_pending = true;
        self.advance(core, id, put);
        // Whether the own copy counts may have changed.
        core.when_synced(AfterFsync::LocalAck(id));
    }

    /// Sends the first write of an overwrite again, with the same dot, and counts only the new answers.
    ///
    /// An acknowledgement of an overwrite also says which other values the replica held. A quorum of such answers names
    /// every acknowledged value only if all were given under one replica set: when the set changes, replicas copy
    /// values that their earlier answers could not name. Values that were named already stay named.
    fn restart_overwrite<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        view: &View,
        id: u64,
        mut put: PutRequest,
    ) {
        // Answers, disk reads and fsyncs that are still in flight must match no request.
        let id = self.waiting.change_id(id, core.ids.draw());
        let (slot, key, dot) = (put.slot(), put.key.clone(), put.dot);
        // Fallbacks must be asked again, too, early enough to answer before the deadline.
        let time_left = put.deadline.saturating_sub(core.now.elapsed);
        reset_acks(core, view, &mut put, time_left);
        let is_replica = view.is_replica(slot);
        put.checking_uncovered = is_replica;
        put.applied_while_copying = core.is_still_copying(slot);
        replicate(core, view, id, &mut put, true);
        self.rearm(core, id, &put);
        self.waiting.restore(id, put);
        if is_replica {
            // The own copy is one of the answers, so it must name what it has copied since.
            check_uncovered(core, slot, key, dot, Coordinator::Own(id));
        } else {
            core.when_synced(AfterFsync::LocalAck(id));
        }
    }

    /// A member knows another replica set than this node. It is asked again after a while, or when this node has a
    /// newer ring.
    pub(in crate::shard) fn on_epoch_mismatch<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
        mut put: PutRequest,
        from: MemberNumber,
    ) {
        match put.ack_states.get(&from) {
            Some(AckState::Pending | AckState::Late) => {}
            Some(AckState::Unavailable | AckState::Acked) | None => {
                return self.on_peer_lost(core, id, put, from);
            }
        }
        put.to_retry.insert(from);
        self.rearm(core, id, &put);
        self.waiting.restore(id, put);
    }

    /// A replica has the delta but does not count yet. It is asked again, because it will count in a moment; until then
    /// it counts as a fallback with a hint.
    pub(in crate::shard) fn on_unsettled<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
        mut put: PutRequest,
        from: MemberNumber,
    ) {
        if !matches!(put.ack_states.get(&from), Some(AckState::Pending | AckState::Late)) {
            return self.on_peer_lost(core, id, put, from);
        }
        put.acks.add_fallback(from, Some(from));
        put.to_retry.insert(from);
        self.rearm(core, id, &put);
        self.advance(core, id, put);
    }
}
