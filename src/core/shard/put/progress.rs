//! A write in flight on the slow path: counts its acknowledgements, reacts to lost and late replicas,
//! and answers its client.
//!
//! Not here: making and sending the write (`put`, `send`), and which nodes count (`counting`).

use std::time::Duration;

use ringdove_protocol::causality::DotSet;
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{Outcome, PutReply, Response, literal};

use super::counting::{ack_counts, count_local_ack};
use super::dedup_cache::DedupCache;
use super::reconfiguration::retry_replicas;
use super::resend::resend_to_late;
use super::send::{send_hint, send_hints_for_late};
use super::{AckState, PutRequest, Puts, routes};
use crate::shard::core::Core;
use crate::shard::in_flight::continuations::Ready;
use crate::shard::replies::ReplyTo;

impl Puts {
    /// Counts this node for a write that is now durable here, in the local replica or as hints.
    pub(in crate::shard) fn on_local_durable(&mut self, core: &mut Core, id: u64) {
        let Some(mut put) = self.waiting.take(id) else { return };
        count_local_ack(core, &mut put);
        // If the local replica does not count yet, it must be checked again soon.
        self.rearm(core, id, &put);
        self.advance(core, id, put);
    }

    /// Continues a write for which this node cannot count, because its fsync has failed or a
    /// sibling of an overwrite is unreadable.
    pub(in crate::shard) fn on_local_failed(&mut self, core: &mut Core, id: u64) {
        let Some(mut put) = self.waiting.take(id) else { return };
        // The other replicas may still meet the level, so the write goes on.
        (put.local_pending, put.checking_uncovered) = (false, false);
        self.advance(core, id, put);
    }

    /// Ends the writes on the slow path as unknown, and forgets earlier ones, so that none of their dots
    /// is sent again.
    pub(in crate::shard) fn abandon_all(&mut self, core: &mut Core) {
        self.dedup_cache = DedupCache::default();
        for id in self.waiting.ids(|_| true) {
            if let Some(put) = self.waiting.take(id) {
                self.finish(core, id, put, Outcome::Unknown);
            }
        }
    }

    /// Handles a replica's acknowledgement. `uncovered` holds the values that it reports for an
    /// overwrite, its clock for a serial operation, or the rivals of another write.
    pub(in crate::shard) fn on_stored(
        &mut self,
        core: &mut Core,
        id: u64,
        mut put: PutRequest,
        from: MemberNumber,
        uncovered: Option<DotSet>,
    ) {
        // A replica that has just settled counts for a quorum, but for a higher level only when the
        // ring has ended its step. That takes a moment, so it is asked again.
        if !ack_counts(core, &put, from) {
            return self.on_unsettled(core, id, put, from);
        }
        if let Some(routes) = put.routes.as_ref().filter(|_| !holds(Rule::RelayCountsOnce)) {
            routes.recipients_of(from).into_iter().for_each(|it| put.acks.add_replica(it));
        }
        // A member that is not in `ack_states` is no replica any more, and does not count.
        if let Some(state) = put.ack_states.get_mut(&from) {
            *state = AckState::Acked;
            let has_met_rival = put.minds_rivals && uncovered.is_some();
            if put.is_in_scope(core, from) && !has_met_rival {
                put.acks.add_replica(from);
            }
            match uncovered {
                Some(uncovered) if put.overwrites => {
                    put.met_subkeys |= uncovered.is_empty();
                    put.uncovered.union(&uncovered);
                }
                Some(clock) if put.is_serial() => put.clocks.push((from, clock)),
                Some(_) | None => {}
            }
        }
        self.advance(core, id, put);
    }

    /// Handles a fallback's confirmation that it has stored a hint of the write durably.
    pub(in crate::shard) fn on_hint_kept(
        &mut self,
        core: &mut Core,
        id: u64,
        mut put: PutRequest,
        from: MemberNumber,
    ) {
        // A fallback that has become a replica meanwhile is no longer in `pending_hints`. It was
        // sent the write, and counts by that answer.
        if let Some(replica) = put.pending_hints.remove(&from)
            && put.is_in_scope(core, from)
            && put.is_in_scope(core, replica)
        {
            put.acks.add_fallback(from, Some(replica));
        }
        self.advance(core, id, put);
    }

    /// Handles a member that declined the write, or whose connection broke, by asking a fallback in
    /// its place.
    pub(in crate::shard) fn on_peer_lost(
        &mut self,
        core: &mut Core,
        id: u64,
        mut put: PutRequest,
        from: MemberNumber,
    ) {
        if let Some(owed_to) = put.pending_hints.remove(&from) {
            send_hint(core, id, &mut put, owed_to);
        } else if let Some(state) = put.ack_states.get_mut(&from) {
            let before = *state;
            // An acknowledgement stays valid: the write is on that disk whether or not the replica
            // can be reached.
            if before != AckState::Acked {
                *state = AckState::Unavailable;
            }
            // For a late replica, a fallback has been asked already.
            if before == AckState::Pending {
                send_hint(core, id, &mut put, from);
            }
        }
        self.advance(core, id, put);
    }

