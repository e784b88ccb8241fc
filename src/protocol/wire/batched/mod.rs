//! The messages of batched commands, which are confirmed together and run to completion.
//!
//! A front does not turn such a command into a request. It adds it to a [`CommandBatch`] as it has
//! come, and gets its reply in a [`ReplyBatch`]. The shard that has the key runs it with the front's
//! [`CommandRunner`], after one [`Confirm`] for the whole batch.
//!
//! Not here: routing, confirming and running (`shard::batched`), and what the bytes of a command mean
//! (`resp::batched`).

mod commands;
mod replies;
mod runner;
mod terms;

use super::{Clocks, Kind};
use crate::ring::Slot;

pub use commands::{
    BATCHED_BYTES_MAX, BatchedCommand, CommandBatch, CommandBatchBuilder, KeyAccess,
};
pub use replies::{BatchedReply, REPLY_BYTES_MAX, ReplyBatch, ReplyBatchBuilder};
pub use runner::{CommandRunner, ConfirmedReplica, PlainKey};
pub use terms::BatchTerms;

/// A message between two shards about batched commands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BatchedMessage {
    /// Asks a replica which of some slots it has otherwise than the sender.
    Confirm(Confirm),
    /// The answer: its clocks of those slots that differ.
    Confirmed(Clocks),
    /// Commands of the sender's clients, for keys that the receiver coordinates.
    Commands(CommandBatch),
    /// The replies to some of those commands.
    Replies(ReplyBatch),
}

/// The slots of a confirmation. Without any, the message is a probe.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Confirm {
    /// Each slot, with the fingerprint of its clock on the sender.
    pub slots: Vec<(Slot, u64)>,
    /// Whether the receiver answers only when its clocks are on its disk.
    pub synced: bool,
}

impl BatchedMessage {
    /// The kind of its frame.
    pub fn kind(&self) -> Kind {
        match self {
            BatchedMessage::Confirm(_) => Kind::Confirm,
            BatchedMessage::Confirmed(_) => Kind::Confirmed,
            BatchedMessage::Commands(_) => Kind::CommandBatch,
            BatchedMessage::Replies(_) => Kind::ReplyBatch,
        }
    }

    /// Whether the message may make its receiver write.
    pub fn writes(&self) -> bool {
        matches!(self, BatchedMessage::Commands(batch) if batch.iter().any(|it| it.access.writes()))
    }
}
