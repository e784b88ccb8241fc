//! The handles that a driver shares with the rest of its node.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use ringdove_core::storage::RestoreFile;
use ringdove_protocol::timeouts::TimeoutFactor;
use ringdove_resp::Scripts;

use super::clock::Clock;
use crate::server::auth::secrets::NodeSecrets;
use crate::server::data::syncer::SyncMode;
use crate::server::data::watchdog::Progress;
use crate::server::memory::NodeMemory;
use crate::server::metrics::counters::Counters;
use crate::server::metrics::refused_clients::Admission;
use crate::server::network::links::Links;
use crate::server::queues::control_mailbox::ControlMailbox;
use crate::server::queues::inbox::Mailbox;
use crate::server::queues::local_client::LocalClient;

/// A driver's handles to the rest of its node.
#[derive(Debug, Clone)]
pub(in crate::server) struct DriverContext {
    /// The driver's number; its shard has the same one.
    pub(in crate::server) number: u16,
    /// The inboxes of all drivers of the node, including this one.
    pub(in crate::server) drivers: Arc<[Mailbox]>,
    /// The inbox of the control machine.
    pub(in crate::server) control: ControlMailbox,
    /// The in-process requests in flight.
    pub(in crate::server) local_client: Arc<LocalClient>,
    /// The clock from which the writes of all shards get their stamps.
    pub(in crate::server) stamps: ringdove_core::shard::HybridClock,
    /// The node's secrets.
    pub(in crate::server) secrets: Arc<NodeSecrets>,
    /// The simulated network links between the nodes of this process.
    pub(in crate::server) links: Links,
    /// The address by which `links` know this node.
    pub(in crate::server) advertise: SocketAddr,
    /// Multiplies the deadlines at which the node gives up.
    pub(in crate::server) timeout_factor: TimeoutFactor,
    /// When written data is made durable with fsync.
    pub(in crate::server) sync: SyncMode,
    /// The node's clock.
    pub(in crate::server) clock: Clock,
    /// What the watchdog sees of the node's threads.
    pub(in crate::server) progress: Arc<Progress>,
    /// This driver's counters.
    pub(in crate::server) counters: Arc<Counters>,
    /// The last durable batch of the shard's log.
    pub(in crate::server) synced_position: Arc<AtomicU64>,
    /// The restore-detection file, which records the end of the shard's log; `None` if there is
    /// none.
    pub(in crate::server) restore_file: Option<RestoreFile>,
    /// The node's scripts; `None` without the feature `lua`.
    pub(in crate::server) scripts: Option<Arc<Scripts>>,
    /// See [`NodeConfig::non_atomic`](crate::server::NodeConfig::non_atomic).
    pub(in crate::server) non_atomic: bool,
    /// The node's data directory.
    pub(in crate::server) data: Arc<Path>,
    /// The number of clients connected to the node.
    pub(in crate::server) clients: Arc<AtomicUsize>,
    /// The limits on connections, and the count of refused clients.
    pub(in crate::server) admission: Arc<Admission>,
    /// The budgets of the node's memory.
    pub(in crate::server) memory: Arc<NodeMemory>,
}
