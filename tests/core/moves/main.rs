//! An executable model of a replica set that replaces, gains and loses replicas. The steps in
//! `ring::steps` are taken from this model.
//!
//! One key, one replica set, random histories (`world.rs`): clients with old rings, nodes that are
//! down, replicas replaced before they settled, disks that go back in time. Every read is checked.
//! Each rule (`rules.rs`) can be broken, and is then caught within a stated number of histories.
//!
//! # Results
//!
//! A set is *whole* when each acknowledged quorum write is on a majority of it. Majorities overlap,
//! so reads are correct in a whole set. The next change relies on that, and may begin only in a
//! whole set. For a set of N replicas, `maj(N) = N/2 + 1` and `enough(N) = N - maj(N) + 1`.
//!
//! **A move** (N stays): the new replica pulls from enough(N) others after their fence, and then
//! the set is whole.
//!
//! **A gain** (N to N+1): for the reads alone the new replica need not pull at all, because
//! `maj(N+1) - 1 + maj(N) > N`. But the set is then whole at once only if N is even. If N is odd (1
//! to 2, 3 to 4) it takes enough(N) = (N+1)/2 fenced replicas. So the rule is the same as for a
//! move: enough(N). The old replicas need nothing, even when the quorum grows: maj(N+1) of them is
//! no less than maj(N), and meets every old quorum.
//!
//! **A loss** (N to N-1): reads are right at once, by the same inequality. But if N is odd (3 to 2,
//! 5 to 4) the set is *not* whole: a write may be on the lost replica and `maj(N) - 1` others, and
//! the next change, of one replica, loses it. So a loss has a second half. The set *covers*: all
//! its replicas count, and no other may go or move until maj(N-1) of them have pulled from the lost
//! one, after its fence, or from enough(N) of the old set (themselves included). If one dies before
//! that, the set may *gain*: the new one pulls from enough of the old set and enough of the shorter
//! one, and the set is whole. For even N nothing would be needed; the rule is kept the same.
//!
//! **Retries**: `before` holds each replica set since the last whole one. A new replica pulls from
//! enough of each, *by the size of that set*, because sizes differ by one in a gain. It counts
//! itself in sets that it was in.
//!
//! **`one` and `all`** are not majorities. At these levels a replica counts only after it has
//! pulled from each replica that was removed from its sets (as the sets were then, because a node
//! that comes back has a new ID). That source must itself have *owed nothing*: a replica that has
//! not yet pulled from its own predecessor cannot supply what only the predecessor had. The
//! histories below catch a rule that counts pulls regardless of what the source owes.
//!
//! The model has no hints, slots or actors, and only one key. The simulator tests the real shards.

#[path = "../../../src/core/histories.rs"]
mod histories;
mod outcomes;
mod replica_sets;
mod rules;
mod world;

use outcomes::Outcomes;
use replica_sets::{Level, Set, enough, majority};
use rules::{RULES, Rule};
use world::{Shape, World};

const STEPS: usize = 800;

const fn quorum(shortest: usize, longest: usize) -> Shape {
    Shape { shortest, longest, writes: Level::Quorum, reads: Level::Quorum }
}

/// Where a broken rule shows, and within how many histories, counted from seed 0.
fn caught(rule: Rule) -> (Shape, u64) {
    let one_all = Shape { writes: Level::One, reads: Level::All, ..quorum(1, 3) };
    match rule {
        Rule::Fence => (quorum(1, 3), 100),
        Rule::AfterFence => (quorum(1, 3), 20),
        Rule::Enough => (quorum(1, 3), 30),
        Rule::EverySet => (quorum(1, 3), 30),
        Rule::OwnLength => (quorum(2, 3), 2500),
        Rule::Settled => (quorum(1, 3), 10),
        Rule::GainPulls => (quorum(1, 3), 150),
        Rule::Reborn => (quorum(1, 3), 2500),
        Rule::LevelLeft => (one_all, 20),
        Rule::Clean => (one_all, 40),
        Rule::OneSeat => (quorum(1, 3), 20),
        Rule::Cover => (quorum(1, 3), 100),
        Rule::CoverMajority => (quorum(1, 3), 3000),
        Rule::Keeps => (quorum(1, 3), 60),
    }
}

