//! The fast path of the store: a key with a single value is found with one look-up, and staged
//! without copying its entry.
//!
//! Invariant: the index and the log change exactly as with [`Store::stage_entry`]. Not here:
//! whether a request qualifies for the fast path, apart from the state of its key.

use std::ops::Bound;

use ringdove_protocol::causality::{Dot, Entry, Renewals, ValueRef, is_live, show_deadline};
use ringdove_protocol::ring::{Slot, Token};

use crate::storage::index::entry::IndexEntry;
use crate::storage::index::ordered::Lookup;
use crate::storage::log::record::{self, EntryDots};
use crate::storage::{KeyUse, Position, Store, ValuePointer};

/// The size of a CPU cache line.
const CACHE_LINE: usize = 64;
/// The number of cache lines to load before the hardware prefetcher takes over.
const LINES_AHEAD: usize = 4;

/// The result of looking up a key that has one value or none. It is valid until the store changes.
#[derive(Debug, Clone, Copy)]
pub struct FoundKey {
    spot: Lookup,
    /// The dot of the key's value and the pointer to it.
    pub value: Option<(Dot, ValuePointer)>,
    /// Whether the value has renewals.
    pub renewed: bool,
}

impl FoundKey {
    #[inline]
    fn of(spot: Lookup, entry: Option<&IndexEntry>) -> Option<Self> {
        let (value, renewed) = match entry {
            Some(IndexEntry::Single { dot, pointer, .. }) => (Some((*dot, *pointer)), false),
            Some(IndexEntry::Full(other)) => (Some(other.renewed_value()?), true),
            None => (None, false),
        };
        Some(FoundKey { spot, value, renewed })
    }
}

impl Store {
    /// Prefetches the index entries for `tokens`, so that the cache misses overlap.
    pub fn prefetch(&self, tokens: &[Token]) {
        std::hint::black_box(self.index.prefetch(tokens));
    }

    /// Prefetches what at most `N` commands will use: their index entries, and the values that they
    /// read.
    pub fn prefetch_for_commands<const N: usize>(&self, uses: &[KeyUse]) {
        let mut tokens = [Token(0); N];
        tokens.iter_mut().zip(uses).for_each(|(token, it)| *token = it.token);
        self.prefetch(&tokens[..uses.len()]);
        self.prefetch_values(&self.index.prefetch_for_commands::<N>(uses));
    }

    /// Prefetches values that will be copied soon, if they are in the tail cache.
    pub fn prefetch_values<const N: usize>(&self, pointers: &[Option<ValuePointer>; N]) {
        // Find all values before loading any. The CPU looks only a few instructions ahead during a
        // cache miss, so the loads overlap only in a tight loop.
        let mut values: [&[u8]; N] = [&[]; N];
        let found =
            pointers.iter().flatten().filter_map(|pointer| self.staging.tail.bytes_at(*pointer));
        let count = values.iter_mut().zip(found).map(|(value, bytes)| *value = bytes).count();
        let mut sum = 0;
        for bytes in values[..count].iter().filter(|bytes| !bytes.is_empty()) {
            for line in 0..LINES_AHEAD {
                sum ^= bytes[(line * CACHE_LINE).min(bytes.len() - 1)];
            }
        }
        std::hint::black_box(sum);
    }

    /// Looks up a request's key, and loads it if that needs no disk. Returns `None` if the key needs
    /// the slow path: because it has several values, a residual context or subkeys, because it is not
    /// loaded, or because its slot was never written to.
    pub fn find(&mut self, slot: Slot, token: Token, key: &[u8]) -> Option<FoundKey> {
        self.find_plain(slot, token, key).filter(|_| !self.is_typed(token, key))
    }

    /// Whether a slot was ever written to. Otherwise [`Store::find`] finds nothing in it.
    #[inline]
    pub fn was_written(&self, slot: Slot) -> bool {
        self.index.keys(slot).is_some()
    }

    /// Like [`Store::find`], whether or not the key has subkeys.
    pub fn find_plain(&mut self, slot: Slot, token: Token, key: &[u8]) -> Option<FoundKey> {
        let keys = self.index.keys(slot).filter(|_| !self.index.has_range_contexts(slot))?;
        let spot = keys.find(token, key);
        // A cached key is looked up only once, so the cache costs it next to nothing.
        let Some(entry) = keys.at(spot) else {
            return self.load_at_once(token, key).then(|| self.find_loaded(slot, token, key))?;
        };
        entry.is_used().set(true);
        let found = FoundKey::of(spot, Some(entry));
        self.index.stored.iter_mut().for_each(|it| it.stats.get_mut().hits += 1);
        found
    }

