//! This shard's place in the replica sets of the ring, and how that place changes.
//!
//! - `transitions` tracks the steps by which this node joins or leaves a replica set.
//! - `votes` decides which replicas count for a request meanwhile, and holds the epoch fence.
//! - `classes` matches this shard's slots with those of a peer that has another number of shards.

pub(super) mod classes;
mod transitions;
pub(super) mod votes;
