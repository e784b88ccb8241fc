//! Coordinating writes: refuse or mint, apply, send the same delta, count.
//!
//! ```text
//! admit ── refused: Failure, no effect ──▶
//!   │ mint a dot, join the own copy (or keep hints), send the delta
//!   ▼
//! waiting ── enough have it synced: Ok ──▶     a replica is down, declines, or is late: the next
//!   │  │                                       fallback keeps a hint in its place
//!   │  └─ enough have it, but a replica names values that an overwrite did not cover: once more (`second`)
//!   └─ no answer left to wait for, or the deadline: Unknown ──▶
//! ```
//!
//! Invariant: once a dot is minted the answer is never a `Failure`; the context returned covers what the client had
//! seen and its own dot, nothing more; a fallback stands for one replica per write.
//! Strict writes leave hints too, so that unreachable replicas catch up, but hints do not count for them.
//! Not here: reasons to refuse a write (`plan`), replica sets that change meanwhile (`rows`), how acknowledgements are
//! counted (`quorum`), when the own copy is durable (`unsynced`).

mod dedup_cache;
mod fast_path;
mod overwrite_round2;
mod plan;
mod reconfiguration;
mod retries;
mod send;
mod uncovered;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use super::core::Core;
use super::hints::Hints;
use super::in_flight::continuations::{AfterFsync, Coordinator};
use super::in_flight::waiting::Waiting;
use super::in_flight::window::Window;
use super::local_replica::LiveValues;
use super::local_replica::written::is_second_write;
use super::quorum::Acks;
use super::replies::ReplyTo;
use crate::causality::{Delta, Dot, DotSet, Meta, Renewal, Value, seal_context};
use crate::key::Key;
use crate::ring::{Epoch, MemberNumber, Slot, Token, View};
use crate::rules::{Rule, holds};
use crate::storage::Disk;
use crate::wire::{
    Basis, FailureReason, Level, Outcome, Put, PutReply, Response, StoreReason, Write,
};

use dedup_cache::DedupCache;
use plan::{Plan, plan_put};
use reconfiguration::retry_replicas;
use retries::RetryLookup;
use send::{replicate, send_hint, send_hints_for_late};

pub(super) use uncovered::check_uncovered;

/// The state of one replica in a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AckState {
    /// It was sent the delta.
    Pending,
    /// It is late: a fallback was asked in its place, but its own answer still counts.
    Late,
    /// It is down, declined, or its lane broke.
    Unavailable,
    /// It has the delta on its synced disk.
    Acked,
}

/// A write that this shard coordinates.
#[derive(Debug)]
pub(super) struct PutRequest {
    /// `None` once answered: it then goes on only if a test breaks a rule.
    reply_to: Option<ReplyTo>,
    token: Token,
    key: Key,
    delta: Delta<Value>,
    dot: Dot,
    /// The client's ID for it.
    operation: u128,
    /// Whether replicas report values that it does not cover: so for the first write of an overwrite.
    overwrites: bool,
    /// Uncovered values named by the replicas that count, this node included.
    uncovered: DotSet,
    /// Own values that the write does not cover are being read: until then the own copy does not count.
    checking_uncovered: bool,
    /// The own copy was catching up when the overwrite was joined: it may since have copied values that were not
    /// covered.
    applied_while_copying: bool,
    /// The token for the client.
    context: Bytes,
    siblings: u16,
    acks: Acks,
    level: Level,
    /// The epoch of the replica set that `seats` describes.
    replica_set_epoch: Epoch,
    /// Whether the write was minted as a replica, not kept as hints.
    as_replica: bool,
    /// Members that know another replica set or ring than this node; they are asked again.
    to_retry: BTreeSet<MemberNumber>,
    /// When replicas that have not answered count as late.
    hedge_at: Duration,
    deadline: Duration,
    /// When the write arrived.
    began: Duration,
    /// The own copy, or the own hints, are not synced yet.
    local_pending: bool,
    /// The other replicas.
    ack_states: BTreeMap<MemberNumber, AckState>,
    /// Fallbacks not asked yet, in the ring's order.
    unused_fallbacks: VecDeque<MemberNumber>,
    /// Fallbacks asked, and the replica that each stands for.
    pending_hints: BTreeMap<MemberNumber, MemberNumber>,
}

