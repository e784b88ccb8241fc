//! What a node measures about itself: counters, latencies and file descriptors.

pub(super) mod activity;
pub(super) mod counters;
pub(super) mod descriptors;
#[cfg(any(feature = "cli", feature = "http"))]
pub(super) mod dropped_log_lines;
#[cfg(feature = "http")]
pub(super) mod gauges;
pub(super) mod hot_keys;
pub(super) mod refused_clients;
pub(super) mod slow_log;
pub(super) mod timings;
pub(super) mod turns;
