//! The handling of client requests that all protocols share. Nothing here does I/O.
//!
//! - `validation` checks a request and determines its destination.
//! - `gathers` merges the partial answers to a request that goes to all shards (scatter-gather).
//! - `feeds` does the same for requests for changes, which may wait.

pub(super) mod activity_gathers;
pub(super) mod feeds;
pub(super) mod gathers;
pub(super) mod validation;
