//! Upper estimates of the sizes of entries and pages, and the order of keys in a page.

use ringdove_protocol::causality::Value;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::wire::AntiEntropyPage;

use crate::shard::flow_control::copy_flow::CopiedBytes;
use crate::shard::replies::sizes::encoded_set_bytes;
use crate::storage::Position;

pub(super) use crate::shard::replies::sizes::{DOT_BYTES, set_bytes};

/// An upper estimate of an entry's bytes in a page or a batch, besides its key, dots and values.
pub(super) const ENTRY_OVERHEAD: u64 = 128;

/// About what a frame needs for an entry besides its key and values, and for a value's fixed fields.
const ENCODED_ENTRY_BYTES: u64 = 12;
const ENCODED_META_BYTES: u64 = 28;

/// About how many bytes the entries of a page have in its frame.
pub(in crate::shard) fn page_size(page: &AntiEntropyPage) -> CopiedBytes {
    let size = |value: &Value| {
        ENCODED_META_BYTES
            + (value.meta.writer.len() + value.bytes.len()) as u64
            + encoded_set_bytes(&value.meta.context)
    };
    let values = page
        .entries
        .iter()
        .flat_map(|(_, entry)| entry.values())
        .filter_map(|(_, value)| value.as_ref());
    let values: u64 = values.map(size).sum();
    let keys =
        page.entries.iter().map(|(key, _)| key).chain(page.deletes.iter().map(|(_, key)| key));
    CopiedBytes {
        all: values
            + keys.map(|key| ENCODED_ENTRY_BYTES + key.as_bytes().len() as u64).sum::<u64>(),
        values,
    }
}

/// A key's position in the order of pages: by token, then by key.
pub(in crate::shard) fn position(key: &Key) -> Position {
    (Token::of(key), key.clone())
}
