//! Building blocks for connections: the listening port, protocol detection, greetings, the table of
//! lanes, the fallback to a node's other IP family, an HTTP client, the detection of vanished clients,
//! and simulated network faults.

pub(super) mod dual_stack;
pub(super) mod fronts;
pub(super) mod greet;
#[cfg(feature = "http")]
pub(super) mod http_client;
pub(super) mod lanes;
pub(super) mod links;
pub(super) mod listen;
pub(super) mod sock_diag;
#[cfg(feature = "http")]
#[cfg_attr(not(feature = "cli"), allow(dead_code, reason = "only the console's proxy asks"))]
pub(super) mod socket_owner;
pub(super) mod task_connections;
pub(super) mod unresponsive;
