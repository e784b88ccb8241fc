//! The coordinator of a write. It mints a dot, applies the delta locally, sends the same delta to
//! the other replicas, and counts their acknowledgements.
//!
//! ```text
//! checks ── refused ──▶ Failure: the write has no effect
//!   │ mint a dot, apply locally (or keep hints), send the delta
//!   ▼
//! waiting ─┬─ enough nodes have it durably ──▶ Ok
//!          ├─ a replica is down, declines or is late ──▶ a fallback is asked to keep a hint
//!          ├─ an overwrite missed values of other replicas ──▶ a second write
//!          ├─ the write is available, and no more nodes answer in time ──▶ Ok, but short
//!          └─ no answer is outstanding, or the deadline has come ──▶ Unknown
//! ```
//!
//! Invariants:
//!
//! - Once a dot is minted, the reply is never a `Failure`, because the write may spread.
//! - The context in the reply covers the write and what it had seen, and no other live value.
//! - For each write, a fallback stands in for at most one replica.
//! - A write leaves hints, so that unreachable replicas catch up, also if they do not count for it.
//!
//! Not here: the reasons to refuse a write (`plan`), its answers and timers (`progress`), replica set
//! changes (`reconfiguration`), the second write (`overwrite_round2`), short writes (`short`),
//! relays in other zones (`routes`), and waiting for the fsync (`local_replica::durability`).

mod announce;
mod batch;
mod context;
mod counting;
mod dedup_cache;
mod fast_path;
mod overwrite_round2;
mod plan;
mod progress;
mod reconfiguration;
pub(super) mod relay;
pub(super) mod replica_write;
mod resend;
mod retries;
mod retry_lookup;
mod routes;
mod send;
mod short;
mod uncovered;
mod versions;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use ringdove_protocol::causality::{Delta, Dot, DotSet, Meta, Renewal, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Epoch, MemberNumber, Slot, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{
    Basis, FailureReason, Level, Options, Put, RivalCheck, StoreReason, Write, WriteBatch,
};

use super::core::Core;
use super::core::notifications::PlainWrite;
use super::hints::Hints;
use super::in_flight::continuations::Coordinator;
use super::in_flight::waiting::Waiting;
use super::in_flight::window::Window;
use super::local_replica::LiveValues;
use super::local_replica::written::is_second_write;
use super::quorum::{Acks, HintRole};
use super::replies::ReplyTo;

use context::context_after;
use dedup_cache::DedupCache;
pub(super) use plan::unmet_with_read;
use plan::{Plan, delete_finds_no_value, plan_put};
pub(super) use retries::{needs_lookup, take_retry};
use retry_lookup::RetryLookup;
use routes::Routes;
use send::{Fanout, replicate};

pub(super) use announce::announce_delete;
pub(super) use batch::BatchPlan;
pub(super) use fast_path::{FastBatch, FastDelete, is_simple_delete};
pub(super) use uncovered::check_uncovered;

/// The state of one replica in a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AckState {
    /// The replica was sent the delta, and has not answered yet.
    Pending,
    /// The replica is late. A fallback was asked in its place, but its own answer still counts.
    Late,
    /// The replica is down, has declined, or its connection broke.
    Unavailable,
    /// The replica has the delta durably.
    Acked,
}

/// An earlier attempt at a write, which a retry sends again.
#[derive(Debug)]
struct Resent {
    delta: Delta<Value>,
    /// Whether a majority is known to lack it, so that it may still replace what it has missed.
    was_never_seen: bool,
}

