//! Every message of the data plane: the protocol's table of contents.
//!
//! | message | from → to | answered by | if it is lost |
//! |---|---|---|---|
//! | [`Put`] | client → node, or forwarding node → replica | `PutReply`, `Failure` | unknown outcome at the deadline |
//! | [`Get`] | client → node, or forwarding node → replica | `GetReply`, `Failure` | the client's deadline |
//! | [`Question`](Message::Question) | client → node | `Answer`, `Failure` | the client asks again |
//! | [`Store`] | coordinator or repair → replica | `Stored`, `StoredBeside`, `Declined` | hint, repair or sync later |
//! | [`KeepHint`](PeerMessage::KeepHint) | coordinator → fallback | `Kept`, `Declined` | the fallback does not count |
//! | [`Fetch`](PeerMessage::Fetch) | coordinator → replica | `Fetched`, `Declined` | another replica is asked |
//! | [`Summary`] | replica → replica, each sync round | `SlotHashes` if anything differs | the next round |
//! | [`SlotHashes`](PeerMessage::SlotHashes) | replica → replica | `ClocksWanted` for slots that differ | the next round |
//! | [`ClocksWanted`](PeerMessage::ClocksWanted) | replica → replica | `Clocks` | the next round |
//! | [`Clocks`] | replica → replica | `Ask` for slots of which the answerer had more a round ago | the next round |
//! | [`ClosingWanted`] | replica → replica, until slots close retired actors | `Closing`, durable | the next round |
//! | [`Closing`](PeerMessage::Closing) | replica → replica | nothing | the next round |
//! | [`Ask`](PeerMessage::Ask) | replica → replica | `Page` | the next round asks anew |
//! | [`Page`](PeerMessage::Page) | replica → replica | the next `Ask`, until the last page | the next round asks anew |
//! | [`Inspect`](PeerMessage::Inspect) | node → every member | `Inspected` | the answer names missing members |
//! | [`Count`](PeerMessage::Count) | node → every member | `Counted` | the answer names missing members |
//! | [`List`](PeerMessage::List) | node → replicas | `Listed`, `Declined` | the page names missing members |
//!
//! Every message may be lost, doubled, late or out of order; applying a delta twice is harmless.
//! Invariant: a message carries a key within its limits, and a frame names the slot it is about.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Answer, Failure, Level, PeerMessage, Question};
use crate::causality::{Dot, Value};
use crate::key::Key;
use crate::ring::{Epoch, Slot, Token};

/// A message with its frame's header fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame<M = Message> {
    /// The slot it is about. For messages about no single slot, one that leads to the right shard.
    pub slot: Slot,
    /// The epoch of the sender's ring.
    pub epoch: Epoch,
    /// Chosen by the asker; the answer repeats it.
    pub request: u64,
    /// The key's token, so that it is hashed only once; 0 where there is no key.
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

/// All messages of nodes and clients on the data plane. See the table at the top.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// Write or delete one key.
    Put(Put),
    /// A put's outcome, unless it failed.
    PutReply(PutReply),
    /// Read one key.
    Get(Get),
    /// A read's result.
    GetReply(GetReply),
    /// The request had no effect, and why.
    Failure(Failure),
    /// Ask about the cluster or a key's history. Its answer may take many nodes.
    Question(Question),
    /// The answer to a question.
    Answer(Answer),

    /// What only members send each other.
    Peer(PeerMessage),
}

impl Message {
    /// The key that it is about, if it names one. Its frame names the slot of that key.
    pub fn key(&self) -> Option<&Key> {
        match self {
            Message::Put(put) => Some(&put.key),
            Message::Get(get) => Some(&get.key),
            Message::Peer(message) => message.key(),
            Message::PutReply(_)
            | Message::GetReply(_)
            | Message::Failure(_)
            | Message::Question(_)
            | Message::Answer(_) => None,
        }
    }

