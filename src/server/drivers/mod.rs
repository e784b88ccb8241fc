//! The event loop of each shard, and its handling of the bytes of clients and members.
//!
//! - `driver` is the loop. `log_appender` maintains the shard's log, and `index_writer` its index.
//! - `sockets`, `connection`, `redis_client`, `in_flight` and `slab` hold the state of connections.
//! - `frames` parses input, which then goes to `fast_path`, `clients`, `members` or
//!   `load_shedding`.
//! - `redis` runs Redis commands as requests, and `redis_batches` in `batches`, as `deletions`
//!   does with the deletes of many keys.
//! - `lane_buffers` counts the memory of lanes, and `lane_flow` keeps it within its limits.
//! - `lane_replacement` moves a lane to a connection under a newer secret.
//! - `gather` answers questions to all shards.
//! - `redis_discovery` tells Redis clients which nodes to use, and `redis_channels` carries their
//!   messages to subscribers. `redis_ring` moves them to the buckets of their databases, and shares
//!   their scripts.
//! - `uploads` and `large_replies` make clients wait for room in the node's client buffers, with the
//!   help of `room_queue`, `client_room` and `repeatable`. `eviction` disconnects those that keep it from others.
//! - `reported_events` drops repeated notifications. `turn` limits how long one client is served at a time.
//! - `overload` limits the commands that all clients have in flight, and `reading` reads them in turn.
//! - `revocation` closes connections whose credentials are no longer valid, and `vanished_clients`
//!   those whose machine has gone.

mod activity;
mod append_deferral;
mod batches;
mod client_room;
pub(super) mod clients;
pub(super) mod connection;
mod deletions;
mod documents;
pub(super) mod driver;
mod eviction;
pub(super) mod fast_path;
pub(super) mod frames;
pub(super) mod gather;
pub(super) mod in_flight;
mod index_writer;
mod lane_buffers;
mod lane_flow;
mod lane_replacement;
mod large_replies;
mod load_shedding;
pub(super) mod log_appender;
pub(super) mod members;
mod memory_use;
mod overload;
mod reading;
pub(super) mod redis;
mod redis_batches;
mod redis_broker;
mod redis_channels;
mod redis_client;
mod redis_discovery;
mod redis_ring;
mod repeatable;
mod reported_events;
pub(super) mod revocation;
mod room_queue;
pub(super) mod slab;
pub(super) mod sockets;
mod turn;
mod uploads;
mod vanished_clients;
mod waits;