/// The writes that a shard coordinates.
#[derive(Debug, Default)]
pub(super) struct Puts {
    pub(super) waiting: Waiting<PutRequest>,
    /// Those that are usual so far.
    pub(super) fast: Window<fast_path::FastPut>,
    /// Buffers of ended ones.
    buffers: Vec<Vec<u8>>,
    /// The latest ones, so that a retry is recognized.
    pub(super) dedup_cache: DedupCache,
    /// Writes whose earlier attempts are being searched for.
    pub(super) retry_lookups: Waiting<RetryLookup>,
}

impl PutRequest {
    /// The slot of its key.
    pub(super) fn slot(&self) -> Slot {
        self.token.slot()
    }

    fn has_nothing_pending(&self) -> bool {
        let asked = |seat: &AckState| matches!(seat, AckState::Pending | AckState::Late);
        !self.local_pending && self.pending_hints.is_empty() && !self.ack_states.values().any(asked)
    }
}

impl Puts {
    /// Writes something new, or repeats the write of an earlier attempt.
    pub(super) fn write<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        hints: &mut Hints,
        reply_to: ReplyTo,
        write: Write,
        earlier: Option<Delta<Value>>,
    ) {
        let put = &write.put;
        let token = Token::of(&put.key);
        // No node accepts a write of a retired actor any more, unless it has it already.
        let slot = token.slot();
        let replica = core.view.as_ref().is_some_and(|view| view.is_replica(slot));
        let taken = |delta: &Delta<Value>| {
            if replica {
                !core.is_fenced(slot, &put.key, delta, StoreReason::Write)
            } else {
                !core.has_retired_dot(delta)
            }
        };
        let earlier = earlier.filter(taken);
        match plan_put(core, hints, put, earlier) {
            Ok(plan) => self.execute(core, hints, reply_to, write, plan),
            Err(failure) => core.refuse(reply_to, token, failure),
        }
    }

    /// Writes renewals, each under a dot of its own. `put` is a blind delete that has their key, level and timeout.
    pub(super) fn renew<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        hints: &mut Hints,
        reply_to: ReplyTo,
        put: Put,
        renewals: Vec<Renewal>,
    ) {
        let token = Token::of(&put.key);
        let room = core.check_disk(put.key.as_bytes().len() as u64, true);
        match room.and_then(|()| plan_put(core, hints, &put, None)) {
            Ok(plan) => {
                let minted = renewals.into_iter().map(|renewal| (core.mint(token.slot()), renewal));
                let earlier = Some(Delta::renew(minted.collect()));
                self.execute(core, hints, reply_to, put.into(), Plan { earlier, ..plan });
            }
            Err(failure) => core.refuse(reply_to, token, failure),
        }
    }

    /// From here on there are effects: the answer is `Ok` or `Unknown`.
    fn execute<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        hints: &mut Hints,
        reply_to: ReplyTo,
        Write { put, ttl, .. }: Write,
        plan: Plan,
    ) {
        let Plan { token, needed, seen, earlier } = plan;
        let slot = token.slot();
        let ended = earlier.as_ref().is_some_and(is_second_write) && holds(Rule::SecondIsLast);
        let overwrites = put.basis == Basis::Overwrite && !ended;
        let timeout = core.config.timeout(put.timeout_ms);
        let strict = put.strict;
        let operation = put.operation;
        let delta = match (earlier, put.value) {
            (Some(delta), _) => delta,
            (None, Some(bytes)) => {
                let (stamp, writer) = (core.now.wall_ms, put.writer);
                let ttl_ms = ttl.map(|ttl| ttl.ms_from(stamp));
                let meta = Meta { operation, stamp, writer, ttl_ms, context: seen.clone() };
                Delta::put(core.mint(slot), Value { meta, bytes }, seen.clone())
            }
            (None, None) => Delta::delete(core.mint(slot), seen.clone()),
        };
        let dot = delta.dots().next().expect("a write has a dot");
        let room = (core.config.operations_max, core.config.operation_bytes_max);
        self.dedup_cache.insert(operation, &put.key, &delta, room);
        let view = core.view.clone().expect("admitted only with a ring");
        let replica = view.is_replica(slot);
        let live = if replica {
            core.apply(slot, &put.key, delta.clone())
        } else {
            for replica in view.ring.replica_set(slot) {
                hints.keep(core, *replica, slot, &put.key, delta.clone());
            }
            LiveValues { values: hints.joined(core, &put.key).values.len(), others: false }
        };
        // Only a retry of an overwrite can leave values here uncovered.
        let looking = overwrites && live.others;
        let beside = looking.then(|| put.key.clone());
        let id = core.ids.draw();
        let deadline = core.now.elapsed + timeout;
        let spare = view.ring.fallbacks(token).into_iter().filter(|other| *other != view.me);
        let patience_at = core.now.elapsed + timeout / core.config.hedge_divisor;
        let mut request = PutRequest {
            reply_to: Some(reply_to),
            token,
            operation,
            overwrites,
            uncovered: DotSet::EMPTY,
            checking_uncovered: looking,
            applied_while_copying: overwrites && core.is_still_copying(slot),
            level: put.level,
            replica_set_epoch: core.replica_set_epoch(slot),
            as_replica: replica,
            to_retry: BTreeSet::new(),
            hedge_at: patience_at,
            context: context_after(core, &view, &put.key, token, &seen, dot),
            key: put.key,
            delta,
            dot,
            siblings: u16::try_from(live.values).unwrap_or(u16::MAX),
            acks: Acks::new(needed, strict),
            deadline,
            began: core.now.elapsed,
            local_pending: true,
            ack_states: BTreeMap::new(),
            unused_fallbacks: spare.collect(),
            pending_hints: BTreeMap::new(),
        };
        core.metrics.puts += 1;
        replicate(core, &view, id, &mut request, replica);
        let bytes = (request.key.as_bytes().len() + delta_bytes(&request.delta)) as u64;
        self.waiting.insert(id, patience_at, bytes, request);
        match beside {
            Some(key) => check_uncovered(core, slot, key, dot, Coordinator::Own(id)),
            None => core.when_synced(AfterFsync::LocalAck(id)),
        }
    }

    /// The own copy, or the own hints, are durable.
    pub(super) fn on_local_durable<D: Disk>(&mut self, core: &mut Core<D>, id: u64) {
        let Some(mut put) = self.waiting.take(id) else { return };
        count_local_ack(core, &mut put);
        self.rearm(core, id, &put);
        self.advance(core, id, put);
    }

    /// The own copy never will be durable.
    pub(super) fn on_local_failed<D: Disk>(&mut self, core: &mut Core<D>, id: u64) {
        let Some(mut put) = self.waiting.take(id) else { return };
        (put.local_pending, put.checking_uncovered) = (false, false);
        self.advance(core, id, put);
    }

    /// A replica has the delta on its synced disk. One that has just settled may not count for such a level yet: the
    /// ring will end its step in a moment.
    pub(super) fn on_stored<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
        mut put: PutRequest,
        from: MemberNumber,
        uncovered: Option<DotSet>,
    ) {
        if !ack_counts(core, &put, from) {
            return self.on_unsettled(core, id, put, from);
        }
        if let Some(seat) = put.ack_states.get_mut(&from) {
            *seat = AckState::Acked;
            put.acks.add_replica(from);
            if let Some(uncovered) = uncovered.filter(|_| put.overwrites) {
                put.uncovered.union(&uncovered);
            }
        }
        self.advance(core, id, put);
    }

    /// A fallback has a hint of the write on its synced disk. One that is now a replica of the slot stands for no
    /// other: it is asked for its own copy.
    pub(super) fn on_hint_kept<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
        mut put: PutRequest,
        from: MemberNumber,
    ) {
        if let Some(replica) = put.pending_hints.remove(&from) {
            put.acks.add_fallback(from, Some(replica));
        }
        self.advance(core, id, put);
    }

    /// A member declined, or its lane broke: another node must take its place.
    pub(super) fn on_peer_lost<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
        mut put: PutRequest,
        from: MemberNumber,
    ) {
        if let Some(owed_to) = put.pending_hints.remove(&from) {
            send_hint(core, id, &mut put, owed_to);
        } else if let Some(seat) = put.ack_states.get_mut(&from) {
            let before = *seat;
            if before != AckState::Acked {
                *seat = AckState::Unavailable;
            }
            if before == AckState::Pending {
                send_hint(core, id, &mut put, from);
            }
        }
        self.advance(core, id, put);
    }

    /// The patience or the whole timeout has run out.
    pub(super) fn on_timer<D: Disk>(&mut self, core: &mut Core<D>, id: u64, mut put: PutRequest) {
        if core.now.elapsed >= put.deadline {
            return self.finish(core, id, put, Outcome::Unknown);
        }
        retry_replicas(core, id, &mut put);
        if core.now.elapsed >= put.hedge_at {
            send_hints_for_late(core, id, &mut put);
        }
        self.rearm(core, id, &put);
        self.advance(core, id, put);
    }

    /// Sets when the write is checked again.
    fn rearm<D: Disk>(&mut self, core: &Core<D>, id: u64, put: &PutRequest) {
        let now = core.now.elapsed;
        // Patience that has run out does not wake the request again.
        let patience = (now < put.hedge_at).then_some(put.hedge_at);
        let again = (!put.to_retry.is_empty()).then_some(now + core.config.replica_set_retry);
        let next = patience.into_iter().chain(again).fold(put.deadline, Duration::min);
        self.waiting.rearm(id, next);
    }

    fn advance<D: Disk>(&mut self, core: &mut Core<D>, id: u64, put: PutRequest) {
        if put.acks.is_met() && !put.uncovered.is_empty() {
            self.write_second(core, id, put);
        } else if put.acks.is_met() {
            self.finish(core, id, put, Outcome::Ok);
        } else if put.has_nothing_pending() {
            self.finish(core, id, put, Outcome::Unknown);
        } else {
            self.waiting.restore(id, put);
        }
    }

    fn finish<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
        mut put: PutRequest,
        outcome: Outcome,
    ) {
        let Some(reply_to) = put.reply_to.take() else { return self.end(core, id, put, outcome) };
        core.pacer.record_latency(core.now.elapsed.saturating_sub(put.began));
        if outcome == Outcome::Unknown {
            core.metrics.unknowns += 1;
            let PutRequest { dot, token, acks, ack_states: seats, .. } = &put;
            log::debug!(
                "{dot} in slot {}: its outcome is unknown: {acks:?} {seats:?}",
                token.slot()
            );
            if !holds(Rule::UnknownIsSaid) {
                self.waiting.remove(id);
                let needed = put.acks.needed().into();
                let reason = FailureReason::TooFewAnswers { answered: 0, needed, catching_up: 0 };
                return core.refuse(reply_to, put.token, reason);
            }
        }
        let reply = PutReply {
            outcome,
            dot: Some(put.dot),
            context: std::mem::take(&mut put.context),
            owners: put.acks.replicas(),
            fallbacks: put.acks.fallbacks(),
            needed: put.acks.needed(),
            siblings: put.siblings,
        };
        core.reply(reply_to, put.token, Response::PutReply(reply));
        self.end(core, id, put, outcome);
    }
}

