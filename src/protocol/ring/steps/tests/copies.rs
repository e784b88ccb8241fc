//! Changes of the replication factor and of zones, driven to their goals.

use super::*;
use crate::ring::{BucketPolicy, Copies, Level};
use crate::testing::rings;

/// A ring with three copies whose members are in these zones, one letter each.
fn in_zones(zones: &str) -> Ring {
    let member =
        |(zone, number): (char, u16)| Member { zone: zone.into(), ..rings::member(number) };
    rings::ring_of(zones.chars().zip(1..).map(member))
}

fn copies(words: &str) -> RingChange {
    let words = Vec::from_iter(words.split(' '));
    RingChange::Setting(SettingChange::Copies(Copies::from_words(&words).expect("valid")))
}

fn apply(ring: &mut Ring, changes: &[RingChange]) {
    let next = apply_changes(ring, changes, |_| true).expect("granted");
    legal(&next, ring);
    *ring = next;
}

fn numbers(numbers: &[u16]) -> Vec<MemberNumber> {
    numbers.iter().copied().map(MemberNumber).collect()
}

/// Decides one ring, after all members that are up have reported. Returns whether there was one.
fn step(ring: &mut Ring, down: &[MemberNumber]) -> bool {
    let mut up = Vec::from_iter(ring.members.iter().map(|member| member.number));
    up.retain(|number| !down.contains(number));
    let mut progress = Progress::default();
    down.iter().for_each(|member| progress.miss(*member));
    reports(ring, &up).into_iter().for_each(|report| progress.note(ring, report));
    let Some(next) = advance(ring, &progress, |it| up.contains(&it), Limits::default()) else {
        return false;
    };
    legal(&next, ring);
    *ring = next;
    true
}

fn finish(ring: &mut Ring, down: &[MemberNumber]) {
    assert!((0..500).any(|_| !step(ring, down)), "it goes on for ever");
}

/// A ring that has completed a change to these copies.
fn with_copies(zones: &str, words: &str) -> Ring {
    let mut ring = in_zones(zones);
    apply(&mut ring, &[copies(words)]);
    finish(&mut ring, &[]);
    assert_complete(&ring, words);
    ring
}

#[track_caller]
fn assert_complete(ring: &Ring, what: &str) {
    assert!(arrived(ring), "{what}: {:?}", ring.partitions.iter().find(|at| !is_there(at)));
    assert_eq!((&ring.placement.previous, ring.placement.next_zones.len()), (&None, 0), "{what}");
    for at in &ring.partitions {
        assert_eq!(at.row.len(), ring.wanted(), "{what}: {at:?}");
        for group in at.row.iter().map(|replica| ring.group_of(*replica)) {
            assert_eq!(ring.count_in(&at.row, group), ring.wanted_in(group), "{what}: {at:?}");
        }
    }
}

#[test]
fn a_second_site_is_added_and_removed_without_moving_the_first() {
    let mut ring = with_copies("aaaabbbbb", "a=3");
    let first = ring.clone();
    for (words, size) in [("a=3 b=3", 6), ("a=3", 3)] {
        apply(&mut ring, &[copies(words)]);
        while step(&mut ring, &[]) {
            for at in &ring.partitions {
                let in_first_site = ring.part(Some("a"), &at.row);
                assert!(same_members(&in_first_site, first.replica_set(at.first)), "{at:?}");
            }
        }
        assert_complete(&ring, words);
        assert_eq!((ring.wanted(), ring.copies().to_string().as_str()), (size, words));
    }
}

#[test]
fn each_zone_shares_out_its_own_copies() {
    let ring = with_copies("aaaabbbbbc", "a=3 b=2");
    for member in &ring.members {
        let holds = |at: &usize| ring.partitions[*at].row.contains(&member.number);
        let held = (0..ring.partitions.len()).filter(holds).flat_map(|at| ring.slots_of(at));
        let share = held.count() as f64 / f64::from(crate::ring::SLOTS);
        let ideal =
            [("a", 0.75), ("b", 0.4), ("c", 0.0)].into_iter().find(|it| it.0 == member.zone);
        assert!((share - ideal.expect("a zone").1).abs() < 0.01, "{share} for {member:?}");
    }
}

#[test]
fn a_zone_whose_members_are_down_gets_no_replica_from_another() {
    let mut ring = with_copies("aaaabbb", "a=2 b=2");
    let down = numbers(&[6, 7]);
    let leave = [RingChange::Leave(MemberNumber(5))];
    ring = apply_changes(&ring, &leave, |it| !down.contains(&it)).expect("granted");
    while step(&mut ring, &down) {
        assert!(ring.partitions.iter().all(|at| ring.count_in(&at.heading(), Some("a")) == 2));
    }
    finish(&mut ring, &[]);
    assert_complete(&ring, "they are back");
}

