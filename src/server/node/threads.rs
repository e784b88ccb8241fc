//! Spawns the threads of a node's drivers, and reports any thread that ends unexpectedly.

use std::sync::Arc;
use std::thread::JoinHandle;

use rand::RngExt;
use ringdove_core::shard::ShardConfig;
use ringdove_core::storage::RestoreFile;

use super::startup::PreparedDriver;
use crate::server::data::config::{NodeConfig, StartError};
use crate::server::drivers::driver::Driver;
use crate::server::memory::MemoryPart;
use crate::server::state::context::NodeContext;
use crate::server::state::driver_context::DriverContext;

/// Reports a failure when it is dropped, unless it was disarmed. That also covers a panic.
pub(super) struct ThreadGuard {
    what: String,
    failing: async_channel::Sender<String>,
    ended: bool,
}

impl ThreadGuard {
    pub(super) fn of(what: String, failing: async_channel::Sender<String>) -> Self {
        ThreadGuard { what, failing, ended: false }
    }

    /// Marks the end of the thread as expected.
    pub(super) fn disarm(mut self) {
        self.ended = true;
    }
}

impl Drop for ThreadGuard {
    fn drop(&mut self) {
        if !self.ended {
            let _ = self.failing.try_send(format!("{} ended unexpectedly", self.what));
        }
    }
}

/// What the drivers must know about this start of the node.
pub(super) struct DriverStart {
    pub(super) actor_nonce: u64,
    pub(super) restore_file: Option<RestoreFile>,
    /// Whether the node was a member before, so that other members have coordinated its keys meanwhile.
    pub(super) is_return: bool,
    /// See [`ShardConfig::may_be_old_copy`].
    pub(super) may_be_old_copy: bool,
}

/// Starts the drivers' threads.
pub(super) fn spawn_drivers(
    context: &Arc<NodeContext>,
    DriverStart { actor_nonce, restore_file, is_return, may_be_old_copy }: DriverStart,
    config: &NodeConfig,
    prepared: Vec<PreparedDriver>,
    failing: &async_channel::Sender<String>,
) -> Result<Vec<JoinHandle<()>>, StartError> {
    #[cfg(feature = "lua")]
    let scripts = Some(Arc::new(ringdove_resp::Scripts::new(crate::lua::Lua51)));
    #[cfg(not(feature = "lua"))]
    let scripts = None;
    let stamps = ringdove_core::shard::HybridClock::default();
    let start = |(number, one): (usize, PreparedDriver)| {
        let number = number as u16;
        let driver_context = DriverContext {
            number,
            drivers: Arc::clone(&context.drivers),
            control: context.control.clone(),
            local_client: Arc::clone(&context.local_client),
            secrets: Arc::clone(&context.secrets),
            links: context.links.clone(),
            advertise: context.advertise,
            timeout_factor: context.timeout_factor,
            sync: config.sync,
            clock: context.clock.clone(),
            stamps: stamps.clone(),
            progress: Arc::clone(&context.progress),
            counters: one.counters,
            synced_position: one.position,
            restore_file: restore_file.clone(),
            scripts: scripts.clone(),
            non_atomic: config.non_atomic,
            data: config.data.as_path().into(),
            clients: Arc::clone(&context.clients),
            admission: Arc::clone(&context.admission),
            memory: Arc::clone(&context.memory),
        };
        let defaults = ShardConfig::with_timeout_factor(context.timeout_factor);
        let shard = ShardConfig {
            shard: number,
            shards: context.shards,
            actor_nonce,
            may_be_old_copy,
            seed: rand::rng().random(),
            requests_max: config.limits.requests,
            request_bytes_max: context.memory.request_bytes_max,
            hint_bytes_max: config
                .limits
                .hint_bytes
                .unwrap_or(ShardConfig::default().hint_bytes_max),
            key_memory_max: context.memory.per_shard(MemoryPart::KeyCache),
            orders_bytes_max: defaults
                .orders_bytes_max
                .min(context.memory.per_shard(MemoryPart::KeyCache) / 2),
            order_bytes_max: context.memory.resident_keys.limit(),
            journal_bytes_max: context.memory.per_shard(MemoryPart::Journals),
            delete_log_bytes_max: context.memory.per_shard(MemoryPart::DeleteLog),
            copy_bytes_max: context.memory.per_shard(MemoryPart::Copies),
            timeout_default: config.default_timeout.unwrap_or(defaults.timeout_default),
            ..defaults
        };
        let mut driver = Driver::new(driver_context, (one.poll, one.inbox), one.store, shard)?;
        if is_return {
            driver.shard.begin_return();
        }
        let what = format!("the driver of shard {number}");
        let guard = ThreadGuard::of(what, failing.clone());
        let run = move || match driver.run() {
            Ok(()) => guard.disarm(),
            Err(error) => log::error!("{}: {error}", guard.what),
        };
        Ok(std::thread::Builder::new().name(format!("shard-{number}")).spawn(run)?)
    };
    prepared.into_iter().enumerate().map(start).collect()
}