/// A write that this shard coordinates on the slow path.
#[derive(Debug)]
pub(super) struct PutRequest {
    /// `None` once the client has been answered. The write outlives that only if a test breaks a
    /// rule.
    reply_to: Option<ReplyTo>,
    token: Token,
    key: Key,
    delta: Delta<Value>,
    dot: Dot,
    /// The operation ID, which the client repeats in every attempt at this write.
    operation: u128,
    /// Whether replicas report the values that this write does not cover. True for the first write
    /// of an overwrite.
    overwrites: bool,
    /// Whether an earlier attempt may have taken effect. Uncovered values may then be newer than it.
    is_repeated: bool,
    /// Whether a replica does not count that reports rivals (`shard::rivals`).
    minds_rivals: bool,
    /// The uncovered values that the counted replicas have reported, including this one.
    uncovered: DotSet,
    /// Whether local siblings are being read to find uncovered values. Until that ends, the local
    /// replica does not count.
    checking_uncovered: bool,
    /// Whether the local replica was still copying the slot when it applied the overwrite. It may
    /// since have received values that it did not report, so it does not count as a replica.
    applied_while_copying: bool,
    /// The sealed causal context that the reply will carry.
    context: Bytes,
    /// How many live values the key has on this node after the write.
    siblings: u16,
    acks: Acks,
    level: Level,
    options: Options,
    /// Whether the write is short however many nodes acknowledge it.
    fell_short: bool,
    /// The epoch of the replica set that `ack_states` describes.
    replica_set_epoch: Epoch,
    /// Whether this node coordinates as a replica. If not, it keeps the write as hints.
    as_replica: bool,
    /// The replicas to ask again, because they had another epoch or did not count yet.
    to_retry: BTreeSet<MemberNumber>,
    /// When replicas that have not answered count as late.
    hedge_at: Duration,
    deadline: Duration,
    /// When the write arrived.
    began: Duration,
    /// Whether this node's own acknowledgement, as a replica or for its hints, is outstanding.
    local_pending: bool,
    /// The state of each of the other replicas.
    ack_states: BTreeMap<MemberNumber, AckState>,
    /// The fallbacks that have not been asked yet, in the order that all coordinators use.
    unused_fallbacks: VecDeque<MemberNumber>,
    /// The fallbacks that were asked and have not answered, each with the replica that it stands in
    /// for.
    pending_hints: BTreeMap<MemberNumber, MemberNumber>,
    /// The replicas that get the write through a relay, if any do.
    routes: Option<Box<Routes>>,
    /// The deltas of commands, which are sent instead of `delta`.
    batch: Option<Box<WriteBatch>>,
    /// The versions of `delta`, in a bucket with history.
    versions: versions::Versions,
    /// Whether a replica has answered an overwrite by reporting subkeys of the key.
    met_subkeys: bool,
    /// The clocks with which replicas have acknowledged the batch of a serial operation.
    clocks: Vec<(MemberNumber, DotSet)>,
}

/// The writes that a shard coordinates.
#[derive(Debug, Default)]
pub(super) struct Puts {
    /// The writes in flight on the slow path.
    pub(super) waiting: Waiting<PutRequest>,
    /// The writes in flight on the fast path.
    pub(super) fast: Window<fast_path::FastPut>,
    /// Buffers of finished fast-path writes, for reuse.
    buffers: Vec<Vec<u8>>,
    /// The latest writes, by which a retry is recognized.
    pub(super) dedup_cache: DedupCache,
    /// Retried writes whose earlier attempts are being looked up.
    pub(super) retry_lookups: Waiting<RetryLookup>,
}

impl PutRequest {
    /// The slot of the write's key.
    pub(super) fn slot(&self) -> Slot {
        self.token.slot()
    }

    /// How a replica sends a plain write. A relay passes on only single deltas.
    fn fanout(&self) -> Fanout {
        if self.versions.is_empty() { Fanout::Relayed } else { Fanout::Direct }
    }
}

impl Puts {
    /// Adds the routed writes of this node's clients on the slow path to the client routes.
    pub(super) fn record_routes(&self, core: &mut Core) {
        for id in self.waiting.ids(|put| put.options.routed) {
            if let Some(PutRequest { reply_to: Some(ReplyTo::Client(origin)), token, .. }) =
                self.waiting.get(id)
            {
                core.client_routes.begin(*origin, *token, core.me());
            }
        }
    }

    /// Makes a new write, or resends an earlier attempt.
    fn write(
        &mut self,
        core: &mut Core,
        hints: &mut Hints,
        reply_to: ReplyTo,
        mut write: Write,
        resent: Option<Resent>,
    ) {
        core.metrics.attempts_found += u64::from(resent.is_some());
        let is_repeated =
            resent.as_ref().is_some_and(|it| !it.was_never_seen) && holds(Rule::RetryOnce);
        let finds_no_value = delete_finds_no_value(core, hints, &write.put);
        let token = Token::of(&write.put.key);
        let slot = token.slot();
        let replica = core.view.as_ref().is_some_and(|view| view.is_replica(slot));
        if finds_no_value && !replica {
            return core.refuse(reply_to, token, FailureReason::NoValueToDelete);
        }
        // Below its level such a delete would report success, and leave the value on the replicas that
        // it has not reached.
        write.options.available &= !finds_no_value;
        write.put.strict |= finds_no_value;
        let put = &write.put;
        let taken = |delta: &Delta<Value>| {
            if replica {
                !core.is_fenced(slot, &put.key, delta, StoreReason::Write)
            } else {
                !core.has_retired_dot(delta)
            }
        };
        // The earlier attempt may carry an actor that has been fenced since. No node accepts such a
        // delta unless it has it already, so the retry gets a new dot instead.
        let earlier = resent.map(|it| it.delta).filter(taken);
        let is_repeated = is_repeated && earlier.is_some();
        match plan_put(core, hints, &write, earlier) {
            Ok(plan) => self.execute(core, hints, reply_to, write, Plan { is_repeated, ..plan }),
            // These failures advise --available, which such a delete ignores.
            Err(
                FailureReason::TooFewReplicasForWrite { .. }
                | FailureReason::TooFewReplicasInZone { .. },
            ) if finds_no_value => core.refuse(reply_to, token, FailureReason::NoValueToDelete),
            Err(failure) => core.refuse(reply_to, token, failure),
        }
    }

