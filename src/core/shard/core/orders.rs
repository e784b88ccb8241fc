//! The orders of the large sorted sets that have been read by rank, score or name.
//!
//! An order is built when it is first needed. After that, a write only notes which member it has
//! touched, and the next read brings the order up to date.
//!
//! Invariant: an order has the current score of every member that is neither noted as changed nor
//! beyond the point that building has reached.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::key::Key;
use crate::ring::{Slot, Token};
use crate::storage::Position;
use crate::types::{DataType, Order, Section, Subkey};

/// The most members in all orders of a shard, apart from the one in use. Each takes about 130 bytes
/// and its name.
const MEMBERS_MAX: usize = 2_000_000;
/// An order is dropped when more than this many members, and more than a quarter of all, have
/// changed since it was last read.
pub(in crate::shard) const CHANGED_MIN: usize = 4096;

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
#[derive(Debug, Default)]
pub(in crate::shard) struct Orders {
    by_key: BTreeMap<Position, CachedOrder>,
    members: usize,
    uses: u64,
    /// Orders that are freed in steps, because freeing a million members takes too long for one.
    discarded: Vec<CachedOrder>,
}

impl Orders {
    /// Takes a key's order out, or begins a new one.
    pub(in crate::shard) fn take(&mut self, at: &Position) -> CachedOrder {
        let found = self.by_key.remove(at).inspect(|it| self.members -= it.order.len());
        found.unwrap_or_else(|| CachedOrder { unbuilt_from: Some(0), ..CachedOrder::default() })
    }

    /// Keeps an order, and discards those that were used longest ago if there are too many members.
    pub(in crate::shard) fn keep(&mut self, at: Position, order: CachedOrder) {
        while self.members > MEMBERS_MAX {
            let oldest =
                self.by_key.iter().min_by_key(|(_, it)| it.last_use).map(|(at, _)| at.clone());
            self.discard(&oldest.expect("some order has these members"));
        }
        self.uses += 1;
        self.members += order.order.len();
        self.by_key.insert(at, CachedOrder { last_use: self.uses, ..order });
    }

    fn discard(&mut self, at: &Position) {
        let order = self.take(at);
        self.discarded.push(order);
    }

    /// Notes that the entry under a subkey has changed.
    pub(in crate::shard) fn note_change(&mut self, key: &Key) {
        let subkey = Subkey::of(key).filter(|it| it.section == Section::Cells(DataType::SortedSet));
        let Some(subkey) = subkey.filter(|_| !self.by_key.is_empty()) else { return };
        let at = (Token::of(key), key.parent());
        let Some(cached) = self.by_key.get_mut(&at) else { return };
        cached.changed.insert(Bytes::copy_from_slice(subkey.member));
        if cached.changed.len() > CHANGED_MIN.max(cached.order.len() / 4) {
            self.discard(&at);
        }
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

    /// Frees about this many members of a discarded order.
    pub(in crate::shard) fn free(&mut self, members: usize) {
        let Some(last) = self.discarded.last_mut() else { return };
        (0..members).map_while(|_| last.changed.pop_last()).for_each(drop);
        last.order.dismantle(members);
        if last.order.is_empty() && last.changed.is_empty() {
            self.discarded.pop();
        }
    }
}
