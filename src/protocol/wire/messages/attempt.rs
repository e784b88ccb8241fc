//! What members tell each other about the attempts at a write, so that a retry never repeats one.

use serde::{Deserialize, Serialize};

use crate::causality::Dot;

/// An attempt at a write that has taken effect somewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteAttempt {
    /// The dot under which it was written.
    pub dot: Dot,
    /// The CRC-32C of its value, or all ones for a delete. It tells a retry from a different write with
    /// the same operation ID.
    pub checksum: u32,
}

impl WriteAttempt {
    /// The attempt that wrote this value under `dot`, or else deleted.
    #[inline]
    pub fn new(dot: Dot, value: Option<&[u8]>) -> Self {
        WriteAttempt { dot, checksum: value.map_or(u32::MAX, crate::checksum::crc32c) }
    }

    /// Whether it wrote this value, or else deleted.
    pub fn is_of(self, value: Option<&[u8]>) -> bool {
        self == WriteAttempt::new(self.dot, value)
    }
}

/// What a replica remembers of one operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Recalled {
    /// The last attempt that it has heard of.
    pub attempt: Option<WriteAttempt>,
    /// It remembers all attempts at the key's writes that have reached it in this many milliseconds.
    pub reach_ms: u64,
}

/// Tells a replica the operation ID of a delete, which leaves no value to carry it. The key's token is
/// in the header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remember {
    /// The operation ID.
    pub operation: u128,
    /// The delete.
    pub attempt: WriteAttempt,
}