    /// Writes renewals of a TTL, each under a dot of its own. `write` is a blind delete that
    /// only supplies the key, the level, the options and the timeout. `fell_short` says whether the
    /// renewal's read was short.
    pub(super) fn renew(
        &mut self,
        core: &mut Core,
        hints: &mut Hints,
        reply_to: ReplyTo,
        write: Write,
        renewals: Vec<Renewal>,
        fell_short: bool,
    ) {
        let put = &write.put;
        let token = Token::of(&put.key);
        // `plan_put` takes this for a delete, which may use the disk's reserve. A renewal frees
        // nothing, so it is checked like a value.
        let room = core.check_disk(put.key.as_bytes().len() as u64, true);
        match room.and_then(|()| plan_put(core, hints, &write, None)) {
            Ok(plan) => {
                let has_ttl = renewals.iter().any(|it| it.deadline.is_some());
                core.note_plain_write(
                    reply_to,
                    put.key.as_bytes(),
                    PlainWrite::Renewal { has_ttl },
                );
                // Dots are minted only after all checks have passed. An unused dot would leave a
                // gap in every clock.
                let minted = renewals.into_iter().map(|renewal| (core.mint(token.slot()), renewal));
                let earlier = Some(Delta::renew(minted.collect()));
                self.execute(core, hints, reply_to, write, Plan { earlier, fell_short, ..plan });
            }
            Err(failure) => core.refuse(reply_to, token, failure),
        }
    }

    /// Writes the delete of a renewal whose deadline has passed. `fell_short` says whether the
    /// renewal's read was short.
    pub(super) fn expire(
        &mut self,
        core: &mut Core,
        hints: &mut Hints,
        reply_to: ReplyTo,
        delete: Write,
        fell_short: bool,
    ) {
        match plan_put(core, hints, &delete, None) {
            Ok(plan) => self.execute(core, hints, reply_to, delete, Plan { fell_short, ..plan }),
            Err(failure) => core.refuse(reply_to, Token::of(&delete.put.key), failure),
        }
    }

