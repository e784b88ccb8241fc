//! What one driver records of its clients. Other drivers read it to answer for the whole node.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringdove_resp::{ClientRecord, CommandCounts};

use super::hot_keys::HotKeys;
use super::slow_log::SlowLog;

#[derive(Debug, Default)]
pub(in crate::server) struct DriverActivity {
    /// The first driver's log also has the requests of HTTP clients.
    pub(in crate::server) slow_log: SlowLog,
    pub(in crate::server) commands: Arc<CommandCounts>,
    hot_keys: Mutex<HotKeys>,
    redis_clients: Mutex<BTreeMap<u64, Arc<ClientRecord>>>,
}

impl DriverActivity {
    pub(in crate::server) fn hot_keys(&self) -> MutexGuard<'_, HotKeys> {
        self.hot_keys.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The Redis clients, by the IDs of their connections.
    pub(in crate::server) fn redis_clients(
        &self,
    ) -> MutexGuard<'_, BTreeMap<u64, Arc<ClientRecord>>> {
        self.redis_clients.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
