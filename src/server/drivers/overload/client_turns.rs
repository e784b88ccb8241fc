//! The state with which a driver reads its clients in turn.
//!
//! Not here: the reading itself (`drivers/reading.rs`).

use std::collections::VecDeque;
use std::time::Duration;

use ringdove_core::shard::ShardConfig;

use super::fair_queue::FairQueue;
use super::limit::ConcurrencyLimit;
use crate::server::drivers::turn::Turn;
use crate::server::memory::{MemoryPart, NodeMemory};

/// The memory of a small command in flight: in its session, in its shard, and in lanes.
const COMMAND_BYTES: u64 = 2 << 10;
/// The size of a read from a Redis client while others wait, so that its backlog stays in its socket.
const CONTENDED_READ_BYTES: usize = 4 << 10;
/// Such a read has room for this many larger commands, because one that two reads share is not batched.
const CONTENDED_READ_COMMANDS: usize = 16;

/// A driver's state for reading its clients in turn.
#[derive(Debug)]
pub(in crate::server::drivers) struct ClientTurns {
    pub(in crate::server::drivers) queue: FairQueue,
    /// The time of this round for connections that are not in the queue.
    pub(in crate::server::drivers) round: Turn,
    /// Whether the clients needed all of that time in the last round.
    pub(in crate::server::drivers) was_round_used_up: bool,
    /// The connections with short pipelines for which that time was over, oldest first, and the same as
    /// a set. They come first in the next round.
    pub(in crate::server::drivers) postponed: VecDeque<usize>,
    pub(in crate::server::drivers) is_postponed: foldhash::HashSet<usize>,
    /// How many more commands the connection that is being read may begin.
    pub(in crate::server::drivers) allowance: usize,
    /// Whether that is within the limit, so that its last command may exceed it.
    pub(in crate::server::drivers) is_within_limit: bool,
    /// Whether that connection has had a command beyond its allowance.
    pub(in crate::server::drivers) was_denied: bool,
    /// Whether a client was denied in this round while the limit was reached.
    pub(in crate::server::drivers) was_at_limit: bool,
}

impl ClientTurns {
    pub(in crate::server::drivers) fn new(memory: &NodeMemory, config: &ShardConfig) -> Self {
        // The other half of a shard's requests is for those that other drivers and nodes pass on.
        let by_count = config.requests_max / 2;
        let by_memory = memory.per_shard(MemoryPart::Requests) / COMMAND_BYTES;
        let most = by_memory.min(by_count as u64) as usize;
        ClientTurns {
            queue: FairQueue::new(ConcurrencyLimit::new(most, config.shards)),
            round: Turn::default(),
            was_round_used_up: false,
            postponed: VecDeque::new(),
            is_postponed: foldhash::HashSet::default(),
            allowance: 0,
            is_within_limit: false,
            was_denied: false,
            was_at_limit: false,
        }
    }

    /// How many more commands the connection that is being read may begin.
    #[inline]
    pub(in crate::server::drivers) fn allowance(&self) -> usize {
        self.allowance
    }

    /// Whether this connection may go on with a command that weighs as much as several small ones.
    /// What is meant for light clients must not let a thousand heavy commands begin at once.
    #[inline]
    pub(in crate::server::drivers) fn admits(&self, weight: usize) -> bool {
        weight <= self.allowance.max(1) || self.is_within_limit && self.allowance > 0
    }

    /// Records that this connection has begun commands.
    #[inline]
    pub(in crate::server::drivers) fn spend(&mut self, commands: usize) {
        self.allowance = self.allowance.saturating_sub(commands);
    }

    /// Records that this connection has a command beyond its allowance.
    pub(in crate::server::drivers) fn deny(&mut self) {
        self.was_denied = true;
    }

    /// The most bytes to read from a Redis client whose next command has at least `needed`.
    pub(in crate::server::drivers) fn read_size(&self, needed: usize) -> usize {
        let is_contended = self.queue.len() > 0 || self.queue.is_at_limit();
        if !is_contended {
            return usize::MAX;
        }
        let commands = self.allowance.clamp(1, CONTENDED_READ_COMMANDS);
        needed.saturating_mul(commands).max(CONTENDED_READ_BYTES)
    }

    /// Forgets a connection that is closed.
    pub(in crate::server::drivers) fn remove(&mut self, at: usize) {
        self.queue.remove(at);
    }

    /// Whether a waiting client can be served now.
    pub(in crate::server::drivers) fn has_work(&self) -> bool {
        !self.postponed.is_empty() || self.queue.has_turn()
    }

    pub(in crate::server::drivers) fn next_deadline(&self) -> Option<Duration> {
        self.queue.next_deadline()
    }

    /// Whether a client was denied because of the limit since the last call.
    pub(in crate::server::drivers) fn take_was_at_limit(&mut self) -> bool {
        std::mem::take(&mut self.was_at_limit)
    }
}
