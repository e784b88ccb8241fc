//! A cache of the latest writes by operation ID, so that a retry can resend its first attempt.
//!
//! Invariant: the number of writes and their bytes are bounded, and the oldest are evicted first.
//! Not here: the search for attempts that are not in the cache (`retries`).

use std::collections::{BTreeSet, VecDeque};

use foldhash::HashMap;
use ringdove_protocol::causality::{Delta, Dot, RetiredActors, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::wire::Put;

use crate::shard::ShardConfig;
use crate::shard::local_replica::written::decode_store;

/// The writes that this shard has coordinated most recently.
#[derive(Debug, Default)]
pub(in crate::shard) struct DedupCache {
    /// The cached writes, oldest first.
    recent: VecDeque<CachedWrite>,
    /// For each operation, how many writes were inserted before it. Its index in `recent` is that
    /// number minus `evicted`, so an eviction changes no other position.
    positions: HashMap<u128, u64>,
    /// How many writes have been evicted.
    evicted: u64,
    /// The bytes of all cached keys and values.
    bytes: u64,
}

/// The writes of one operation. Rare parts are boxed, so that thousands of these fit into the CPU
/// cache.
#[derive(Debug)]
struct CachedWrite {
    operation: u128,
    bytes: u64,
    first: FirstWrite,
    /// The second write of an overwrite, if it needed one.
    second: Option<Box<Delta<Value>>>,
}

/// The first write of an operation.
#[derive(Debug)]
enum FirstWrite {
    /// A write on the slow path, with its key.
    Delta(Box<(Key, Delta<Value>)>),
    /// A write on the fast path, as the frame that was sent to the other replicas. It is decoded
    /// only when it is needed.
    Frame(Vec<u8>),
}

impl FirstWrite {
    fn delta(&self, retired: &RetiredActors) -> (Key, Delta<Value>) {
        match self {
            FirstWrite::Delta(both) => (**both).clone(),
            FirstWrite::Frame(frame) => decode_store(frame, retired),
        }
    }
}

/// The result of looking for an earlier attempt at a write.
#[derive(Debug)]
pub(super) enum EarlierAttempt {
    /// No write with this operation ID was found.
    Nothing,
    /// An earlier attempt was found, with this delta.
    Same(Delta<Value>),
    /// A different write of the same key has the same operation ID.
    Different,
}

impl EarlierAttempt {
    pub(super) fn delta(&self) -> Option<&Delta<Value>> {
        match self {
            EarlierAttempt::Same(delta) => Some(delta),
            EarlierAttempt::Nothing | EarlierAttempt::Different => None,
        }
    }
}

impl DedupCache {
    /// The memory of the cached writes, in bytes.
    pub(in crate::shard) fn bytes(&self) -> u64 {
        self.bytes + (self.recent.len() * size_of::<CachedWrite>()) as u64
    }

    /// Whether the cache has a write with this operation ID.
    #[inline]
    pub(in crate::shard) fn contains(&self, operation: u128) -> bool {
        self.positions.contains_key(&operation)
    }

    /// Caches a write, and evicts the oldest ones as needed.
    pub(in crate::shard) fn insert(
        &mut self,
        operation: u128,
        key: &Key,
        delta: &Delta<Value>,
        config: &ShardConfig,
    ) {
        let values = delta.values.iter().map(|(_, value)| value.bytes.len());
        let bytes = (key.as_bytes().len() + values.sum::<usize>()) as u64;
        // A write larger than the whole cache would only flush it. If the ID is cached already, the
        // first attempt stays.
        if operation != 0 && bytes <= config.operation_bytes_max && !self.contains(operation) {
            let first = FirstWrite::Delta(Box::new((key.clone(), delta.clone())));
            self.push(CachedWrite { operation, bytes, first, second: None }, config);
        }
    }

    /// Caches a fast-path write by its frame. The operation must not be cached yet. `bytes` is the
    /// size of its key and value.
    #[inline]
    pub(in crate::shard) fn insert_frame(
        &mut self,
        operation: u128,
        frame: &[u8],
        bytes: u64,
        config: &ShardConfig,
    ) {
        if operation == 0 || bytes > config.operation_bytes_max {
            return;
        }
        // Reusing the buffer of the evicted write keeps the fast path free of allocations.
        let full = self.recent.len() >= config.operations_max
            || self.bytes + bytes > config.operation_bytes_max;
        let mut copy = match full.then(|| self.evict_oldest()).flatten() {
            // A much larger buffer would hold memory that `bytes` does not account for.
            Some(FirstWrite::Frame(mut old)) if old.capacity() < 2 * frame.len() => {
                old.clear();
                old
            }
            _ => Vec::with_capacity(frame.len()),
        };
        copy.extend_from_slice(frame);
        self.push(
            CachedWrite { operation, bytes, first: FirstWrite::Frame(copy), second: None },
            config,
        );
    }

    #[inline]
    fn push(&mut self, written: CachedWrite, config: &ShardConfig) {
        self.bytes += written.bytes;
        self.positions.insert(written.operation, self.evicted + self.recent.len() as u64);
        self.recent.push_back(written);
        while self.recent.len() > config.operations_max || self.bytes > config.operation_bytes_max {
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

    /// Caches the second write of an overwrite, if its first write is cached. The two share the
    /// value's bytes, so these are not counted again.
    pub(in crate::shard) fn insert_second(
        &mut self,
        (operation, first): (u128, Dot),
        second: &Delta<Value>,
        retired: &RetiredActors,
    ) {
        let Some(position) = self.positions.get(&operation) else { return };
        let written = &mut self.recent[(position - self.evicted) as usize];
        // Another write may be cached under the same operation ID.
        if written.first.delta(retired).1.dots().any(|dot| dot == first) {
            written.second = Some(Box::new(second.clone()));
        }
    }

    /// Returns the cached writes to these slots, oldest first.
    pub(in crate::shard) fn writes_in(
        &self,
        slots: &BTreeSet<Slot>,
        retired: &RetiredActors,
    ) -> Vec<(Key, Delta<Value>)> {
        let deltas = self.recent.iter().flat_map(|written| {
            let (key, first) = written.first.delta(retired);
            let second = written.second.clone().map(|second| (key.clone(), *second));
            [Some((key, first)), second].into_iter().flatten()
        });
        deltas.filter(|(key, _)| slots.contains(&Token::of(key).slot())).collect()
    }

    /// Looks for an earlier attempt at this write.
    pub(super) fn find(&self, put: &Put, retired: &RetiredActors) -> EarlierAttempt {
        let Some(position) = self.positions.get(&put.operation) else {
            return EarlierAttempt::Nothing;
        };
        let written = &self.recent[(position - self.evicted) as usize];
        let (key, first) = written.first.delta(retired);
        // Operation IDs are compared within a key, so another key's write is no conflict.
        if key != put.key {
            return EarlierAttempt::Nothing;
        }
        // The second write of an overwrite has replaced the first, so it is the one to resend.
        let delta = written.second.as_deref().cloned().unwrap_or(first);
        let same = delta.values.first().map(|(_, value)| &value.bytes) == put.value.as_ref();
        if same { EarlierAttempt::Same(delta) } else { EarlierAttempt::Different }
    }
}
