//! The continuations that wait for a batch of the log to become durable.
//!
//! Not here: when they are added and resumed (`local_replica::durability`).

use std::collections::{BTreeMap, VecDeque};

use ringdove_protocol::ring::{MemberNumber, SLOTS, Token};
use ringdove_protocol::wire::{Clocks, PeerMessage, Response};

use crate::shard::flow_control::shared_limit::Claim;
use crate::shard::in_flight::continuations::AfterFsync;
use crate::shard::in_flight::reply_to::{Head, ReplyTo};
use crate::storage::Batch;

/// The continuations that wait for an fsync.
#[derive(Debug, Default)]
pub(in crate::shard) struct Unsynced {
    /// The continuations of each batch, in ascending order of batches.
    pub(in crate::shard) waiting: VecDeque<(Batch, Vec<AfterFsync>)>,
    pub(in crate::shard) count: usize,
    /// How many continuations the last batch had. The next list is allocated with this capacity, so
    /// that it need not grow.
    pub(in crate::shard) capacity_hint: usize,
    /// The last batch that is written but perhaps not fsynced, if the node acknowledges writes
    /// before the fsync.
    pub(in crate::shard) appended: Batch,
    /// The batch of the latest staged data.
    pub(in crate::shard) last_staged: Batch,
    /// For each slot, the number of the batch with its latest change, or 0.
    pub(in crate::shard) changed_in: Box<[u64]>,
    /// The answers that wait, by the number in their `AfterFsync::Answer`.
    pub(in crate::shard) answers: BTreeMap<u64, DeferredAnswer>,
    pub(in crate::shard) next: u64,
}

impl Unsynced {
    /// Starts with nothing waiting, for a log that ends with the batch `last`. That log is durable,
    /// unless the disk is full.
    pub(in crate::shard) fn after(last: Batch) -> Self {
        let changed_in = vec![0; SLOTS.into()].into();
        Unsynced { last_staged: last, changed_in, ..Unsynced::default() }
    }

    /// How many continuations wait.
    pub(in crate::shard) fn len(&self) -> usize {
        self.count
    }

    /// Removes and returns the continuations of the batches up to `upto` for which `is_ready` is
    /// true.
    pub(in crate::shard) fn take(
        &mut self,
        upto: Batch,
        is_ready: impl Fn(AfterFsync) -> bool,
    ) -> Vec<AfterFsync> {
        let mut taken = Vec::new();
        for (_, continuations) in self.waiting.iter_mut().take_while(|(batch, _)| *batch <= upto) {
            if !continuations.is_empty() {
                self.capacity_hint = continuations.len();
            }
            // Normally the whole list is ready, and can be moved instead of copied.
            if taken.is_empty() && continuations.iter().all(|then| is_ready(*then)) {
                taken = std::mem::take(continuations);
            } else {
                taken.extend(continuations.extract_if(.., |then| is_ready(*then)));
            }
        }
        while self.waiting.front().is_some_and(|(_, continuations)| continuations.is_empty()) {
            self.waiting.pop_front();
        }
        self.count -= taken.len();
        taken
    }
}

/// An answer that may be sent only once the data behind it is durable.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "few answers wait at a time")]
pub(in crate::shard) enum DeferredAnswer {
    /// The response to a client's request.
    Response(ReplyTo, Token, Response),
    /// This replica's answer to a member that has asked for its copy of a key, and the memory for its
    /// values if they are large.
    Copy(MemberNumber, Head, PeerMessage, Option<Claim>),
    /// This replica's answer to a member's write, which may count for the level of that write.
    Vote(MemberNumber, Head, PeerMessage),
    /// This replica's answer to a member that confirms slots.
    Confirmed(MemberNumber, Head, Clocks),
}
