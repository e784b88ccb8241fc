//! Passes each event to the part of the shard that handles it.
//!
//! - `fast_path` serves common requests straight from the receive buffer.
//! - `routing` dispatches all other events, once `loading` has read the index entries that they need.
//! - `policy` applies a bucket's policy to a request, and `admission` accepts or refuses it.
//! - `backlog` holds admitted requests back until there is room for them.
//! - `ready` runs the continuations of disk reads and fsyncs.
//! - `waits` limits and ends the requests that wait for a change.
//! - `anti_entropy_rounds` schedules the background work.

pub(super) mod admission;
pub(super) mod anti_entropy_rounds;
pub(super) mod backlog;
pub(super) mod fast_path;
pub(super) mod loading;
pub(super) mod policy;
pub(super) mod ready;
pub(super) mod routing;
pub(super) mod waits;
