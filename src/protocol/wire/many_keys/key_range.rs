//! Ranges of keys in byte order: their bounds, their cursors, and what members ask each other.
//!
//! Keys are sorted by their *names*: by bucket, and then byte by byte. A cursor is the first name
//! that the next page may have, so any node can continue a listing.

use data_encoding::BASE64URL_NOPAD;
use serde::{Deserialize, Serialize};

use crate::key::{KEY_BYTES_MAX, Key, name_of, split_name};
use crate::wire::admin::question::serde_bytes_vec;
use crate::wire::{ClusterRequest, KeyFilter, KeyInfo, KeyQuery, Request};

/// Begins a cursor of a sorted list. One of a list in token order is a number.
const CURSOR_MARK: char = 'k';

/// The bounds of a range of keys within each bucket. The default has all keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyBounds {
    /// The lowest key of the range.
    #[serde(with = "serde_bytes_vec")]
    pub start: Vec<u8>,
    /// The lowest key above the range; empty if there is no upper bound.
    #[serde(with = "serde_bytes_vec")]
    pub end: Vec<u8>,
    /// Whether the keys that have versions are listed, and not those that exist. The list may then
    /// have keys too many, and tells nothing about them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_history: bool,
}

impl KeyBounds {
    /// The keys from `start` on, up to but not including `end`. An empty bound leaves that side open.
    pub fn new(start: impl Into<Vec<u8>>, end: impl Into<Vec<u8>>) -> Self {
        // What follows one byte beyond the longest key changes no comparison with a key.
        let shortened = |mut bound: Vec<u8>| {
            bound.truncate(KEY_BYTES_MAX + 1);
            bound
        };
        KeyBounds { start: shortened(start.into()), end: shortened(end.into()), has_history: false }
    }

    /// The same range of the keys that have a history, or of those that exist.
    #[must_use]
    pub fn with_history(self, has_history: bool) -> Self {
        KeyBounds { has_history, ..self }
    }

    /// Whether a key is within the bounds.
    pub fn has(&self, key: &[u8]) -> bool {
        *self.start <= *key && (self.end.is_empty() || *key < *self.end)
    }

    /// The cursor of a sorted page that begins at a name.
    pub fn cursor_at(name: &[u8]) -> String {
        format!("{CURSOR_MARK}{}", BASE64URL_NOPAD.encode(name))
    }

    /// The name at which the sorted page of a cursor begins; `None` if the text is no such cursor.
    /// An empty cursor begins the list.
    pub fn first_name(cursor: &str) -> Option<Vec<u8>> {
        if cursor.is_empty() {
            return Some(Vec::new());
        }
        let name = BASE64URL_NOPAD.decode(cursor.strip_prefix(CURSOR_MARK)?.as_bytes()).ok()?;
        // A page ends at a key, at the lower bound in a bucket, or behind a bucket.
        let (bucket, key) = split_name(&name);
        let bucket = std::str::from_utf8(bucket.strip_suffix(&[1]).unwrap_or(bucket)).ok()?;
        (Key::new(bucket, b"k").is_ok() && key.len() <= KEY_BYTES_MAX + 1).then_some(name)
    }
}

impl KeyInfo {
    /// The key's place in a sorted list: its bucket, a zero byte, and the key.
    pub fn name(&self) -> Vec<u8> {
        name_of(&self.bucket, &self.key)
    }
}

impl KeyQuery {
    /// The request for this page: in byte order if there are bounds, and otherwise in token order.
    pub fn into_request(self, bounds: Option<KeyBounds>) -> Request {
        Request::Cluster(match bounds {
            Some(bounds) => ClusterRequest::SortedKeys { query: self, bounds },
            None => ClusterRequest::Keys(self),
        })
    }
}

/// What a member is asked for in one of the two steps of a sorted page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Selection {
    /// The names that it has in a range, without their entries.
    Names(NameRange),
    /// The entries of these keys, which are in token order.
    Keys(#[serde(with = "serde_keys")] Vec<Key>),
}

