//! Results of reads and writes.

use bytes::Bytes;

use ringdove_protocol::causality::{Dot, Value};
use ringdove_protocol::wire::{GetReply, Outcome, PutReply, Source, Version};

/// A value shorter than this is copied out of its frame, so that keeping the value does not keep
/// the whole receive buffer alive.
const ZERO_COPY_BYTES_MIN: usize = 16 * 1024;

/// The result of a read. A key that was not found has no values, which is not an error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetResponse {
    /// The live values with their dots. Several values are siblings: concurrent writes, none of
    /// which had seen the others.
    pub values: Vec<(Dot, Value)>,
    /// The number of further values that did not fit into one reply. The context does not cover
    /// them. A read with that context as its floor shows the next ones.
    pub omitted: u16,
    /// The causal context. A write of this key that passes it replaces exactly the values shown.
    pub context: Bytes,
    /// The number of replicas that answered.
    pub answered: u8,
    /// The number of replicas that the level needs.
    pub needed: u8,
    /// Whether the values come from replicas, from hints, or from replicas that are still catching
    /// up.
    pub source: Source,
}

impl GetResponse {
    /// Whether the key has no value.
    pub fn is_missing(&self) -> bool {
        self.values.is_empty() && self.omitted == 0
    }

    /// Whether fewer replicas answered than the level needs, so that newer values may be missing.
    /// That happens to an available read, and to one that is answered from hints.
    pub fn is_short(&self) -> bool {
        self.answered < self.needed
    }

    /// Whether there is more than one value.
    pub fn is_conflict(&self) -> bool {
        self.values.len() + usize::from(self.omitted) > 1
    }

    /// The version of what was read, for [`if_version`](super::PutRequest::if_version). It is
    /// `None` if siblings were omitted, and for a counter, whose version a
    /// [serial read](super::GetRequest::serial) tells.
    pub fn version(&self) -> Option<Version> {
        Version::of_read(&self.values, self.omitted, &self.context)
    }

    /// When the last of the values expires, in milliseconds since 1970. `None` if one of them has no
    /// TTL, or was omitted.
    pub fn expires_at(&self) -> Option<u64> {
        let all: Option<Vec<u64>> =
            self.values.iter().map(|(_, it)| it.meta.expires_at()).collect();
        all.filter(|_| self.omitted == 0)?.into_iter().max()
    }

    /// The bytes of the only value. `None` if the key has no value, or has siblings.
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
    /// [`Outcome::Ok`] when a request succeeds. [`Outcome::Unknown`] appears only inside the error
    /// [`Unknown`](super::Unknown).
    pub outcome: Outcome,
    /// The dot that identifies the write. `None` only when the outcome is unknown and the
    /// connection to the coordinator was lost.
    pub dot: Option<Dot>,
    /// The causal context, which covers this write and everything that it had seen. Pass it to a
    /// later write that replaces this one.
    pub context: Bytes,
    /// The number of replicas that have stored the write durably.
    pub owners: u8,
    /// The number of fallbacks that have durably stored it as a hint for an unreachable replica.
    pub fallbacks: u8,
    /// The number of acknowledgements that the level needs.
    pub needed: u8,
    /// The number of values that the key has now, as the coordinator sees it.
    pub siblings: u16,
    /// The operation ID, which the client chose.
    pub operation: u128,
}

impl From<(PutReply, u128)> for PutResponse {
    /// Combines a node's reply with the operation ID of the write.
    fn from((reply, operation): (PutReply, u128)) -> Self {
        PutResponse::from_reply(reply, operation)
    }
}

impl PutResponse {
    /// Whether an available write succeeded with fewer acknowledgements than its level needs.
    pub fn is_short(&self) -> bool {
        self.outcome == Outcome::Ok && self.owners.saturating_add(self.fallbacks) < self.needed
    }

    /// The version that the write has given its key, for
    /// [`if_version`](super::PutRequest::if_version). It is `None` if the outcome is unknown, or
    /// if the coordinator sees siblings.
    ///
    /// If a delete has spared a concurrent value, this is a version that the key never has, so a
    /// condition on it is not met.
    pub fn version(&self) -> Option<Version> {
        match (self.outcome, self.siblings) {
            (Outcome::Ok, 0) => Some(Version::ABSENT),
            (Outcome::Ok, 1) => self.dot.map(|dot| Version::of([dot])),
            _ => None,
        }
    }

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
