//! The next values and collections that expire.
//!
//! Deadlines are stored in the entries. The queue here lists only a bounded number of them, and for
//! the others each slot knows the earliest. When that has come, a scan of the slot lists the next.
//!
//! Invariant: every deadline is listed, or is not before the earliest of its slot. What is listed
//! exists. Not here: deleting what has expired, and when a slot is scanned (`shard`).

use std::collections::{BTreeMap, BTreeSet};

use ringdove_protocol::causality::Dot;
use ringdove_protocol::ring::{SLOTS, Slot, Token};

use super::options::DEADLINE_BYTES;
use crate::storage::Position;

/// A value with a TTL: its expiry in milliseconds since 1970, its key's token, and its dot.
pub type Expiry = (u64, Token, Dot);

/// A key with something to delete from this time on, in milliseconds since 1970.
pub type Due = (u64, Position);

/// A scan also lists what expires within this many milliseconds, so that a slot is scanned seldom.
const LOOKAHEAD_MS: u64 = 120_000;
/// How many listed values, and how many listed keys with subkeys, a cut looks at.
const SAVED_EXACTLY_MAX: usize = 8_192;
/// So many keys may always wait for a replica with nothing but their TTL record.
const WAITING_MIN: usize = 1_024;

/// The deadlines of a shard.
#[derive(Debug, Default)]
pub(in crate::storage) struct Deadlines {
    /// The plain values that are listed.
    pub(in crate::storage) values: BTreeSet<Expiry>,
    /// The keys with subkeys that are listed.
    pub(in crate::storage) collections: BTreeSet<Due>,
    /// How many of those are due at once, because they have only a TTL record.
    waiting: usize,
    /// For each slot with deadlines that are not listed, a time at or before the earliest.
    pub(in crate::storage) unlisted: BTreeSet<(u64, Slot)>,
    earliest: BTreeMap<Slot, u64>,
    capacity: usize,
    /// How many deadlines plain values have got so far, and how many keys with subkeys have.
    pub(in crate::storage) values_added: u64,
    pub(in crate::storage) collections_added: u64,
}

impl Deadlines {
    pub(super) fn with_capacity(capacity: usize) -> Self {
        Deadlines { capacity, ..Deadlines::default() }
    }

    fn len(&self) -> usize {
        self.values.len() + self.collections.len()
    }

    /// The approximate memory use in bytes.
    pub(super) fn memory(&self) -> u64 {
        self.len() as u64 * DEADLINE_BYTES
    }

    /// Whether a scan could list anything.
    pub(in crate::storage) fn has_room(&self) -> bool {
        self.len() <= self.capacity - self.capacity.div_ceil(8)
    }

    /// Whether half of the queue is taken. The rest is for scans, which list only what comes next.
    fn is_half_full(&self) -> bool {
        self.len() >= self.capacity / 2
    }

    /// Whether keys that have only a TTL record keep others out of the queue.
    pub(in crate::storage) fn is_clogged(&self) -> bool {
        self.waiting >= WAITING_MIN.max(self.capacity / 4)
    }

    pub(super) fn add_value(&mut self, expiry: Expiry) {
        self.values_added += 1;
        match self.is_half_full() {
            true => self.leave_unlisted(expiry.1.slot(), expiry.0),
            false => _ = self.values.insert(expiry),
        }
    }

    pub(super) fn remove_value(&mut self, expiry: Expiry) {
        self.values.remove(&expiry);
    }

    pub(super) fn add_collection(&mut self, due: Due) {
        self.collections_added += 1;
        match self.is_half_full() {
            true => self.leave_unlisted(due.1.0.slot(), due.0),
            false => self.list_collection(due),
        }
    }

    fn list_collection(&mut self, due: Due) {
        let is_waiting = due.0 == 0;
        self.waiting += usize::from(self.collections.insert(due) && is_waiting);
    }

    pub(super) fn remove_collection(&mut self, due: &Due) {
        self.waiting -= usize::from(self.collections.remove(due) && due.0 == 0);
    }

    /// Takes a key out of the queue until a later time, if others need the room.
    pub(in crate::storage) fn postpone(&mut self, due: &Due, until: u64) {
        if self.is_half_full() {
            self.remove_collection(due);
            self.leave_unlisted(due.1.0.slot(), until);
        }
    }

    pub(super) fn leave_unlisted(&mut self, slot: Slot, at: u64) {
        if self.earliest.get(&slot).is_none_or(|earliest| at < *earliest) {
            self.forget_unlisted(slot);
            self.earliest.insert(slot, at);
            self.unlisted.insert((at, slot));
        }
    }

    pub(super) fn forget_unlisted(&mut self, slot: Slot) {
        if let Some(at) = self.earliest.remove(&slot) {
            self.unlisted.remove(&(at, slot));
        }
    }

    /// For each slot that may have deadlines, a time at or before the earliest. `slots` are all slots.
    pub(super) fn by_slot(&self, slots: &BTreeSet<Slot>) -> BTreeMap<Slot, u64> {
        let mut earliest = vec![None; usize::from(SLOTS)];
        let mut lower = |slot: Slot, at: u64| {
            let known = earliest[usize::from(slot.number())].get_or_insert(at);
            *known = at.min(*known);
        };
        self.earliest.iter().for_each(|(slot, at)| lower(*slot, *at));
        let mut values = self.values.iter().map(|(at, token, _)| (*at, *token));
        let mut collections = self.collections.iter().map(|(at, key)| (*at, key.0));
        let first = values.by_ref().take(SAVED_EXACTLY_MAX);
        for (at, token) in first.chain(collections.by_ref().take(SAVED_EXACTLY_MAX)) {
            lower(token.slot(), at);
        }
        // With more, most slots have a deadline, and the next one is a bound for all the rest.
        if let Some((at, _)) = values.next().into_iter().chain(collections.next()).min() {
            slots.iter().for_each(|slot| lower(*slot, at));
        }
        Slot::all().zip(earliest).filter_map(|(slot, at)| Some((slot, at?))).collect()
    }

    /// Whether a scan lists something that it has found.
    fn takes(&self, at: u64, now_ms: u64) -> bool {
        let is_soon =
            at <= now_ms.saturating_add(LOOKAHEAD_MS) && self.len() < self.capacity / 4 * 3;
        self.len() < self.capacity && (at <= now_ms || is_soon)
    }

    /// Lists the next of the deadlines that a scan has found in a slot.
    pub(super) fn list(&mut self, slot: Slot, values: &[Expiry], collections: &[Due], now_ms: u64) {
        self.forget_unlisted(slot);
        // What has expired must not lose its place to what has not.
        for has_expired in [true, false] {
            for expiry in values.iter().filter(|it| (it.0 <= now_ms) == has_expired) {
                if self.takes(expiry.0, now_ms) {
                    self.values.insert(*expiry);
                } else if !self.values.contains(expiry) {
                    self.leave_unlisted(slot, expiry.0);
                }
            }
            for due in collections.iter().filter(|it| (it.0 <= now_ms) == has_expired) {
                if self.takes(due.0, now_ms) {
                    self.list_collection(due.clone());
                } else if !self.collections.contains(due) {
                    self.leave_unlisted(slot, due.0);
                }
            }
        }
    }
}
