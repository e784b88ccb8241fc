//! Reports what a shard takes to the node's budgets, and fits its key cache to what is left.
//!
//! Some memory grows with the keys and cannot be evicted, such as the filters of the index. It
//! belongs to the key cache's part, so the caches of all shards shrink by that much.

use std::sync::Arc;
use std::time::Duration;

use ringdove_core::shard::Shard;

use crate::server::memory::{MeasuredUse, MemoryPart, NodeMemory, Reservation};

/// How often a busy shard is measured.
const INTERVAL: Duration = Duration::from_millis(100);
/// A cache keeps at least its size divided by this, because it also holds the unsaved changes.
const SMALLEST_CACHE_DIVISOR: u64 = 4;

/// Measures one shard from time to time.
#[derive(Debug)]
pub(super) struct MemoryMeter {
    memory: Arc<NodeMemory>,
    due: Duration,
    /// The driver sets the parts here that it measures in every round.
    pub(super) parts: MeasuredUse,
    resident_keys: Reservation,
}

impl MemoryMeter {
    pub(super) fn new(memory: &Arc<NodeMemory>) -> Self {
        MemoryMeter {
            memory: Arc::clone(memory),
            due: Duration::ZERO,
            parts: MeasuredUse::of(memory),
            resident_keys: memory.resident_keys.empty_reservation(),
        }
    }

    /// Measures the shard if that is due.
    #[inline]
    pub(super) fn tend(&mut self, shard: &mut Shard, now: Duration) {
        if now >= self.due {
            self.due = now + INTERVAL;
            self.report(shard);
            self.fit_cache(shard);
        }
    }

    fn report(&mut self, shard: &Shard) {
        let used = shard.memory();
        self.parts.set(MemoryPart::KeyCache, used.cached_keys + used.resident_keys);
        self.parts.set(MemoryPart::UnsavedIndex, used.unsaved_index);
        self.parts.set(MemoryPart::LogTail, used.log_tail);
        self.parts.set(MemoryPart::Journals, used.journal);
        self.parts.set(MemoryPart::DeleteLog, used.delete_log);
        self.parts.set(MemoryPart::Copies, used.copies);
        self.parts.set(MemoryPart::Fixed, used.slots + NodeMemory::SHARD_BYTES);
        self.resident_keys.set(used.resident_keys);
    }

    fn fit_cache(&self, shard: &mut Shard) {
        let cache = self.memory.per_shard(MemoryPart::KeyCache);
        let resident = self.memory.resident_keys.used();
        let left = cache.saturating_sub(resident / u64::from(self.memory.shards));
        shard.store_mut().set_index_memory(left.max(cache / SMALLEST_CACHE_DIVISOR));
        // One large order may stay, but not one in every shard.
        if resident > self.memory.resident_keys.limit() {
            shard.discard_large_orders();
        }
    }
}
