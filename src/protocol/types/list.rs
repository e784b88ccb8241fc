//! How a list is stored: as a hash beside a sorted set, which no other key of a serial bucket has.
//!
//! | cell | name | content |
//! |---|---|---|
//! | a field of the hash for each element | its *position*, in decimal | the element |
//! | the only member of the sorted set | empty | the position of the left end, as the score |
//!
//! So a list is replicated, expired, renamed, backed up and reverted like any collection. Its length
//! is the number of fields, and an index is an offset from the left end.
//!
//! Invariant: the positions have no gap. Not here: the commands (`shard::execution`).

use bytes::Bytes;

use super::{Content, DataType, parse_integer};

/// The type of the cells that hold the elements.
pub const ELEMENTS: DataType = DataType::Hash;
/// The type of the cell that holds the position of the left end.
pub const HEAD: DataType = DataType::SortedSet;

/// The name of the element at a position.
pub fn field(position: i64) -> Bytes {
    position.to_string().into()
}

/// The elements of a list from left to right, given the fields of its hash in any order.
pub fn elements(mut fields: Vec<(Bytes, Content)>) -> Vec<Bytes> {
    fields.sort_by_cached_key(|(name, _)| parse_integer(name));
    fields.into_iter().map(|(_, content)| content.into_bytes()).collect()
}
