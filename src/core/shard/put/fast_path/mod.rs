//! The fast path of a write, which builds no message, no delta and no copy of the entry. The
//! batch of a typed request, which is applied here already, is sent (`batch`) and counted (`acks`) in the same way.
//!
//! Invariant: a write does exactly what it would do as a [`PutRequest`](super::PutRequest). It becomes one as soon as
//! a replica answers anything but "stored", a replica is late, or a new view arrives. Not here: the
//! rules of writing, which are all on the slow path (`put`).

mod acks;
mod batch;

use std::ops::Range;
use std::time::Duration;

use ringdove_protocol::causality::{Dot, ValueRef, open_borrowed, put_sealed_context};
use ringdove_protocol::ring::{MemberNumber, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{
    self, BatchTerms, FLAG_OVERWRITES, Header, Kind, Level, Options, PutRef, RelayRef, StoreRef,
    WriteAttempt,
};

use super::Puts;
use super::announce::announce_delete;
use super::routes::{Routes, first_timer};
use crate::shard::core::Core;
use crate::shard::core::notifications::PlainWrite;
use crate::shard::core::replica_table::OtherReplicas;
use crate::shard::in_flight::send_buffer::To;
use crate::shard::replies::ReplyTo;
use crate::storage::FoundKey;

pub(in crate::shard) use batch::FastBatch;

/// The largest key and value, together, on the fast path. The fast path copies them, whereas the
/// slow path shares one buffer, which is cheaper for large values.
const FAST_PUT_BYTES_MAX: usize = 16 << 10;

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
    minds_rivals: bool,
    /// Whether fallbacks are asked if the write moves to the slow path.
    leaves_hints: bool,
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
    minds_rivals: bool,
}

/// The delete of a value that was found in a confirmed copy.
#[derive(Debug, Clone, Copy)]
pub(in crate::shard) struct FastDelete<'a> {
    pub(in crate::shard) token: Token,
    /// The [`Key::as_bytes`](ringdove_protocol::key::Key::as_bytes) of its key.
    pub(in crate::shard) key: &'a [u8],
    pub(in crate::shard) value: Dot,
    pub(in crate::shard) terms: BatchTerms,
    pub(in crate::shard) strict: bool,
    pub(in crate::shard) timeout_ms: u32,
    /// Whether a replica does not count at which another delete has come first.
    pub(in crate::shard) minds_rivals: bool,
}

/// Whether the fast path can delete a key that it has found. The renewals of a value end with it.
#[inline]
pub(in crate::shard) fn is_simple_delete(found: &FoundKey) -> bool {
    holds(Rule::DeleteLog) && (!found.renewed || holds(Rule::RenewalFollows))
}

