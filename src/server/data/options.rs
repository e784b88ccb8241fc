//! Settings of a node that [`NodeConfig`](super::config::NodeConfig) does not have.

use std::time::Duration;

use ringdove_protocol::timeouts::TimeoutFactor;

/// Further settings of a node, for [`Node::start_with`](crate::server::Node::start_with). Later
/// releases add fields.
///
/// ```
/// use ringdove::server::NodeOptions;
///
/// let mut options = NodeOptions::default();
/// options.hold_protocol = true;
/// ```
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct NodeOptions {
    /// The `host:port` from which `NodeConfig::advertise` was resolved. The node picks an address
    /// of that name that works, resolves it again every few seconds, and informs the other members
    /// when the address has changed.
    pub advertised_name: Option<String>,
    /// How many of the nodes behind `NodeConfig::seeds` found a cluster, if there is none yet. A seed
    /// may then be one name for all nodes. Fewer than twice as many nodes never found two clusters.
    /// `None` means that each seed is one founder.
    pub expect: Option<u16>,
    /// The name of the cluster. The node founds and joins only with nodes of the same name. `None`
    /// means the name that the data directory remembers, if any; an empty name makes it forget that.
    pub cluster: Option<String>,
    /// Whether this node keeps its cluster from switching to a newer protocol, so that members can
    /// go back to the release that they ran before.
    pub hold_protocol: bool,
    /// Whether a node that joins replaces the member of its name, at whatever address, once that has
    /// been down for 30 s. It does not join until then.
    pub replace_by_name: bool,
    /// Whether the node does not serve the browser console at `/console`.
    pub no_console: bool,
    /// Whether a node with restored or copied data joins its cluster although the member that the
    /// data came from may still be running. Meant for a single start.
    pub rejoin: bool,
    /// How long a start with a damaged log waits for the other replicas to answer before it fails.
    /// If they answer, the node salvages the log automatically. `None` means 3 s.
    pub replica_wait: Option<Duration>,
    /// The memory that the node divides among its parts, in bytes. `None` means all that the process
    /// may use, so a program that needs much memory itself should set it.
    pub memory: Option<u64>,
    /// Overrides [`Limits::request_bytes`](super::config::Limits::request_bytes). Unlike that field,
    /// it also holds if it equals the default.
    pub request_bytes: Option<u64>,
    /// Overrides [`Limits::hint_bytes`](super::config::Limits::hint_bytes) in the same way.
    pub hint_bytes: Option<u64>,
    /// The timeout of a request that names none, instead of 5 s.
    #[doc(hidden)]
    pub default_timeout: Option<Duration>,
    /// Multiplies the deadlines at which the node gives up. For tests.
    #[doc(hidden)]
    pub timeout_factor: TimeoutFactor,
}
