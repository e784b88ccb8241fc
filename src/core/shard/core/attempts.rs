//! The operation IDs of the latest writes that have reached this replica, whoever coordinated them.
//!
//! A value carries its operation ID, but only until it is replaced, taken or expired. This memory lets
//! a retry find its earlier attempt after that too. It holds no keys and no values.
//!
//! Invariant: nothing that was noted within the [reach](Attempts::recall) is forgotten. Not here: what
//! a retry does with it (`put::retries`).

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::time::Duration;

use foldhash::HashMap;
use foldhash::quality::FixedState;
use ringdove_protocol::ring::{Epoch, PROTOCOL_MIN, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{Recalled, WriteAttempt};

use super::Core;

/// The bytes of one place in a hash table, with its control byte.
const PLACE_BYTES: u64 = size_of::<(u64, WriteAttempt)>() as u64 + 1;
/// For how many rings the time of their arrival is kept.
const RINGS_MAX: usize = 64;

/// The attempts that were noted from one moment on, by a hash of their operation ID and key.
#[derive(Debug, Default)]
struct Generation {
    attempts: HashMap<u64, WriteAttempt>,
    began: Duration,
}

/// Two generations of attempts. When the newer one is full, it takes the place of the older one.
#[derive(Debug, Default)]
pub(in crate::shard) struct Attempts {
    newer: Generation,
    older: Generation,
    /// When each of the latest rings arrived.
    rings: BTreeMap<Epoch, Duration>,
}

#[inline]
fn hash(operation: u128, token: Token) -> u64 {
    FixedState::default().hash_one((operation, token.0))
}

/// The most attempts of a generation. Its table has a power of two of places, and fills 7 of 8.
#[inline]
fn generation_max(bytes_max: u64) -> usize {
    (bytes_max / 2 / PLACE_BYTES).checked_ilog2().map_or(0, |bits| (1 << bits) / 8 * 7)
}

impl Attempts {
    /// The memory of the tables, in bytes.
    pub(in crate::shard) fn bytes(&self) -> u64 {
        (self.newer.attempts.capacity() + self.older.attempts.capacity()) as u64 * 8 / 7
            * PLACE_BYTES
    }

    /// Notes when a ring has arrived.
    pub(in crate::shard) fn on_ring(&mut self, epoch: Epoch, now: Duration) {
        self.rings.entry(epoch).or_insert(now);
        if self.rings.len() > RINGS_MAX {
            self.rings.pop_first();
        }
    }

    /// The last attempt at an operation, if it is remembered.
    #[inline]
    pub(in crate::shard) fn get(&self, operation: u128, token: Token) -> Option<WriteAttempt> {
        let hash = hash(operation, token);
        self.newer.attempts.get(&hash).or_else(|| self.older.attempts.get(&hash)).copied()
    }

    /// Forgets an attempt that has not counted, because the operation is about to be written anew.
    pub(in crate::shard) fn forget(&mut self, operation: u128, token: Token) {
        let hash = hash(operation, token);
        self.newer.attempts.remove(&hash);
        self.older.attempts.remove(&hash);
    }

    #[inline]
    fn insert(&mut self, hash: u64, attempt: WriteAttempt, now: Duration, bytes_max: u64) {
        let most = generation_max(bytes_max);
        if self.newer.attempts.len() >= most {
            if most == 0 {
                self.older.began = now;
                return;
            }
            std::mem::swap(&mut self.newer, &mut self.older);
            self.newer.attempts.clear();
            self.newer.began = now;
        }
        self.newer.attempts.insert(hash, attempt);
    }

    /// What is known of an operation on a key whose replica set dates from the epoch `since`. The
    /// replicas of an earlier set may be the only ones that an attempt has reached.
    fn recall(&self, operation: u128, token: Token, since: Epoch, now: Duration) -> Recalled {
        let is_replica_from = self.rings.range(since..).next().map_or(now, |(_, at)| *at);
        let reach = now.saturating_sub(is_replica_from.max(self.older.began));
        Recalled { attempt: self.get(operation, token), reach_ms: reach.as_millis() as u64 }
    }
}

impl Core {
    /// Notes an attempt at the operation with this ID. 0 stands for a write without one.
    #[inline]
    pub(in crate::shard) fn note_attempt(
        &mut self,
        operation: u128,
        token: Token,
        attempt: impl FnOnce() -> WriteAttempt,
    ) {
        if operation != 0 && holds(Rule::RetryOnce) {
            let (now, bytes_max) = (self.now.elapsed, self.config.attempt_bytes_max);
            self.attempts.insert(hash(operation, token), attempt(), now, bytes_max);
        }
    }

    /// Whether all members know the messages about attempts.
    pub(in crate::shard) fn peers_remember(&self) -> bool {
        self.view.as_ref().is_some_and(|view| view.ring.protocol > PROTOCOL_MIN)
    }

    /// What this replica remembers of an operation.
    pub(in crate::shard) fn recall(&self, operation: u128, token: Token) -> Recalled {
        let since = self.replica_set_epoch(token.slot());
        self.attempts.recall(operation, token, since, self.now.elapsed)
    }
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::causality::{Actor, Dot};

    use super::*;

    #[test]
    fn all_attempts_within_the_reach_are_remembered_in_bounded_memory() {
        const BYTES_MAX: u64 = 64 << 10;
        let (mut attempts, token, at) = (Attempts::default(), Token(7), Duration::from_millis);
        let attempt = |ms| WriteAttempt::new(Dot::new(Actor::new(1, 1), ms), None);
        attempts.on_ring(Epoch(1), at(0));
        for ms in 1..=10_000 {
            attempts.insert(hash(ms.into(), token), attempt(ms), at(ms), BYTES_MAX);
            assert!(attempts.bytes() <= BYTES_MAX);
        }
        let reach = |it: &Attempts, since| it.recall(0, token, Epoch(since), at(10_000)).reach_ms;
        let first = 10_000 - reach(&attempts, 1);
        assert_eq!(first, 1 + 21 * 448, "22 generations of 448 were full");
        assert!((first..=10_000).all(|ms| attempts.get(ms.into(), token) == Some(attempt(ms))));
        assert_eq!(attempts.get((first - 1).into(), token), None);
        assert_eq!(attempts.get(10_000, Token(8)), None, "another key");

        attempts.on_ring(Epoch(3), at(9_990));
        assert_eq!([1, 2, 3].map(|since| reach(&attempts, since)), [10_000 - first, 10, 10]);
    }
}
