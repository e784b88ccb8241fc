//! Tests that run a few thousand cluster histories, and check every promise on each.
//!
//! The ranges of seeds are fixed, so the tests are deterministic. A plain `cargo test` runs the
//! first few seeds of each range, `RINGDOVE_TESTS=all` runs all of them and some new ones, and `ringdove-sim run`
//! goes further. A failure prints the command that replays it.

#[path = "../../../src/core/histories.rs"]
pub(crate) mod count;

use std::ops::Range;

use crate::batch::{Batch, replay_command, run_seeds};
use crate::{Options, Profile, run};

/// Runs a batch and insists that it kept every promise.
fn clean(seeds: Range<u64>, options: Options) -> Batch {
    let batch = run_seeds(count::some_of(seeds), options, 3);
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

/// Mixed histories also have to exercise everything that they claim to test.
fn mixed(seeds: Range<u64>) {
    let batch = clean(seeds, Options::default());
    println!("{}", batch.counts);
    let missing = batch.counts.missing();
    if !count::all() {
        return;
    }
    assert!(missing.is_empty(), "vacuous: nothing of {missing:?} happened");
    let (runs, moving) = (batch.runs, batch.counts.moving_runs);
    assert!(
        moving * 10 >= runs * 4,
        "vacuous: replica sets changed in {moving} of {runs} histories"
    );
}

#[test]
fn mixed_histories_keep_every_promise() {
    mixed(0..1000);
}

#[test]
fn histories_with_splits_keep_every_promise() {
    clean(2_000_000..2_000_300, profile(Profile::Splits));
}

#[test]
fn histories_with_renewed_ttls_keep_every_promise() {
    let counts = clean(8_000_000..8_000_300, profile(Profile::Renewals)).counts;
    let done = [counts.renewals, counts.renewed_reads, counts.expired];
    assert!(done.iter().all(|count| *count > 0), "vacuous: {done:?} were renewed, read, expired");
}

#[test]
fn histories_with_local_and_available_requests_keep_every_promise() {
    let counts = clean(9_000_000..9_000_300, profile(Profile::Zones)).counts;
    let done = [counts.local_pairs, counts.short_reads, counts.short_writes];
    assert!(
        !count::all() || done.iter().all(|count| *count > 0),
        "vacuous: {done:?} local pairs, short reads, short writes"
    );
}

#[test]
fn histories_with_sites_keep_every_promise() {
    let counts = clean(0..300, profile(Profile::Sites)).counts;
    let never = Vec::from_iter(counts.of_sites().into_iter().filter(|(_, count)| *count == 0));
    assert!(!count::all() || never.is_empty(), "vacuous: {never:?}");
    assert!(counts.zone_pairs > 0, "vacuous: no local read was checked");
}

#[test]
fn histories_with_counters_and_collections_keep_every_promise() {
    let counts = clean(0..600, profile(Profile::Types)).counts;
    let done = [counts.additions_read, counts.unknown_calls, counts.bloated_counters];
    assert!(
        !count::all() || done.iter().all(|count| *count > 0),
        "vacuous: {done:?} additions were read, calls unknown, counters shrunk"
    );
    let done = [counts.stages, counts.mixed_reads, counts.wrong_types];
    assert!(
        !count::all() || done.iter().all(|count| *count > 0),
        "vacuous: {done:?} stages, reads of several types, calls of a wrong type"
    );
}

#[test]
fn serial_operations_are_linearizable() {
    let counts = clean(0..300, profile(Profile::Serial)).counts;
    let (ordered, despite_loss) = (counts.ordered_calls, counts.ordered_despite_loss);
    let done = [ordered, despite_loss, counts.unknown_calls, counts.met_versions, counts.fences];
    assert!(
        !count::all() || done.iter().all(|count| *count > 0),
        "vacuous: {done:?} calls in order, despite a loss, unknown, with a version, and fencing numbers"
    );
}

#[test]
fn watchers_and_consumers_of_the_feed_miss_nothing() {
    let counts = clean(0..300, profile(Profile::Watches)).counts;
    let done = [counts.watched_states, counts.feed_changes, counts.feed_resets];
    assert!(
        !count::all() || done.iter().all(|count| *count > 0),
        "vacuous: {done:?} states for watchers, changes and resets"
    );
}

#[test]
fn histories_with_all_features_keep_every_promise() {
    let counts = clean(0..600, profile(Profile::All)).counts;
    let never = Vec::from_iter(counts.of_all_features().into_iter().filter(|it| it.1 == 0));
    assert!(!count::all() || never.is_empty(), "vacuous: {never:?}");
    assert!(counts.listed_pages > 0 && counts.transactions > 0, "vacuous: {counts}");
}

#[test]
fn histories_with_a_small_cache_keep_every_promise() {
    let mut counts = crate::Counts::default();
    for profile in [Profile::Mixed, Profile::Renewals, Profile::Types, Profile::All] {
        counts.add(
            &clean(0..200, Options { profile, small_cache: true, ..Options::default() }).counts,
        );
    }
    let done =
        [counts.index_merges, counts.cache_misses, counts.held_frames, counts.index_rebuilds];
    assert!(
        done.iter().all(|count| *count > 0),
        "vacuous: {done:?} merges, misses, frames that waited, rebuilds"
    );
}

#[test]
fn routed_commands_are_exact_without_faults_and_keep_every_promise_with_them() {
    let counts = clean(0..600, profile(Profile::Routed)).counts;
    assert!(counts.exact_calls > 0 && counts.unknown_calls > 0, "vacuous: {counts}");
}

#[test]
fn batched_commands_keep_every_promise_of_requests() {
    let counts = clean(0..600, profile(Profile::Batched)).counts;
    let done = [counts.batched, counts.declined, counts.exact_calls, counts.unknown_calls];
    assert!(
        done.iter().all(|count| *count > 0),
        "vacuous: {done:?} batched, declined, in order, unknown"
    );
}

#[test]
fn transactions_are_strictly_serializable_and_leave_nothing_behind() {
    let counts = clean(0..300, profile(Profile::Transactions)).counts;
    let done = [counts.transactions_ordered, counts.transactions_unknown, counts.commit_steps];
    assert!(done.iter().all(|count| *count > 0), "vacuous: {done:?} ordered, unknown, steps");
}

#[test]
fn snapshots_show_what_a_read_at_their_time_could_have_shown() {
    let counts = clean(0..600, profile(Profile::History)).counts;
    let done = [counts.snapshots, counts.early_snapshots, counts.reverts];
    assert!(
        done.iter().all(|count| *count > 0),
        "vacuous: {done:?} snapshots, early ones, reverts"
    );
}

#[test]
fn whole_nodes_report_a_sick_one_and_shield_their_clients_from_it() {
    let counts = clean(0..600, profile(Profile::Whole)).counts;
    let done = [counts.troubles_reported, counts.shielded_calls, counts.handovers];
    assert!(done.iter().all(|count| *count > 0), "vacuous: {done:?} reports, calls, restarts");
}

#[test]
fn histories_with_crashes_keep_every_promise() {
    clean(3_000_000..3_000_300, profile(Profile::Crashes));
}

#[test]
fn histories_with_restored_disks_keep_every_promise() {
    clean(6_000_000..6_000_300, profile(Profile::Restores));
}

#[test]
fn histories_with_retired_actors_keep_every_promise() {
    let counts = clean(7_000_000..7_000_300, profile(Profile::Closings)).counts;
    let done = [counts.listed, counts.folds, counts.slot_resets];
    assert!(
        !count::all() || done.iter().all(|count| *count > 0),
        "vacuous: {done:?} were listed, folded, started over"
    );
}

#[test]
fn histories_with_replica_set_changes_keep_every_promise() {
    let counts = clean(0..200, profile(Profile::Ring)).counts;
    let done = [counts.copied, counts.settled, counts.covered, counts.dropped];
    assert!(
        !count::all() || done.iter().all(|count| *count > 0),
        "vacuous: {done:?} were copied, settled, covered, dropped"
    );
    let done = [counts.moving_restores, counts.successors, counts.gone];
    assert!(
        !count::all() || done.iter().all(|count| *count > 0),
        "vacuous: {done:?} disks went back, successors came, predecessors went"
    );
}

#[test]
fn histories_with_a_real_leader_keep_every_promise() {
    let counts = clean(0..250, profile(Profile::Led)).counts;
    let done = [counts.ring_changes, counts.settled, counts.covered, counts.delivered];
    assert!(
        !count::all() || done.iter().all(|count| *count > 0),
        "vacuous: {done:?} ring changes, replicas settled, replicas covered, leavers with nothing left"
    );
    let done = [counts.left, counts.successors, counts.gone, counts.moving_restores];
    assert!(
        !count::all() || done.iter().all(|count| *count > 0),
        "vacuous: {done:?} nodes left, successors came, members went, disks went back"
    );
}

#[test]
fn many_machines_agree_on_the_members() {
    let (mut kills, mut splits) = (0, 0);
    for seed in 1..if count::all() { 5 } else { 2 } {
        let (seen, violations) = crate::members::run(seed, if count::all() { 50 } else { 12 });
        assert!(violations.is_empty(), "{violations:?}");
        (kills, splits) = (kills + seen.kills, splits + seen.splits);
    }
    assert!(!count::all() || kills > 0 && splits > 0, "vacuous: {kills} kills, {splits} splits");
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
    for seed in count::some_of(0..20) {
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
        if count::all() { 100_000_000 + u64::from(rand::random::<u32>()) } else { 100_000_000 };
    println!("the seeds begin at {first}");
    for of in <Profile as clap::ValueEnum>::value_variants() {
        clean(first..first + if count::all() { 100 } else { 1 }, profile(*of));
    }
}

/// Seeds that once broke a promise: `SEED [nodes N] [profile NAME] [disks stay] [cache small]`, and
/// after a `#` what it found.
#[test]
fn regression_seeds_pass() {
    for line in include_str!("../seeds.txt").lines().skip(2) {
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
    use crate::canaries::{SCRIPTED, TYPES, WINDOW_SEEDS, WINDOWS, catch, limit_of};
    use ringdove::rules::Rule;
    let scripted = |rule: &Rule| SCRIPTED.iter().any(|(other, _)| other == rule);
    let others = Rule::ALL.into_iter().filter(|rule| !scripted(rule) || TYPES.contains(rule));
    // Any change of the code gives a seed another history, so a rare case may miss one window.
    let is_noticed = |rule: Rule| {
        let mut firsts = (0..WINDOWS).map(|window| window * WINDOW_SEEDS);
        firsts.any(|first| catch(rule, first..first + limit_of(rule, 400).max(400)).is_some())
    };
    let unnoticed: Vec<Rule> = others.filter(|rule| !is_noticed(*rule)).collect();
    assert!(unnoticed.is_empty(), "broken and not noticed: {unnoticed:?}");
}
