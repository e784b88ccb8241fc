//! The second round of an overwrite, which replaces the values that the first round missed.
//!
//! A client that sends no context wants to replace everything that was acknowledged before. The
//! first write covers only the values that its coordinator holds. If the acknowledging replicas
//! report other values (`uncovered`), the coordinator writes the same value again under a new dot.
//! The context of this second write holds the first write's context, the first write itself, and
//! the reported values. A quorum has then reported everything that was acknowledged before the
//! overwrite began, so there is no third write.
//!
//! Invariants:
//!
//! - The client is answered only when enough replicas have the second write.
//! - No second write begins after the reply or after the client's timeout, because it could replace
//!   the client's next write.
//! - A value that was deleted between the two writes is not written again, and the outcome is then
//!   unknown. A `GETDEL` that comes too late for that is told of a rival (`core::first_writes`).
//! - The context stored with a second write contains that write's own dot. A retry recognizes it by
//!   this mark, and resends it unchanged.

use std::time::Duration;

use ringdove_protocol::causality::{Delta, Dot, DotSet, Value};
use ringdove_protocol::ring::View;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::Outcome;

use super::send::replicate;
use super::uncovered::note_first_write;
use super::{PutRequest, Puts, context_after, versions};
use crate::shard::core::Core;
use crate::shard::in_flight::continuations::AfterFsync;

/// Builds the delta of the second write, with `dot` as its dot.
fn second_delta(first: &Delta<Value>, dot: Dot, uncovered: &DotSet) -> Delta<Value> {
    let mut context = first.context.clone();
    // Unless the second write covers the first, both would stay live.
    if holds(Rule::SecondCovers) {
        first.dots().for_each(|dot| context.insert(dot));
    }
    context.union(uncovered);
    // No other write has its own dot in its context, so this marks it for `is_second_write`.
    context.insert(dot);
    match first.values.first() {
        // The value is written again. If the second write only removed the reported values, two
        // concurrent overwrites would remove each other and leave nothing.
        Some((_, value)) if holds(Rule::SecondBrings) => {
            let mut value = value.clone();
            value.meta.context = context.clone();
            Delta::put(dot, value, context)
        }
        Some(_) => Delta::delete(dot, uncovered.clone()),
        // The first write was a delete, so the second is one too.
        None => Delta::delete(dot, context),
    }
}

impl Puts {
    /// Records the local values that the overwrite does not cover. The local replica counts once it
    /// is durable.
    pub(in crate::shard) fn on_local_uncovered(
        &mut self,
        core: &mut Core,
        id: u64,
        uncovered: &DotSet,
    ) {
        let Some(mut put) = self.waiting.take(id) else { return };
        put.checking_uncovered = false;
        put.uncovered.union(uncovered);
        self.waiting.restore(id, put);
        core.when_synced(AfterFsync::LocalAck(id));
    }

