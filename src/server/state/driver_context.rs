//! The node around one driver.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::{Instant, SystemTime};

use crate::server::auth::secrets::NodeSecrets;
use crate::server::data::syncer::SyncMode;
use crate::server::metrics::metrics::Counters;
use crate::server::network::links::Links;
use crate::server::queues::control_mailbox::ControlMailbox;
use crate::server::queues::inbox::Mailbox;
use crate::server::queues::local_client::LocalClient;
use crate::shard::event::Now;
use crate::storage::RestoreFile;

/// Milliseconds since 1970; 0 if the clock says that it is earlier.
pub(in crate::server) fn wall_ms() -> u64 {
    let wall = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    wall.map_or(0, |wall| wall.as_millis() as u64)
}

/// The clock of one process.
#[derive(Debug, Clone, Copy)]
pub(in crate::server) struct Clock {
    start: Instant,
}

impl Clock {
    pub(in crate::server) fn start() -> Self {
        Clock { start: Instant::now() }
    }

    pub(in crate::server) fn now(&self) -> Now {
        Now { elapsed: self.start.elapsed(), wall_ms: wall_ms() }
    }
}

/// The driver's connections to the node around it.
#[derive(Debug, Clone)]
pub(in crate::server) struct DriverContext {
    /// The driver's number; its shard has the same one.
    pub(in crate::server) number: u16,
    /// The inboxes of all drivers of the node, including this one.
    pub(in crate::server) drivers: Arc<[Mailbox]>,
    /// The inbox of the control machine.
    pub(in crate::server) control: ControlMailbox,
    /// The requests from inside the node.
    pub(in crate::server) local_client: Arc<LocalClient>,
    /// The node's secrets.
    pub(in crate::server) secrets: Arc<NodeSecrets>,
    /// Which nodes can hear which.
    pub(in crate::server) links: Links,
    /// When written data are made durable.
    pub(in crate::server) sync: SyncMode,
    /// The node's clock.
    pub(in crate::server) clock: Clock,
    /// This driver's counters.
    pub(in crate::server) counters: Arc<Counters>,
    /// The synced end of the shard's log.
    pub(in crate::server) synced_position: Arc<AtomicU64>,
    /// The restore-detection file, which records the end of the shard's log; `None` if there is none.
    pub(in crate::server) restore_file: Option<RestoreFile>,
    /// The node's data directory.
    pub(in crate::server) data: Arc<Path>,
    /// The node's clients.
    pub(in crate::server) clients: Arc<AtomicUsize>,
    /// The memory that the buffers of all its clients together may use.
    pub(in crate::server) client_bytes: usize,
}
