//! The statistics that the server supplies for `INFO`. Not here: their names in the reply (`info`).

use std::time::Duration;

use super::parse::Arguments;

/// Statistics of the node's process, which the core cannot measure itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeStats {
    /// The time since the node started.
    pub uptime: Duration,
    /// The memory that the process uses, in bytes.
    pub memory: u64,
    /// The number of connected clients.
    pub clients: u64,
    /// The most clients that may be connected.
    pub clients_max: u64,
    /// The number of clients that were refused because of that limit.
    pub refused_clients: u64,
    /// The number of client connections accepted so far.
    pub connections: u64,
    /// The number of requests received so far.
    pub commands: u64,
    /// The bytes that were read from the sockets of clients and members, other than those of HTTP.
    pub bytes_in: u64,
    /// The bytes that were written to them.
    pub bytes_out: u64,
    /// The number of keys whose expired values this node has deleted for all replicas.
    pub expired_keys: u64,
}

impl NodeStats {
    /// Whether this command reports the statistics, so that the server must supply them first.
    pub fn are_asked_for(arguments: &Arguments) -> bool {
        arguments.first().is_some_and(|name| name.eq_ignore_ascii_case(b"INFO"))
    }
}
