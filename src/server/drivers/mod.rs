//! Sockets and frames: the loop of each shard, and what it does with the bytes of clients and members.
//!
//! `redis` → `clients`; `clients`, `members`, `frames`, `posts`, `refusing`, `gather` and `outdated` → `driver` → `appending`, `sockets` →
//! `connection` → `redis_client` → `under_way`.

pub(super) mod appending;
pub(super) mod clients;
pub(super) mod connection;
pub(super) mod driver;
pub(super) mod frames;
pub(super) mod gather;
pub(super) mod in_flight;
pub(super) mod members;
pub(super) mod outdated;
pub(super) mod posts;
pub(super) mod redis;
mod redis_client;
mod refusing;
pub(super) mod slab;
pub(super) mod sockets;
