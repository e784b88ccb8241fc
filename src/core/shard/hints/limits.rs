//! How much memory and disk space hints may take, and which hints are declined first.
//!
//! Invariant: a hint that no write needs leaves half of each resource to those that
//! are needed. Anti-entropy brings its write anyway. Not here: the division of the node's memory
//! among its shards, which the driver reports as [`HintLimits`].

use ringdove_protocol::causality::{Delta, Value};
use ringdove_protocol::key::Key;

use super::Hints;
use crate::shard::Shard;
use crate::shard::core::Core;
use crate::storage::{HintHead, PackedHint};

/// The bytes counted towards `hint_bytes_max` for a hint in addition to its key and values.
pub(super) const HINT_OVERHEAD: u64 = 128;
/// The bytes counted for each dot of an older hint that a hint carries along.
const REPLACED_BYTES: u64 = 16;
/// What a hint takes in the three B-trees that list it, whose nodes are a little over half full, and
/// through the rounding of its two allocations.
const INDEX_MEMORY: u64 = 180;
/// About the size of a packed hint without its key, context and renewals.
const PACKED_BYTES: u64 = 48;

/// The memory that the hints of one shard may take at present, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HintLimits {
    /// The most for kept hints.
    pub kept: u64,
    /// Beyond this, only hints that a write needs are kept.
    pub optional: u64,
    /// The most for hints that are being delivered.
    pub in_flight: u64,
    /// Whether a hint may be delivered that is larger than `in_flight` by itself.
    pub may_deliver_large: bool,
}

impl Default for HintLimits {
    fn default() -> Self {
        HintLimits {
            kept: u64::MAX,
            optional: u64::MAX,
            in_flight: u64::MAX,
            may_deliver_large: true,
        }
    }
}

/// The memory that the hints of one shard take, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HintMemory {
    /// The indexes of the kept hints. Their values are on the disk.
    pub kept: u64,
    /// The hints that are being delivered, with their values.
    pub in_flight: u64,
    /// Whether the shard uses, or waits for, [`HintLimits::may_deliver_large`].
    pub delivers_large: bool,
}

/// How many writes a shard has declined to keep as hints.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DeclinedHints {
    /// For lack of memory, or because of `hint_bytes_max`.
    pub at_limit: u64,
    /// Because the rest of the disk is for clients.
    pub at_headroom: u64,
}

/// Whether a write can succeed without a hint. It needs only those that its coordinator keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Priority {
    Optional,
    Needed,
}

/// What new hints would take.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Size {
    memory: u64,
    stored: u64,
}

/// The resource that has no room for a hint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shortage {
    Limit,
    Headroom,
}

impl Size {
    /// The size of `count` hints with a key and a value of these lengths.
    pub(super) fn of_copies(count: u64, key_bytes: u64, value_bytes: u64) -> Self {
        Size {
            memory: count * memory(key_bytes, PACKED_BYTES + key_bytes),
            stored: count * (HINT_OVERHEAD + key_bytes + value_bytes),
        }
    }

    /// The size of one hint for each delta.
    pub(super) fn of_deltas(deltas: &[(Key, Delta<Value>)]) -> Self {
        let mut size = Size::default();
        for (key, delta) in deltas {
            let key_bytes = key.as_bytes().len() as u64;
            let values: u64 = delta.values.iter().map(|(_, it)| it.bytes.len() as u64).sum();
            let actors = delta.context.by_actor();
            let context: u64 = actors.map(|(_, it)| 10 + 4 * it.range_count() as u64).sum();
            let packed = PACKED_BYTES + key_bytes + context + delta.renewals.bytes();
            size.memory += memory(key_bytes, packed);
            size.stored += HINT_OVERHEAD + key_bytes + values + delta.renewals.bytes();
        }
        size
    }
}

impl Hints {
    /// What has no room for more hints of this size, if anything.
    pub(super) fn shortage(&self, core: &Core, size: Size, priority: Priority) -> Option<Shortage> {
        let memory = self.kept_memory() + size.memory;
        let stored = self.bytes() + size.stored;
        let room = core.store.room_above_headroom().unwrap_or(u64::MAX);
        let is_optional = priority == Priority::Optional;
        let is_over_half = memory > self.limits.optional || stored > core.config.hint_bytes_max / 2;
        if memory > self.limits.kept
            || stored > core.config.hint_bytes_max
            || is_optional && is_over_half
        {
            Some(Shortage::Limit)
        } else if size.stored > room || is_optional && stored > room - size.stored {
            Some(Shortage::Headroom)
        } else {
            None
        }
    }
}

impl DeclinedHints {
    pub(super) fn count(&mut self, shortage: Shortage) {
        match shortage {
            Shortage::Limit => self.at_limit += 1,
            Shortage::Headroom => self.at_headroom += 1,
        }
    }
}

impl Shard {
    /// Sets the memory that this shard's hints may take. Without that they have no limit in memory.
    pub fn set_hint_limits(&mut self, limits: HintLimits) {
        self.hints.limits = limits;
    }

    /// The memory that this shard's hints take.
    pub fn hint_memory(&self) -> HintMemory {
        HintMemory {
            kept: self.hints.kept_memory(),
            in_flight: self.hints.memory_in_flight(),
            delivers_large: self.hints.delivers_large(self.core.now.elapsed),
        }
    }

    /// How many writes this shard has declined to keep as hints since it started.
    pub fn declined_hints(&self) -> DeclinedHints {
        self.hints.declined.get()
    }
}

/// The memory of a kept hint. Each manifest that is being saved has a second copy of its packed form.
fn memory(key_bytes: u64, packed_bytes: u64) -> u64 {
    INDEX_MEMORY + key_bytes + 2 * packed_bytes
}

/// The memory that a stored hint takes.
pub(super) fn stored_hint_memory(hint: &PackedHint) -> u64 {
    memory(hint.key().len() as u64, hint.heap_bytes())
}

/// How many bytes a stored hint counts toward `hint_bytes_max`.
pub(super) fn stored_hint_bytes(head: &HintHead) -> u64 {
    let values = head.delta.values.iter().map(|(_, pointer)| u64::from(pointer.len));
    let others = REPLACED_BYTES * head.delta.replaced.len() as u64 + head.delta.renewals.bytes();
    HINT_OVERHEAD + head.key.as_bytes().len() as u64 + values.sum::<u64>() + others
}
