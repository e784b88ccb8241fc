//! What a shard remembers about work in flight, so that it never has to block.
//!
//! - `waiting` is the request waiting list of the slow path, and `window` that of the fast path.
//! - `fault` reports mistakes in that bookkeeping, which a node survives.
//! - `loads` tracks reads from the disk, and `gate` holds back work until the disk has read for it.
//! - `continuations` describes what happens after a disk read or an fsync.
//! - `reply_to` says where the reply to a request goes.
//! - `client_routes` says which replica has the operations of a connection for a key.
//! - `shown` has the replies to reads that wait for a majority.
//! - `verdict` is the outcome of a confirmation.

pub(super) mod client_routes;
pub(super) mod continuations;
pub(super) mod fault;
pub(super) mod gate;
pub(super) mod loads;
pub(super) mod reply_to;
pub(super) mod send_buffer;
pub(super) mod shown;
pub(super) mod typed;
pub(super) mod verdict;
pub(super) mod waiting;
pub(super) mod window;
