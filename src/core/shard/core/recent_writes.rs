//! The keys of the latest writes to serial buckets, by their dots.
//!
//! A serial bucket can put a million keys into one slot, and a turn waits while its coordinator pulls a
//! write that it has missed. With this list the sender finds that write without a walk over the slot.
//!
//! Invariant: the list is used only if it has every dot that the requester lacks. So it may forget
//! anything, and need not hear of every write.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ringdove_protocol::causality::{Actor, Dot, DotSet};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Slot;
use ringdove_protocol::types::Subkey;

/// The most bytes of the list of a shard, and what a write takes besides its key.
const BYTES_MAX: usize = 2 << 20;
const WRITE_BYTES: usize = 128;

#[derive(Debug, Default)]
pub(in crate::shard) struct RecentWrites {
    keys: BTreeMap<(Slot, Dot), Key>,
    /// The oldest write comes first.
    order: VecDeque<(Slot, Dot)>,
    bytes: usize,
}

impl RecentWrites {
    /// Notes the new dots of a stored key, if it is in a serial bucket or has the marks of one.
    #[inline]
    pub(in crate::shard) fn note(&mut self, slot: Slot, key: &Key, dots: &[Dot]) {
        if key.is_in_one_slot() || !self.order.is_empty() && Subkey::is_marks(key) && self.has(slot)
        {
            self.add(slot, key, dots);
        }
    }

    fn add(&mut self, slot: Slot, key: &Key, dots: &[Dot]) {
        let size = |key: &Key| WRITE_BYTES + key.as_bytes().len();
        // The key may be a slice of a large frame.
        let key = Key::unchecked(Bytes::copy_from_slice(key.as_bytes()));
        for &dot in dots {
            if self.keys.insert((slot, dot), key.clone()).is_none() {
                self.order.push_back((slot, dot));
                self.bytes += size(&key);
            }
        }
        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.bytes -= self.keys.remove(&oldest).as_ref().map_or(0, size);
        }
    }

    fn has(&self, slot: Slot) -> bool {
        let first = (slot, Dot::new(Actor::from_bits(0), 0));
        self.keys.range(first..).next().is_some_and(|((it, _), _)| *it == slot)
    }

    /// The stored keys of the dots that a slot's `clock` has and `theirs` lacks, if all are known. A
    /// key may appear several times.
    pub(in crate::shard) fn unknown_to(
        &self,
        slot: Slot,
        clock: &DotSet,
        theirs: &DotSet,
    ) -> Option<Vec<Key>> {
        if !self.has(slot) {
            return None;
        }
        // Turns are no writes.
        let mut explained = DotSet::up_to(Dot::new(Actor::TURNS, clock.highest(Actor::TURNS)));
        let mut keys = Vec::new();
        for (actor, _) in clock.by_actor() {
            let range =
                (slot, Dot::new(actor, theirs.base(actor)))..=(slot, Dot::new(actor, u64::MAX));
            for ((_, dot), key) in
                self.keys.range(range).filter(|((_, dot), _)| !theirs.contains(*dot))
            {
                explained.insert(*dot);
                keys.push(key.clone());
            }
        }
        explained.union(theirs);
        clock.is_within(&explained).then_some(keys)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_answers_only_if_it_explains_every_missing_dot() {
        let dot = |counter| Dot::new(Actor::new(1, 1), counter);
        let key = |counter: u64| Key::new("serial:b", &counter.to_be_bytes()).unwrap();
        let mut recent = RecentWrites::default();
        (1..=100_000).for_each(|it| recent.note(Slot::FIRST, &key(it), &[dot(it)]));
        let lacked = |ours, theirs| {
            recent.unknown_to(Slot::FIRST, &DotSet::up_to(dot(ours)), &DotSet::up_to(dot(theirs)))
        };
        assert_eq!(lacked(100_000, 99_998), Some(vec![key(99_999), key(100_000)]));
        assert_eq!(lacked(100_001, 99_998), None, "it has not heard of the last write");
        assert_eq!(lacked(100_000, 1_000), None, "it has forgotten the first ones");
    }
}
