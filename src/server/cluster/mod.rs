//! The I/O of cluster membership: the control thread, its datagrams and connections, and the
//! dialling of lanes.
//!
//! `control` uses `dial`, `control_links`, `redis_notices`, and `datagrams` with its `datagram_links`.
//! `advertised` is a task of its own.

pub(super) mod advertised;
pub(super) mod control;
pub(super) mod control_disk;
pub(super) mod control_links;
mod datagram_links;
pub(super) mod datagrams;
pub(super) mod dial;
pub(super) mod disk_room;
mod hello_queue;
pub(super) mod hint_notice;
pub(super) mod redis_notices;
pub(super) mod turn_notice;