#[test]
fn an_abort_returns_to_the_previous_copies_at_any_step() {
    for (from, to) in [("3", "5"), ("5", "2"), ("a=3", "a=3 b=3"), ("a=2 b=2", "b=3"), ("4", "a=1")]
    {
        let start = with_copies("aaabbb", from);
        for steps in 0..4 {
            let mut ring = start.clone();
            apply(&mut ring, &[copies(to)]);
            (0..steps).for_each(|_| assert!(step(&mut ring, &[])));
            // A second abort must not strand the sets at another size.
            for _ in 0..2 {
                apply(&mut ring, &[RingChange::Abort]);
                step(&mut ring, &[]);
            }
            finish(&mut ring, &[]);
            assert_eq!(ring.copies().to_string(), from);
            assert_complete(&ring, &format!("{from} to {to}, aborted after {steps} steps"));
        }
    }
}

#[test]
fn a_site_that_is_cut_off_is_removed_only_once_it_is_declared_lost() {
    // The second layout loses a majority of every replica set.
    for words in ["a=3 b=3", "a=2 b=3"] {
        let (mut ring, down) = (with_copies("aaaabbb", words), numbers(&[5, 6, 7]));
        let size = ring.wanted();
        apply(&mut ring, &[copies(&words[..3])]);
        finish(&mut ring, &down);
        assert!(ring.partitions.iter().all(|at| at.row.len() == size && at.change.is_none()));
        apply(&mut ring, &Vec::from_iter(down.iter().copied().map(RingChange::Lost)));
        finish(&mut ring, &down);
        assert_complete(&ring, words);
        assert_eq!((ring.members.len(), ring.wanted()), (4, size - 3));
    }
}

#[test]
fn a_set_shrinks_to_fewer_copies_although_most_of_it_is_lost() {
    let (mut ring, down) = (with_copies("aaaaa", "5"), numbers(&[3, 4, 5]));
    apply(&mut ring, &[copies("2")]);
    apply(&mut ring, &Vec::from_iter(down.iter().copied().map(RingChange::Lost)));
    finish(&mut ring, &down);
    assert_complete(&ring, "2");
    assert_eq!(ring.members.len(), 2);
}

#[test]
fn a_site_that_is_lost_while_it_settles_is_taken_out_again() {
    let (mut ring, down) = (with_copies("aaab", "a=3"), numbers(&[4]));
    apply(&mut ring, &[copies("a=3 b=1")]);
    while ring.partitions[0].settling().is_none() {
        assert!(step(&mut ring, &[]));
    }
    apply(&mut ring, &[RingChange::Abort]);
    finish(&mut ring, &down);
    // It may have acknowledged local writes.
    assert_eq!(ring.blockers(&ring.partitions[0], |it| !down.contains(&it)), down);
    apply(&mut ring, &[RingChange::Lost(down[0])]);
    finish(&mut ring, &down);
    assert_complete(&ring, "taken out");
    assert_eq!(ring.members.len(), 3);
}

#[test]
fn the_only_replica_of_a_zone_is_replaced_after_a_wipe() {
    let (mut ring, old) = (with_copies("abb", "a=1 b=2"), MemberNumber(1));
    let new = Newcomer { zone: "a".into(), ..newcomer(4) };
    apply(&mut ring, &[RingChange::Succeed { old, new }]);
    finish(&mut ring, &[old]);
    assert_complete(&ring, "wiped");
    assert!(ring.partitions.iter().all(|at| same_members(&at.row, &numbers(&[2, 3, 4]))));
}

#[test]
fn the_only_replica_of_a_zone_is_replaced_by_name_and_its_disk_is_remembered() {
    let (mut ring, old) = (with_copies("abb", "a=1 b=2"), MemberNumber(1));
    let before = ring.members[0].clone();
    let new = Newcomer { zone: "a".into(), ..newcomer(4) };
    apply(&mut ring, &[RingChange::ReplaceByName { old, new }]);
    apply(&mut ring, &[RingChange::Abort]);
    finish(&mut ring, &[old]);
    assert_complete(&ring, "replaced by name");
    let away = Vec::from_iter(ring.away.iter().map(|away| (away.id, away.addr)));
    assert_eq!(away, [(before.id, before.addr)]);
}

/// A ring in which every partition's replica in zone a is being replaced by one in zone b.
fn moving_to_b() -> Ring {
    let mut ring = with_copies("abb", "a=1 b=1");
    apply(&mut ring, &[copies("b=2")]);
    while ring.partitions.iter().any(|at| at.settling().is_none()) {
        assert!(step(&mut ring, &[]));
    }
    ring
}

#[test]
fn a_cover_does_not_wait_for_a_replica_that_was_wiped() {
    let (mut ring, old) = (moving_to_b(), MemberNumber(2));
    let new = Newcomer { zone: "b".into(), ..newcomer(4) };
    apply(&mut ring, &[RingChange::Succeed { old, new }]);
    finish(&mut ring, &[old]);
    assert_complete(&ring, "wiped");
}

#[test]
fn a_report_of_a_cover_outlasts_changes_of_copies_within_its_step() {
    let mut ring = moving_to_b();
    let mut progress = Progress::default();
    let reported = reports(&ring, &numbers(&[1, 2, 3]));
    assert!(reported.iter().any(|report| report.stage == Stage::Covered));
    reported.into_iter().for_each(|report| progress.note(&ring, report));
    for words in ["2", "b=2"] {
        apply(&mut ring, &[copies(words)]);
        progress.keep(|report| report.is_awaited(&ring));
    }
    let is_done = |at: &Partition| ring.is_step_done(at, |by, stage| progress.has(at, by, stage));
    assert!(ring.partitions.iter().all(is_done));
}

