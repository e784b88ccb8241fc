//! How many random histories the tests play.
//!
//! Invariant: `RINGDOVE_TESTS=all`, which `.ci/soak` sets, plays all of them, and checks that together they met every
//! case they are meant to. `cargo test` and `.ci/run` play the first few. Scripts, regression seeds and tests with real
//! processes always run. Integration tests and the simulator include this file by its path.

use std::ops::Range;

/// An ordinary run plays 1 in 20.
const PART: u64 = 20;

/// Whether every history is played.
pub(crate) fn all() -> bool {
    std::env::var("RINGDOVE_TESTS").is_ok_and(|tests| tests == "all")
}

/// All these histories, or the first few.
#[allow(dead_code, reason = "not every test that includes this file plays histories")]
pub(crate) fn some_of(seeds: Range<u64>) -> Range<u64> {
    let count = seeds.end - seeds.start;
    let played = if all() { count } else { count.div_ceil(PART).clamp(2.min(count), count) };
    seeds.start..seeds.start + played
}

/// Step width for a long series of faults: all places, or some.
#[allow(dead_code, reason = "not every test that includes this file has such a row")]
pub(crate) fn step() -> usize {
    if all() { 1 } else { 11 }
}
