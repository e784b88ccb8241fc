//! The sizes of entries and pages, estimated generously, and the order of keys in a page.

use crate::causality::{DotSet, Entry, Value};
use crate::key::Key;
use crate::ring::Token;
use crate::storage::Position;
use crate::wire::AntiEntropyPage;

/// Bytes of an entry in a page and in a batch besides its key, dots and values, generously.
pub(super) const ENTRY_OVERHEAD: u64 = 128;
/// Bytes of a dot, generously.
pub(super) const DOT_BYTES: u64 = 32;

/// How many bytes a page brings, roughly.
pub(in crate::shard) fn page_size(page: &AntiEntropyPage) -> u64 {
    let entry = |(key, entry): &(Key, Entry<Option<Value>>)| {
        let values = entry.values().iter().filter_map(|(_, value)| value.as_ref());
        key.as_bytes().len() as u64 + values.map(|value| value.bytes.len() as u64).sum::<u64>()
    };
    page.entries.iter().map(entry).sum::<u64>() + set_bytes(&page.clock)
}

/// How many bytes a set of dots takes, generously.
pub(in crate::shard) fn set_bytes(set: &DotSet) -> u64 {
    let runs: usize = set.by_actor().map(|(_, runs)| 1 + runs.run_count()).sum();
    DOT_BYTES * runs as u64
}

pub(in crate::shard) fn position(key: &Key) -> Position {
    (Token::of(key), key.clone())
}
