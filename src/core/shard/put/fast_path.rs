//! The fast path of a write, which builds no message, no delta and no copy of the entry. The
//! batch of a typed request, which is applied here already, is sent and counted in the same way.
//!
//! Invariant: a write does exactly what it would do as a [`PutRequest`]. It becomes one as soon as
//! a replica answers anything but "stored", a replica is late, or a new view arrives. Not here: the
//! rules of writing, which are all on the slow path (`put`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;

use super::routes::{Routes, first_timer};
use super::{AckState, PutRequest, Puts};
use crate::causality::{
    Dot, DotSet, ValueRef, VersionVectorRef, open_borrowed, put_sealed_context,
};
use crate::fields::{Reader, WriteFields};
use crate::ring::{Epoch, MemberNumber, Token};
use crate::rules::{Rule, holds};
use crate::shard::core::Core;
use crate::shard::core::replica_table::OtherReplicas;
use crate::shard::in_flight::continuations::AfterFsync;
use crate::shard::local_replica::written::{decode_batch, decode_store};
use crate::shard::quorum::Acks;
use crate::shard::replies::ReplyTo;
use crate::shard::send_buffer::To;
use crate::shard::zones;
use crate::storage::{Disk, FoundKey};
use crate::wire::{
    self, FLAG_OVERWRITES, Header, Kind, Level, Options, Outcome, Put, PutRef, PutReply, RelayRef,
    Response, StoreRef, Write, WriteBatch,
};

/// The largest key and value, together, on the fast path. The fast path copies them, whereas the
/// slow path shares one buffer, which is cheaper for large values.
const FAST_PUT_BYTES_MAX: usize = 16 << 10;
/// How many buffers of finished writes are kept for reuse.
const POOLED_BUFFERS_MAX: usize = 1024;
/// The largest buffer that is kept for reuse.
const POOLED_BUFFER_BYTES_MAX: usize = 1024;

/// A write in flight on the fast path.
#[derive(Debug)]
pub(in crate::shard) struct FastPut {
    reply_to: ReplyTo,
    token: Token,
    dot: Dot,
    operation: u128,
    level: Level,
    strict: bool,
    options: Options,
    overwrites: bool,
    is_delete: bool,
    began: Duration,
    timeout: Duration,
    others: OtherReplicas,
    /// How many replicas must acknowledge the write.
    needed: u8,
    /// How many replicas that count have acknowledged it, including this one.
    ack_count: u8,
    /// One bit for each of `others` that has acknowledged it.
    acked_mask: u8,
    /// Whether the write is durable on this node.
    local_durable: bool,
    /// The frame that was sent to the replicas, followed by the sealed context for the client.
    bytes: Vec<u8>,
    /// The length of the frame.
    frame_len: u32,
    /// The replicas that get the write through a relay, if any do.
    routes: Option<Box<Routes>>,
}

/// A write that qualifies for the fast path.
struct Plan {
    others: OtherReplicas,
    options: Options,
    needed: usize,
    found: FoundKey,
    dot: Dot,
    /// Whether the write also replaces the values that only other replicas have.
    overwrites: bool,
}

/// The terms of a batch that qualifies for the fast path.
#[derive(Debug, Clone, Copy)]
pub(in crate::shard) struct FastBatch {
    token: Token,
    level: Level,
    strict: bool,
    options: Options,
    timeout_ms: u32,
    needed: usize,
    others: OtherReplicas,
}

impl FastBatch {
    /// The terms for the level quorum, if enough replicas are up and no hint is needed.
    #[inline]
    pub(in crate::shard) fn at_quorum<D: Disk>(
        core: &Core<D>,
        token: Token,
        strict: bool,
        timeout_ms: u32,
    ) -> Option<Self> {
        let others = *core.replicas.others(token.slot())?;
        let (level, options) = (Level::Quorum, Options::NONE);
        let needed = level.needed(others.copies());
        FastBatch { token, level, strict, options, timeout_ms, needed, others }.checked()
    }

    fn checked(self) -> Option<Self> {
        let fits = self.others.needs_no_hints()
            && self.others.count_for(self.level)
            && self.needed <= self.others.in_scope(self.options).up().len() + 1;
        fits.then_some(self)
    }

