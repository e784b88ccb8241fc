//! Upper estimates of the sizes of entries and pages, and the order of keys in a page.

use crate::causality::{Entry, Value};
use crate::key::Key;
use crate::ring::Token;
use crate::storage::Position;
use crate::wire::AntiEntropyPage;

pub(super) use crate::shard::replies::sizes::{DOT_BYTES, set_bytes};

/// An upper estimate of an entry's bytes in a page or a batch, besides its key, dots and values.
pub(super) const ENTRY_OVERHEAD: u64 = 128;

/// About how many bytes a page has.
pub(in crate::shard) fn page_size(page: &AntiEntropyPage) -> u64 {
    let entry = |(key, entry): &(Key, Entry<Option<Value>>)| {
        let values = entry.values().iter().filter_map(|(_, value)| value.as_ref());
        key.as_bytes().len() as u64 + values.map(|value| value.bytes.len() as u64).sum::<u64>()
    };
    page.entries.iter().map(entry).sum::<u64>() + set_bytes(&page.clock)
}

/// A key's position in the order of pages: by token, then by key.
pub(in crate::shard) fn position(key: &Key) -> Position {
    (Token::of(key), key.clone())
}