/// Checks whether a write qualifies for the fast path, and changes nothing but the key cache. The
/// write's encoded context is appended to `seen`.
fn plan(
    core: &mut Core,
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
    let is_allowed = (1..=counted.up().len() + 1).contains(&needed);
    if !is_allowed || bytes > FAST_PUT_BYTES_MAX || !room {
        return None;
    }
    // `find` gives up on siblings and on residual contexts, which need a real join.
    let found = core.store.find(slot, token, put.key)?;
    if put.value.is_none() && !is_simple_delete(&found) {
        return None;
    }
    // Such a delete must not end short: see `plan::delete_finds_no_value`.
    if options.available && put.value.is_none() && put.context.is_none() && found.value.is_none() {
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
    (fits && follows).then_some(Plan {
        others,
        options,
        needed,
        found,
        dot,
        overwrites,
        minds_rivals: false,
    })
}

/// Encodes the frame for the other replicas, and stages the value in the local replica. Returns the
/// frame's range in the send buffer.
fn store(
    core: &mut Core,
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
    core.staged_in(slot);
    core.key_changed(token, put.key, Some(*dot));
    frame
}

/// [`store`] for a delete with a context and a dot.
#[inline(never)]
fn store_delete(
    core: &mut Core,
    header: Header,
    key: &[u8],
    (seen, dot): (&[u8], Dot),
) -> Range<usize> {
    let frame = core.send_buffer.write(header, |out| {
        StoreRef::put_delete(out, key, seen, dot);
        Some(())
    });
    core.store.stage_delete((header.slot, header.token, key), dot);
    core.staged_in(header.slot);
    core.key_changed(header.token, key, Some(dot));
    frame.expect("a key fits into a frame")
}

/// Sends a write's frame to the member that is about to join the replica set. That member has no
/// vote, so the frame gets a request ID for which nothing waits.
#[cold]
fn send_incoming(core: &mut Core, incoming: MemberNumber, frame: &[u8]) {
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
fn send_with_relays(
    core: &mut Core,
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

impl Puts {
    /// Starts a write on the fast path. Returns `false`, and changes nothing, if the write needs
    /// the slow path.
    pub(in crate::shard) fn write_fast(
        &mut self,
        core: &mut Core,
        reply_to: ReplyTo,
        token: Token,
        options: Options,
        put: &PutRef<'_>,
    ) -> bool {
        // A retry must resend its first attempt, which only the slow path can do.
        let is_known = |it| self.dedup_cache.contains(it) || core.attempts.get(it, token).is_some();
        if put.operation != 0 && is_known(put.operation) {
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

    /// Deletes the only value of a key. Other values stay, wherever they are. Returns
    /// `false`, and changes nothing, if that needs the slow path.
    pub(in crate::shard) fn delete_fast(
        &mut self,
        core: &mut Core,
        reply_to: ReplyTo,
        FastDelete { token, key, value, terms, strict, timeout_ms, minds_rivals }: FastDelete<'_>,
    ) -> bool {
        let delete = PutRef {
            level: terms.write,
            strict,
            timeout_ms,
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
        let plan = plan(core, token, terms.options(), &delete, &mut seen)
            .filter(|plan| plan.found.value.is_some_and(|(dot, _)| dot == value))
            .filter(|_| !core.first_writes.has(token))
            .map(|plan| Plan { overwrites: false, minds_rivals, ..plan });
        if let Some(plan) = &plan {
            self.execute_fast(core, (reply_to, token), &delete, plan, &seen);
        }
        core.scratch = seen;
        plan.is_some()
    }

    /// Applies and sends a write that qualifies for the fast path. It can no longer be refused.
    fn execute_fast(
        &mut self,
        core: &mut Core,
        (reply_to, token): (ReplyTo, Token),
        put: &PutRef<'_>,
        plan: &Plan,
        seen: &[u8],
    ) {
        let (slot, dot, overwrites) = (token.slot(), plan.dot, plan.overwrites);
        // Unlike `mint`, this marks no possible gap, because the clock gets the dot at once.
        core.counters.increment(slot);
        core.recent_dots.note(slot, dot);
        assert_eq!(core.minted(slot), dot.counter);
        let id = core.ids.draw();
        let write = PlainWrite::of(put.value.is_some(), put.ttl);
        core.note_plain_write(reply_to, put.key, write);
        match put.value {
            Some(_) => {
                core.note_attempt(put.operation, token, || WriteAttempt::new(dot, put.value))
            }
            None if overwrites => announce_delete(core, put.operation, token, dot),
            None => {}
        }
        let frame = store(core, (id, token), put, plan, seen);
        let (written, size) = (core.send_buffer.bytes(&frame), put.size());
        self.dedup_cache.insert_frame(put.operation, written, size as u64, &core.config);

        // The send buffer is cleared after this step. The frame is saved in case the write moves to
        // the slow path, which decodes its delta from it.
        let mut bytes = self.buffers.pop().unwrap_or_default();
        bytes.extend_from_slice(written);
        // The key has no other value here, so the client's context is the clock as it is now.
        if matches!(reply_to, ReplyTo::Client(_) | ReplyTo::Member(..)) {
            put_sealed_context(core.secret(), put.key, &mut bytes, |out| {
                let clock = core.store.clock(slot);
                if !clock.put_without_gaps(out) {
                    clock.bases().encode(out);
                }
                true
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
            leaves_hints: !super::is_expiry(reply_to),
            reply_to,
            token,
            dot,
            operation: put.operation,
            level: put.level,
            strict: put.strict,
            options: plan.options,
            overwrites,
            is_delete: put.value.is_none(),
            minds_rivals: plan.minds_rivals,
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
}
