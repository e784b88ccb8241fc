//! Tests that run a few thousand cluster histories, and check every promise on each.
//!
//! The ranges of seeds are fixed, so the tests are deterministic. A plain `cargo test` runs the
//! first few seeds of each range. `RINGDOVE_TESTS=more` goes on until all that the profile claims has
//! happened, `RINGDOVE_TESTS=all` runs all seeds and some new ones, and `ringdove-sim run` goes further.
//! A failure prints the command that replays it.

use std::ops::Range;

use ringdove_protocol::testing::histories;

use crate::batch::{Batch, replay_command, run_seeds};
use crate::{Counts, Options, Profile, run};

/// Runs a batch and insists that it kept every promise.
fn clean(seeds: Range<u64>, options: Options) -> Batch {
    all_clean(histories::some_of(seeds), options)
}

fn all_clean(seeds: Range<u64>, options: Options) -> Batch {
    let batch = run_seeds(seeds, options, 3);
    for failed in &batch.failed {
        eprint!("{failed}");
        eprintln!("  replay: {}", replay_command(failed.seed, options));
    }
    assert!(batch.failed.is_empty(), "{} of {} runs failed", batch.failed.len(), batch.runs);
    batch
}

fn profile(profile: Profile) -> Options {
    Options { profile, ..Options::default() }
}

/// Like [`clean`], and insists that the histories exercise what they claim: `missing` names what has
/// not happened yet. The first few seeds are followed by others until nothing is missing. A plain
/// `cargo test` leaves that out.
fn exercising(
    seeds: Range<u64>,
    of: Profile,
    missing: impl Fn(&Counts) -> Vec<&'static str>,
) -> Counts {
    let mut counts = clean(seeds.clone(), profile(of)).counts;
    if !histories::more() {
        return counts;
    }
    let mut next = histories::some_of(seeds.clone()).end;
    while next < seeds.end && !missing(&counts).is_empty() {
        counts.add(&all_clean(next..next + 1, profile(of)).counts);
        next += 1;
    }
    println!("{of:?} took {} histories", next - seeds.start);
    assert_eq!(missing(&counts), [""; 0], "vacuous: these never happened");
    counts
}

