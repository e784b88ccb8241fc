//! How many random histories the tests run.
//!
//! With `RINGDOVE_TESTS=all`, which `.ci/soak` sets, the tests run every history and check that
//! these covered all intended cases. `cargo test` and `.ci/run` run only the first few. Scripts,
//! regression seeds and tests with real processes always run. Integration tests and the simulator
//! include this file by its path.

use std::ops::Range;

/// A default test run uses one in this many histories.
const PART: u64 = 20;

/// Whether the tests run every history.
pub(crate) fn all() -> bool {
    std::env::var("RINGDOVE_TESTS").is_ok_and(|tests| tests == "all")
}

/// The seeds to run: all of `seeds`, or only the first few.
#[allow(dead_code, reason = "not every test that includes this file plays histories")]
pub(crate) fn some_of(seeds: Range<u64>) -> Range<u64> {
    let count = seeds.end - seeds.start;
    let played = if all() { count } else { count.div_ceil(PART).clamp(2.min(count), count) };
    seeds.start..seeds.start + played
}

/// The stride through a long series of fault positions: 1 to try them all, or more to try a sample.
#[allow(dead_code, reason = "not every test that includes this file has such a series")]
pub(crate) fn step() -> usize {
    if all() { 1 } else { 11 }
}