#[test]
fn every_broken_rule_is_caught() {
    // The remaining rules take thousands of histories to catch.
    let most = if histories::all() { u64::MAX } else { 60 };
    for rule in RULES.into_iter().filter(|rule| caught(*rule).1 <= most) {
        let (shape, within) = caught(rule);
        let run = |seed| World::new(seed, shape, Some(rule)).run(STEPS).bad.map(|bad| (seed, bad));
        let found = (0..within).find_map(run);
        println!("{rule:?}: {found:?}");
        assert!(found.is_some(), "{rule:?} is not caught within {within} histories");
    }
}

/// Runs histories that keep the rules, and adds up their outcomes.
fn clean(shape: Shape, seeds: std::ops::Range<u64>) -> Outcomes {
    let mut all = Outcomes::default();
    for seed in histories::some_of(seeds) {
        let world = World::new(seed, shape, None).run(STEPS);
        assert_eq!(world.bad, None, "seed {seed} of {shape:?}");
        all.add(&world.outcomes);
    }
    println!("{shape:?}: {all:?}");
    all
}

#[test]
fn quorum_reads_are_right_in_replica_sets_of_any_size() {
    let shapes = [quorum(1, 3), quorum(2, 3), quorum(3, 4), quorum(2, 4), quorum(3, 5)];
    let mut all = Outcomes::default();
    shapes.into_iter().for_each(|shape| all.add(&clean(shape, 0..500)));
    if !histories::all() {
        return;
    }
    let Outcomes { reads, moves, gains, losses, retries, regained, drops, reborn } = all;
    for (did, least) in [(reads, 10_000), (moves, 3000), (gains, 1000), (losses, 1500)] {
        assert!(did >= least, "too little was done: {all:?}");
    }
    for (did, least) in [(retries, 5000), (regained, 500), (drops, 200), (reborn, 1000)] {
        assert!(did >= least, "too little was done: {all:?}");
    }
}

#[test]
fn all_after_one_and_one_after_all_are_right_too() {
    for (writes, reads) in [(Level::One, Level::All), (Level::All, Level::One)] {
        for shape in [quorum(1, 3), quorum(2, 4)] {
            let all = clean(Shape { writes, reads, ..shape }, 0..500);
            let done = (all.reads, all.gains, all.losses);
            let enough = done.0 >= 300 && done.1 >= 150 && done.2 >= 200;
            assert!(enough || !histories::all(), "{all:?}");
        }
    }
}

/// All sets of `count` of the first `of` nodes.
fn sets(of: usize, count: usize) -> impl Iterator<Item = Set> + Clone {
    (0..1_u32 << of).map(Set).filter(move |set| set.len() == count)
}

#[test]
fn the_numbers_are_the_least() {
    // How many replicas a new one pulls from, so that each quorum write is on a majority of the
    // longer set.
    let gain = |len: usize| {
        let whole = |pulled: usize| {
            sets(len, majority(len)).all(|write| {
                let with = |from: Set| write.len() + usize::from(write.and(from).len() > 0);
                sets(len, pulled).all(|from| with(from) >= majority(len + 1))
            })
        };
        (0..=len).find(|pulled| whole(*pulled)).expect("all of them will do")
    };
    assert_eq!([1, 2, 3, 4, 5, 6, 7].map(gain), [1, 0, 2, 0, 3, 0, 4]);
    // For correct reads of the longer set alone, the new replica need not pull at all.
    for len in 1..8 {
        let meets = |read: Set| sets(len, majority(len)).all(|write| write.and(read).len() > 0);
        let reads = || sets(len + 1, majority(len + 1));
        assert!(reads().all(|read| meets(read.minus(Set::default().with(len as u8)))));
        assert!([0, enough(len)].contains(&gain(len)));
    }
    // How many replicas must pull from the removed one, the last, so that the shorter set is whole.
    let loss = |len: usize| {
        let whole = |covered: usize| {
            let left = Set::default().with(len as u8 - 1);
            sets(len, majority(len)).filter(|write| write.and(left).len() > 0).all(|write| {
                let with = |by: Set| write.minus(left).or(by).len();
                sets(len - 1, covered).all(|by| with(by) >= majority(len - 1))
            })
        };
        (0..len).find(|covered| whole(*covered)).expect("all of them will do")
    };
    assert_eq!([2, 3, 4, 5, 6, 7, 8].map(loss), [0, 2, 0, 3, 0, 4, 0]);
}
