//! Counts the acknowledgements of a write on the fast path, and answers it or moves it to the slow path.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use ringdove_protocol::causality::DotSet;
use ringdove_protocol::fields::WriteFields;
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::{self, Kind, Outcome, PutReply, Response};

use super::FastPut;
use crate::shard::core::Core;
use crate::shard::in_flight::continuations::AfterFsync;
use crate::shard::local_replica::written::{decode_batch, decode_store};
use crate::shard::put::{AckState, PutRequest, Puts, delta_bytes};
use crate::shard::quorum::zones;
use crate::shard::quorum::{Acks, HintRole};
use crate::shard::replies::ReplyTo;

/// How many buffers of finished writes are kept for reuse.
const POOLED_BUFFERS_MAX: usize = 1024;
/// The largest buffer that is kept for reuse.
const POOLED_BUFFER_BYTES_MAX: usize = 1024;

/// Tells a client that its write has met its level.
#[inline(always)]
fn answer_client(core: &mut Core, put: &FastPut) {
    core.release_notifications(put.reply_to, || true);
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
fn answer_part(core: &mut Core, put: &FastPut) {
    let reply = PutReply {
        outcome: Outcome::Ok,
        dot: Some(put.dot).filter(|dot| dot.counter > 0),
        context: Bytes::new(),
        owners: put.ack_count,
        fallbacks: 0,
        needed: put.needed,
        siblings: 0,
    };
    core.reply(put.reply_to, put.token, Response::PutReply(reply));
}

impl Puts {
    /// Lets a write wait for the replicas, with its timer and the bytes that it holds.
    #[inline(always)]
    pub(super) fn await_acks(
        &mut self,
        core: &mut Core,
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
    pub(in crate::shard) fn on_local_durable_fast(&mut self, core: &mut Core, id: u64) -> bool {
        let Some(put) = self.fast.get_mut(id) else { return false };
        if !std::mem::replace(&mut put.local_durable, true) {
            put.ack_count += 1;
            self.advance_fast(core, id);
        }
        true
    }

    /// Counts a replica's acknowledgement of a write on the fast path. Returns `false` if there is
    /// no such write.
    pub(in crate::shard) fn on_stored_fast(
        &mut self,
        core: &mut Core,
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
    fn advance_fast(&mut self, core: &mut Core, id: u64) {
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
    pub(in crate::shard) fn move_to_slow_path(&mut self, core: &Core, id: u64) {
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
        let hint_role = HintRole::of((put.level, put.strict), put.options);
        let mut acks = Acks::new(put.needed.into(), hint_role);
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
        let bytes = (key.as_bytes().len() + delta_bytes(&delta)) as u64;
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
            minds_rivals: put.minds_rivals,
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
            is_repeated: false,
            to_retry: BTreeSet::new(),
            hedge_at: put.began + put.timeout / core.config.hedge_divisor,
            deadline: put.began + put.timeout,
            began: put.began,
            local_pending: !put.local_durable,
            ack_states,
            unused_fallbacks: fallbacks.filter(|_| put.leaves_hints).collect(),
            pending_hints: BTreeMap::new(),
            routes: put.routes,
            batch,
            met_subkeys: false,
            clocks: Vec::new(),
        };
        self.waiting.insert(id, wake, bytes, request);
    }
}
