//! The gauges of one shard, which its driver reports on request. A report also shows that the
//! driver is responsive.
//!
//! Not here: the counts that are published in every round (`inbox::ShardStats`), which must be very
//! cheap.

use ringdove_core::shard::Metrics;
use ringdove_core::storage::IndexStats;
use ringdove_protocol::wire::RecoveryState;
use ringdove_protocol::wire::gossip::DiskState;

/// The gauges of one shard.
#[derive(Debug, Clone)]
pub(in crate::server) struct ShardGauges {
    /// The shard's own counters.
    pub(in crate::server) shard: Metrics,
    /// The number of keys.
    pub(in crate::server) keys: u64,
    /// The memory that the keys take, in bytes.
    pub(in crate::server) key_memory: u64,
    /// The memory that the keys may take, in bytes.
    pub(in crate::server) key_memory_max: u64,
    /// The size of the versions, in bytes.
    pub(in crate::server) history_bytes: u64,
    /// What the index has done.
    pub(in crate::server) index: IndexStats,
    /// Whether the disk accepts writes.
    pub(in crate::server) disk: DiskState,
    /// Whether the shard is still taking its keys back after a restart.
    pub(in crate::server) is_returning: bool,
    /// The data that the shard is catching up on, and its other problems.
    pub(in crate::server) lacks: RecoveryState,
}
