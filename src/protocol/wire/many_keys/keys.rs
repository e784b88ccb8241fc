//! Lists of keys: pages for clients, and the parts that members send each other.
//!
//! Keys are listed in the order of the ring: by token, then by bucket and key. That order is the
//! same at every node, so any node can continue a listing. `key_range` has lists in byte order.
//!
//! Invariant: all keys of one token are on one page, so a token is enough as a cursor. Finding
//! three keys that share a token takes about 2^43 hashes, so this makes no page long.

use serde::{Deserialize, Serialize};

use crate::causality::{Dot, DotSet, Entry};
use crate::key::Key;
use crate::ring::{Slot, Token};
use crate::wire::admin::question::serde_bytes_vec;
use crate::wire::{ListedNames, Selection};

/// A page of a list of keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPage {
    /// The keys. A page may have few or none although later pages have more.
    pub keys: Vec<KeyInfo>,
    /// The cursor of the next page: a number from 1 to 2^64 - 1, in decimal. Empty when there are
    /// no more keys.
    pub next: String,
    /// The names of members that did not answer, if a partition has no quorum without them. Keys
    /// that only they have are missing.
    pub missing: Vec<String>,
}

/// One key in a list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeyInfo {
    /// The key's bucket.
    pub bucket: String,
    /// The key.
    #[serde(with = "serde_bytes_vec")]
    pub key: Vec<u8>,
    /// How many values the key has.
    pub siblings: u16,
}

impl KeyPage {
    /// The cursor of the page that follows one whose last token is `through`.
    pub fn cursor_after(through: Token) -> String {
        through.0.checked_add(1).map_or_else(String::new, |next| next.to_string())
    }

    /// The first token of the page at a cursor; `None` if the text is not a cursor. An empty
    /// cursor, or 0, begins the list.
    pub fn first_token(cursor: &str) -> Option<Token> {
        if cursor.is_empty() { Some(Token(0)) } else { cursor.parse().map(Token).ok() }
    }

    /// Appends the page that follows this one.
    pub fn append(&mut self, following: KeyPage) {
        let KeyPage { keys, next, missing } = following;
        self.keys.extend(keys);
        self.next = next;
        self.missing.extend(missing);
        self.missing.sort();
        self.missing.dedup();
    }
}

/// Selects the keys of a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyFilter {
    /// Only in this bucket; everywhere when `None`.
    pub bucket: Option<String>,
    /// Only keys that begin with this.
    #[serde(with = "serde_bytes_vec")]
    pub prefix: Vec<u8>,
}

impl KeyFilter {
    /// Whether the filter selects a key, given as [`Key::as_bytes`].
    pub fn has(&self, key: &[u8]) -> bool {
        let Some((len, rest)) = key.split_first() else { return false };
        let Some((bucket, key)) = rest.split_at_checked(usize::from(*len)) else { return false };
        self.bucket.as_ref().is_none_or(|wanted| wanted.as_bytes() == bucket)
            && key.starts_with(&self.prefix)
    }

    /// Whether the filter selects every key.
    pub fn has_all(&self) -> bool {
        self.bucket.is_none() && self.prefix.is_empty()
    }
}

/// A request for a replica's keys in a range of tokens and a class of slots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct List {
    /// The request is about the slots with `slot mod classes == class`.
    pub class: u16,
    /// The larger of the two nodes' shard counts.
    pub classes: u16,
    /// The first token.
    pub from: Token,
    /// The last token.
    pub through: Token,
    /// The keys that are wanted.
    pub wanted: KeyFilter,
    /// List about this many keys at most.
    pub limit: u32,
    /// The target length of the answer, in bytes.
    pub bytes: u32,
    /// Whether the clocks of slots without a wanted key may be left out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_sparse: bool,
    /// The time by which expiry is judged, in milliseconds since 1970. Without it, the member
    /// uses its own clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub began_ms: Option<u64>,
    /// For a step of a sorted page, what is wanted in place of all keys of the tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selection: Option<Selection>,
}

/// The keys of one replica, and its clocks: enough to tell which keys a read of several replicas
/// would find.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// The last token that the list covers. The member stops early when the list gets long, or
    /// takes long to make.
    pub through: Token,
    /// The slots of which the member is a replica or has hints, in ascending order. Empty slots are
    /// left out, and so are those that a sparse list does not need.
    pub slots: Vec<ListedSlot>,
    /// The names, if they were asked for. The slots are then only those that do not count.
    pub names: Option<ListedNames>,
}

/// The listed part of one slot at one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedSlot {
    /// The slot.
    pub slot: Slot,
    /// Whether the replica counts for a quorum of the slot.
    pub counts: bool,
    /// The replica's clock of the slot.
    pub clock: DotSet,
    /// The listed values that have expired by the replica's wall clock and the renewals that it
    /// knows.
    pub expired: Vec<Dot>,
    /// The entries without their values, in the order of the list.
    pub keys: Vec<(Key, Entry<()>)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_the_next_token() {
        assert_eq!(KeyPage::cursor_after(Token(0)), "1");
        assert_eq!(KeyPage::cursor_after(Token(u64::MAX - 1)), "18446744073709551615");
        assert_eq!(KeyPage::cursor_after(Token(u64::MAX)), "", "there is no more");
        assert_eq!(KeyPage::first_token(""), Some(Token(0)));
        assert_eq!(KeyPage::first_token("77"), Some(Token(77)));
        for wrong in ["-1", "x", "18446744073709551616", "1 "] {
            assert_eq!(KeyPage::first_token(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_prefix_is_of_the_key_and_not_of_its_bucket() {
        let key = |bucket, key: &str| Key::new(bucket, key.as_bytes()).expect("a key");
        let wanted = |bucket: Option<&str>, prefix: &str| KeyFilter {
            bucket: bucket.map(str::to_owned),
            prefix: prefix.into(),
        };
        let has = |wanted: &KeyFilter, key: &Key| wanted.has(key.as_bytes());
        assert!(has(&wanted(None, "an"), &key("carts", "ann")));
        assert!(has(&wanted(Some("carts"), ""), &key("carts", "ann")));
        assert!(!has(&wanted(Some("cart"), "sann"), &key("carts", "ann")));
        assert!(!has(&wanted(None, "carts"), &key("carts", "ann")));
    }
}
