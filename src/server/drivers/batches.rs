//! The batches of commands that a driver is filling, and those whose replies it waits for.
//!
//! Not here: filling and answering them (`redis_batches`, `deletions`).

use std::time::Duration;

use ringdove_core::shard::event::Origin;
use ringdove_protocol::wire::{CommandBatch, CommandBatchBuilder, DeletedKeys};

/// The batches of a driver.
#[derive(Debug, Default)]
pub(super) struct Batches {
    /// The batch that is being filled for each shard.
    pub(super) open: Vec<OpenBatch>,
    /// The batches whose commands are not all answered, by ID.
    pub(super) sent: foldhash::HashMap<u64, SentBatch>,
    /// The requests for many deletes that are not answered yet, by ID.
    pub(super) deletions: foldhash::HashMap<u64, Deletion>,
    pub(super) next_id: u64,
    /// A buffer for the encoding of a key.
    pub(super) key: Vec<u8>,
}

#[derive(Debug, Default)]
pub(super) struct OpenBatch {
    pub(super) commands: CommandBatchBuilder,
    pub(super) senders: Vec<Sender>,
}

#[derive(Debug)]
pub(super) struct SentBatch {
    pub(super) commands: CommandBatch,
    /// Who has sent each command.
    pub(super) senders: Vec<Sender>,
    pub(super) unanswered: usize,
    pub(super) at: Duration,
}

/// A request for many deletes, each of which is a batched command.
#[derive(Debug)]
pub(super) struct Deletion {
    pub(super) origin: Origin,
    pub(super) unanswered: usize,
    pub(super) answer: DeletedKeys,
}

/// The client of a batched command.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sender {
    pub(super) connection: u64,
    /// The command's number in its session.
    pub(super) number: u64,
    /// Where the command begins in its batch.
    pub(super) offset: u32,
}

impl Batches {
    pub(super) fn new(shards: u16) -> Self {
        Batches { open: (0..shards).map(|_| OpenBatch::default()).collect(), ..Batches::default() }
    }

    /// Whether any command has not been handed to its shard.
    pub(super) fn has_unsent(&self) -> bool {
        self.open.iter().any(|it| !it.senders.is_empty())
    }

    /// Whether any command is in a batch.
    pub(super) fn has_commands(&self) -> bool {
        !self.sent.is_empty() || self.has_unsent()
    }
}
