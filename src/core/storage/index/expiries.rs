//! The expiry times of the values that have a TTL.
//!
//! Invariant: every live value with a TTL is listed exactly once, and no other value is. Keys are
//! not stored here, because the index finds a key by its token. Not here: deleting expired values
//! (`shard`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use crate::causality::Dot;
use crate::ring::Token;

/// A value with a TTL: its expiry in milliseconds since 1970, its key's token, and its dot.
pub type Expiry = (u64, Token, Dot);

/// The measured memory per value, in two B-trees whose nodes are a little more than half full.
const BYTES_PER_VALUE: u64 = 120;

/// The values of a shard that expire.
#[derive(Debug, Default)]
pub(in crate::storage) struct Expiries {
    /// When each value expires.
    of: BTreeMap<(Token, Dot), u64>,
    /// The values in order of expiry.
    order: BTreeSet<Expiry>,
}

impl Expiries {
    pub(in crate::storage) fn is_empty(&self) -> bool {
        self.of.is_empty()
    }

    /// The approximate memory use in bytes.
    pub(in crate::storage) fn memory(&self) -> u64 {
        self.of.len() as u64 * BYTES_PER_VALUE
    }

    /// When a value expires.
    pub(in crate::storage) fn get(&self, token: Token, dot: Dot) -> Option<u64> {
        self.of.get(&(token, dot)).copied()
    }

    /// Sets the expiry of a live value.
    pub(in crate::storage) fn insert(&mut self, token: Token, dot: Dot, at: u64) {
        if let Some(before) = self.of.insert((token, dot), at) {
            self.order.remove(&(before, token, dot));
        }
        self.order.insert((at, token, dot));
    }

    /// Records the deadline that the value of a subkey carries. [`Expiries::after`] leaves it out.
    pub(in crate::storage) fn insert_unlisted(&mut self, token: Token, dot: Dot, at: u64) {
        self.of.insert((token, dot), at);
    }

    /// Forgets a value that was replaced or deleted.
    pub(in crate::storage) fn remove(&mut self, token: Token, dot: Dot) {
        if let Some(at) = self.of.remove(&(token, dot)) {
            self.order.remove(&(at, token, dot));
        }
    }

    /// The values after `last`, in order of expiry.
    pub(in crate::storage) fn after(
        &self,
        last: Option<Expiry>,
    ) -> impl Iterator<Item = Expiry> + '_ {
        self.order.range((last.map_or(Unbounded, Excluded), Unbounded)).copied()
    }
}
