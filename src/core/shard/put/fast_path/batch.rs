//! Sends the batch of a typed request on the fast path.

use ringdove_protocol::ring::{Epoch, Token};
use ringdove_protocol::wire::{
    BatchedCommand, Header, Kind, Level, Options, Put, RivalCheck, Write, WriteBatch,
};

use super::{FAST_PUT_BYTES_MAX, FastPut, send_incoming};
use crate::shard::core::Core;
use crate::shard::core::replica_table::OtherReplicas;
use crate::shard::in_flight::send_buffer::To;
use crate::shard::put::{Plan, Puts};
use crate::shard::replies::ReplyTo;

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
    leaves_hints: bool,
}

impl FastBatch {
    /// The terms of a batched command, if enough replicas are up and no hint is needed.
    #[inline]
    pub(in crate::shard) fn of_command(
        core: &Core,
        &BatchedCommand { token, terms, .. }: &BatchedCommand<'_>,
        strict: bool,
        timeout_ms: u32,
    ) -> Option<Self> {
        let others = *core.replicas.others(token.slot())?;
        let level = terms.write;
        let options = terms.options();
        let needed = others.needed_for(level, options)?;
        FastBatch { token, level, strict, options, timeout_ms, needed, others, leaves_hints: true }
            .checked()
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

    /// The same terms, under which no fallback counts.
    pub(in crate::shard) fn strict(self) -> Self {
        FastBatch { strict: true, ..self }
    }
}

impl Puts {
    /// Sends the batch of a group on the fast path. Returns `false`, and changes nothing, if the
    /// batch needs the slow path. `write` and `plan` have its terms.
    pub(in crate::shard::put) fn write_batch_fast(
        &mut self,
        core: &mut Core,
        reply_to: ReplyTo,
        Write { put, options, .. }: &Write,
        &Plan { token, needed, leaves_hints, .. }: &Plan,
        batch: &WriteBatch,
    ) -> bool {
        let Put { level, strict, timeout_ms, .. } = *put;
        let terms = core.replicas.others(token.slot()).and_then(|&others| {
            FastBatch {
                token,
                level,
                strict,
                options: *options,
                timeout_ms,
                needed,
                others,
                leaves_hints,
            }
            .checked()
        });
        let Some(terms) = terms.filter(|_| batch.bytes() <= FAST_PUT_BYTES_MAX as u64) else {
            return false;
        };
        self.send_batch_fast(core, reply_to, terms, batch);
        true
    }

    /// Sends a batch that is applied here already, and lets it wait for the replicas.
    pub(in crate::shard) fn send_batch_fast(
        &mut self,
        core: &mut Core,
        reply_to: ReplyTo,
        terms: FastBatch,
        batch: &WriteBatch,
    ) {
        let FastBatch { token, level, strict, options, timeout_ms, needed, others, .. } = terms;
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

        let fast = FastPut {
            reply_to,
            token,
            dot: batch.dot(),
            operation: 0,
            level,
            strict,
            options,
            overwrites: false,
            is_delete: false,
            minds_rivals: batch.rival_check != RivalCheck::None,
            leaves_hints: terms.leaves_hints,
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
}