    /// Whether it is part of slot sync, which replicas run by themselves.
    pub fn is_sync(&self) -> bool {
        self.as_peer().is_some_and(PeerMessage::is_sync)
    }

    /// Whether it is bulk: values that the sender sends again by itself, or that slot sync brings later, so that losing
    /// it does no lasting harm.
    pub fn is_bulk(&self) -> bool {
        self.as_peer().is_some_and(PeerMessage::is_bulk)
    }

    fn as_peer(&self) -> Option<&PeerMessage> {
        match self {
            Message::Peer(message) => Some(message),
            Message::Put(_)
            | Message::PutReply(_)
            | Message::Get(_)
            | Message::GetReply(_)
            | Message::Failure(_)
            | Message::Question(_)
            | Message::Answer(_) => None,
        }
    }
}

impl From<PeerMessage> for Message {
    fn from(message: PeerMessage) -> Self {
        Message::Peer(message)
    }
}

/// A client's write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Put {
    /// The key.
    pub key: Key,
    /// The new bytes; `None` deletes.
    pub value: Option<Bytes>,
    /// The values it replaces.
    pub basis: Basis,
    /// How many must have it before it counts.
    pub level: Level,
    /// Whether fallbacks do not count.
    pub strict: bool,
    /// The client's ID for this write, the same for every attempt.
    pub operation: u128,
    /// Whether there was an attempt before: all replicas are asked for it.
    pub again: bool,
    /// The client's name for itself, and the value's lifetime if it has one: see [`with_ttl`](super::with_ttl).
    pub writer: String,
    /// How long the client waits, in milliseconds.
    pub timeout_ms: u32,
    /// Whether a node forwarded it: this is done only once.
    pub forwarded: bool,
}

/// The replaced values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Basis {
    /// None: it becomes a sibling of the present values.
    Blind,
    /// All acknowledged before it began.
    Overwrite,
    /// Those that this token covers, no others.
    Context(Bytes),
}

/// A write's outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// As many as asked for have it on their disks.
    Ok,
    /// Too few answered in time. It may have happened, and may yet spread.
    Unknown,
}

/// The answer to a put that had, or may have had, an effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutReply {
    /// The outcome.
    pub outcome: Outcome,
    /// The write's dot. `None` when the forwarding node lost the connection to the replica: the outcome is then
    /// `Unknown`, and there is no context.
    pub dot: Option<Dot>,
    /// A token that covers the client's context and this write. Empty without a dot.
    pub context: Bytes,
    /// Replicas with it on their synced disks.
    pub owners: u8,
    /// Fallbacks that keep it, synced, for down replicas.
    pub fallbacks: u8,
    /// How many were asked for.
    pub needed: u8,
    /// How many values the key has now, as the coordinator sees it.
    pub siblings: u16,
}

/// A client's read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Get {
    /// The key.
    pub key: Key,
    /// A token from a read or write of the key: the answer must have seen all that it covers. Empty for a read that
    /// accepts any state.
    pub floor: Bytes,
    /// How many must answer.
    pub level: Level,
    /// How long the client waits, in milliseconds.
    pub timeout_ms: u32,
    /// Whether a node forwarded it: this is done only once.
    pub forwarded: bool,
}

/// A read's result. No values means not found, which is an answer too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetReply {
    /// The live values by dot. More than one are siblings.
    pub values: Vec<(Dot, Value)>,
    /// How many more live values there are that did not fit into one frame. The context does not
    /// cover them: replace the values shown, then read again.
    pub omitted: u16,
    /// A token that covers exactly the values shown, and any they replaced.
    pub context: Bytes,
    /// Replicas that answered.
    pub answered: u8,
    /// How many were asked for.
    pub needed: u8,
    /// Its source.
    pub source: Source,
}

/// The source of a read's answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Source {
    /// Its replicas.
    Owners,
    /// No replica could be reached: these are hints that one node keeps for them.
    Hints,
    /// The only replicas reached lost synced data, and are catching up: there may be more values.
    Recovering,
}
