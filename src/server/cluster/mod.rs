//! The I/O of cluster membership: the control thread, its datagrams and connections, and the
//! dialling of lanes.
//!
//! `control` uses `dial`, `control_links`, `datagrams` and `secret_probes`. `advertised` is a task
//! of its own.

pub(super) mod advertised;
pub(super) mod control;
pub(super) mod control_links;
pub(super) mod datagrams;
pub(super) mod dial;
pub(super) mod secret_probes;
