//! What a node measures of itself: counters, times, memory, file descriptors.
//!
//! `timings` → `metrics`.

pub(super) mod cgroup;
pub(super) mod descriptors;
#[cfg(feature = "http")]
pub(super) mod gauges;
pub(super) mod memory;
pub(super) mod metrics;
pub(super) mod timings;
