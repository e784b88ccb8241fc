//! How many random histories the tests run.
//!
//! | `RINGDOVE_TESTS` | set by | random seeds |
//! |---|---|---|
//! | unset | `cargo test` | the first of each range, or one in 200 |
//! | `more` | `.ci/run` | one in 20 |
//! | `all` | `.ci/soak` | all, and the tests check that these covered all intended cases |
//!
//! Scripts always run, and from `more` on so does every regression seed.

use std::ops::Range;

/// Whether the tests run every history.
pub fn all() -> bool {
    one_in() == 1
}

/// Whether the tests run more than the fewest histories.
pub fn more() -> bool {
    one_in() <= 20
}

/// One in this many histories is run.
fn one_in() -> u64 {
    match std::env::var("RINGDOVE_TESTS").unwrap_or_default().as_str() {
        "" => 200,
        "more" => 20,
        "all" => 1,
        other => panic!("RINGDOVE_TESTS is {other:?}; leave it out, or say `more` or `all`"),
    }
}

/// The seeds to run: all of `seeds`, or only the first few.
pub fn some_of(seeds: Range<u64>) -> Range<u64> {
    let count = seeds.end - seeds.start;
    let fewest = if more() { 2 } else { 1 };
    seeds.start..seeds.start + count.div_ceil(one_in()).max(fewest).min(count)
}

/// The seeds of a scenario. A plain `cargo test` plays only the first.
pub fn seeds_below(end: u64) -> Range<u64> {
    0..if more() { end } else { 1 }
}

/// The stride through a long series of fault positions: 1 to try them all, or more to try a sample.
/// It is a prime, so that it meets every position of a short cycle.
pub fn step() -> usize {
    match one_in() {
        1 => 1,
        20 => 11,
        _ => 37,
    }
}
