//! The last change of each key that a Redis client has watched, so that `EXEC` notices a write which
//! has been taken back. The key itself shows no trace of that, because a delete leaves no tombstone.
//!
//! Invariant: a key whose changes this shard has not followed without a break gets another
//! [`LastChange`]. Its `EXEC` then answers nil, which a client must expect at any time.

use std::collections::BTreeMap;

use ringdove_protocol::causality::Dot;
use ringdove_protocol::ring::{Slot, Token};

/// A key is followed at least until this many others have been watched.
const GENERATION_KEYS: usize = 16_384;

/// What tells the states of a followed key apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::shard) struct LastChange {
    /// A random number, drawn when the shard began to follow the key.
    pub(in crate::shard) nonce: u64,
    /// The dot of the last change since then.
    pub(in crate::shard) dot: Option<Dot>,
}

/// The followed keys, by their tokens. No client says when it stops watching, so the older of two
/// generations is dropped whenever the newer one is full.
#[derive(Debug, Default)]
pub(in crate::shard) struct LastChanges {
    newer: BTreeMap<Token, LastChange>,
    older: BTreeMap<Token, LastChange>,
}

impl LastChanges {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.newer.is_empty() && self.older.is_empty()
    }

    /// The last change of a key, which is followed from now on. `nonce` is used if it was not before.
    pub(in crate::shard) fn follow(&mut self, token: Token, nonce: u64) -> LastChange {
        let known = self.newer.remove(&token).or_else(|| self.older.remove(&token));
        if self.newer.len() == GENERATION_KEYS {
            self.older = std::mem::take(&mut self.newer);
        }
        *self.newer.entry(token).or_insert(known.unwrap_or(LastChange { nonce, dot: None }))
    }

    /// Notes a change of a key. One without a dot ends its following.
    pub(super) fn note(&mut self, token: Token, dot: Option<Dot>) {
        for generation in [&mut self.newer, &mut self.older] {
            match generation.get_mut(&token) {
                Some(last) if dot.is_some() => last.dot = dot,
                Some(_) => _ = generation.remove(&token),
                None => {}
            }
        }
    }

    /// Stops following the keys of a slot, because any of them may have changed unseen.
    pub(in crate::shard) fn forget(&mut self, slot: Slot) {
        for generation in [&mut self.newer, &mut self.older] {
            while let Some((&token, _)) = generation.range(slot.first_token()..).next()
                && token.slot() == slot
            {
                generation.remove(&token);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_followed_for_a_generation_after_its_last_watch() {
        let mut changes = LastChanges::default();
        let mut others = (1..).map(Token);
        let mut watch_others = |changes: &mut LastChanges, count| {
            others.by_ref().take(count).for_each(|token| _ = changes.follow(token, 0));
        };
        let first = changes.follow(Token(0), 1);
        for _ in 0..3 {
            watch_others(&mut changes, GENERATION_KEYS);
            assert_eq!(changes.follow(Token(0), 2), first);
        }
        watch_others(&mut changes, 2 * GENERATION_KEYS);
        assert_ne!(changes.follow(Token(0), 2), first);
        assert!(changes.newer.len() + changes.older.len() <= 2 * GENERATION_KEYS);
    }
}
