//! The second write of an overwrite: it covers what the first did not.
//!
//! A client that sends no context wants to replace everything acknowledged before. The first write covers the values
//! that its coordinator holds. When replicas that count name other values (`uncovered`), the same value is written once
//! more, under a new dot. Its context holds all that the first write had seen, the first write itself, and the values
//! named. Values named after that do not matter, so there is no third write.
//!
//! Invariant: the client is answered when enough replicas have the second write. None begins after the answer or after
//! the client's timeout: it could replace the client's next write. A second write has its own dot in the context that
//! is kept with the value: by that a retry recognizes it, and sends it unchanged.

use std::time::Duration;

use super::send::replicate;
use super::{PutRequest, Puts, context_after};
use crate::causality::{Delta, Dot, DotSet, Value};
use crate::ring::View;
use crate::rules::{Rule, holds};
use crate::shard::core::Core;
use crate::shard::core::continuations::AfterFsync;
use crate::storage::Disk;
use crate::wire::Outcome;

/// The second write, under this dot.
fn second_delta(first: &Delta<Value>, dot: Dot, uncovered: &DotSet) -> Delta<Value> {
    let mut context = first.context.clone();
    if holds(Rule::SecondCovers) {
        first.dots().for_each(|dot| context.insert(dot));
    }
    context.union(uncovered);
    context.insert(dot);
    match first.values.first() {
        Some((_, value)) if holds(Rule::SecondBrings) => {
            let mut value = value.clone();
            value.meta.context = context.clone();
            Delta::put(dot, value, context)
        }
        Some(_) => Delta::delete(dot, uncovered.clone()),
        None => Delta::delete(dot, context),
    }
}

impl Puts {
    /// Own values that a retried overwrite may not cover were read: these are not covered.
    pub(in crate::shard) fn on_local_uncovered<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
        uncovered: &DotSet,
    ) {
        let Some(mut put) = self.waiting.take(id) else { return };
        put.checking_uncovered = false;
        put.uncovered.union(uncovered);
        self.waiting.restore(id, put);
        core.when_synced(AfterFsync::LocalAck(id));
    }

    /// Enough replicas have the first write, and some named values that it did not cover.
    pub(super) fn write_second<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
        mut put: PutRequest,
    ) {
        let slot = put.slot();
        let view = core.view.clone().expect("admitted only with a ring");
        let late = core.now.elapsed >= put.deadline && holds(Rule::TimeIsOver);
        if late || !view.is_replica(slot) || core.disk_declines(&put.key, &put.delta).is_some() {
            return self.finish(core, id, put, Outcome::Unknown);
        }
        let uncovered = std::mem::take(&mut put.uncovered);
        let dot = if holds(Rule::SecondHasDot) { core.mint(slot) } else { put.dot };
        let delta = second_delta(&put.delta, dot, &uncovered);
        self.dedup_cache.insert_second((put.operation, put.dot), &delta, core.store.retired());
        let live = core.apply(slot, &put.key, delta.clone());
        if holds(Rule::LastContext) {
            put.context = context_after(core, &view, &put.key, put.token, &delta.context, dot);
        }
        (put.dot, put.delta, put.overwrites) = (dot, delta, false);
        put.siblings = u16::try_from(live.values).unwrap_or(u16::MAX);
        core.metrics.second_writes += 1;
        // Late answers to the first write match no request any more.
        let id =
            if holds(Rule::CountSecond) { self.waiting.change_id(id, core.ids.draw()) } else { id };
        let timeout = put.deadline.saturating_sub(put.began);
        reset_acks(core, &view, &mut put, timeout);
        replicate(core, &view, id, &mut put, true);
        self.rearm(core, id, &put);
        if !holds(Rule::AwaitSecond) {
            return self.finish(core, id, put, Outcome::Ok);
        }
        self.waiting.restore(id, put);
        core.when_synced(AfterFsync::LocalAck(id));
    }

    /// Ends a request. (When a test breaks a rule it goes on for a while: replicas that answer late may name values.)
    pub(super) fn end<D: Disk>(
        &mut self,
        core: &Core<D>,
        id: u64,
        put: PutRequest,
        outcome: Outcome,
    ) {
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

/// Resets a request as if no node had been asked yet. Replicas count as late after the usual share of `timeout`.
pub(super) fn reset_acks<D: Disk>(
    core: &Core<D>,
    view: &View,
    put: &mut PutRequest,
    timeout: Duration,
) {
    put.acks.clear();
    put.ack_states.clear();
    put.pending_hints.clear();
    put.to_retry.clear();
    (put.local_pending, put.applied_while_copying) = (true, false);
    put.replica_set_epoch = core.replica_set_epoch(put.slot());
    let fallbacks = view.ring.fallbacks(put.token).into_iter();
    put.unused_fallbacks = fallbacks.filter(|other| *other != view.me).collect();
    put.hedge_at = core.now.elapsed + timeout / core.config.hedge_divisor;
}
