//! The basic types of the store: positions in the log, value pointers and hints.
//!
//! Not here: the records in which they are written (`record`).

use ringdove_protocol::causality::{Delta, DotSet, Value};
use ringdove_protocol::fields::{Malformed, Reader, WriteFields};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};

use super::ReadTicket;

/// The number of a batch, ascending from 1 and never reused in a directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Batch(pub u64);

/// The end of a log: its last batch, and the link that distinguishes it from any other batch of
/// that number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogEnd {
    /// The number of the last batch; 0 when there is none.
    pub batch: Batch,
    /// The link of the last batch, which is its header's checksum.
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

/// The segments that one compaction pass empties and removes, in ascending order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VictimSegments(pub(super) Vec<u32>);

impl VictimSegments {
    /// Whether this segment is a victim.
    pub fn has(&self, segment: u32) -> bool {
        self.0.binary_search(&segment).is_ok()
    }
}

/// The location of a value's stored bytes, which are a checksum followed by [`Value::encode`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ValuePointer {
    /// The segment's number.
    pub segment: u32,
    /// Offset of the first byte in the segment.
    pub offset: u32,
    /// The number of bytes.
    pub len: u32,
}

/// A key's position in the order of its slot.
pub type Position = (Token, Key);

/// A value to be stored: new bytes, or a pointer to existing ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Body {
    /// A new value, which is encoded and appended.
    New(Value),
    /// A value that stays where it was stored before.
    Kept(ValuePointer),
    /// Stored bytes that are appended unchanged, even if they are corrupt. Compaction moves values
    /// this way.
    Moved(Vec<u8>),
}

/// Identifies a hint within its shard. An ID is never reused in a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HintId(pub u64);

/// A hint. In the index `V` is a pointer to a value, and on the way to the log it is the value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HintHead<V = ValuePointer> {
    /// The number of the member that the hint is for.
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
    /// The value comes later. Pass the bytes of the completed read to
    /// [`Store::decode`](super::Store::decode).
    Later(ReadTicket),
}

/// What a command will do with its key, for a prefetch.
#[derive(Debug, Clone, Copy)]
pub struct KeyUse {
    /// The token of the key.
    pub token: Token,
    /// Whether the command changes nothing.
    pub only_reads: bool,
}

/// A residual context of all keys in a range, including those without an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RangeContext {
    /// The range begins after this position, or at the start of the slot.
    pub after: Option<Position>,
    /// Its last position.
    pub last: Position,
    /// The dots that each key of the range has, or has seen replaced.
    pub context: DotSet,
}

impl RangeContext {
    pub(in crate::storage) fn slot(&self) -> Slot {
        self.last.0.slot()
    }

    pub(in crate::storage) fn contains(&self, at: &Position) -> bool {
        self.after.as_ref().is_none_or(|after| at > after) && *at <= self.last
    }
}
