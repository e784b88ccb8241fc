//! Flow control: the decisions that keep latency low when a node or one of its peers is busy.
//!
//! - `load_shedding` decides when requests are rejected, because they would wait too long.
//! - `rejection` keeps the encoded answer to such requests, so that it costs little.
//! - `room` tracks the memory and the lanes that requests wait for, with a `shared_limit` for what
//!   all shards use.
//! - `window` and `copy_flow` limit the data that is copied from peers.
//! - `pacing` throttles background work that slows local requests.
//! - `relays` chooses the relay in another zone, and tells when it is overdue.
//! - `peers` orders replicas by their `latency`, and times hedged reads.
//!
//! These modules only measure and decide. They send nothing and know nothing of the store.

pub(super) mod copy_flow;
pub(super) mod latency;
pub(super) mod load_shedding;
pub(super) mod pacing;
pub(super) mod peers;
pub(super) mod rejection;
pub(super) mod relays;
pub(super) mod room;
pub(super) mod shared_limit;
pub(super) mod window;
