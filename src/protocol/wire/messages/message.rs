//! The messages of the data plane, and the bodies of reads and writes.
//!
//! Between a client and a node; a node also forwards those about a key to a replica:
//!
//! | message | answered by | if it is lost |
//! |---|---|---|
//! | `Put`, `Operation` | `PutReply`, `Failure` | the outcome is unknown at the deadline |
//! | `Get` | `GetReply`, `Failure` | the client times out, or asks elsewhere |
//! | `Question` | `Answer`, `Failure` | the client asks again |
//!
//! From a coordinator to a replica or a fallback:
//!
//! | message | answered by | if it is lost |
//! |---|---|---|
//! | `Store` | `Stored`, `StoredBeside`, `Declined` | hint, read repair or anti-entropy |
//! | `Relay`, passed on as `Relayed` | each receiver, as a `Store` | a `Store` is sent instead |
//! | `KeepHint` | `Kept`, `Declined` | the fallback does not count |
//! | `Fetch` | `Fetched`, `Declined` | another replica is asked |
//!
//! Anti-entropy, between two replicas. Whatever is lost is repeated in the next round:
//!
//! | message | answered by |
//! |---|---|
//! | `Summary`, once a round | `SlotHashes`, if anything differs |
//! | `SlotHashes` | `ClocksWanted` for the slots that differ |
//! | `ClocksWanted` | `Clocks` |
//! | `Clocks` | `Ask` for slots of which the peer had more a round ago |
//! | `Ask` | `Page` |
//! | `Page` | the next `Ask`, until the last page |
//! | `ClosingWanted`, until retired actor IDs are folded | `Closing`, once it is durable |
//!
//! From the node that was asked a question to other members. The answer to the client names the
//! members that did not respond:
//!
//! | message | answered by |
//! |---|---|
//! | `Inspect` | `Inspected` |
//! | `Count` | `Counted` |
//! | `List` | `Listed`, `Declined` |
//!
//! Every message may be lost, duplicated, delayed or reordered; applying a delta twice is harmless.
//!
//! Invariant: a key in a message is within its limits, and the frame names the slot of that key.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::causality::{Dot, Value};
use crate::key::Key;
use crate::ring::{Epoch, Slot, Token};
use crate::wire::{Level, Payload};

/// A message with the fields of its frame's header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame<M = Payload> {
    /// The slot that the message is about. If there is no single one, a slot of the right shard.
    pub slot: Slot,
    /// An epoch, chosen by the message's [`EpochRule`](crate::wire::EpochRule).
    pub epoch: Epoch,
    /// The ID that the sender of a request has chosen. The answer repeats it.
    pub request: u64,
    /// The key's position on the ring, so that the key is hashed only once; 0 if there is no key.
    pub token: Token,
    /// The message.
    pub message: M,
}

impl<M> Frame<M> {
    /// The frame with the same header and a converted message.
    pub fn map<N>(self, convert: impl FnOnce(M) -> N) -> Frame<N> {
        let Frame { slot, epoch, request, token, message } = self;
        Frame { slot, epoch, request, token, message: convert(message) }
    }
}

/// A client's write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Put {
    /// The key.
    pub key: Key,
    /// The new value; `None` deletes.
    pub value: Option<Bytes>,
    /// The values that the write replaces.
    pub basis: Basis,
    /// How many nodes must have the write on their disks before it is acknowledged.
    pub level: Level,
    /// Whether the write needs a replica even at level `one` or if it is available. Otherwise a hint
    /// on a fallback is enough for those.
    pub strict: bool,
    /// The client's ID for this write, the same for every attempt.
    pub operation: u128,
    /// Whether this is a retry. The coordinator then asks all replicas for the earlier attempt.
    pub again: bool,
    /// The client's name for itself. The released function `with_ttl` appends a TTL to it, which
    /// becomes a field where the put is converted to a [`Request`](crate::wire::Request).
    pub writer: String,
    /// How long the client waits, in milliseconds.
    pub timeout_ms: u32,
    /// Whether a node has forwarded the request. A request is forwarded at most once.
    pub forwarded: bool,
}

