//! The handling of client requests that all protocols share. Nothing here does I/O.
//!
//! - `validation` checks a request and determines its destination.
//! - `gathers` merges the partial answers to a request that goes to all shards (scatter-gather).

pub(super) mod gathers;
pub(super) mod validation;
