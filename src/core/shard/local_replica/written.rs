//! Writes as they were written, as the values that they left tell it.
//!
//! Invariant: a value keeps its dot, its operation and what its writer had seen, so its delta can be repeated exactly.

use crate::causality::{Delta, Dot, DotSet, Entry, Resolve, RetiredActors, Value};
use crate::key::Key;
use crate::ring::Token;
use crate::rules::{Rule, holds};
use crate::shard::core::Core;
use crate::storage::Disk;
use crate::wire::{Frame, PeerMessage, Store};

/// The context that covers exactly these values and what they had replaced: the dot and the write context of each, see
/// `Rule::PutContext`.
pub(in crate::shard) fn written_with(values: &[(Dot, Value)]) -> DotSet {
    let mut context = DotSet::EMPTY;
    for (dot, value) in values {
        context.union(&value.meta.context);
        context.insert(*dot);
    }
    context
}

impl<D: Disk> Core<D> {
    /// Whether a value here has expired, as far as the log tells: without reading it.
    fn is_known_expired(&self, token: Token, dot: Dot) -> bool {
        self.store.expires(token, dot).is_some_and(|at| at <= self.now.wall_ms)
    }

    /// Whether any value here has expired and is still there. Otherwise lists need not look at TTLs.
    pub(in crate::shard) fn keeps_expired(&self) -> bool {
        self.store.expiring(None).next().is_some_and(|(at, ..)| at <= self.now.wall_ms)
    }

    /// The dots of an entry's values that have expired here.
    pub(in crate::shard) fn expired_in<V>(&self, token: Token, entry: &Entry<V>) -> Vec<Dot> {
        if !self.keeps_expired() {
            return Vec::new();
        }
        entry.dots().filter(|dot| self.is_known_expired(token, *dot)).collect()
    }
}

/// Takes the values that a read hides out of its context, as long as they are not deleted. They may have been renewed on
/// other replicas, and a write must not replace a live value that its client was not shown.
pub(in crate::shard) fn without_hidden(
    context: DotSet,
    hidden: &[Dot],
    shown: &[(Dot, Value)],
) -> DotSet {
    if hidden.is_empty() || !holds(Rule::HiddenIsUnseen) {
        return context;
    }
    // This drops the retired actors, too, so the values shown are named again.
    let mut context = context.minus(&hidden.iter().copied().collect());
    context.union(&written_with(shown));
    context
}

/// The key and the delta in a frame with a [`Store`] that this node wrote.
pub(in crate::shard) fn decode_store(frame: &[u8], dead: &RetiredActors) -> (Key, Delta<Value>) {
    let frame = Frame::split(&mut frame.into()).expect("a frame of this node").expect("all of it");
    let PeerMessage::Store(Store { key, mut delta, .. }) = frame.message else {
        unreachable!("it was written as a store");
    };
    delta.resolve(dead).expect("the list of retired actors only grows");
    (key, delta)
}

/// A delta that repeats a write exactly as it was.
pub(in crate::shard) fn as_written(dot: Dot, value: Value) -> Delta<Value> {
    let context = value.meta.context.clone();
    Delta::put(dot, value, context)
}

/// Whether a delta is the second write of an overwrite.
pub(in crate::shard) fn is_second_write(delta: &Delta<Value>) -> bool {
    delta.dots().any(|dot| delta.context.contains(dot))
}