    /// The epoch of the replica set.
    pub(in crate::shard) fn epoch(&self) -> Epoch {
        self.others.replica_set_epoch
    }
}

/// Checks whether a write qualifies for the fast path, and changes nothing but the key cache. The
/// write's encoded context is appended to `seen`.
fn plan<D: Disk>(
    core: &mut Core<D>,
    token: Token,
    options: Options,
    put: &PutRef<'_>,
    seen: &mut Vec<u8>,
) -> Option<Plan> {
    let (slot, bytes) = (token.slot(), put.size());
    let others = core.replicas.others(slot).copied();
    // The fast path counts replicas only, and cannot send hints.
    let others = others.filter(|others| others.needs_no_hints() && others.count_for(put.level))?;
    let counted = others.in_scope(options);
    let needed = put.level.needed(counted.copies());
    let room = !core.is_key_memory_full() && core.check_disk(bytes as u64, true).is_ok();
    // Refusals are left to the slow path, which explains them.
    let counts_by_zone = || core.view.as_ref().is_some_and(|view| view.ring.counts_by_zone());
    let is_allowed = (!(options.local && put.strict) || counts_by_zone())
        && (1..=counted.up().len() + 1).contains(&needed);
    if !is_allowed || bytes > FAST_PUT_BYTES_MAX || !room {
        return None;
    }
    // `find` gives up on siblings and on residual contexts, which need a real join.
    let found = core.store.find(slot, token, put.key)?;
    if put.value.is_none() && (found.renewed || !holds(Rule::DeleteLog)) {
        return None;
    }
    let (dot, clock) = (core.next_dot(slot), core.store.clock(slot));
    let fits = match put.context {
        // An overwrite has seen the whole clock, and so replaces the local value.
        None => clock.put_without_gaps(seen),
        Some(context) => {
            let context = open_borrowed(core.secret(), put.key, context)?;
            seen.extend_from_slice(context.as_bytes());
            // The write must leave neither a residual context nor a sibling.
            context.is_below(clock) && found.value.is_none_or(|(old, _)| context.names(old))
        }
    };
    // The new dot must extend the clock without a gap.
    let follows = clock.base(dot.actor) + 1 == dot.counter;
    let overwrites = put.context.is_none();
    (fits && follows).then_some(Plan { others, options, needed, found, dot, overwrites })
}

/// Encodes the frame for the other replicas, and stages the value in the local replica. Returns the
/// frame's range in the send buffer.
fn store<D: Disk>(
    core: &mut Core<D>,
    (id, token): (u64, Token),
    put: &PutRef<'_>,
    Plan { others, options, found, dot, overwrites, .. }: &Plan,
    seen: &[u8],
) -> Range<usize> {
    // A write names the epoch of its replica set, which the replicas check.
    let (slot, epoch) = (token.slot(), others.replica_set_epoch);
    let flags = if *overwrites { FLAG_OVERWRITES } else { 0 };
    let flags = flags | options.to_peer_flags();
    let header = Header { flags, slot, epoch, request: id, token, ..Header::new(Kind::Store) };
    let Some(bytes) = put.value else { return store_delete(core, header, put.key, (seen, *dot)) };
    let (mut value_at, mut expires_at) = (0, None);
    let (stamp, ttl_ms) = core.stamp_with(put.ttl);
    let frame = core.send_buffer.write(header, |out| {
        StoreRef::put_head(out, put.key, seen, *dot);
        value_at = out.len();
        expires_at =
            ValueRef::append(out, (put.operation, stamp), (put.writer, ttl_ms), seen, bytes);
        Some(())
    });
    let frame = frame.expect("a small value fits into a frame");
    // A value has the same encoding in a frame and in the log, so it is encoded only once.
    let value =
        ValueRef::appended(&core.send_buffer.bytes(&frame)[value_at - frame.start..], expires_at);
    core.store.stage_value((slot, token, put.key), *found, *dot, value);
    core.staged();
    core.key_changed(token, put.key);
    frame
}