    /// Handles a write's timer, which fires for the deadline, for late replicas and for retries.
    pub(in crate::shard) fn on_timer(&mut self, core: &mut Core, id: u64, mut put: PutRequest) {
        if core.now.elapsed >= put.deadline {
            // Some replicas may have the write and spread it, so it has not failed. An overwrite
            // has not succeeded either while values remain that it was told of.
            let is_done = put.goes_on_short(core) && put.uncovered.is_empty() && !put.met_subkeys;
            return self.finish(
                core,
                id,
                put,
                if is_done { Outcome::Ok } else { Outcome::Unknown },
            );
        }
        resend_to_late(core, id, &mut put);
        retry_replicas(core, id, &mut put);
        if core.now.elapsed >= put.hedge_at {
            send_hints_for_late(core, id, &mut put);
        }
        self.rearm(core, id, &put);
        self.advance(core, id, put);
    }

    /// Sets a write's timer to the next time at which there is something to do.
    pub(super) fn rearm(&mut self, core: &Core, id: u64, put: &PutRequest) {
        let now = core.now.elapsed;
        // A hedge time in the past would make the timer fire for ever.
        let hedge = (now < put.hedge_at).then_some(put.hedge_at);
        let again = (!put.to_retry.is_empty()).then_some(now + core.config.replica_set_retry);
        let next = hedge.into_iter().chain(again).fold(put.deadline, Duration::min);
        self.waiting.rearm(id, routes::first_timer(put.routes.as_deref(), next));
    }

    /// Takes the next step of a write: starts its second write, answers the client, or lets it
    /// wait.
    pub(super) fn advance(&mut self, core: &mut Core, id: u64, mut put: PutRequest) {
        let is_short = !put.acks.is_met() && put.goes_on_short(core);
        put.fell_short |= is_short;
        let has_enough = put.acks.is_met() || is_short;
        // Other zones cannot help a local write, unless any disk will do.
        let waits_for_zone = put.options.local && !put.options.available;
        // The second write waits for the full quorum, so that it covers everything that the quorum
        // reports.
        if has_enough && put.is_repeated && (put.met_subkeys || !put.uncovered.is_empty()) {
            self.finish(core, id, put, Outcome::Unknown);
        } else if has_enough && put.met_subkeys {
            self.hand_over(core, id, put);
        } else if has_enough && !put.uncovered.is_empty() {
            self.write_second(core, id, put);
        } else if has_enough {
            self.finish(core, id, put, Outcome::Ok);
        } else if put.has_nothing_pending() || waits_for_zone && !put.awaits_counted_node(core) {
            // The level cannot be met any more, so the client need not wait for the deadline.
            self.finish(core, id, put, Outcome::Unknown);
        } else {
            self.waiting.restore(id, put);
        }
    }

    /// Answers the client, and ends the write.
    pub(super) fn finish(
        &mut self,
        core: &mut Core,
        id: u64,
        mut put: PutRequest,
        outcome: Outcome,
    ) {
        let Some(reply_to) = put.reply_to.take() else { return self.end(core, id, put, outcome) };
        core.pacer.record_latency(core.now.elapsed.saturating_sub(put.began));
        if outcome == Outcome::Unknown {
            core.metrics.unknowns += 1;
            let PutRequest { dot, token, acks, ack_states, .. } = &put;
            log::debug!(
                "{dot} in slot {}: its outcome is unknown: {acks:?} {ack_states:?}",
                token.slot()
            );
            if !holds(Rule::UnknownIsSaid) {
                self.waiting.remove(id);
                let needed = put.acks.needed().into();
                let reason = literal::TooFewAnswers { answered: 0, needed, catching_up: 0 }.build();
                return core.refuse(reply_to, put.token, reason);
            }
        }
        if let (ReplyTo::Group(group), Outcome::Ok, true) = (reply_to, outcome, put.is_serial()) {
            core.ready.push_back(Ready::Voted(group, std::mem::take(&mut put.clocks)));
            return self.end(core, id, put, outcome);
        }
        let (owners, fallbacks) = put.reported_acks(outcome);
        let reply = PutReply {
            outcome,
            // A barrier has no dot.
            dot: Some(put.dot).filter(|dot| dot.counter > 0),
            context: std::mem::take(&mut put.context),
            owners,
            fallbacks,
            needed: put.acks.needed(),
            siblings: put.siblings,
        };
        core.reply(reply_to, put.token, Response::PutReply(reply));
        // Nothing waits for the remaining replicas. If one misses the write, read repair or
        // anti-entropy brings it.
        self.end(core, id, put, outcome);
    }
}
