//! What a read has seen of a key, so that a later command can delete exactly that.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::causality::Dot;
use crate::types::{Amount, DataType};

/// An upper bound of a [`SeenSubtotal`] in a frame.
const SUBTOTAL_BYTES: usize = 184;

/// The writes behind one page of [`Command::Snapshot`](crate::wire::Command::Snapshot).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The type that was read.
    pub data_type: DataType,
    /// The cursor at which the page began.
    pub cursor: u64,
    /// The cursor of the next page, if there is one.
    pub next: Option<u64>,
    /// A sealed context that covers all writes of the key up to the read.
    pub context: Bytes,
    /// The subtotals of the page's members. A subtotal keeps only its latest total, so the context
    /// alone cannot tell how much of it was read.
    pub runs: Vec<SeenSubtotal>,
}

/// How much a read has seen of a subtotal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenSubtotal {
    /// The subtotal's first dot.
    pub id: Dot,
    /// The counter of the dot of its latest increment.
    pub counter: u64,
    /// Its total with that increment.
    pub total: Amount,
    /// The counter up to which its increments had been removed. A higher one shows a later removal.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub floor_counter: u64,
}

fn is_zero(counter: &u64) -> bool {
    *counter == 0
}

impl Receipt {
    /// An upper bound of the bytes of its context and subtotals in a frame.
    pub fn size(&self) -> usize {
        self.context.len() + SUBTOTAL_BYTES * self.runs.len()
    }
}
