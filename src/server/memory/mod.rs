//! The node's memory: how much there is, how it is divided, and how much each part uses.
//!
//! Everything that can grow with the load or with an outage belongs to one [`MemoryPart`]. The table
//! gives each part a limit at startup, and the part's [`Budget`] counts its use over all shards.
//!
//! Not here: what a part does at its limit, which its owner decides.

pub(super) mod cgroup;
pub(super) mod client_buffers;
mod hints;
mod lanes;
pub(super) mod process;
mod table;

use std::sync::Arc;

use client_buffers::{Account, ClientBuffers};
pub(super) use lanes::{LaneMemory, MemberMemory};
pub(super) use ringdove_core::shard::{Budget, Reservation};
use ringdove_core::shard::{CopyBudgets, RequestMemory};
use ringdove_protocol::wire::{MemoryInfo, literal};

pub(super) use hints::HintShare;
pub(super) use table::MemoryPart;
use table::MemorySettings;

use super::data::config::NodeConfig;

/// The budgets of one node.
#[derive(Debug)]
pub(super) struct NodeMemory {
    /// The memory that the node may use, if the system says.
    pub(super) total: Option<u64>,
    /// Divides the budget of [`MemoryPart::ClientBuffers`] among the clients.
    pub(super) client_buffers: Arc<ClientBuffers>,
    /// Their part that the replies to batched commands take on their way between drivers.
    pub(super) batched_replies: Account,
    pub(super) shards: u16,
    /// In the order of [`MemoryPart::ALL`].
    budgets: [Arc<Budget>; MemoryPart::ALL.len()],
    /// The part of the key cache's use that cannot be evicted. Its limit is also that of the order of
    /// one sorted set.
    pub(super) resident_keys: Arc<Budget>,
    /// Keeps the shards within the limit of [`MemoryPart::Copies`].
    pub(super) copies: CopyBudgets,
    /// How [`MemoryPart::Lanes`] is divided.
    pub(super) lanes: Arc<LaneMemory>,
    /// How [`MemoryPart::Requests`] is divided.
    pub(super) requests: RequestMemory,
    /// The bytes of keys and values from which a shard refuses requests instead of letting them wait.
    pub(super) request_bytes_max: u64,
    hints: hints::HintBudgets,
}

impl NodeMemory {
    /// What the threads, buffers and tables of a shard take.
    pub(super) const SHARD_BYTES: u64 = table::SHARD_BYTES;

    /// Divides the memory of a node by the table.
    pub(super) fn divide(config: &NodeConfig, shards: u16) -> Self {
        let limits = config.limits;
        let total = config.memory.or_else(process::available_bytes);
        let settings = MemorySettings {
            total,
            counts_reserved: total == process::reservable_bytes(),
            shards,
            key_memory: config.key_memory,
            request_bytes: limits.request_bytes,
            hint_bytes: limits.hint_bytes,
        };
        let budgets = MemoryPart::ALL.map(|part| Budget::new(settings.limit(part)));
        let client_buffers = ClientBuffers::new(&budgets[MemoryPart::ClientBuffers as usize]);
        if let Some(warning) = settings.warning() {
            log::warn!("{warning}");
        }
        let lanes = LaneMemory::divide(Arc::clone(&budgets[MemoryPart::Lanes as usize]));
        let for_requests = settings.limit(MemoryPart::Requests);
        let requests = RequestMemory::new(for_requests, shards);
        // All requests that wait or run in the node may be for one shard.
        let request_bytes_max = settings.request_bytes.unwrap_or(for_requests.saturating_mul(3));
        NodeMemory {
            total: settings.total,
            shards,
            batched_replies: Account::new(&client_buffers),
            client_buffers,
            budgets,
            resident_keys: Budget::new(settings.resident_keys_limit()),
            copies: CopyBudgets::new(settings.limit(MemoryPart::Copies)),
            lanes,
            requests,
            request_bytes_max,
            hints: hints::HintBudgets::new(settings.limit(MemoryPart::Hints)),
        }
    }

    /// The use and the limit of each part, for `status` and the metrics.
    pub(super) fn info(&self) -> MemoryInfo {
        let process = process::measure();
        let of_part = |part: MemoryPart| {
            let budget = self.of(part);
            let program = if part == MemoryPart::Fixed { process.program } else { 0 };
            let limit = Some(budget.limit()).filter(|limit| *limit < u64::MAX);
            let used = budget.used() + program;
            (part.name().to_owned(), literal::MemoryUse { used, limit }.build())
        };
        let parts = MemoryPart::ALL.into_iter().map(of_part).collect();
        literal::MemoryInfo { available: self.total, resident: process.resident, parts }.build()
    }

    /// The most client connections for which the node has memory.
    pub(super) fn clients_max(&self) -> usize {
        client_buffers::clients_max(self.total)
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