#[test]
fn a_member_that_is_lost_after_it_has_covered_does_not_count() {
    let mut ring = with_copies("abb", "a=1 b=2");
    apply(&mut ring, &[copies("b=2")]);
    assert!(step(&mut ring, &[]));
    apply(&mut ring, &[RingChange::Lost(MemberNumber(2))]);
    let is_done_after = |reporter| {
        let has_reported = |by, stage| (by, stage) == (MemberNumber(reporter), Stage::Covered);
        ring.is_step_done(&ring.partitions[0], has_reported)
    };
    assert_eq!([2, 3].map(is_done_after), [false, true]);
}

#[test]
fn a_member_hands_over_before_it_changes_its_zone() {
    let (mut ring, moved) = (with_copies("aaabb", "a=2 b=2"), MemberNumber(1));
    let mut at_once = ring.clone();
    at_once.members[0].zone = "b".into();
    assert!(replica_sets_follow(&at_once, &ring).is_err());
    apply(&mut ring, &[RingChange::Zone(moved, "b".into())]);
    assert_eq!(ring.zone_of(moved), Some("a"));
    let mut aborted = ring.clone();
    apply(&mut aborted, &[RingChange::Abort]);
    for (mut ring, zone) in [(ring, "b"), (aborted, "a")] {
        finish(&mut ring, &[]);
        assert_complete(&ring, zone);
        assert_eq!(ring.zone_of(moved), Some(zone));
        assert!(ring.partitions.iter().any(|at| at.row.contains(&moved)));
    }
}

#[test]
fn impossible_copies_are_refused() {
    let policy = |policy| {
        let pattern = "carts".parse().expect("a pattern");
        RingChange::Setting(SettingChange::SetPolicy { pattern, policy, edit: None })
    };
    let plain = BucketPolicy::default();
    let four = BucketPolicy { read_level: Level::Count(4), ..plain };
    let too_many = RingChange::Setting(SettingChange::Copies(Copies::Total(10)));
    let ring = with_copies("aaabbb", "a=2 b=2");
    let leave = |number| RingChange::Leave(MemberNumber(number));
    for (changes, why) in [
        (vec![too_many], "too many"),
        (vec![copies("a=3 c=3")], "no member is in the zone \"c\""),
        (vec![copies("a=3"), leave(1), leave(2), leave(3)], "no member would be left in the zones"),
        (vec![policy(four), copies("a=3")], "above the replication factor of 3"),
        (vec![policy(BucketPolicy { local: true, ..four })], "most copies in one zone"),
    ] {
        let refusal = apply_changes(&ring, &changes, |_| true).expect_err(why);
        assert!(refusal.what.contains(why), "{refusal}");
    }
    let changes = [copies("a=3 b=3"), policy(four)];
    assert!(apply_changes(&ring, &changes, |_| true).is_ok());
    let refusal = apply_changes(&in_zones("aaabbb"), &changes, |_| true).expect_err("a refusal");
    assert!(refusal.what.contains("were aborted"), "{refusal}");
}

/// Whatever is requested in whichever step, and whichever members are down meanwhile, rebalancing
/// ends with the wanted copies in each zone.
#[test]
fn random_changes_of_copies_and_zones_complete() {
    const ZONES: [&str; 3] = ["a", "b", "c"];
    for seed in some_of(0..60) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut ring = in_zones(["aab", "aabb", "aaabbc"].choose(&mut rng).expect("layouts"));
        for _ in 0..8 {
            let members = Vec::from_iter(ring.members.iter().map(|member| member.number));
            let some = *members.choose(&mut rng).expect("members");
            let zone = (*ZONES.choose(&mut rng).expect("zones")).to_owned();
            let change = match rng.random_range(0..10) {
                0 => copies(&rng.random_range(1..=5).to_string()),
                1..=4 => {
                    let [a, b, c] = [1, 0, 0].map(|least| rng.random_range(least..=3));
                    copies(&format!("a={a} b={b} c={}", c / 2))
                }
                5 | 6 => RingChange::Zone(some, zone),
                7 => RingChange::Admit(Newcomer { zone, ..newcomer(ring.highest.max(6) + 1) }),
                8 => RingChange::Leave(some),
                _ => RingChange::Abort,
            };
            let down = Vec::from_iter(members.into_iter().filter(|_| rng.random_bool(0.15)));
            if let Ok(next) = apply_changes(&ring, &[change], |it| !down.contains(&it)) {
                legal(&next, &ring);
                ring = next;
            }
            for _ in 0..rng.random_range(0..6) {
                step(&mut ring, if rng.random_bool(0.5) { &down } else { &[] });
            }
        }
        finish(&mut ring, &[]);
        // An abort may leave sets as they are, and members that were down got no new partitions.
        apply(&mut ring, &[RingChange::Rebalance]);
        finish(&mut ring, &[]);
        assert_complete(&ring, &format!("seed {seed}"));
    }
}
