//! The continuations that wait for a batch of the log to become durable.
//!
//! Not here: when they are added and resumed (`local_replica::durability`).

use std::collections::{BTreeMap, VecDeque};

use crate::ring::{MemberNumber, Token};
use crate::shard::in_flight::continuations::AfterFsync;
use crate::shard::in_flight::reply_to::{Head, ReplyTo};
use crate::storage::Batch;
use crate::wire::{PeerMessage, Response};

/// The waiting steps, by the batch that they wait for, in ascending order.
#[derive(Debug, Default)]
pub(in crate::shard) struct Unsynced {
    pub(in crate::shard) waiting: VecDeque<(Batch, Vec<AfterFsync>)>,
    pub(in crate::shard) count: usize,
    /// How many waited for the last batch that had any. The next list begins so long, and need not grow step by step.
    pub(in crate::shard) capacity_hint: usize,
    /// The last batch that acknowledgements may go by although it is only written.
    pub(in crate::shard) appended: Batch,
    /// The batch of the latest staged data.
    pub(in crate::shard) last_staged: Batch,
    /// Answers that wait, by the number of each.
    pub(in crate::shard) answers: BTreeMap<u64, DeferredAnswer>,
    pub(in crate::shard) next: u64,
}

impl Unsynced {
    /// Nothing waits. A log that ends with this batch was read; all of it is synced, unless the disk is full.
    pub(in crate::shard) fn after(last: Batch) -> Self {
        Unsynced { last_staged: last, ..Unsynced::default() }
    }

    /// How many acknowledgements wait.
    pub(in crate::shard) fn len(&self) -> usize {
        self.count
    }

    /// Takes out the steps that may run once the batches up to this one are written or synced.
    pub(in crate::shard) fn take(
        &mut self,
        upto: Batch,
        ripe: impl Fn(AfterFsync) -> bool,
    ) -> Vec<AfterFsync> {
        let mut taken = Vec::new();
        for (_, dues) in self.waiting.iter_mut().take_while(|(batch, _)| *batch <= upto) {
            if !dues.is_empty() {
                self.capacity_hint = dues.len();
            }
            if taken.is_empty() && dues.iter().all(|due| ripe(*due)) {
                taken = std::mem::take(dues);
            } else {
                taken.extend(dues.extract_if(.., |due| ripe(*due)));
            }
        }
        while self.waiting.front().is_some_and(|(_, dues)| dues.is_empty()) {
            self.waiting.pop_front();
        }
        self.count -= taken.len();
        taken
    }
}

/// An answer that may only be sent once the data behind it are durable.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "few answers wait at a time")]
pub(in crate::shard) enum DeferredAnswer {
    /// The response to a client's request.
    Response(ReplyTo, Token, Response),
    /// This replica's answer to a member that has asked for its copy of a key.
    Copy(MemberNumber, Head, PeerMessage),
    /// This replica's answer to a member's write, which may count for the level of that write.
    Vote(MemberNumber, Head, PeerMessage),
}
