//! Borrowed access to the keys in the index, so that a key listing copies nothing of the keys that
//! it skips.
//!
//! Not here: which keys are listed (`shard`).

use std::borrow::Cow;

use crate::causality::Entry;
use crate::key::Key;
use crate::ring::{Slot, Token};
use crate::storage::index::entry::IndexEntry;
use crate::storage::index::packed::PackedKey;
use crate::storage::{Disk, Store, ValuePointer};

/// A key in the index.
pub struct IndexedKey<'a> {
    /// The key's token.
    pub token: Token,
    key: &'a PackedKey,
    held: &'a IndexEntry,
}

impl IndexedKey<'_> {
    /// The key's bytes, as [`Key::as_bytes`] returns them.
    pub fn bytes(&self) -> Cow<'_, [u8]> {
        self.key.to_bytes()
    }

    /// A copy of the key.
    pub fn key(&self) -> Key {
        self.key.unpack()
    }

    /// The key's entry without the values.
    pub fn dots(&self) -> Entry<()> {
        self.held.entry().map(|_, _| ())
    }
}

impl<D: Disk> Store<D> {
    /// The entries of a slot that have several values, renewals or a residual context.
    pub fn complex_entries(
        &self,
        slot: Slot,
    ) -> impl Iterator<Item = (Key, Entry<ValuePointer>)> + '_ {
        let all = self.index.held(slot, None, true);
        let slow = all.filter(|(_, _, held)| matches!(held, IndexEntry::Full(_)));
        slow.map(|(_, key, held)| (key.to_key(), held.entry()))
    }

    /// The keys of a slot in (token, key) order, from a token on. Subkeys are left out.
    pub fn keys_from(&self, slot: Slot, from: Token) -> impl Iterator<Item = IndexedKey<'_>> {
        // No key is empty, so this position is before all keys with the token.
        let keys = self.index.keys(slot).map(|keys| keys.walk(Some((from, &[]))));
        keys.into_iter().flatten().map(|(token, key, held)| IndexedKey { token, key, held })
    }

    /// The slots from `first` on that may have keys of a bucket, each with an upper bound of their
    /// number. No other slot has any.
    pub fn slots_of_bucket(
        &self,
        bucket: &str,
        first: Slot,
    ) -> impl Iterator<Item = (Slot, u32)> + use<'_, D> {
        self.index.buckets().slots(bucket, first)
    }
}