/// [`store`] for a delete with a context and a dot.
#[inline(never)]
fn store_delete<D: Disk>(
    core: &mut Core<D>,
    header: Header,
    key: &[u8],
    (seen, dot): (&[u8], Dot),
) -> Range<usize> {
    let frame = core.send_buffer.write(header, |out| {
        StoreRef::put_delete(out, key, seen, dot);
        Some(())
    });
    core.store.stage_delete((header.slot, header.token, key), dot);
    core.staged();
    core.key_changed(header.token, key);
    frame.expect("a key fits into a frame")
}

/// Sends a write's frame to the member that is about to join the replica set. That member has no
/// vote, so the frame gets a request ID for which nothing waits.
#[cold]
fn send_incoming<D: Disk>(core: &mut Core<D>, incoming: MemberNumber, frame: &[u8]) {
    let header = wire::peek(frame).ok().flatten().expect("it was written just now");
    let frame = core.send_buffer.write(Header { request: core.ids.draw(), ..header }, |out| {
        out.extend_from_slice(&frame[wire::HEADER_BYTES..]);
        Some(())
    });
    core.send_encoded(To::Member(incoming), frame.expect("it is as long as the first"));
}

/// Sends a write's frame in a cluster that uses relays: to those, and directly to the members that
/// have none. `sent` is the frame's range in the send buffer, and `frame` a copy of it.
#[inline(never)]
fn send_with_relays<D: Disk>(
    core: &mut Core<D>,
    others: &OtherReplicas,
    (sent, frame): (&Range<usize>, &[u8]),
    bytes: usize,
    deadline: Duration,
) -> Option<Box<Routes>> {
    let header = wire::peek(frame).ok().flatten().expect("it was written just now");
    for member in others.up() {
        if !core.replicas.is_routed(header.slot, *member) {
            core.send_encoded(To::Member(*member), sent.clone());
        }
    }
    if let Some(incoming) = others.incoming.filter(|it| !core.replicas.is_routed(header.slot, *it))
    {
        send_incoming(core, incoming, frame);
    }
    Routes::begin(core, (header.request, header.slot), bytes, deadline, |core, to, recipients| {
        let relay = core.send_buffer.write(Header { kind: Kind::Relay, ..header }, |out| {
            RelayRef::put_recipients(out, recipients.into_iter());
            out.extend_from_slice(&frame[wire::HEADER_BYTES..]);
            Some(())
        });
        core.send_encoded(To::Member(to), relay.expect("a small value fits into a frame"));
    })
}

/// Tells a client that its write has met its level.
#[inline(always)]
fn answer_client<D: Disk>(core: &mut Core<D>, put: &FastPut) {
    let (to, header) = core.reply_header(put.reply_to, put.token, Kind::PutReply);
    let frame = core.send_buffer.write(header, |out| {
        // The fields of `PutReply`: the outcome `Ok`, replicas, no fallbacks, and nodes needed.
        out.extend_from_slice(&[0, put.ack_count, 0, put.needed]);
        // The number of the key's values (two bytes), and that a dot follows.
        out.extend_from_slice(&[u8::from(!put.is_delete), 0, 1]);
        out.put_u64_le(put.dot.actor.bits());
        out.put_u64_le(put.dot.counter);
        out.extend_from_slice(&put.bytes[put.frame_len as usize..]);
        Some(())
    });
    core.send_encoded(to, frame.expect("a context fits into a frame"));
}

/// Tells another part of this shard that its write has met its level.
#[inline(never)]
fn answer_part<D: Disk>(core: &mut Core<D>, put: &FastPut) {
    let reply = PutReply {
        outcome: Outcome::Ok,
        dot: Some(put.dot),
        context: Bytes::new(),
        owners: put.ack_count,
        fallbacks: 0,
        needed: put.needed,
        siblings: 0,
    };
    core.reply(put.reply_to, put.token, Response::PutReply(reply));
}