    /// Starts the second write. Enough replicas have the first, and some reported values that it
    /// did not cover.
    pub(super) fn write_second(&mut self, core: &mut Core, id: u64, mut put: PutRequest) {
        let slot = put.slot();
        let view = core.view.clone().expect("admitted only with a ring");
        // After its timeout the client may have made another write, which must not be replaced.
        let late = core.now.elapsed >= put.deadline && holds(Rule::TimeIsOver);
        if late || !view.is_replica(slot) || core.disk_declines(&put.key, &put.delta).is_some() {
            // The first write has taken effect, so this is no failure. It is no success either,
            // because older values remain.
            return self.finish(core, id, put, Outcome::Unknown);
        }
        let mut uncovered = std::mem::take(&mut put.uncovered);
        uncovered.union(&put.delta.context);
        note_first_write(core, &put.key, put.dot, &mut uncovered);
        // The value has been deleted meanwhile, and whoever took it must remain the only one. To delete
        // the reported values instead could lose one that was written after that.
        if put.delta.values.first().is_some_and(|(first, _)| uncovered.contains(*first)) {
            return self.finish(core, id, put, Outcome::Unknown);
        }
        // The second write needs a new dot: anti-entropy sends nothing for a dot that a replica
        // already has.
        let reserved = versions::reserve_dot(core, &put.key);
        let dot = if holds(Rule::SecondHasDot) { core.mint(slot) } else { put.dot };
        let mut delta = second_delta(&put.delta, dot, &uncovered);
        if reserved.is_some() {
            // The values that it replaces may have later stamps than the first write.
            delta.values.iter_mut().for_each(|(_, value)| value.meta.restamp(core.stamp()));
        }
        let marker = put.versions.first().and_then(|(_, it)| it.values.first());
        let writer = marker.map(|(_, it)| it.meta.writer.clone()).unwrap_or_default();
        put.versions = versions::make(core, (&put.key, &delta), &writer, reserved);
        versions::apply(core, put.token, &put.versions);
        // From now on a retry must resend the second write instead of the first.
        self.dedup_cache.insert_second((put.operation, put.dot), &delta, core.store.retired());
        core.first_writes.on_second(put.token, &delta);
        let live = core.apply(slot, &put.key, delta.clone());
        // The client's next write must replace the second write, not only the first.
        if holds(Rule::LastContext) {
            put.context = context_after(core, &put.key, put.token, &delta.context, dot);
        }
        // With `overwrites` off, replicas report nothing more, so there is no third write.
        (put.dot, put.delta, put.overwrites) = (dot, delta, false);
        put.siblings = u16::try_from(live.values).unwrap_or(u16::MAX);
        core.metrics.second_writes += 1;
        // Under a new request ID, late acknowledgements of the first write cannot count for the
        // second.
        let id =
            if holds(Rule::CountSecond) { self.waiting.change_id(id, core.ids.draw()) } else { id };
        let timeout = put.deadline.saturating_sub(put.began);
        reset_acks(core, &view, &mut put, timeout);
        let fanout = put.fanout();
        replicate(core, &view, id, &mut put, fanout);
        self.rearm(core, id, &put);
        if !holds(Rule::AwaitSecond) {
            return self.finish(core, id, put, Outcome::Ok);
        }
        self.waiting.restore(id, put);
        core.when_synced(AfterFsync::LocalAck(id));
    }

    /// Removes a write that has been answered.
    ///
    /// Only if a test breaks a rule does the write stay for a while, so that late reports of
    /// uncovered values can start a second write.
    pub(super) fn end(&mut self, core: &Core, id: u64, put: PutRequest, outcome: Outcome) {
        let rule = match outcome {
            Outcome::Ok => Rule::LateIsLeft,
            Outcome::Unknown => Rule::TimeIsOver,
        };
        let until = put.deadline + (put.deadline - put.began);
        let given_up = core.now.elapsed >= until;
        if holds(rule) || !put.overwrites || put.has_nothing_pending() || given_up {
            return self.waiting.remove(id);
        }
        self.waiting.rearm(id, until);
        self.waiting.restore(id, put);
    }
}

/// Resets a write as if no node had been asked yet. Replicas count as late after `timeout` divided
/// by `hedge_divisor`.
pub(super) fn reset_acks(core: &Core, view: &View, put: &mut PutRequest, timeout: Duration) {
    put.acks.clear();
    put.ack_states.clear();
    put.clocks.clear();
    put.pending_hints.clear();
    put.to_retry.clear();
    put.routes = None;
    (put.local_pending, put.applied_while_copying) = (true, false);
    put.replica_set_epoch = core.replica_set_epoch(put.slot());
    let fallbacks = view.ring.fallbacks(put.token).into_iter();
    put.unused_fallbacks = fallbacks.filter(|other| *other != view.me).collect();
    put.hedge_at = core.now.elapsed + timeout / core.config.hedge_divisor;
}