/// The rest of a range of keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameRange {
    /// The first name.
    #[serde(with = "serde_bytes_vec")]
    pub from: Vec<u8>,
    /// The bounds in each bucket.
    pub bounds: KeyBounds,
}

/// Where a name lies, as seen from a range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Place {
    /// It is in the range.
    Inside,
    /// The range has nothing between it and this later name.
    Before(Vec<u8>),
    /// The range has ended.
    Beyond,
}

impl NameRange {
    fn lowest_in(&self, bucket: &[u8], wanted: &KeyFilter) -> Vec<u8> {
        name_of(bucket, (&wanted.prefix).max(&self.bounds.start))
    }

    /// The name at which a scan begins.
    pub fn first(&self, wanted: &KeyFilter) -> Vec<u8> {
        let lowest = wanted.bucket.as_ref().map(|it| self.lowest_in(it.as_bytes(), wanted));
        lowest.filter(|it| *it > self.from).unwrap_or_else(|| self.from.clone())
    }

    /// Locates the name of a key, which is not below [`NameRange::first`].
    pub fn place(&self, name: &[u8], wanted: &KeyFilter) -> Place {
        let (bucket, key) = split_name(name);
        let is_other_bucket = wanted.bucket.as_ref().is_some_and(|it| it.as_bytes() != bucket);
        if is_other_bucket || wanted.prefix.len() > KEY_BYTES_MAX {
            Place::Beyond
        } else if *key < *wanted.prefix || *key < *self.bounds.start {
            Place::Before(self.lowest_in(bucket, wanted))
        } else if key.starts_with(&wanted.prefix) && self.bounds.has(key) {
            Place::Inside
        } else if wanted.bucket.is_some() {
            Place::Beyond
        } else {
            Place::Before([bucket, &[1]].concat())
        }
    }
}

/// The answer to [`Selection::Names`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListedNames {
    /// The keys of which the member has any entry or hint, in the order of their names.
    pub keys: Vec<Key>,
    /// The name at which the member has stopped; `None` if it has reached the end of the range.
    pub next: Option<Vec<u8>>,
}

mod serde_keys {
    use bytes::Bytes;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    use crate::key::Key;

    pub(super) fn serialize<S: Serializer>(keys: &[Key], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(keys.iter().map(Key::to_bytes))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Key>, D::Error> {
        let keys = Vec::<Bytes>::deserialize(from)?.into_iter();
        keys.map(|bytes| Key::from_bytes(bytes).map_err(D::Error::custom)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_gives_back_its_name_and_is_no_number() {
        for name in [&b"carts\0ann"[..], b"carts\x01", b"b\0", b"b\0\0\xff"] {
            let cursor = KeyBounds::cursor_at(name);
            assert_eq!(KeyBounds::first_name(&cursor).as_deref(), Some(name));
            assert!(cursor.parse::<u64>().is_err());
        }
        for wrong in ["77", "k", "k!", "key1", "Yg"] {
            assert_eq!(KeyBounds::first_name(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_scan_of_all_buckets_skips_to_the_range_in_each() {
        let range = NameRange { from: Vec::new(), bounds: KeyBounds::new("ab", "ax") };
        let mut wanted = KeyFilter { bucket: None, prefix: b"a".to_vec() };
        assert_eq!(range.place(b"b\0aa", &wanted), Place::Before(b"b\0ab".to_vec()));
        assert_eq!(range.place(b"b\0ab", &wanted), Place::Inside);
        assert_eq!(range.place(b"b\0ax", &wanted), Place::Before(b"b\x01".to_vec()));
        wanted.bucket = Some("b".to_owned());
        assert_eq!(range.first(&wanted), b"b\0ab");
        assert_eq!(range.place(b"b\0ax", &wanted), Place::Beyond);
        assert_eq!(range.place(b"bb\0ab", &wanted), Place::Beyond);
    }
}
