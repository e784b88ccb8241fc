//! Figures that only the node itself knows, for `INFO`. Not here: the words for them (`info`).

use std::time::Duration;

use super::parse::Arguments;

/// What only the node itself knows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeStats {
    /// The time since it started.
    pub uptime: Duration,
    /// The memory that its process uses, in bytes.
    pub memory: u64,
    /// The clients that are connected.
    pub clients: u64,
    /// The clients that it has let in.
    pub connections: u64,
    /// The requests that it has taken.
    pub commands: u64,
}

impl NodeStats {
    /// Whether a command tells them.
    pub fn are_asked_for(arguments: &Arguments) -> bool {
        arguments.first().is_some_and(|name| name.eq_ignore_ascii_case(b"INFO"))
    }
}
