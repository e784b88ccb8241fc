//! The figures of one shard, which its driver tells when it is asked. An answer also shows that the driver works.
//!
//! Not here: counts that are published each round (`inbox::Books`), because those must cost next to nothing.

use crate::shard::Metrics;
use crate::wire::gossip::DiskState;

/// The figures of one shard.
#[derive(Debug, Clone, Copy)]
pub(in crate::server) struct ShardGauges {
    /// The shard's own counters.
    pub(in crate::server) shard: Metrics,
    /// How many keys it has.
    pub(in crate::server) keys: u64,
    /// The memory that its keys take, in bytes.
    pub(in crate::server) key_memory: u64,
    /// The memory that they may take.
    pub(in crate::server) key_memory_max: u64,
    /// Whether its disk takes writes.
    pub(in crate::server) disk: DiskState,
}