impl Puts {
    /// Starts a write on the fast path. Returns `false`, and changes nothing, if the write needs
    /// the slow path.
    pub(in crate::shard) fn write_fast<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        reply_to: ReplyTo,
        token: Token,
        options: Options,
        put: &PutRef<'_>,
    ) -> bool {
        // A retry must resend its first attempt, which only the slow path can do.
        if put.operation != 0 && self.dedup_cache.contains(put.operation) {
            return false;
        }
        let mut seen = std::mem::take(&mut core.scratch);
        seen.clear();
        let plan = plan(core, token, options, put, &mut seen);
        if let Some(plan) = &plan {
            self.execute_fast(core, (reply_to, token), put, plan, &seen);
        }
        core.scratch = seen;
        plan.is_some()
    }

    /// Deletes the only value of a key, which has this dot and no renewal, at a strict quorum. Other
    /// values stay, wherever they are. Returns `false`, and changes nothing, if that needs the slow
    /// path.
    pub(in crate::shard) fn delete_fast<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        reply_to: ReplyTo,
        (token, key): (Token, &[u8]),
        value: Dot,
    ) -> bool {
        let delete = PutRef {
            level: Level::Quorum,
            strict: true,
            timeout_ms: 0,
            operation: 0,
            writer: "",
            ttl: None,
            key,
            context: None,
            value: None,
        };
        let mut seen = std::mem::take(&mut core.scratch);
        seen.clear();
        // The context is the local clock, as for an overwrite, but no replica is asked for more.
        let plan = plan(core, token, Options::NONE, &delete, &mut seen)
            .filter(|plan| plan.found.value.is_some_and(|(dot, _)| dot == value))
            .map(|plan| Plan { overwrites: false, ..plan });
        if let Some(plan) = &plan {
            self.execute_fast(core, (reply_to, token), &delete, plan, &seen);
        }
        core.scratch = seen;
        plan.is_some()
    }

    /// Applies and sends a write that qualifies for the fast path. It can no longer be refused.
    fn execute_fast<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        (reply_to, token): (ReplyTo, Token),
        put: &PutRef<'_>,
        plan: &Plan,
        seen: &[u8],
    ) {
        let (slot, dot, overwrites) = (token.slot(), plan.dot, plan.overwrites);
        // Unlike `mint`, this marks no possible gap, because the clock gets the dot at once.
        core.counters.increment(slot);
        assert_eq!(core.minted(slot), dot.counter);
        let id = core.ids.draw();
        let frame = store(core, (id, token), put, plan, seen);
        let (written, size) = (core.send_buffer.bytes(&frame), put.size());
        let room = (core.config.operations_max, core.config.operation_bytes_max);
        self.dedup_cache.insert_frame(put.operation, written, size as u64, room);

        // The send buffer is cleared after this step. The frame is saved in case the write moves to
        // the slow path, which decodes its delta from it.
        let mut bytes = self.buffers.pop().unwrap_or_default();
        bytes.extend_from_slice(written);
        // The client's context is what the write had seen plus its own dot. For an overwrite, that
        // is the clock as it is now.
        if matches!(reply_to, ReplyTo::Client(_) | ReplyTo::Member(..)) {
            put_sealed_context(core.secret(), put.key, &mut bytes, |out| {
                match VersionVectorRef::read(&mut Reader::new(seen)) {
                    Some(context) if !overwrites => {
                        context.put_with(dot, core.store.retired(), out)
                    }
                    _ => core.store.clock(slot).put_without_gaps(out),
                }
            });
        }
        let (others, began, frame_len) = (plan.others, core.now.elapsed, frame.len() as u32);
        let timeout = core.config.timeout(put.timeout_ms);
        let (mut routes, mut wake) = (None, began + timeout / core.config.hedge_divisor);
        if core.replicas.has_relays() {
            let frame = (&frame, &bytes[..frame.len()]);
            routes = send_with_relays(core, &plan.others, frame, size, began + timeout);
            wake = first_timer(routes.as_deref(), wake);
        } else {
            for member in others.up() {
                core.send_encoded(To::Member(*member), frame.clone());
            }
            if let Some(incoming) = others.incoming {
                send_incoming(core, incoming, &bytes[..frame.len()]);
            }
        }
        core.metrics.puts += 1;
        let fast = FastPut {
            reply_to,
            token,
            dot,
            operation: put.operation,
            level: put.level,
            strict: put.strict,
            options: plan.options,
            overwrites,
            is_delete: put.value.is_none(),
            began,
            timeout,
            others,
            needed: plan.needed as u8,
            ack_count: 0,
            acked_mask: 0,
            local_durable: false,
            bytes,
            frame_len,
            routes,
        };
        self.await_acks(core, id, (wake, size as u32), fast);
    }

    /// Sends the batch of a group on the fast path. Returns `false`, and changes nothing, if the
    /// batch needs the slow path. `write` and `plan` have its terms.
    pub(super) fn write_batch_fast<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        reply_to: ReplyTo,
        Write { put, options, .. }: &Write,
        &super::Plan { token, needed, .. }: &super::Plan,
        batch: &WriteBatch,
    ) -> bool {
        let Put { level, strict, timeout_ms, .. } = *put;
        let terms = core.replicas.others(token.slot()).and_then(|&others| {
            FastBatch { token, level, strict, options: *options, timeout_ms, needed, others }
                .checked()
        });
        let Some(terms) = terms.filter(|_| batch.bytes() <= FAST_PUT_BYTES_MAX as u64) else {
            return false;
        };
        self.send_batch_fast(core, reply_to, terms, batch);
        true
    }

    /// Sends a batch that is applied here already, and lets it wait for the replicas.
    pub(in crate::shard) fn send_batch_fast<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        reply_to: ReplyTo,
        FastBatch { token, level, strict, options, timeout_ms, needed, others }: FastBatch,
        batch: &WriteBatch,
    ) {
        let (slot, size) = (token.slot(), batch.bytes());
        let (id, epoch, flags) =
            (core.ids.draw(), others.replica_set_epoch, options.to_peer_flags());
        let header =
            Header { flags, slot, epoch, request: id, token, ..Header::new(Kind::WriteBatch) };
        let frame = core.send_buffer.write(header, |out| {
            batch.put_body(out);
            Some(())
        });
        let frame = frame.expect("a batch is made to fit into a frame");
        let mut bytes = self.buffers.pop().unwrap_or_default();
        bytes.extend_from_slice(core.send_buffer.bytes(&frame));
        for member in others.up() {
            core.send_encoded(To::Member(*member), frame.clone());
        }
        if let Some(incoming) = others.incoming {
            send_incoming(core, incoming, &bytes);
        }
        core.metrics.puts += 1;
        let (began, timeout) = (core.now.elapsed, core.config.timeout(timeout_ms));
        let mut dots = batch.deltas.iter().flat_map(|(_, delta)| delta.dots());
        let fast = FastPut {
            reply_to,
            token,
            dot: dots.next().expect("a write has a dot"),
            operation: 0,
            level,
            strict,
            options,
            overwrites: false,
            is_delete: false,
            began,
            timeout,
            others,
            needed: needed as u8,
            ack_count: 0,
            acked_mask: 0,
            local_durable: false,
            bytes,
            frame_len: frame.len() as u32,
            routes: None,
        };
        self.await_acks(core, id, (began + timeout / core.config.hedge_divisor, size as u32), fast);
    }

    /// Lets a write wait for the replicas, with its timer and the bytes that it holds.
    #[inline(always)]
    fn await_acks<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
        (wake, size): (Duration, u32),
        put: FastPut,
    ) {
        // The window spans a bounded range of IDs, so very old writes must leave it.
        while let Some(first) = self.fast.must_evict(id) {
            self.move_to_slow_path(core, first);
        }
        self.fast.insert(id, wake, size, put);
        // The local replica counts like any other, only once the write is durable.
        core.when_synced(AfterFsync::LocalAck(id));
    }

    /// Counts the local replica for a write on the fast path. Returns `false` if there is no such
    /// write.
    pub(in crate::shard) fn on_local_durable_fast<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
    ) -> bool {
        let Some(put) = self.fast.get_mut(id) else { return false };
        if !std::mem::replace(&mut put.local_durable, true) {
            put.ack_count += 1;
            self.advance_fast(core, id);
        }
        true
    }

    /// Counts a replica's acknowledgement of a write on the fast path. Returns `false` if there is
    /// no such write.
    pub(in crate::shard) fn on_stored_fast<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
        from: MemberNumber,
    ) -> bool {
        let Some(put) = self.fast.get_mut(id) else { return false };
        // Each replica counts once. A member that was not asked gets no bit, and never counts.
        if let Some(index) = put.others.position(from).filter(|at| put.acked_mask & (1 << at) == 0)
        {
            put.acked_mask |= 1 << index;
            put.ack_count += u8::from(!(put.options.local && put.others.is_far(index)));
            self.advance_fast(core, id);
        }
        true
    }

    /// Replies to the client if enough replicas have acknowledged the write.
    fn advance_fast<D: Disk>(&mut self, core: &mut Core<D>, id: u64) {
        if self.fast.get_mut(id).is_none_or(|put| put.ack_count < put.needed) {
            return;
        }
        let Some((mut put, _)) = self.fast.remove(id) else { return };
        // The removal of expired values is what the latency of clients paces.
        if !matches!(put.reply_to, ReplyTo::Shard(_)) {
            core.pacer.record_latency(core.now.elapsed.saturating_sub(put.began));
        }
        match put.reply_to {
            ReplyTo::Client(_) | ReplyTo::Member(..) => answer_client(core, &put),
            _ => answer_part(core, &put),
        }
        if self.buffers.len() < POOLED_BUFFERS_MAX
            && put.bytes.capacity() <= POOLED_BUFFER_BYTES_MAX
        {
            put.bytes.clear();
            self.buffers.push(put.bytes);
        }
    }

    /// Turns a write on the fast path into a [`PutRequest`]. Does nothing if there is no such
    /// write.
    pub(in crate::shard) fn move_to_slow_path<D: Disk>(&mut self, core: &Core<D>, id: u64) {
        let Some((put, wake)) = self.fast.remove(id) else { return };
        // All writes leave the fast path before a new view is installed, so this is the view under
        // which the write began.
        let view = core.view.as_ref().expect("a partition has replicas only in a ring");
        let (frame, context) = put.bytes.split_at(put.frame_len as usize);
        let header = wire::peek(frame).ok().flatten().expect("this shard has encoded it");
        let batch = (header.kind == Kind::WriteBatch)
            .then(|| Box::new(decode_batch(frame, core.store.retired())));
        let (key, delta) = match &batch {
            Some(batch) => (batch.key.clone(), batch.deltas[0].1.clone()),
            None => decode_store(frame, core.store.retired()),
        };
        let mut acks = Acks::new(put.needed.into(), put.strict);
        let state = |(index, member): (usize, &MemberNumber)| {
            let done = put.acked_mask & (1 << index) != 0;
            (*member, if done { AckState::Acked } else { AckState::Pending })
        };
        let down = put.others.down().iter().map(|member| (*member, AckState::Unavailable));
        let ack_states: BTreeMap<MemberNumber, AckState> =
            put.others.up().iter().enumerate().map(state).chain(down).collect();
        put.local_durable.then(|| acks.add_replica(view.me));
        let done = ack_states.iter().filter(|(_, state)| **state == AckState::Acked);
        let counted = done.filter(|(member, _)| zones::is_in_scope(view, put.options, **member));
        counted.for_each(|(member, _)| acks.add_replica(*member));
        let fallbacks =
            view.ring.fallbacks(put.token).into_iter().filter(|other| *other != view.me);
        let bytes = (key.as_bytes().len() + super::delta_bytes(&delta)) as u64;
        let bytes = batch.as_ref().map_or(bytes, |batch| batch.bytes());
        let request = PutRequest {
            versions: Vec::new(),
            reply_to: Some(put.reply_to),
            token: put.token,
            key,
            delta,
            dot: put.dot,
            operation: put.operation,
            overwrites: put.overwrites,
            uncovered: DotSet::EMPTY,
            checking_uncovered: false,
            applied_while_copying: false,
            context: context.to_vec().into(),
            siblings: (batch.is_none() && !put.is_delete).into(),
            acks,
            level: put.level,
            options: put.options,
            fell_short: false,
            replica_set_epoch: put.others.replica_set_epoch,
            as_replica: true,
            to_retry: BTreeSet::new(),
            hedge_at: put.began + put.timeout / core.config.hedge_divisor,
            deadline: put.began + put.timeout,
            began: put.began,
            local_pending: !put.local_durable,
            ack_states,
            unused_fallbacks: fallbacks.collect(),
            pending_hints: BTreeMap::new(),
            routes: put.routes,
            batch,
            met_subkeys: false,
            clocks: Vec::new(),
        };
        self.waiting.insert(id, wake, bytes, request);
    }
}
