//! When values expire: kept for those alone that do.
//!
//! Invariant: it names exactly the live values with a lifetime, each once. A value's key is not kept: the index finds it
//! by its token. Not here: what happens when a time has come (`shard`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use crate::causality::Dot;
use crate::ring::Token;

/// A value that expires: when, in milliseconds since 1970, the token of its key, and its dot.
pub type Expiry = (u64, Token, Dot);

/// The memory of one value here: measured, in two trees whose nodes are a little more than half full.
const BYTES_PER_VALUE: u64 = 120;

/// The values of a shard that expire.
#[derive(Debug, Default)]
pub(in crate::storage) struct Expiries {
    /// When each value expires.
    of: BTreeMap<(Token, Dot), u64>,
    /// The same, the earliest first.
    order: BTreeSet<Expiry>,
}

impl Expiries {
    pub(in crate::storage) fn is_empty(&self) -> bool {
        self.of.is_empty()
    }

    /// The memory that it takes.
    pub(in crate::storage) fn memory(&self) -> u64 {
        self.of.len() as u64 * BYTES_PER_VALUE
    }

    /// When a value expires.
    pub(in crate::storage) fn get(&self, token: Token, dot: Dot) -> Option<u64> {
        self.of.get(&(token, dot)).copied()
    }

    /// A live value expires then.
    pub(in crate::storage) fn insert(&mut self, token: Token, dot: Dot, at: u64) {
        if let Some(before) = self.of.insert((token, dot), at) {
            self.order.remove(&(before, token, dot));
        }
        self.order.insert((at, token, dot));
    }

    /// A value is gone.
    pub(in crate::storage) fn remove(&mut self, token: Token, dot: Dot) {
        if let Some(at) = self.of.remove(&(token, dot)) {
            self.order.remove(&(at, token, dot));
        }
    }

    /// The values after this one, the earliest first.
    pub(in crate::storage) fn after(
        &self,
        last: Option<Expiry>,
    ) -> impl Iterator<Item = Expiry> + '_ {
        self.order.range((last.map_or(Unbounded, Excluded), Unbounded)).copied()
    }
}
