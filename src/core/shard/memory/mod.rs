//! The memory of a shard: the budgets that it shares with the node's other shards, and the
//! measurement of the parts that it bounds by itself.
//!
//! Not here: how large the limits are, which the node decides.

mod budget;

use std::sync::Arc;

pub use budget::{Budget, Reservation};

use super::Shard;
use super::config::ShardConfig;

/// The budgets for the large frames of anti-entropy and of hints.
///
/// There are two, because an offer ends only when its receiver has room. With one budget, two nodes
/// that are full of offers would wait for each other.
#[derive(Debug, Clone)]
pub struct CopyBudgets {
    /// For the pages that are being read, and the frames that wait to be fetched.
    pub(super) sent: Arc<Budget>,
    /// For the frames that are being fetched.
    pub(super) received: Arc<Budget>,
}

impl CopyBudgets {
    /// Budgets that together have this many bytes.
    pub fn new(bytes: u64) -> Self {
        CopyBudgets { sent: Budget::new(bytes / 2), received: Budget::new(bytes / 2) }
    }

    /// The budgets of a shard that shares them with no other.
    pub(super) fn of_one_shard(config: &ShardConfig) -> Self {
        CopyBudgets::new(config.copy_bytes_max)
    }
}

/// What some parts of a shard take, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShardMemory {
    /// The cached entries of the index.
    pub cached_keys: u64,
    /// What grows with the keys and cannot be evicted: the filters and directories of the index's
    /// runs, the names of keys with siblings, and the orders of sorted sets.
    pub resident_keys: u64,
    /// What the changes that are in no run take besides their cached entries.
    pub unsaved_index: u64,
    /// The cached end of the log.
    pub log_tail: u64,
    /// The journal of changed keys.
    pub journal: u64,
    /// The delete log.
    pub delete_log: u64,
    /// The large frames that are offered or being fetched.
    pub copies: u64,
    /// The clocks and the empty cells of the slots that have been written to.
    pub slots: u64,
}

impl Shard {
    /// Measures the shard's memory. It visits the slots that have siblings, so it is not for every
    /// round.
    pub fn memory(&self) -> ShardMemory {
        let core = &self.core;
        let store = core.store.memory_by_part();
        ShardMemory {
            cached_keys: core.store.memory(),
            resident_keys: store.runs + core.entry_counts.memory() + core.orders.memory(),
            unsaved_index: store.unsaved,
            log_tail: store.tail,
            journal: core.listeners.journal.as_ref().map_or(0, |journal| journal.memory()),
            delete_log: core.store.delete_log_memory(),
            copies: core.offers.memory() + self.anti_entropy.downloads.memory(),
            slots: store.slots,
        }
    }

    /// Makes the shard use the budgets of its node. Call it before the first event.
    pub fn share_copy_budgets(&mut self, budgets: CopyBudgets) {
        self.core.copy_budgets = budgets;
    }

    /// Discards the orders of sorted sets that exceed the shard's limit, including the last one used.
    pub fn discard_large_orders(&mut self) {
        self.core.orders.shrink();
    }
}