/// Which values a write replaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Basis {
    /// No values: the write becomes a sibling of the present ones.
    Blind,
    /// The values on the coordinator and on the replicas that count for the level. If all writes
    /// use a quorum, these include all that were acknowledged before the write began.
    Overwrite,
    /// Exactly the values that this causal context covers.
    Context(Bytes),
}

/// In place of a context, this makes a write of a document blind, and keeps it from being merged with
/// its siblings. An import restores the sides of a conflict with it.
#[doc(hidden)]
pub const WHOLE_DOCUMENT: &[u8] = b"whole";

/// A write's outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// As many nodes as the level requires have the write on their disks.
    Ok,
    /// Too few nodes answered in time. The write may have happened, and may yet spread.
    Unknown,
}

/// The answer to a put that had, or may have had, an effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutReply {
    /// The outcome.
    pub outcome: Outcome,
    /// The write's dot. It is `None` if a forwarding node lost the connection to the replica, which
    /// makes the outcome `Unknown`, and if a renewal had nothing to change.
    pub dot: Option<Dot>,
    /// A causal context that covers the client's context and this write. Empty without a dot.
    pub context: Bytes,
    /// How many replicas have made the write durable.
    pub owners: u8,
    /// How many fallbacks stand in for replicas with a durable hint: at level `one`, or in a short reply.
    pub fallbacks: u8,
    /// How many acknowledgements the level requires.
    pub needed: u8,
    /// How many values the key has now, as the coordinator sees it.
    pub siblings: u16,
}

impl PutReply {
    /// A reply that names no write, with the replicas that have confirmed it and that had to.
    #[doc(hidden)]
    pub fn without_write(outcome: Outcome, owners: u8, needed: u8) -> Self {
        let (dot, context) = (None, Bytes::new());
        PutReply { outcome, dot, context, owners, fallbacks: 0, needed, siblings: 0 }
    }

    /// Whether the write succeeded below its level, which only an
    /// [available](crate::wire::Options::available) one does. It is on at least one disk. The numbers of
    /// such a reply leave out the nodes that do not count for the level.
    pub fn is_short(&self) -> bool {
        self.outcome == Outcome::Ok && self.owners.saturating_add(self.fallbacks) < self.needed
    }

    /// Why the outcome is unknown, in English.
    #[doc(hidden)]
    pub fn why_unknown(&self) -> String {
        if self.owners < self.needed {
            format!(
                "{} of {} required replicas confirmed the write in time",
                self.owners, self.needed
            )
        } else if self.dot.is_none() {
            "the replicas cannot tell whether an earlier attempt took effect, so this one wrote nothing"
                .to_owned()
        } else {
            // For example, an overwrite or a delete has not replaced all older values yet.
            "enough replicas confirmed the write, but it was not completed in time".to_owned()
        }
    }
}

/// A client's read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Get {
    /// The key.
    pub key: Key,
    /// A causal context from a read or write of the key: the answer must include everything that it
    /// covers. Empty for a read that accepts any state.
    pub floor: Bytes,
    /// How many replicas must answer.
    pub level: Level,
    /// How long the client waits, in milliseconds.
    pub timeout_ms: u32,
    /// Whether a node has forwarded the request. A request is forwarded at most once.
    pub forwarded: bool,
}

/// A read's result. It has no values if the key was not found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetReply {
    /// The live values, by ascending dot. If there are several, they are siblings.
    pub values: Vec<(Dot, Value)>,
    /// How many more live values there are that did not fit into one frame. The context does not
    /// cover them: replace the values shown, then read again.
    pub omitted: u16,
    /// A causal context that covers exactly the values shown, and any that they replaced.
    pub context: Bytes,
    /// How many replicas answered.
    pub answered: u8,
    /// How many answers the level requires.
    pub needed: u8,
    /// Where the values came from.
    pub source: Source,
}

impl GetReply {
    /// Whether the read was answered below its level, so that it may miss writes which the level
    /// would have shown.
    pub fn is_short(&self) -> bool {
        self.answered < self.needed
    }
}

/// Where the values of a read came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Source {
    /// The replicas of the key.
    Owners,
    /// No replica could be reached, so the values are hints that one node keeps for them.
    Hints,
    /// The only reachable replicas have lost durable data and are catching up, so there may be more
    /// values.
    Recovering,
}
