//! Sockets and frames: the loop of each shard, and what it does with the bytes of clients and members.
//!
//! `redis` → `clients`; `clients`, `members`, `frames`, `posts`, `refusing`, `gather` and `outdated` → `driver` → `appending`, `sockets` →
//! `connection` → `redis_client` → `under_way`.

pub(super) mod clients;
pub(super) mod connection;
pub(super) mod driver;
pub(super) mod fast_path;
pub(super) mod frames;
pub(super) mod gather;
pub(super) mod in_flight;
mod load_shedding;
pub(super) mod log_appender;
pub(super) mod members;
pub(super) mod redis;
mod redis_client;
pub(super) mod revocation;
pub(super) mod slab;
pub(super) mod sockets;
