//! Replicates the batch of a typed request like any other write, and hands overwrites of typed keys
//! over to the commands.
//!
//! Not here: making the batch (`shard::commands`).

use bytes::Bytes;
use ringdove_protocol::causality::{Delta, Dot, DotSet};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::wire::{Basis, FailureReason, Level, Options, Put, Ttl, Write, WriteBatch};

use super::plan::{Plan, plan_put};
use super::{PutRequest, Puts};
use crate::shard::core::Core;
use crate::shard::fast_path_switch::is_enabled;
use crate::shard::hints::Hints;
use crate::shard::in_flight::continuations::{AfterFsync, Ready};
use crate::shard::in_flight::typed::TypedRequest;
use crate::shard::replies::ReplyTo;
use crate::shard::rivals::takes_first_write;

/// The terms of a batch that enough nodes can be reached for.
pub(in crate::shard) struct BatchPlan(Write, Plan);

/// A blind delete without an operation ID, which only supplies its terms.
fn write_with(
    key: &Key,
    (level, strict): (Level, bool),
    options: Options,
    timeout_ms: u32,
) -> Write {
    let (key, value, basis, writer) = (key.clone(), None::<Bytes>, Basis::Blind, String::new());
    let put = Put {
        key,
        value,
        basis,
        level,
        strict,
        operation: 0,
        again: false,
        writer,
        timeout_ms,
        forwarded: false,
    };
    Write::from(put).with_options(options)
}

impl BatchPlan {
    /// Checks that a batch for a key could meet this level, strictly or not.
    pub(in crate::shard) fn of(
        core: &Core,
        hints: &Hints,
        key: &Key,
        level: (Level, bool),
        options: Options,
        timeout_ms: u32,
    ) -> Result<Self, FailureReason> {
        let write = write_with(key, level, options, timeout_ms);
        plan_put(core, hints, &write, None).map(|plan| BatchPlan(write, plan))
    }

    /// The same plan for a batch of background work, which anti-entropy brings in time.
    pub(in crate::shard) fn without_hints(self) -> Self {
        let BatchPlan(write, plan) = self;
        BatchPlan(write, Plan { leaves_hints: false, ..plan })
    }
}

impl PutRequest {
    /// Whether the write is a step of a serial operation.
    pub(super) fn is_serial(&self) -> bool {
        self.batch.as_ref().is_some_and(|batch| batch.turn.is_some())
    }

    /// The continuation that counts this node for the write, which has this ID.
    pub(super) fn local_ack(&self, id: u64) -> AfterFsync {
        if self.is_serial() { AfterFsync::SerialLocalAck(id) } else { AfterFsync::LocalAck(id) }
    }
}

impl Puts {
    /// Sends a batch that is applied here already to the other replicas.
    pub(in crate::shard) fn write_batch(
        &mut self,
        core: &mut Core,
        hints: &mut Hints,
        reply_to: ReplyTo,
        BatchPlan(write, mut plan): BatchPlan,
        batch: WriteBatch,
    ) {
        let batch = WriteBatch { local: write.options.local, ..batch };
        if takes_first_write(core, plan.token, &batch) {
            // This replica must not count, so another one is needed.
            plan.needed += 1;
        }
        let may_be_fast = batch.turn.is_none() && is_enabled();
        if may_be_fast && self.write_batch_fast(core, reply_to, &write, &plan, &batch) {
            return;
        }
        // The first delta stands for the batch wherever a write needs one.
        let earlier = Some(match batch.turn.is_some() || batch.is_empty() {
            true => Delta::delete(batch.dot(), DotSet::EMPTY),
            false => batch.deltas[0].1.clone(),
        });
        let batch = Some(Box::new(batch));
        self.execute(core, hints, reply_to, write, Plan { earlier, batch, ..plan });
    }

    /// Answers a retry once enough replicas have its earlier attempts, which this one has.
    pub(super) fn confirm(
        &mut self,
        core: &mut Core,
        hints: &mut Hints,
        reply_to: ReplyTo,
        Write { put, options, .. }: &Write,
        attempts: &[Dot],
    ) {
        core.metrics.attempts_found += 1;
        match BatchPlan::of(core, hints, &put.key, (put.level, true), *options, put.timeout_ms) {
            Ok(BatchPlan(write, plan)) => {
                let barrier =
                    WriteBatch::barrier(put.key.clone(), attempts.iter().copied().collect());
                let plan = Plan {
                    // It only supplies the dot of the reply.
                    earlier: Some(Delta::delete(attempts[0], DotSet::EMPTY)),
                    batch: Some(Box::new(WriteBatch { local: options.local, ..barrier })),
                    is_repeated: true,
                    leaves_hints: false,
                    ..plan
                };
                self.execute(core, hints, reply_to, write, plan);
            }
            Err(reason) => core.refuse(reply_to, Token::of(&put.key), reason),
        }
    }

    /// Ends an overwrite whose key has subkeys on a replica. It is repeated as a command, which
    /// removes those as well.
    pub(super) fn hand_over(&mut self, core: &mut Core, id: u64, mut put: PutRequest) {
        self.waiting.remove(id);
        let Some(reply_to) = put.reply_to.take() else { return };
        let mut write = write_with(&put.key, (put.level, !put.acks.takes_hints()), put.options, 0);
        if let Some((_, value)) = put.delta.values.pop() {
            write.ttl = value.meta.expires_at().map(|at| Ttl::until(at, core.now.wall_ms));
            (write.put.value, write.put.writer) = (Some(value.bytes), value.meta.writer);
        }
        let request = TypedRequest {
            has_written: true,
            ..TypedRequest::overwrite(reply_to, write, put.deadline)
        };
        core.ready.push_back(Ready::Typed(Box::new((request, None))));
    }
}
