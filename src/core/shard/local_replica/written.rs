//! Rebuilds a write's original delta or context from its stored value, and tells which stored
//! values have expired.
//!
//! Invariant: a value keeps its dot, its operation ID and the context that it was written with, so
//! its delta can be repeated exactly.

use ringdove_protocol::causality::{Delta, Dot, DotSet, Resolve, RetiredActors, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::TtlRecords;
use ringdove_protocol::wire::{Frame, Payload, PeerMessage, Store, WriteBatch};

use crate::shard::core::Core;

/// Returns the context that covers exactly these values and what they had replaced: the dot of
/// each, and the context that it was written with (see `Rule::PutContext`).
pub(in crate::shard) fn written_with(values: &[(Dot, Value)]) -> DotSet {
    let mut context = DotSet::EMPTY;
    for (dot, value) in values {
        context.union(&value.meta.context);
        context.insert(*dot);
    }
    context
}

impl Core {
    /// Whether the renewal of a key's plain value keeps all its members and increments alive at this
    /// time. The index knows only the deadlines that these carry.
    pub(in crate::shard) fn is_kept_by_renewal(
        &self,
        token: Token,
        key: &Key,
        now_ms: u64,
    ) -> bool {
        let collection = self.store.collection(token, key).filter(|it| !it.has_ttl_record());
        collection.is_some_and(|collection| {
            let records = TtlRecords::of_renewals(&self.local_entry(token.slot(), key));
            !records.may_have_expired(collection.earliest_deadline(), now_ms)
        })
    }

    /// Whether an expired value may still be stored here.
    pub(in crate::shard) fn keeps_expired(&self) -> bool {
        self.store.earliest_deadline().is_some_and(|at| at <= self.now.wall_ms)
    }
}

/// Removes from a read's context the values that the read hid as expired but did not delete.
///
/// Another replica may have a renewal for them, and a write must not replace a live value that its
/// client was not shown.
pub(in crate::shard) fn without_hidden(
    context: DotSet,
    hidden: &[Dot],
    shown: &[(Dot, Value)],
) -> DotSet {
    if hidden.is_empty() || !holds(Rule::HiddenIsUnseen) {
        return context;
    }
    // `minus` also drops the folded dots of retired actors, so the values shown are added again.
    let mut context = context.minus(&hidden.iter().copied().collect());
    context.union(&written_with(shown));
    context
}

/// Decodes the key and the delta from a [`Store`] frame that this node has encoded.
pub(in crate::shard) fn decode_store(frame: &[u8], retired: &RetiredActors) -> (Key, Delta<Value>) {
    let frame = Frame::split(&mut frame.into()).expect("a frame of this node").expect("all of it");
    let PeerMessage::Store(Store { key, mut delta, .. }) = frame.message else {
        unreachable!("it was written as a store");
    };
    delta.resolve(retired).expect("the list of retired actors only grows");
    (key, delta)
}

/// Decodes a [`WriteBatch`] frame that this node has encoded.
pub(in crate::shard) fn decode_batch(frame: &[u8], retired: &RetiredActors) -> WriteBatch {
    let frame = Frame::split(&mut frame.into()).expect("a frame of this node").expect("all of it");
    let mut message: Payload = frame.message;
    message.resolve(retired).expect("the list of retired actors only grows");
    let Payload::WriteBatch(batch) = message else { unreachable!("it was written as a batch") };
    batch
}

/// Returns the delta that repeats a write exactly as it was made.
pub(in crate::shard) fn as_written(dot: Dot, value: Value) -> Delta<Value> {
    let context = value.meta.context.clone();
    Delta::put(dot, value, context)
}

/// Whether a delta is the second write of an overwrite. Only such a write has its own dot in its
/// context.
pub(in crate::shard) fn is_second_write(delta: &Delta<Value>) -> bool {
    delta.dots().any(|dot| delta.context.contains(dot))
}
