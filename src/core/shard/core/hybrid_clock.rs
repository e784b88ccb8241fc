//! The hybrid logical clock (Kulkarni et al., 2014), from which writes get their stamps.
//!
//! It is the later of the wall clock and the highest stamp that the node has seen. It has no logical
//! counter: a read at a time takes all writes of a millisecond, and contexts order them.
//!
//! Invariant: a stamp is at most [`CLOCK_SKEW_MAX_MS`] ahead of the wall clock, and never behind it.
//! Deadlines come from the wall clock alone.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ringdove_protocol::ring::CLOCK_SKEW_MAX_MS;
use ringdove_protocol::rules::{Rule, holds};

/// The highest stamp that a node has seen. Its shards share it, because the writes of one connection
/// may go to any of them.
#[derive(Debug, Clone, Default)]
pub struct HybridClock(Arc<AtomicU64>);

impl HybridClock {
    /// The stamp of a write at this time of the wall clock.
    #[inline]
    pub(in crate::shard) fn stamp(&self, wall_ms: u64) -> u64 {
        let seen = self.0.load(Ordering::Relaxed);
        if seen <= wall_ms {
            return wall_ms;
        }
        // The wall clock may have been set back since.
        seen.min(wall_ms + CLOCK_SKEW_MAX_MS)
    }

    /// Follows the stamp of another node, unless only a wrong clock can be that far ahead.
    #[inline]
    pub(in crate::shard) fn observe(&self, stamp: u64, wall_ms: u64) {
        if stamp > wall_ms && (stamp - wall_ms <= CLOCK_SKEW_MAX_MS || !holds(Rule::ClockBound)) {
            self.raise(stamp);
        }
    }

    /// Makes sure that no later write of this node gets an earlier stamp.
    pub(in crate::shard) fn raise(&self, stamp: u64) {
        if holds(Rule::HybridClock) {
            self.0.fetch_max(stamp, Ordering::Relaxed);
        }
    }
}
