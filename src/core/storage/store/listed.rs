//! Borrowed access to the keys in the index, so that a key listing copies nothing of the keys that
//! it skips.
//!
//! Not here: which keys are listed (`shard`).

use std::borrow::Cow;

use ringdove_protocol::causality::{Dot, Entry};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};

use crate::storage::index::entry::IndexEntry;
use crate::storage::index::names::NameState;
use crate::storage::index::walk::HeldKey;
use crate::storage::{Store, ValuePointer};

/// A key in the index.
pub struct IndexedKey<'a> {
    /// The key's token.
    pub token: Token,
    key: HeldKey<'a>,
    held: Cow<'a, IndexEntry>,
    store: &'a Store,
}

impl IndexedKey<'_> {
    /// The key's bytes, as [`Key::as_bytes`] returns them.
    pub fn bytes(&self) -> Cow<'_, [u8]> {
        self.key.bytes()
    }

    /// A copy of the key.
    pub fn key(&self) -> Key {
        self.key.to_key()
    }

    /// The key's entry without the values.
    pub fn dots(&self) -> Entry<()> {
        let entry = self.held.entry().map(|_, _| ());
        let index = &self.store.index;
        if index.has_range_contexts(self.token.slot()) {
            index.with_range_context(self.token, &self.key(), entry)
        } else {
            entry
        }
    }

    /// The values that have expired at this time.
    pub fn expired(&self, now_ms: u64) -> Vec<Dot> {
        let mut expired = Vec::new();
        self.held.each_deadline(|dot, at| expired.extend((at <= now_ms).then_some(dot)));
        expired
    }
}

impl Store {
    /// The entries of a slot that have several values, a residual context, or a renewal that waits
    /// for its value.
    pub fn irregular_entries(
        &self,
        slot: Slot,
    ) -> impl Iterator<Item = (Key, Entry<ValuePointer>)> + '_ {
        let irregular =
            self.index.held(slot, None, true).filter(|(_, _, held)| held.is_irregular());
        // Most slots have none, and are then not read.
        let irregular = irregular.take(self.index.counts_of(slot).irregular as usize);
        irregular.map(|(_, key, held)| (key.to_key(), held.entry()))
    }

    /// The keys of a slot in (token, key) order, from a token on. Subkeys are left out.
    pub fn keys_from(&self, slot: Slot, from: Token) -> impl Iterator<Item = IndexedKey<'_>> {
        let keys = self.index.held(slot, Some(&(from, Key::FIRST)), false);
        keys.map(|(token, key, held)| IndexedKey { token, key, held, store: self })
    }

    /// The plain entry of a key, if it has one.
    pub fn indexed_key<'a>(&'a self, token: Token, key: &'a Key) -> Option<IndexedKey<'a>> {
        let held = self.index.get(token.slot(), token, key)?;
        Some(IndexedKey { token, key: HeldKey::Whole(Cow::Borrowed(key)), held, store: self })
    }

    /// Prepares for [`Store::names_from`], and must be called again after each change. Returns
    /// whether the index keeps names.
    pub fn sort_names(&mut self) -> bool {
        self.index.sort_names();
        self.index.has_names()
    }

    /// The names of keys in byte order from one on, each with whether its key has any entry. A name
    /// is the bucket, a zero byte, and the key.
    pub fn names_from<'a>(&'a self, from: &[u8]) -> impl Iterator<Item = NameState> + use<'a> {
        self.index.names_from(from)
    }

    /// The slots from `first` on that may have keys of a bucket, each with an upper bound of their
    /// number. No other slot has any.
    pub fn slots_of_bucket(
        &self,
        bucket: &str,
        first: Slot,
    ) -> impl Iterator<Item = (Slot, u32)> + use<'_> {
        self.index.buckets().slots(bucket, first)
    }
}
