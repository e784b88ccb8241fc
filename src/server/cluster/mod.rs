//! Members and gossip: the thread of the control machine, its datagrams and connections, and the dialling of lanes.
//!
//! `control` → `dial`, `lines`, `datagrams`, `handshakes`. `advertised` is a task of its own.

pub(super) mod advertised;
pub(super) mod control;
pub(super) mod control_links;
pub(super) mod datagrams;
pub(super) mod dial;
pub(super) mod secret_probes;
