//! The changes that a run makes, and the contents that a store must have after them.
//!
//! Invariant: a change depends only on the seed and its number. So the list of changes that reached
//! a log determines every byte that the store must return. Not here: which changes reached the log
//! (`journal`).

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use ringdove_protocol::causality::{Actor, Dot, DotSet};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};

/// The number of different keys. It is small, so that most of the log is soon garbage.
const KEYS: u64 = 24;

/// One change to a store.
#[derive(Debug, Clone)]
pub struct Change {
    pub number: u64,
    pub key: Key,
    pub kind: Kind,
}

/// The kinds of changes.
#[derive(Debug, Clone)]
pub enum Kind {
    /// Replaces all values of the key.
    Put(Vec<u8>),
    /// Adds a concurrent value.
    Add(Vec<u8>),
    /// Removes the key.
    Delete,
    /// Trims the delete log of the key's slot.
    Mark,
    /// Stores a hint for an unreachable replica.
    Hint(Vec<u8>),
    /// Removes the oldest hint as delivered.
    Deliver,
}

impl Change {
    /// The change with this number.
    pub fn of(seed: u64, number: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed.rotate_left(32) ^ number);
        let name = format!("key {}", rng.random_range(0..KEYS));
        // Some keys are long, so that the index stores them on the heap.
        let name = if name.ends_with('7') { name.repeat(9) } else { name };
        let key = Key::new("default", name.as_bytes()).expect("a short name is a valid key");
        let kind = match rng.random_range(0..20) {
            0..=8 => Kind::Put(value(&mut rng)),
            9..=11 => Kind::Add(value(&mut rng)),
            12..=14 => Kind::Delete,
            15 => Kind::Mark,
            // More hints are stored than delivered, so that compaction has to move some.
            16..=18 => Kind::Hint(value(&mut rng)),
            _ => Kind::Deliver,
        };
        Change { number, key, kind }
    }

    pub fn dot(&self) -> Dot {
        Dot::new(Actor::new(1, 7), self.number)
    }

    pub fn slot(&self) -> Slot {
        Token::of(&self.key).slot()
    }

    /// The approximate bytes that the change adds to the log, and whether it stores a value.
    pub fn bytes(&self) -> (u64, bool) {
        match &self.kind {
            Kind::Put(bytes) | Kind::Add(bytes) | Kind::Hint(bytes) => {
                (bytes.len() as u64 + 300, true)
            }
            Kind::Delete | Kind::Mark | Kind::Deliver => (300, false),
        }
    }
}

/// A random value, which is mostly short and sometimes longer than a segment.
fn value(rng: &mut ChaCha8Rng) -> Vec<u8> {
    let most = if rng.random_bool(0.02) { 6000 } else { 500 };
    let mut bytes = vec![0; rng.random_range(0..most)];
    rng.fill(&mut bytes[..]);
    bytes
}

/// A key and the number of the change that stored something for it.
pub type At = (Key, u64);

/// Everything that a store holds.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Contents {
    pub values: BTreeMap<At, Vec<u8>>,
    pub clocks: BTreeMap<Slot, DotSet>,
    pub deletes: BTreeSet<At>,
    pub hints: BTreeMap<At, Vec<u8>>,
}

impl Contents {
    /// Applies a change.
    pub fn apply(&mut self, change: Change) {
        let (dot, slot) = (change.dot(), change.slot());
        let Change { number, key, kind } = change;
        match &kind {
            Kind::Put(_) | Kind::Delete => self.values.retain(|(other, _), _| *other != key),
            Kind::Add(_) | Kind::Mark | Kind::Hint(_) | Kind::Deliver => {}
        }
        if let Kind::Put(_) | Kind::Add(_) | Kind::Delete = kind {
            self.clocks.entry(slot).or_default().insert(dot);
        }
        match kind {
            Kind::Put(bytes) | Kind::Add(bytes) => drop(self.values.insert((key, number), bytes)),
            Kind::Delete => drop(self.deletes.insert((key, number))),
            Kind::Mark => self.deletes.retain(|(key, _)| Token::of(key).slot() != slot),
            Kind::Hint(bytes) => drop(self.hints.insert((key, number), bytes)),
            Kind::Deliver => {
                let oldest = self.hints.keys().min_by_key(|(_, number)| *number).cloned();
                oldest.map(|oldest| self.hints.remove(&oldest));
            }
        }
    }

    /// Describes the first difference from the expected contents.
    pub fn differs_from(&self, expected: &Contents) -> Option<String> {
        let named = |what: &str, (key, number): &At| format!("{what} {number} of key {key}");
        let values = differ(&self.values, &expected.values).map(|at| named("value", at));
        let hints = || differ(&self.hints, &expected.hints).map(|at| named("kept write", at));
        let deletes = || {
            let at = self.deletes.symmetric_difference(&expected.deletes).next();
            at.map(|at| named("delete", at))
        };
        let clocks = || {
            let slot = differ(&self.clocks, &expected.clocks);
            slot.map(|slot| format!("the clock of slot {}", slot.number()))
        };
        values.or_else(hints).or_else(deletes).or_else(clocks)
    }
}

/// A key in which two maps differ.
fn differ<'a, K: Ord, V: PartialEq>(
    one: &'a BTreeMap<K, V>,
    other: &'a BTreeMap<K, V>,
) -> Option<&'a K> {
    let not_in = |(key, value): &(&K, &V), map: &BTreeMap<K, V>| map.get(*key) != Some(*value);
    let here = one.iter().find(|held| not_in(held, other));
    here.or_else(|| other.iter().find(|held| not_in(held, one))).map(|(key, _)| key)
}