    /// Like [`Store::find_plain`], for a key that its request has loaded already.
    pub fn find_loaded(&self, slot: Slot, token: Token, key: &[u8]) -> Option<FoundKey> {
        let keys = self.index.keys(slot).filter(|_| !self.index.has_range_contexts(slot))?;
        let spot = keys.find(token, key);
        let entry = keys.at(spot);
        if entry.is_none() && self.index.needs_loading(slot, token, key) {
            return None;
        }
        FoundKey::of(spot, entry)
    }

    /// Looks up the cell of a member, which begins with this subkey. Returns its value, if it has one.
    /// `None` if it has siblings or subtotals, or if the cache alone cannot tell.
    #[inline]
    pub fn find_member(&self, at: &Position) -> Option<Option<ValuePointer>> {
        let slot = at.0.slot();
        if self.index.has_evicted(slot) || self.index.has_range_contexts(slot) {
            return None;
        }
        let Some(collections) = self.index.collections(slot) else { return Some(None) };
        // A member's name has its length in front, so the subkeys of its cell are those with this prefix.
        let prefix = at.1.as_bytes();
        let mut cell = collections
            .entries_from(Bound::Included(at))
            .take_while(|(other, _)| other.0 == at.0 && other.1.as_bytes().starts_with(prefix));
        match cell.next() {
            None => Some(None),
            Some((own, IndexEntry::Single { pointer, .. }))
                if own.1.as_bytes().len() == prefix.len() =>
            {
                cell.next().is_none().then_some(Some(*pointer))
            }
            Some(_) => None,
        }
    }

    /// The renewals of a key that was found in this slot.
    #[cold]
    pub fn renewals(&self, slot: Slot, found: &FoundKey) -> &Renewals {
        static NONE: Renewals = Renewals::NONE;
        match self.index.keys(slot).and_then(|keys| keys.at(found.spot)) {
            Some(IndexEntry::Full(other)) => other.renewals(),
            Some(IndexEntry::Single { .. }) | None => &NONE,
        }
    }

    /// Replaces the value of a key, and adds its dot to the slot's clock.
    pub fn stage_value(
        &mut self,
        (slot, token, key): (Slot, Token, &[u8]),
        found: FoundKey,
        dot: Dot,
        value: ValueRef<'_>,
    ) {
        let pointers = self.staging.add(&self.segments, |writer| {
            writer.value(slot, (token, key), dot, value);
        });
        let held = IndexEntry::single(dot, pointers[0], value.expires_at());
        self.index.record_in(self.staging.end().segment);
        self.index.replace_entry_at(found.spot, (slot, token, key), &[dot], Some(held));
    }

    /// Removes a key that was found with at most one value. The dot goes into the slot's clock and
    /// into the delete log.
    pub fn stage_delete(&mut self, (slot, token, key): (Slot, Token, &[u8]), dot: Dot) {
        let named = EntryDots { added: &[dot], deletes: &[dot], expiries: &[] };
        self.staging.add(&self.segments, |writer| {
            writer.long_entry(slot, (token, key), named, &Entry::default());
        });
        self.index.record_in(self.staging.end().segment);
        self.index.put_entry(slot, (token, key), named, Entry::default());
    }

    /// Loads a subkey, and returns its dot if it has one value and nothing else.
    pub fn only_dot_of_subkey(&mut self, at: &Position) -> Option<Dot> {
        self.index.load(at.0, at.1.as_bytes());
        match self.index.collections(at.0.slot())?.get(at)? {
            IndexEntry::Single { dot, .. } => {
                (!self.index.has_range_contexts(at.0.slot())).then_some(*dot)
            }
            IndexEntry::Full(_) => None,
        }
    }