/// The context for the client's next write.
fn context_after<D: Disk>(
    core: &Core<D>,
    view: &View,
    key: &Key,
    token: Token,
    seen: &DotSet,
    dot: Dot,
) -> Bytes {
    let clock = core.store.clock(token.slot());
    let context = core.local_entry(token.slot(), key).context_after_put(clock, seen, dot);
    seal_context(&view.ring.secret, key, &context).into()
}

/// Counts what is durable here. The own copy waits until this node has settled, like those of other replicas.
fn count_local_ack<D: Disk>(core: &Core<D>, put: &mut PutRequest) {
    if put.checking_uncovered {
        return;
    }
    let view = core.view.as_ref().expect("admitted only with a ring");
    let (me, slot) = (view.me, put.token.slot());
    if !put.as_replica {
        put.acks.add_fallback(me, None);
    } else if view.is_replica(slot) {
        if core.is_unsettled(slot) || put.applied_while_copying || !ack_counts(core, put, me) {
            // It counts as a hint until then.
            put.acks.add_fallback(me, Some(me));
            put.to_retry.insert(me);
            return;
        }
        put.acks.add_replica(me);
    }
    put.local_pending = false;
}

fn ack_counts<D: Disk>(core: &Core<D>, put: &PutRequest, replica: MemberNumber) -> bool {
    core.counts_for_level(put.token.slot(), replica, put.level, put.acks.needed().into())
}

fn value_bytes(put: &Put) -> usize {
    put.value.as_ref().map_or(0, Bytes::len)
}

fn delta_bytes(delta: &Delta<Value>) -> usize {
    delta.values.iter().map(|(_, value)| value.bytes.len()).sum()
}
