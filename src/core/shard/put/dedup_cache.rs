//! The latest writes, by their operation ID, so that a retry repeats the first attempt.
//!
//! Invariant: their number and their bytes are bounded; the oldest are forgotten first. Not here: the search for attempts
//! that are not remembered (`operations`).

use std::collections::{BTreeSet, VecDeque};

use foldhash::HashMap;

use crate::causality::{Delta, Dot, RetiredActors, Value};
use crate::key::Key;
use crate::ring::{Slot, Token};
use crate::shard::core::written::decode_store;
use crate::wire::Put;

/// Writes coordinated here lately.
#[derive(Debug, Default)]
pub(in crate::shard) struct DedupCache {
    /// Oldest first.
    recent: VecDeque<CachedWrite>,
    /// The place of each operation: how many were remembered before it.
    positions: HashMap<u128, u64>,
    /// How many were forgotten.
    evicted: u64,
    /// Bytes of all keys and values.
    bytes: u64,
}

/// The writes of one operation. Rare parts are boxed, so that thousands of these fit into the processor's cache.
#[derive(Debug)]
struct CachedWrite {
    operation: u128,
    bytes: u64,
    first: FirstWrite,
    /// The second write of an overwrite whose first did not cover everything.
    second: Option<Box<Delta<Value>>>,
}

/// The first write of an operation.
#[derive(Debug)]
enum FirstWrite {
    Delta(Box<(Key, Delta<Value>)>),
    /// The frame in which it was sent to the other replicas.
    Frame(Vec<u8>),
}

impl FirstWrite {
    fn delta(&self, dead: &RetiredActors) -> (Key, Delta<Value>) {
        match self {
            FirstWrite::Delta(both) => (**both).clone(),
            FirstWrite::Frame(frame) => decode_store(frame, dead),
        }
    }
}

/// The result of a search for an operation.
#[derive(Debug)]
pub(super) enum EarlierAttempt {
    /// No write of it was found.
    Nothing,
    /// The write of an earlier attempt.
    Same(Delta<Value>),
    /// Another write of the same key has the same operation ID.
    Different,
}

impl DedupCache {
    /// Whether a write of this operation is remembered.
    #[inline]
    pub(in crate::shard) fn contains(&self, operation: u128) -> bool {
        self.positions.contains_key(&operation)
    }

    /// Remembers a write, and forgets the oldest when there is no room.
    pub(in crate::shard) fn insert(
        &mut self,
        operation: u128,
        key: &Key,
        delta: &Delta<Value>,
        room: (usize, u64),
    ) {
        let values = delta.values.iter().map(|(_, value)| value.bytes.len());
        let bytes = (key.as_bytes().len() + values.sum::<usize>()) as u64;
        if operation != 0 && bytes <= room.1 && !self.contains(operation) {
            let first = FirstWrite::Delta(Box::new((key.clone(), delta.clone())));
            self.push(CachedWrite { operation, bytes, first, second: None }, room);
        }
    }

    /// Remembers a write that it does not know by the frame in which it was sent. Its key and value have so many bytes.
    #[inline]
    pub(in crate::shard) fn insert_frame(
        &mut self,
        operation: u128,
        frame: &[u8],
        bytes: u64,
        room: (usize, u64),
    ) {
        if operation == 0 || bytes > room.1 {
            return;
        }
        // The memory of the write that is forgotten for it is used again.
        let full = self.recent.len() >= room.0 || self.bytes + bytes > room.1;
        let mut copy = match full.then(|| self.evict_oldest()).flatten() {
            Some(FirstWrite::Frame(mut old)) if old.capacity() < 2 * frame.len() => {
                old.clear();
                old
            }
            _ => Vec::with_capacity(frame.len()),
        };
        copy.extend_from_slice(frame);
        self.push(
            CachedWrite { operation, bytes, first: FirstWrite::Frame(copy), second: None },
            room,
        );
    }

    #[inline]
    fn push(&mut self, written: CachedWrite, (count_max, bytes_max): (usize, u64)) {
        self.bytes += written.bytes;
        self.positions.insert(written.operation, self.evicted + self.recent.len() as u64);
        self.recent.push_back(written);
        while self.recent.len() > count_max || self.bytes > bytes_max {
            self.evict_oldest();
        }
    }

    #[inline]
    fn evict_oldest(&mut self) -> Option<FirstWrite> {
        let oldest = self.recent.pop_front()?;
        self.positions.remove(&oldest.operation);
        self.evicted += 1;
        self.bytes -= oldest.bytes;
        Some(oldest.first)
    }

    /// Remembers an overwrite's second write, if the first is remembered. They share the value's bytes.
    pub(in crate::shard) fn insert_second(
        &mut self,
        (operation, first): (u128, Dot),
        second: &Delta<Value>,
        dead: &RetiredActors,
    ) {
        let Some(place) = self.positions.get(&operation) else { return };
        let written = &mut self.recent[(place - self.evicted) as usize];
        if written.first.delta(dead).1.dots().any(|dot| dot == first) {
            written.second = Some(Box::new(second.clone()));
        }
    }

    /// The writes to some slots, oldest first, as far as they are remembered.
    pub(in crate::shard) fn writes_in(
        &self,
        slots: &BTreeSet<Slot>,
        dead: &RetiredActors,
    ) -> Vec<(Key, Delta<Value>)> {
        let deltas = self.recent.iter().flat_map(|written| {
            let (key, first) = written.first.delta(dead);
            let second = written.second.clone().map(|second| (key.clone(), *second));
            [Some((key, first)), second].into_iter().flatten()
        });
        deltas.filter(|(key, _)| slots.contains(&Token::of(key).slot())).collect()
    }

    /// The delta of an earlier attempt at this write.
    pub(super) fn find(&self, put: &Put, dead: &RetiredActors) -> EarlierAttempt {
        let Some(place) = self.positions.get(&put.operation) else {
            return EarlierAttempt::Nothing;
        };
        let written = &self.recent[(place - self.evicted) as usize];
        let (key, first) = written.first.delta(dead);
        if key != put.key {
            return EarlierAttempt::Nothing;
        }
        let delta = written.second.as_deref().cloned().unwrap_or(first);
        let same = delta.values.first().map(|(_, value)| &value.bytes) == put.value.as_ref();
        if same { EarlierAttempt::Same(delta) } else { EarlierAttempt::Different }
    }
}