    /// Applies and sends a write that has passed all checks. From here on it has effects, so the
    /// outcome is `Ok` or `Unknown`.
    fn execute(
        &mut self,
        core: &mut Core,
        hints: &mut Hints,
        reply_to: ReplyTo,
        Write { put, ttl, options, age_ms }: Write,
        plan: Plan,
    ) {
        let Plan { token, needed, seen, earlier, is_repeated, fell_short, batch, leaves_hints } =
            plan;
        let leaves_hints = leaves_hints && !is_expiry(reply_to);
        let slot = token.slot();
        // A retry that found the second write of an overwrite resends it as it is. Its siblings may
        // be newer by now, so they must not be reported and replaced.
        let ended = earlier.as_ref().is_some_and(is_second_write) && holds(Rule::SecondIsLast);
        let overwrites = put.basis == Basis::Overwrite && !ended;
        let timeout = core.config.timeout(put.timeout_ms);
        let hint_role = HintRole::of((put.level, put.strict), options);
        let operation = put.operation;
        let reserved = earlier.is_none().then(|| versions::reserve_dot(core, &put.key)).flatten();
        // A retry that finds its first attempt is no new write, and commands note their own events.
        if earlier.is_none() && batch.is_none() {
            let write = PlainWrite::of(put.value.is_some(), ttl);
            core.note_plain_write(reply_to, put.key.as_bytes(), write);
        }
        let mut writer = put.writer;
        let delta = match (earlier, put.value) {
            (Some(delta), _) => delta,
            (None, Some(bytes)) => {
                let (stamp, ttl_ms) = core.stamp_with(ttl);
                let writer = std::mem::take(&mut writer);
                // The context is stored with the value, so that read repair and retries can rebuild
                // this exact delta.
                let (dot, mut context) = (core.mint(slot), seen.clone());
                // Unreachable nodes may have an earlier attempt. Its own dot tells a merge so.
                if age_ms.is_some() && put.key.is_document() {
                    context.insert(dot);
                }
                let meta = Meta { operation, stamp, writer, ttl_ms, context: context.clone() };
                Delta::put(dot, Value { meta, bytes }, context)
            }
            // A delete gets a dot too. That dot in the clock is what replaces a tombstone.
            (None, None) => Delta::delete(core.mint(slot), seen.clone()),
        };
        let dot = delta.dots().next().expect("a write has a dot");
        if overwrites && delta.deleted.is_some() {
            announce_delete(core, operation, token, dot);
        }
        self.dedup_cache.insert(operation, &put.key, &delta, &core.config);
        let view = core.view.clone().expect("admitted only with a ring");
        let replica = view.is_replica(slot);
        let versions = match batch {
            Some(_) => Vec::new(),
            None => versions::make(core, (&put.key, &delta), &writer, reserved),
        };
        let live = if batch.is_some() {
            LiveValues { values: 0, others: false }
        } else if replica {
            versions::apply(core, token, &versions);
            core.apply(slot, &put.key, delta.clone())
        } else {
            // This node is a fallback, so it must not apply the write. No replica is sent the write
            // directly, so each of them needs a hint.
            for replica in view.ring.replica_set(slot) {
                for (key, version) in &versions {
                    hints.keep(core, *replica, slot, key, version.clone());
                }
                hints.keep(core, *replica, slot, &put.key, delta.clone());
            }
            LiveValues { values: hints.joined(core, &put.key).values.len(), others: false }
        };
        // A collection that a deleted value has hidden counts as what is left of the key.
        let uncovers = delta.deleted.is_some()
            && batch.is_none()
            && core.store.collection(token, &put.key).is_some_and(|it| it.is_live());
        // A new overwrite covers all local values. Only a retry, which has the context of its first
        // attempt, can leave some uncovered.
        let checking_uncovered = overwrites && live.others;
        let key_to_check = checking_uncovered.then(|| put.key.clone());
        let id = core.ids.draw();
        let deadline = core.now.elapsed + timeout;
        let fallbacks = view.ring.fallbacks(token).into_iter().filter(|other| *other != view.me);
        let hedge_at = core.now.elapsed + timeout / core.config.hedge_divisor;
        let mut request = PutRequest {
            reply_to: Some(reply_to),
            token,
            operation,
            overwrites,
            is_repeated,
            minds_rivals: batch.as_ref().is_some_and(|it| it.rival_check != RivalCheck::None),
            uncovered: DotSet::EMPTY,
            checking_uncovered,
            applied_while_copying: overwrites && core.is_still_copying(slot, options.scope()),
            level: put.level,
            options,
            fell_short,
            replica_set_epoch: core.replica_set_epoch(slot),
            as_replica: replica,
            to_retry: BTreeSet::new(),
            hedge_at,
            context: match batch {
                Some(_) if !is_repeated => Bytes::new(),
                Some(_) | None => context_after(core, &put.key, token, &seen, dot),
            },
            key: put.key,
            delta,
            dot,
            siblings: u16::try_from(live.values.max(uncovers.into())).unwrap_or(u16::MAX),
            acks: Acks::new(needed, hint_role),
            deadline,
            began: core.now.elapsed,
            local_pending: true,
            ack_states: BTreeMap::new(),
            unused_fallbacks: fallbacks.filter(|_| leaves_hints).collect(),
            pending_hints: BTreeMap::new(),
            routes: None,
            batch,
            versions,
            met_subkeys: false,
            clocks: Vec::new(),
        };
        core.metrics.puts += 1;
        // The delta leaves before the local fsync, so that all replicas write in parallel.
        let fanout = match request.batch {
            Some(_) => Fanout::Direct,
            None if replica => request.fanout(),
            None => Fanout::Hints,
        };
        replicate(core, &view, id, &mut request, fanout);
        let bytes = (request.key.as_bytes().len() + delta_bytes(&request.delta)) as u64;
        let bytes = request.batch.as_ref().map_or(bytes, |batch| batch.bytes());
        let local_ack = request.local_ack(id);
        self.waiting.insert(
            id,
            routes::first_timer(request.routes.as_deref(), hedge_at),
            bytes,
            request,
        );
        // The local replica counts like any other: only when the write is durable, and after it has
        // reported any uncovered values.
        match key_to_check {
            Some(key) => check_uncovered(core, slot, key, dot, Coordinator::Own(id)),
            None => core.when_synced(local_ack),
        }
    }
}

/// Whether a write is the delete of an expired value. It needs no hints, because a replica that misses
/// it has the value's deadline too.
fn is_expiry(reply_to: ReplyTo) -> bool {
    matches!(reply_to, ReplyTo::Shard(_))
}

fn value_bytes(put: &Put) -> usize {
    put.value.as_ref().map_or(0, Bytes::len)
}

fn delta_bytes(delta: &Delta<Value>) -> usize {
    delta.values.iter().map(|(_, value)| value.bytes.len()).sum()
}
