//! The orders of the large sorted sets that have been read by rank, score or name.
//!
//! An order is built when it is first needed. After that, a write only notes which member it has
//! touched, and the next read brings the order up to date.
//!
//! Invariant: an order has the current score of every member that is neither noted as changed nor
//! beyond the point that building has reached.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::types::{DataType, Order, Section, Subkey};

use crate::storage::{Position, Store};

/// An order is dropped when more than this many members, and more than a quarter of all, have
/// changed since it was last read. It is also dropped when more have changed than are left, so
/// that the names of deleted members do not stay in memory.
const CHANGED_MIN: usize = 4096;

/// The order of one sorted set.
#[derive(Debug, Default)]
pub(in crate::shard) struct CachedOrder {
    pub(in crate::shard) order: Order,
    /// The members whose scores may have changed.
    pub(in crate::shard) changed: BTreeSet<Bytes>,
    /// The hash from which building goes on, while it has not ended.
    pub(in crate::shard) unbuilt_from: Option<u64>,
    last_use: u64,
}

/// The orders of a shard.
#[derive(Debug)]
pub(in crate::shard) struct Orders {
    by_key: BTreeMap<Position, CachedOrder>,
    /// The keys, by the last use of their orders.
    by_use: BTreeMap<u64, Position>,
    /// The memory of the orders in `by_key`, and its limit apart from the one that was used last.
    bytes: u64,
    bytes_max: u64,
    uses: u64,
    /// Orders that are freed in steps, because freeing a million members takes too long for one.
    discarded: Vec<CachedOrder>,
}

impl Orders {
    pub(in crate::shard) fn new(bytes_max: u64) -> Self {
        Orders {
            by_key: BTreeMap::new(),
            by_use: BTreeMap::new(),
            bytes: 0,
            bytes_max,
            uses: 0,
            discarded: Vec::new(),
        }
    }

    /// The memory of all orders, including those that wait to be freed.
    pub(in crate::shard) fn memory(&self) -> u64 {
        self.bytes + self.discarded.iter().map(|it| it.order.memory()).sum::<u64>()
    }

    /// Takes a key's order out, or begins a new one.
    pub(in crate::shard) fn take(&mut self, at: &Position) -> CachedOrder {
        let found = self.by_key.remove(at).inspect(|it| {
            self.bytes -= it.order.memory();
            self.by_use.remove(&it.last_use);
        });
        found.unwrap_or_else(|| CachedOrder { unbuilt_from: Some(0), ..CachedOrder::default() })
    }

    /// Discards the orders that were used longest ago, until the others are within the limit.
    pub(in crate::shard) fn shrink(&mut self) {
        while self.bytes > self.bytes_max
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            self.discard(&oldest);
        }
    }

    /// Keeps an order, in the place of older ones if they take too much memory.
    pub(in crate::shard) fn keep(&mut self, at: Position, order: CachedOrder) {
        self.shrink();
        self.uses += 1;
        self.by_use.insert(self.uses, at.clone());
        self.bytes += order.order.memory();
        self.by_key.insert(at, CachedOrder { last_use: self.uses, ..order });
    }

    pub(in crate::shard) fn discard(&mut self, at: &Position) {
        let order = self.take(at);
        self.discarded.push(order);
    }

    /// Notes that the entry under a subkey has changed on a scratch copy.
    pub(in crate::shard) fn note_change(&mut self, key: &Key) {
        self.mark(key);
    }

    /// Notes that the entry under a subkey is now as in `store`, and discards an order that is no
    /// longer worth its memory.
    pub(in crate::shard) fn note_stored_change(&mut self, key: &Key, store: &Store) {
        let Some((at, changed)) = self.mark(key) else { return };
        let collection = store.loaded_collection(at.0, &at.1);
        let members = collection.map_or(0, |it| it.members(DataType::SortedSet)) as usize;
        if changed > CHANGED_MIN.max(members / 4).min(members) {
            self.discard(&at);
        }
    }

    /// Marks a member as changed if its key has an order. Returns that key, and how many of its
    /// members are marked.
    fn mark(&mut self, key: &Key) -> Option<(Position, usize)> {
        let subkey = Subkey::of(key).filter(|it| it.section == Section::Cells(DataType::SortedSet));
        let subkey = subkey.filter(|_| !self.by_key.is_empty())?;
        let at = (Token::of(key), key.parent());
        let cached = self.by_key.get_mut(&at)?;
        cached.changed.insert(Bytes::copy_from_slice(subkey.member));
        Some((at, cached.changed.len()))
    }

    /// Discards the orders of a slot whose data is all gone.
    pub(in crate::shard) fn forget(&mut self, slot: Slot) {
        let from = self.by_key.range((slot.first_token(), Key::FIRST)..).map(|(at, _)| at.clone());
        for at in Vec::from_iter(from.take_while(|at| at.0.slot() == slot)) {
            self.discard(&at);
        }
    }

    /// Whether discarded orders wait to be freed.
    pub(in crate::shard) fn has_discarded(&self) -> bool {
        !self.discarded.is_empty()
    }

    /// Frees about this many members of the discarded orders.
    pub(in crate::shard) fn free(&mut self, mut members: usize) {
        while let Some(last) = self.discarded.last_mut() {
            let size = last.order.len().max(last.changed.len());
            if size > members {
                (0..members).map_while(|_| last.changed.pop_last()).for_each(drop);
                return last.order.dismantle(members);
            }
            members -= size;
            self.discarded.pop();
        }
    }
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::types::Score;

    use super::*;

    /// Reads a sorted set with this many members, and returns whether its order had been kept.
    fn read(orders: &mut Orders, name: &str, members: usize) -> bool {
        let key = Key::new("default", name.as_bytes()).expect("a key");
        let at = (Token::of(&key), key);
        let mut cached = orders.take(&at);
        let was_kept = cached.unbuilt_from.take().is_none();
        (0..members).for_each(|it| cached.order.set(&it.to_be_bytes(), Some(Score::MAX)));
        orders.keep(at, cached);
        was_kept
    }

    #[test]
    fn orders_are_kept_up_to_the_limit_and_the_least_recently_read_goes_first() {
        for (members, is_kept) in [(40, true), (41, false)] {
            let mut orders = Orders::new(100 * (Order::MEMBER_BYTES + 8));
            read(&mut orders, "often", 60);
            read(&mut orders, "once", members);
            assert!(read(&mut orders, "often", 60));
            read(&mut orders, "last", 1);
            assert_eq!(orders.has_discarded(), !is_kept);
            assert!(read(&mut orders, "often", 60));
            assert_eq!(read(&mut orders, "once", members), is_kept);
        }
    }

    #[test]
    fn the_order_that_was_read_last_is_kept_whatever_its_size() {
        let mut orders = Orders::new(100 * (Order::MEMBER_BYTES + 8));
        read(&mut orders, "large", 101);
        assert!(read(&mut orders, "large", 101));
        read(&mut orders, "small", 1);
        assert!(!read(&mut orders, "large", 101));
    }
}
