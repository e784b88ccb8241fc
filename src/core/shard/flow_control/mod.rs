//! Flow control: the decisions that keep latency low when a node or one of its peers is busy.
//!
//! - `load_shedding` rejects requests that would wait too long.
//! - `rejection` keeps the encoded answer to such requests, so that it costs little.
//! - `pacing` throttles the copying of data, and times hedged reads.
//! - `relays` chooses the relay in another zone, and tells when it is overdue.
//! - `slow_peers` orders replicas so that slow ones are asked last.
//!
//! These modules only measure and decide. They send nothing and know nothing of the store.

pub(super) mod load_shedding;
pub(super) mod pacing;
pub(super) mod rejection;
pub(super) mod relays;
pub(super) mod slow_peers;
