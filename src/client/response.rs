//! Results of reads and writes.

use bytes::Bytes;

use crate::causality::{Dot, Value};
use crate::wire::{GetReply, Outcome, PutReply, Source};

/// A value shorter than this is copied out of the frame that brought it, so that keeping it does not keep the whole
/// frame.
const ZERO_COPY_BYTES_MIN: usize = 16 * 1024;

/// The result of a read. No values means not found, which is a valid answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetResponse {
    /// The live values by dot. More than one are siblings: writes that did not know of each other.
    pub values: Vec<(Dot, Value)>,
    /// The number of further values that did not fit into one answer. The context does not cover them: replace the
    /// values shown, then read again.
    pub omitted: u16,
    /// Pass it to the next write to this key: that write then replaces exactly the values shown.
    pub context: Bytes,
    /// The number of replicas that answered.
    pub answered: u8,
    /// The number that the level needs.
    pub needed: u8,
    /// The nodes that the answer comes from.
    pub source: Source,
}

impl GetResponse {
    /// Whether the key has no value.
    pub fn is_missing(&self) -> bool {
        self.values.is_empty() && self.omitted == 0
    }

    /// Whether there is more than one value.
    pub fn is_conflict(&self) -> bool {
        self.values.len() + usize::from(self.omitted) > 1
    }

    /// The one value's bytes; `None` when there is none, or a conflict.
    pub fn bytes(&self) -> Option<&Bytes> {
        match self.values.as_slice() {
            [(_, value)] if self.omitted == 0 => Some(&value.bytes),
            _ => None,
        }
    }
}

impl From<GetReply> for GetResponse {
    fn from(reply: GetReply) -> Self {
        let GetReply { mut values, omitted, context, answered, needed, source } = reply;
        for (_, value) in &mut values {
            if value.bytes.len() < ZERO_COPY_BYTES_MIN {
                value.bytes = Bytes::copy_from_slice(&value.bytes);
            }
        }
        GetResponse { values, omitted, context, answered, needed, source }
    }
}

/// The result of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutResponse {
    /// [`Outcome::Ok`] wherever a request succeeds; [`Outcome::Unknown`] only inside
    /// [`Unknown`](super::Unknown).
    pub outcome: Outcome,
    /// The write's name. `None` only when the outcome is unknown and the node that coordinated it
    /// was lost.
    pub dot: Option<Dot>,
    /// Covers this write and everything that it had seen. Pass it to a later write that replaces this one.
    pub context: Bytes,
    /// The number of replicas that have it on their synced disks.
    pub owners: u8,
    /// The number of fallbacks that keep it, synced, for unreachable replicas.
    pub fallbacks: u8,
    /// The number that the level needs.
    pub needed: u8,
    /// The number of values that the key has now, as the coordinator sees it.
    pub siblings: u16,
    /// The operation ID, which the client chose.
    pub operation: u128,
}

impl From<(PutReply, u128)> for PutResponse {
    /// The reply to the write with this operation ID.
    fn from((reply, operation): (PutReply, u128)) -> Self {
        PutResponse::from_reply(reply, operation)
    }
}

impl PutResponse {
    pub(super) fn from_reply(reply: PutReply, operation: u128) -> Self {
        let PutReply { outcome, dot, context, owners: replicas, fallbacks, needed, siblings } =
            reply;
        PutResponse {
            outcome,
            dot,
            context,
            owners: replicas,
            fallbacks,
            needed,
            siblings,
            operation,
        }
    }
}
