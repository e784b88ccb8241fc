//! Lists of keys: pages for clients, and the parts that members send each other.
//!
//! Keys are listed in the order of the ring: by token, then by bucket and key. It is the same at every node, so any node can
//! continue a listing.
//!
//! Invariant: all keys of one token are on one page, so that a token is enough to continue. Three keys that share a token
//! cost some 2^43 hashes to find, so this makes no page long.

use serde::{Deserialize, Serialize};

use super::question::serde_bytes_vec;
use crate::causality::{Dot, DotSet, Entry};
use crate::key::Key;
use crate::ring::{Slot, Token};

/// A page of a list of keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPage {
    /// The keys. There may be few or none although there are more on later pages.
    pub keys: Vec<KeyInfo>,
    /// The cursor of the next page: a number from 1 to 2^64 - 1, in decimal. Empty when there are no more keys.
    pub next: String,
    /// Names of silent members, if a partition has no quorum without them: keys that only they have are missing.
    pub missing: Vec<String>,
}

/// One key in a list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeyInfo {
    /// Its bucket.
    pub bucket: String,
    /// The key.
    #[serde(with = "serde_bytes_vec")]
    pub key: Vec<u8>,
    /// How many values it has.
    pub siblings: u16,
}

impl KeyPage {
    /// The cursor of the page that follows one whose last token is `through`.
    pub fn cursor_after(through: Token) -> String {
        through.0.checked_add(1).map_or_else(String::new, |next| next.to_string())
    }

    /// The first token of the page at a cursor; `None` if it is no cursor. An empty one, or 0, begins the list.
    pub fn first_token(cursor: &str) -> Option<Token> {
        if cursor.is_empty() { Some(Token(0)) } else { cursor.parse().map(Token).ok() }
    }

    /// Adds the page at the cursor of this one.
    pub fn append(&mut self, following: KeyPage) {
        let KeyPage { keys, next, missing } = following;
        self.keys.extend(keys);
        self.next = next;
        self.missing.extend(missing);
        self.missing.sort();
        self.missing.dedup();
    }
}

/// The keys that a list has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyFilter {
    /// Only in this bucket; everywhere when `None`.
    pub bucket: Option<String>,
    /// Only keys that begin with this.
    #[serde(with = "serde_bytes_vec")]
    pub prefix: Vec<u8>,
}

impl KeyFilter {
    /// Whether the list has a key, given as [`Key::as_bytes`].
    pub fn has(&self, key: &[u8]) -> bool {
        let Some((len, rest)) = key.split_first() else { return false };
        let Some((bucket, key)) = rest.split_at_checked(usize::from(*len)) else { return false };
        self.bucket.as_ref().is_none_or(|wanted| wanted.as_bytes() == bucket)
            && key.starts_with(&self.prefix)
    }

    /// Whether it has every key.
    pub fn has_all(&self) -> bool {
        self.bucket.is_none() && self.prefix.is_empty()
    }
}

/// List your keys with these tokens, in a class of slots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct List {
    /// Slots with `slot mod classes == class` are meant.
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
    /// The aim for the length of the answer, in bytes.
    pub bytes: u32,
}

/// The keys of one replica, and its clocks: enough to tell which keys a read of several replicas would find.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// The last token that it covers. The member stops early when the list gets long, or takes long to make.
    pub through: Token,
    /// The slots of which it is a replica or has hints, ascending, without those of which it has nothing.
    pub slots: Vec<ListedSlot>,
}

/// One slot of a replica, as far as it is listed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedSlot {
    /// The slot.
    pub slot: Slot,
    /// Whether the replica counts for a quorum of it.
    pub counts: bool,
    /// Its clock of the slot.
    pub clock: DotSet,
    /// The listed values that have expired by its clock and by the renewals that it knows. Since protocol 7; before the
    /// switch to it, such values are left out of the entries.
    pub expired: Vec<Dot>,
    /// Its entries without their values, in the order of the list.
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
