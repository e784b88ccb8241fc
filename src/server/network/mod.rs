//! Building blocks for connections: the listening port, protocol detection, greetings, the table of
//! lanes, and simulated network partitions.

pub(super) mod fronts;
pub(super) mod greet;
pub(super) mod lanes;
pub(super) mod links;
pub(super) mod listen;
pub(super) mod task_connections;
