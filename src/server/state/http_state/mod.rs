//! The state that all connections of the HTTP front share.
//!
//! Not here: serving the connections (`server/http`).

mod sockets;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use self::sockets::HttpSockets;
use crate::server::data::config::NodeConfig;
use crate::server::metrics::timings::Timings;
use crate::server::network::http_client::HttpClient;

/// The shared state of the HTTP front.
#[derive(Debug)]
pub(in crate::server) struct HttpState {
    /// The names by which clients may call the node, beside its addresses and `localhost`.
    pub(in crate::server) names: Vec<String>,
    /// Whether the browser console is served.
    pub(in crate::server) has_console: bool,
    /// The data directory.
    data: PathBuf,
    /// How many threads are measuring the data directory for `/metrics`.
    pub(in crate::server) disk_probes: Arc<AtomicUsize>,
    /// How many long polls and streams are open.
    pub(in crate::server) waiting: Arc<AtomicUsize>,
    /// The open connections.
    pub(in crate::server) sockets: HttpSockets,
    /// The counts and latencies of HTTP requests.
    pub(in crate::server) timings: Timings,
    /// Asks other members for their figures.
    pub(in crate::server) client: HttpClient,
}

impl HttpState {
    /// The initial state for a node with this configuration.
    pub(in crate::server) fn of(config: &NodeConfig) -> Self {
        HttpState {
            names: config.hosts.clone(),
            has_console: !config.no_console,
            data: config.data.clone(),
            disk_probes: Arc::default(),
            waiting: Arc::default(),
            sockets: HttpSockets::default(),
            timings: Timings::default(),
            client: HttpClient::default(),
        }
    }

    /// The data directory.
    pub(in crate::server) fn data(&self) -> &Path {
        &self.data
    }
}