    /// Replaces the value of a subkey, and adds its dot to the slot's clock. Returns `false`, and
    /// changes nothing, unless the subkey has nothing, or only one value that the write `replaces`.
    pub fn try_stage_subkey(
        &mut self,
        at: &Position,
        (dot, value): (Dot, ValueRef<'_>),
        replaces: impl FnOnce(Dot) -> bool,
    ) -> bool {
        let (slot, token, key) = (at.0.slot(), at.0, at.1.as_bytes());
        self.index.load(token, key);
        match self.index.collections(slot).and_then(|it| it.get(at)) {
            _ if self.index.has_range_contexts(slot) => return false,
            Some(IndexEntry::Single { dot: old, .. }) if replaces(*old) => {}
            Some(_) => return false,
            None => {}
        }
        let pointers = self.staging.add(&self.segments, |writer| {
            writer.value(slot, (token, key), dot, value);
        });
        let held = IndexEntry::single(dot, pointers[0], value.expires_at());
        self.index.record_in(self.staging.end().segment);
        self.index.replace_subkey(at, &[dot], Some(held));
        true
    }

    /// Sets the size of the cache of the log's end, which [`Store::copy_value`] reads from.
    pub fn keep_tail(&mut self, bytes: usize) {
        self.staging.tail.keep(bytes);
    }

    /// Appends the encoded value at a pointer to `out`. Returns `false` if the value has expired,
    /// is corrupt or cannot be read synchronously. The caller then uses [`Store::read`], which
    /// gives the reason.
    pub fn copy_value(&mut self, pointer: ValuePointer, now_ms: u64, out: &mut Vec<u8>) -> bool {
        let start = out.len();
        self.copy_stored(pointer, out) && is_live(&out[start..], now_ms)
    }

    /// Like [`Store::copy_value`], for a value whose renewals give it this deadline. The copy shows
    /// that deadline instead of the value's own.
    #[cold]
    pub fn copy_renewed(
        &mut self,
        pointer: ValuePointer,
        deadline: Option<u64>,
        now_ms: u64,
        out: &mut Vec<u8>,
    ) -> bool {
        let start = out.len();
        deadline.is_none_or(|at| at > now_ms)
            && self.copy_stored(pointer, out)
            && show_deadline(out, start, deadline).is_ok()
    }

    /// Appends the value at a pointer to `out`, if it can be read synchronously and matches its
    /// checksum.
    #[inline(always)]
    fn copy_stored(&mut self, pointer: ValuePointer, out: &mut Vec<u8>) -> bool {
        let start = out.len();
        if let Some(bytes) = self.in_memory(pointer) {
            out.extend_from_slice(bytes);
        } else {
            let Some(file) = self.segments.get(pointer.segment) else { return false };
            out.resize(start + pointer.len as usize, 0);
            let bytes = &mut out[start..];
            if !self.disk.fill_at_once(&file.name, pointer.offset.into(), bytes).unwrap_or(false) {
                return false;
            }
        }
        if !record::is_intact(&out[start..]) {
            return false;
        }
        out.drain(start..start + record::VALUE_CRC_BYTES);
        true
    }
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::causality::{Actor, DotSet, Entry, Meta, Value};
    use ringdove_protocol::key::Key;

    use super::*;
    use crate::storage::{Body, MemoryDisk, Options};

    #[test]
    fn a_fast_path_write_leaves_the_same_log_and_the_same_expiries() {
        let key = Key::new("default", b"ann").expect("a key");
        let (token, slot) = (Token::of(&key), Token::of(&key).slot());
        let written = |is_fast: bool| {
            let disk = MemoryDisk::new(0);
            let options = Options { segment_bytes: 1024, ..Options::default() };
            let (mut store, _) = Store::open(disk.clone(), options).expect("it is empty");
            let mut expiries = Vec::new();
            for (counter, ttl_ms) in (1..).zip([None, Some(30), Some(u64::MAX), None]) {
                let dot = Dot::new(Actor::new(1, 1), counter);
                let meta = Meta { stamp: 70, ttl_ms, ..Meta::default() };
                let value = Value { meta, bytes: "tea".into() };
                if let Some(found) = store.find(slot, token, key.as_bytes()).filter(|_| is_fast) {
                    let mut bytes = Vec::new();
                    value.encode(&mut bytes);
                    store.stage_value(
                        (slot, token, key.as_bytes()),
                        found,
                        dot,
                        ValueRef::appended(&bytes, value.meta.expires_at()),
                    );
                } else {
                    let entry = Entry::from_parts(vec![(dot, Body::New(value))], DotSet::EMPTY);
                    store.stage_entry(slot, &key, &[dot], &[], entry);
                }
                expiries.extend(store.expiring(None).map(|(at, ..)| at));
            }
            assert_eq!(expiries, [100, u64::MAX]);
            store.make_durable().expect("there is room");
            disk.contents()
        };
        assert_eq!(written(true), written(false));
    }
}
