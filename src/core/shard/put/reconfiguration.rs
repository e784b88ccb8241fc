//! Writes during a replica set change: the set changes while the write is in flight, or the write
//! reaches a new replica that does not count yet.
//!
//! Invariants:
//!
//! - Only members of the replica set that this node knows count, and a new one only after it has
//!   settled. A write waits for that until its deadline.
//! - All acknowledgements that count for the first write of an overwrite, or for the batch of a
//!   serial operation, were given under one epoch of the replica set.
//!
//! Not here: how a replica settles (`replica_sets::transitions`), and fallbacks for unreachable
//! replicas (`send`).

use ringdove_protocol::ring::{MemberNumber, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::Outcome;

use super::counting::count_local_ack;
use super::overwrite_round2::reset_acks;
use super::send::{Fanout, replicate, send_delta, send_hint, send_incoming};
use super::{AckState, PutRequest, Puts, check_uncovered};
use crate::shard::core::Core;
use crate::shard::in_flight::continuations::Coordinator;
use crate::shard::quorum::zones;

/// Resends the write to the replicas that had another epoch or did not count yet.
pub(super) fn retry_replicas(core: &mut Core, id: u64, put: &mut PutRequest) {
    for member in std::mem::take(&mut put.to_retry) {
        if core.is_me(member) {
            // The local replica has the write. Only whether it counts may have changed.
            count_local_ack(core, put);
        } else if matches!(put.ack_states.get(&member), Some(AckState::Pending | AckState::Late)) {
            // Applying a delta twice changes nothing, so the replica just answers again.
            send_delta(core, id, put, member);
        }
    }
}

impl Puts {
    /// Adapts a write to a new view. If its replica set has changed, the write is sent to the
    /// current replicas.
    ///
    /// A write whose acknowledgements are also a read starts again. Any other write keeps the
    /// acknowledgements of members that are still replicas.
    pub(in crate::shard) fn on_view(
        &mut self,
        core: &mut Core,
        view: &View,
        id: u64,
        mut put: PutRequest,
        has_new_zone: bool,
    ) {
        // Acknowledgements from the old and the new zone together would be a quorum of neither.
        if has_new_zone && put.options.local {
            return self.finish(core, id, put, Outcome::Unknown);
        }
        let partition = view.ring.partition(put.token.slot());
        // A write that is kept here as hints needs nothing: hints follow a change of the replica
        // set by themselves.
        if put.replica_set_epoch == partition.since || !put.as_replica {
            return self.waiting.restore(id, put);
        }
        put.replica_set_epoch = partition.since;
        // From here on the write is sent directly.
        put.routes = None;
        let replica_set = partition.row.clone();
        let settling = partition.settling().map(|(member, _)| member);
        // Acknowledgements of members that stay are still valid. Those members applied the write
        // before they fenced the old epoch, so a new replica copies it from them.
        let needed = zones::needed(view, put.slot(), put.level, put.options);
        put.acks.change_replica_set(&replica_set, settling, needed);
        if (put.overwrites || put.is_serial()) && holds(Rule::AskAgain) {
            return self.restart(core, view, id, put);
        }
        put.ack_states.retain(|member, _| replica_set.contains(member));
        // A pending hint cannot count if its target has left the set, or its holder has joined it.
        put.pending_hints.retain(|fallback, owed_to| {
            replica_set.contains(owed_to) && !replica_set.contains(fallback)
        });
        for member in replica_set.into_iter().filter(|member| *member != view.me) {
            // A member that left the set and is settling in it again counts as a new replica.
            if put.ack_states.get(&member) == Some(&AckState::Acked) && Some(member) != settling {
                continue;
            }
            let up = view.is_up(member);
            put.ack_states
                .insert(member, if up { AckState::Pending } else { AckState::Unavailable });
            if up {
                // A replica that is still pending may have refused the write for its old epoch.
                send_delta(core, id, &put, member);
            } else if !put.pending_hints.values().any(|owed_to| *owed_to == member) {
                send_hint(core, id, &mut put, member);
            }
        }
        send_incoming(core, view, &put);
        // This keeps the write from being given up before the local replica is counted again.
        put.local_pending = true;
        let local_ack = put.local_ack(id);
        self.advance(core, id, put);
        // Whether the local replica counts may have changed with the set.
        core.when_synced(local_ack);
    }

    /// Resends the first write of an overwrite, with the same dot, and counts only the new answers.
    /// The same is done with the batch of a serial operation.
    ///
    /// An acknowledgement of an overwrite also reports which other values the replica held. A
    /// quorum of such answers reports every acknowledged value only if all were given under one
    /// replica set, because after a change replicas copy values that their earlier answers could
    /// not report. Values that were reported already stay reported.
    fn restart(&mut self, core: &mut Core, view: &View, id: u64, mut put: PutRequest) {
        // Answers, disk reads and fsyncs that are still in flight must match no request.
        let id = self.waiting.change_id(id, core.ids.draw());
        let (slot, key, dot) = (put.slot(), put.key.clone(), put.dot);
        // Fallbacks must be asked again, too, early enough to answer before the deadline.
        let time_left = put.deadline.saturating_sub(core.now.elapsed);
        reset_acks(core, view, &mut put, time_left);
        let (reports, local_ack) = (put.overwrites && view.is_replica(slot), put.local_ack(id));
        put.checking_uncovered = reports;
        put.applied_while_copying =
            put.overwrites && core.is_still_copying(slot, put.options.scope());
        replicate(core, view, id, &mut put, Fanout::Direct);
        self.rearm(core, id, &put);
        self.waiting.restore(id, put);
        if reports {
            // The local replica is one of the answers, so it must report what it has copied since.
            check_uncovered(core, slot, key, dot, Coordinator::Own(id));
        } else {
            core.when_synced(local_ack);
        }
    }

    /// Handles a member that declined the write because its ring differs from this node's. The
    /// write is resent after a short delay, or when this node gets a newer ring.
    pub(in crate::shard) fn on_epoch_mismatch(
        &mut self,
        core: &mut Core,
        id: u64,
        mut put: PutRequest,
        from: MemberNumber,
    ) {
        match put.ack_states.get(&from) {
            Some(AckState::Pending | AckState::Late) => {}
            // Only a replica that is still awaited is retried. A fallback is replaced by the next.
            Some(AckState::Unavailable | AckState::Acked) | None => {
                return self.on_peer_lost(core, id, put, from);
            }
        }
        // One of the two nodes will soon learn the newer ring, so no fallback is needed yet.
        put.to_retry.insert(from);
        self.rearm(core, id, &put);
        self.waiting.restore(id, put);
    }

    /// Handles a new replica that has stored the write but does not count yet. The write is resent
    /// after a short delay, because the replica will settle soon.
    pub(in crate::shard) fn on_unsettled(
        &mut self,
        core: &mut Core,
        id: u64,
        mut put: PutRequest,
        from: MemberNumber,
    ) {
        if !matches!(put.ack_states.get(&from), Some(AckState::Pending | AckState::Late)) {
            return self.on_peer_lost(core, id, put, from);
        }
        // The write is on that node's disk, which is as good as a hint.
        if put.is_in_scope(core, from) {
            put.acks.add_fallback(from, Some(from));
        }
        put.to_retry.insert(from);
        self.rearm(core, id, &put);
        self.advance(core, id, put);
    }
}