/// The names of the counts that are 0.
fn never(named: impl IntoIterator<Item = (&'static str, u64)>) -> Vec<&'static str> {
    named.into_iter().filter(|(_, count)| *count == 0).map(|(name, _)| name).collect()
}

/// The `missing` of [`exercising`], for these fields of [`Counts`].
macro_rules! claims {
    ($($field:ident),*) => {
        |counts: &Counts| never([$((stringify!($field), counts.$field)),*])
    };
}

#[test]
fn mixed_histories_keep_every_promise() {
    let counts = exercising(0..1000, Profile::Mixed, Counts::missing);
    println!("{counts}");
    let moving = counts.moving_runs;
    assert!(
        !histories::all() || moving >= 400,
        "vacuous: replica sets changed in {moving} histories"
    );
}

#[test]
fn histories_with_splits_keep_every_promise() {
    exercising(2_000_000..2_000_300, Profile::Splits, claims!(cuts));
}

#[test]
fn histories_with_renewed_ttls_keep_every_promise() {
    exercising(8_000_000..8_000_300, Profile::Renewals, claims!(renewals, renewed_reads, expired));
}

#[test]
fn histories_with_local_and_available_requests_keep_every_promise() {
    exercising(
        9_000_000..9_000_300,
        Profile::Zones,
        claims!(local_pairs, short_reads, short_writes),
    );
}

#[test]
fn histories_with_sites_keep_every_promise() {
    exercising(0..300, Profile::Sites, |counts| {
        [never(counts.of_sites()), claims!(zone_pairs)(counts)].concat()
    });
}

#[test]
fn histories_with_counters_and_collections_keep_every_promise() {
    exercising(
        0..600,
        Profile::Types,
        claims!(additions_read, unknown_calls, bloated_counters, stages, mixed_reads, wrong_types),
    );
}

#[test]
fn serial_operations_are_linearizable() {
    exercising(
        0..300,
        Profile::Serial,
        claims!(ordered_calls, ordered_despite_loss, unknown_calls, met_versions, fences),
    );
}

#[test]
fn watchers_and_consumers_of_the_feed_miss_nothing() {
    exercising(0..300, Profile::Watches, claims!(watched_states, feed_changes, feed_resets));
}

#[test]
fn histories_with_all_features_keep_every_promise() {
    exercising(0..600, Profile::All, |counts| {
        [never(counts.of_all_features()), claims!(listed_pages, transactions)(counts)].concat()
    });
}

#[test]
fn histories_with_a_small_cache_keep_every_promise() {
    let mut counts = Counts::default();
    for profile in [Profile::Mixed, Profile::Renewals, Profile::Types, Profile::All] {
        counts.add(
            &clean(0..200, Options { profile, small_cache: true, ..Options::default() }).counts,
        );
    }
    let done =
        [counts.index_merges, counts.cache_misses, counts.held_frames, counts.index_rebuilds];
    assert!(
        !histories::more() || done.iter().all(|count| *count > 0),
        "vacuous: {done:?} merges, misses, frames that waited, rebuilds"
    );
}

#[test]
fn routed_commands_are_exact_without_faults_and_keep_every_promise_with_them() {
    exercising(0..600, Profile::Routed, claims!(exact_calls, unknown_calls));
}

#[test]
fn batched_commands_keep_every_promise_of_requests() {
    exercising(
        0..600,
        Profile::Batched,
        claims!(
            batched,
            batched_at_one,
            batched_at_all,
            batched_local,
            batched_available,
            shared_batches,
            shared_forwards,
            declined,
            exact_calls,
            unknown_calls
        ),
    );
}

#[test]
fn transactions_are_strictly_serializable_and_leave_nothing_behind() {
    exercising(
        0..300,
        Profile::Transactions,
        claims!(transactions_ordered, transactions_unknown, commit_steps),
    );
}

#[test]
fn snapshots_show_what_a_read_at_their_time_could_have_shown() {
    exercising(0..600, Profile::History, claims!(snapshots, early_snapshots, reverts));
}

#[test]
fn whole_nodes_report_a_sick_one_and_shield_their_clients_from_it() {
    exercising(0..600, Profile::Whole, claims!(troubles_reported, shielded_calls, handovers));
}

#[test]
fn a_slow_node_is_hidden_and_hands_its_keys_over_in_order() {
    exercising(0..300, Profile::Slow, claims!(calls_beside_slow, exact_calls, broken_handovers));
}

#[test]
fn racing_increments_and_reads_get_exact_answers() {
    exercising(
        0..300,
        Profile::Races,
        claims!(concurrent_increments, read_pairs, needless_retries, unknown_calls),
    );
}

#[test]
fn repeated_removals_and_nodes_that_were_away_keep_every_promise() {
    exercising(0..300, Profile::Outages, claims!(repeated_calls, snapshot_rollbacks, actors_kept));
}

#[test]
fn wiping_each_node_when_the_last_is_ready_loses_nothing() {
    let claims =
        claims!(ok_writes, successors, gone, interrupted_copies, forced_epochs, promises_checked);
    exercising(0..200, Profile::Replacements, claims);
}

#[test]
fn histories_with_crashes_keep_every_promise() {
    exercising(3_000_000..3_000_300, Profile::Crashes, claims!(power_losses, restarts));
}

#[test]
fn histories_with_restored_disks_keep_every_promise() {
    exercising(6_000_000..6_000_300, Profile::Restores, claims!(recoveries));
}

#[test]
fn histories_with_retired_actors_keep_every_promise() {
    exercising(7_000_000..7_000_300, Profile::Closings, claims!(listed, folds, slot_resets));
}

#[test]
fn histories_with_replica_set_changes_keep_every_promise() {
    exercising(
        0..200,
        Profile::Ring,
        claims!(copied, settled, covered, dropped, moving_restores, successors, gone),
    );
}

#[test]
fn histories_with_a_real_leader_keep_every_promise() {
    exercising(
        0..250,
        Profile::Led,
        claims!(ring_changes, settled, covered, delivered, left, successors, gone, moving_restores),
    );
}

#[test]
fn many_machines_agree_on_the_members() {
    let (mut kills, mut splits) = (0, 0);
    for seed in 1..if histories::all() { 5 } else { 2 } {
        let (seen, violations) = crate::members::run(seed, if histories::all() { 50 } else { 12 });
        assert!(violations.is_empty(), "{violations:?}");
        (kills, splits) = (kills + seen.kills, splits + seen.splits);
    }
    assert!(
        !histories::all() || kills > 0 && splits > 0,
        "vacuous: {kills} kills, {splits} splits"
    );
}

#[test]
fn histories_over_ordered_lanes_keep_every_promise() {
    clean(4_000_000..4_000_200, profile(Profile::Lanes));
}

#[test]
fn calm_histories_succeed() {
    let batch = clean(5_000_000..5_000_100, profile(Profile::Calm));
    let counts = batch.counts;
    assert_eq!((counts.lost, counts.power_losses, counts.cuts), (0, 0, 0));
    assert_eq!(counts.unknown_writes, 0, "nothing went wrong, so nothing is unknown");
}

#[test]
fn a_seed_replays_byte_for_byte() {
    for seed in histories::some_of(0..20) {
        let options = Options { trace: true, ..Options::default() };
        let (once, again) = (run(seed, options), run(seed, options));
        assert!(once.trace.lines().count() > 100, "seed {seed} hardly did anything");
        assert!(once.trace == again.trace, "seed {seed} took another course the second time");
        assert_eq!(once.counts, run(seed, Options::default()).counts, "the trace changed the run");
    }
}

/// The fixed ranges have long been mended, so each full run also tries seeds that nobody has tried.
#[test]
fn new_seeds_of_every_profile_keep_every_promise() {
    // An ordinary run stays deterministic, so that no change fails for a fault that it has not caused.
    let first =
        if histories::all() { 100_000_000 + u64::from(rand::random::<u32>()) } else { 100_000_000 };
    println!("the seeds begin at {first}");
    for of in <Profile as clap::ValueEnum>::value_variants() {
        clean(first..first + if histories::all() { 100 } else { 1 }, profile(*of));
    }
}

/// Seeds that once broke a promise, each with the options of that history:
/// `SEED [nodes N] [profile NAME] [disks stay] [cache small]`, and after a `#` what it
/// found.
#[test]
fn regression_seeds_pass() {
    let step = if histories::more() { 1 } else { histories::step() };
    for line in include_str!("../seeds.txt").lines().skip(2).step_by(step) {
        let line = line.split('#').next().unwrap_or_default();
        let mut words = line.split_whitespace();
        let Some(seed) = words.next() else { continue };
        let seed: u64 = seed.parse().expect("a line begins with a seed");
        let mut options = Options::default();
        while let Some(word) = words.next() {
            let value = words.next().expect("a word is followed by its value");
            match word {
                "nodes" => options.nodes = Some(value.parse().expect("a number of nodes")),
                "profile" => {
                    options.profile = clap::ValueEnum::from_str(value, true).expect("a profile");
                }
                "disks" => {
                    assert_eq!(value, "stay", "disks stay, or nothing is said of them");
                    options.disks_stay = true;
                }
                "cache" => {
                    assert_eq!(value, "small", "the cache is small, or nothing is said of it");
                    options.small_cache = true;
                }
                other => panic!("{other:?} is no word of this list"),
            }
        }
        clean(seed..seed + 1, options);
    }
}

#[cfg(feature = "canaries")]
#[test]
fn broken_rules_are_noticed() {
    use ringdove_protocol::rules::Rule;
    use ringdove_protocol::testing::guards::sole_guard;

    use crate::canaries::{WINDOW_SEEDS, WINDOWS, catch, limit_of};
    let others = Rule::ALL.into_iter().filter(|rule| sole_guard(*rule).is_none());
    // Any change of the code gives a seed another history, so a rare case may miss one window.
    let is_noticed = |rule: Rule| {
        let mut firsts = (0..WINDOWS).map(|window| window * WINDOW_SEEDS);
        firsts.any(|first| catch(rule, first..first + limit_of(rule, 400).max(400)).is_some())
    };
    let unnoticed: Vec<Rule> = others.filter(|rule| !is_noticed(*rule)).collect();
    assert!(unnoticed.is_empty(), "broken and not noticed: {unnoticed:?}");
}
