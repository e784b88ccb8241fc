//! The node's memory: how much there is, how it is divided, and how much each part uses.
//!
//! Everything that can grow with the load or with an outage belongs to one [`MemoryPart`]. The table
//! gives each part a limit at startup, and the part's [`Budget`] counts its use over all shards.
//!
//! Not here: what a part does at its limit, which its owner decides.

mod budget;
pub(super) mod cgroup;
pub(super) mod process;
mod table;

use std::sync::Arc;

pub(super) use budget::{Budget, Reservation};
pub(super) use table::MemoryPart;
use table::MemorySettings;

use super::data::config::{Limits, NodeConfig};
use super::data::options::NodeOptions;

/// The budgets of one node.
#[derive(Debug)]
pub(super) struct NodeMemory {
    /// The memory that the node may use, if the system says.
    pub(super) total: Option<u64>,
    shards: u16,
    /// In the order of [`MemoryPart::ALL`].
    budgets: [Arc<Budget>; MemoryPart::ALL.len()],
}

impl NodeMemory {
    /// Divides the memory of a node by the table.
    pub(super) fn divide(config: &NodeConfig, options: &NodeOptions, shards: u16) -> Self {
        // `Limits` is released with plain numbers, so its defaults stand for "not set".
        let limits = config.limits;
        let defaults = Limits::default();
        let changed = |bytes: u64, default: u64| (bytes != default).then_some(bytes);
        let settings = MemorySettings {
            total: options.memory.or_else(process::available_bytes),
            shards,
            key_memory: config.key_memory,
            request_bytes: options
                .request_bytes
                .or(changed(limits.request_bytes, defaults.request_bytes)),
            hint_bytes: options.hint_bytes.or(changed(limits.hint_bytes, defaults.hint_bytes)),
        };
        let budgets = MemoryPart::ALL.map(|part| Budget::new(settings.limit(part)));
        NodeMemory { total: settings.total, shards, budgets }
    }

    /// The budget of a part, which all shards share.
    #[inline]
    pub(super) fn of(&self, part: MemoryPart) -> &Arc<Budget> {
        &self.budgets[part as usize]
    }

    /// One shard's equal share of a part's limit.
    pub(super) fn per_shard(&self, part: MemoryPart) -> u64 {
        match self.of(part).limit() {
            u64::MAX => u64::MAX,
            limit => limit / u64::from(self.shards),
        }
    }
}

/// What one thread contributes to the budgets, for memory that it measures instead of reserving it.
#[derive(Debug)]
pub(super) struct MeasuredUse([Reservation; MemoryPart::ALL.len()]);

impl MeasuredUse {
    pub(super) fn of(memory: &NodeMemory) -> Self {
        MeasuredUse(MemoryPart::ALL.map(|part| memory.of(part).empty_reservation()))
    }

    /// Replaces the last measurement of a part.
    #[inline]
    pub(super) fn set(&mut self, part: MemoryPart, bytes: u64) {
        self.0[part as usize].set(bytes);
    }
}
