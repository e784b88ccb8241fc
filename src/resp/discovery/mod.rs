//! What Redis clients are told about the nodes that they can use.
//!
//! `topology` chooses the nodes to name. `switches` decides when to announce another primary.
//!
//! Invariant: a *primary* is only advice to clients. Every node takes every key, so nodes that name
//! different primaries cause no harm. Not here: the commands (`failover`).

mod switches;
pub(super) mod topology;

use std::sync::Arc;

use super::reply::Reply;

pub use switches::Switches;
pub use topology::Topology;

/// What one connection knows for the Sentinel and Cluster commands.
#[derive(Debug, Default)]
pub struct Discovery {
    /// The nodes to name; `None` until this node is a member.
    pub(super) topology: Option<Arc<Topology>>,
    /// When the client's token expires, in milliseconds since 1970. These commands send no request,
    /// so the server's access check does not see them.
    pub(super) token_expiry_ms: Option<u64>,
}

impl Discovery {
    /// Refuses a command that would keep a client at a node that has left its cluster.
    pub(super) fn check_not_left(&self) -> Result<(), Reply> {
        if self.topology.as_deref().is_some_and(Topology::has_left) {
            let why = "LOADING this node has left its cluster; ask another node, and see `ringdove status`";
            return Err(Reply::Error(why.to_owned()));
        }
        Ok(())
    }

    /// Whether the client's token has expired at this time.
    pub(super) fn is_expired(&self, now_ms: u64) -> bool {
        self.token_expiry_ms.is_some_and(|expiry| now_ms >= expiry)
    }
}
