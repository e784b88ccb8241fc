//! Where data lie in the log, and what an entry or a hint refers to.
//!
//! Not here: the records in which they are written (`record`).

use super::ReadTicket;
use crate::causality::{Delta, Value};
use crate::fields::{Malformed, Reader, WriteFields};
use crate::key::Key;
use crate::ring::{Slot, Token};

/// The number of a batch, ascending from 1 and never reused in a directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Batch(pub u64);

/// The end of a log: its last batch, and the link that tells it from any other batch of that number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogEnd {
    /// The number of the last batch; 0 when there is none.
    pub batch: Batch,
    /// Its link.
    pub link: u32,
}

impl LogEnd {
    pub(super) fn write(self, out: &mut Vec<u8>) {
        out.put_u64_le(self.batch.0);
        out.put_u32_le(self.link);
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(LogEnd { batch: Batch(reader.u64_le()?), link: reader.u32_le()? })
    }
}

/// The segments that a compaction empties together, ascending.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VictimSegments(pub(super) Vec<u32>);

impl VictimSegments {
    /// Whether this is one of them.
    pub fn has(&self, segment: u32) -> bool {
        self.0.binary_search(&segment).is_ok()
    }
}

/// The place of a value's stored bytes: a checksum, then [`Value::encode`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ValuePointer {
    /// The segment's number.
    pub segment: u32,
    /// Offset of the first byte in the segment.
    pub offset: u32,
    /// The number of bytes.
    pub len: u32,
}

/// A key's place in its slot's order.
pub type Position = (Token, Key);

/// A value to be stored: new bytes, or the place of existing ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Body {
    /// Bytes to append.
    New(Value),
    /// Stored before.
    Kept(ValuePointer),
    /// Bytes to append that were stored elsewhere before: the same ones, readable or not.
    Moved(Vec<u8>),
}

/// Names a hint in its shard; never reused in a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HintId(pub u64);

/// A hint: in the index with the places of its values, on its way to the log with their bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HintHead<V = ValuePointer> {
    /// The number of the member that will receive it.
    pub owed_to: u16,
    /// The key's slot.
    pub slot: Slot,
    /// The key that the delta changes.
    pub key: Key,
    /// The delta.
    pub delta: Delta<V>,
}

/// The result of reading a value.
#[derive(Debug)]
pub enum ReadResult {
    /// The value.
    Now(Value),
    /// It comes later: the bytes of a completed ticket go through [`Store::decode`](super::Store::decode).
    Later(ReadTicket),
}
