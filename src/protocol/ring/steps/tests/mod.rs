//! Rings that grow, shrink and lose members, driven to their goals by members that report in any
//! order.

mod copies;

use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::causality::Secret;
use crate::ring::{Change, ClusterId, Member, NodeId, Settings, found};
use crate::testing::histories::some_of;

/// Limits that make partitions wait for their turn, as under load.
const FEW_COPIES: Limits = Limits { copies: 4, departures: usize::MAX };

fn newcomer(number: u16) -> Newcomer {
    Newcomer {
        id: NodeId(u128::from(number)),
        name: format!("n{number}"),
        addr: ([127, 0, 0, 1], number).into(),
        zone: String::new(),
        weight: 1,
    }
}

fn ring_of(count: u16, copies: u8) -> Ring {
    let member = |number: u16| {
        let Newcomer { id, name, addr, zone, weight } = newcomer(number);
        let (number, since) = (MemberNumber(number), Epoch(1));
        Member { number, id, name, addr, zone, weight, since, leaving: false }
    };
    let members = (1..=count).map(member).collect();
    found(ClusterId(1), Secret([0; 16]), members, Settings { copies, ..Settings::default() })
}

/// The reports of live members about a ring's partitions now.
fn reports(ring: &Ring, is_up: &[MemberNumber]) -> Vec<Report> {
    let mut reports = vec![];
    for partition in &ring.partitions {
        let up =
            |set: &[MemberNumber]| set.iter().filter(|replica| is_up.contains(replica)).count();
        let mut say = |by: &MemberNumber, stage| {
            if is_up.contains(by) {
                let (first, since) = (partition.first, partition.since);
                reports.push(Report { first, since, by: *by, stage });
            }
        };
        match &partition.change {
            None => partition.former.iter().for_each(|former| say(former, Stage::Dropped)),
            Some(Change::Prepare { incoming, .. }) if up(&partition.row) > 0 => {
                say(incoming, Stage::Copied);
            }
            Some(Change::Prepare { .. }) => {}
            Some(Change::Settle { .. } | Change::Cover { .. }) => {
                for replica in &partition.row {
                    let duty = ring.duty(partition, *replica);
                    let done = duty.filter(|duty| duty.is_done(|it| is_up.contains(&it)));
                    done.into_iter().for_each(|duty| say(replica, duty.stage));
                }
            }
        }
    }
    for member in ring.members.iter().filter(|m| m.leaving && is_up.contains(&m.number)) {
        let (first, since) = (ring.partitions[0].first, ring.partitions[0].since);
        reports.push(Report { first, since, by: member.number, stage: Stage::Delivered });
    }
    reports
}

fn legal(next: &Ring, ring: &Ring) {
    assert_eq!(next.check(), Ok(()));
    assert_eq!(replica_sets_follow(next, ring), Ok(()));
    assert_eq!((next.epoch.0, next.previous), (ring.epoch.0 + 1, ring.hash()));
}

/// Lets members report at random until no step is left. Returns the number of epochs.
fn drive(ring: &mut Ring, down: &[MemberNumber], rng: &mut ChaCha8Rng) -> usize {
    let (mut progress, mut epochs, mut idle) = (Progress::default(), 0, 0);
    down.iter().for_each(|member| progress.miss(*member));
    while idle < 20 {
        let is_up: Vec<MemberNumber> = ring.members.iter().map(|member| member.number).collect();
        let is_up: Vec<MemberNumber> =
            is_up.into_iter().filter(|number| !down.contains(number)).collect();
        let all = reports(ring, &is_up);
        let some = rng.random_range(0..=all.len());
        all.sample(rng, some).for_each(|report| progress.note(ring, *report));
        let up = |number| is_up.contains(&number);
        let next = plan_around(ring, |number| progress.misses(number), up);
        let next = next.or_else(|| plan_for_returned(ring, up));
        let limits = if rng.random_bool(0.8) { FEW_COPIES } else { Limits::default() };
        let next = next.or_else(|| advance(ring, &progress, up, limits));
        idle += 1;
        if let Some(next) = next {
            legal(&next, ring);
            (*ring, idle, epochs) = (next, 0, epochs + 1);
            progress.keep(|report| report.is_awaited(ring));
        }
        assert!(epochs < 5000, "it goes on for ever");
    }
    epochs
}

fn arrived(ring: &Ring) -> bool {
    let mut replica_sets = ring.partitions.iter();
    replica_sets.all(|replica_set| {
        replica_set.change.is_none() && replica_set.goal.is_none() && replica_set.former.is_empty()
    })
}

#[test]
fn random_changes_complete_with_members_down() {
    let mut epochs = 0;
    for seed in some_of(0..40) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let copies = rng.random_range(1..=4);
        let mut ring = ring_of(rng.random_range(1..=7), copies);
        let mut number = ring.members.len() as u16;
        for _ in 0..5 {
            let numbers: Vec<MemberNumber> = ring.members.iter().map(|m| m.number).collect();
            let some = *numbers.choose(&mut rng).expect("members");
            number += 1;
            // Only a member that will leave for good is down, and only where the others have a
            // quorum without it.
            let few = usize::from(copies).min(numbers.len()) < 3;
            let dies = !few && rng.random_bool(0.5);
            let ring_changes = match rng.random_range(0..4) {
                0 => vec![RingChange::Admit(newcomer(number))],
                1 if numbers.len() > 1 => vec![RingChange::Leave(some)],
                2 => {
                    let new = MemberNumber(ring.highest.max(numbers[numbers.len() - 1].0) + 1);
                    vec![
                        RingChange::Admit(newcomer(number)),
                        RingChange::Replace { old: some, new },
                    ]
                }
                _ => vec![RingChange::Weight(some, rng.random_range(1..=3))],
            };
            let leaves = ring_changes
                .iter()
                .any(|w| matches!(w, RingChange::Leave(_) | RingChange::Replace { .. }));
            let next = apply_changes(&ring, &ring_changes, |_| true)
                .expect("a change that can be granted");
            legal(&next, &ring);
            ring = next;
            let down = if leaves && dies { vec![some] } else { vec![] };
            epochs += drive(&mut ring, &down, &mut rng);
            assert!(arrived(&ring), "seed {seed}, {down:?} down: {:?}", ring.partitions);
            assert!(
                !ring.members.iter().any(|member| member.leaving),
                "seed {seed}: leaving members have left"
            );
            let len = usize::from(copies).min(ring.members.len());
            assert!(ring.partitions.iter().all(|partition| partition.row.len() == len));
        }
    }
    println!("{epochs} epochs");
}

/// Rebalancing ends whatever step a partition was in when it was planned again, and whichever
/// member was or is down.
#[test]
fn changes_complete_despite_new_requests_and_failures() {
    for seed in some_of(0..60) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let count = rng.random_range(5..=7);
        let manual = rng.random_bool(0.3);
        let mut ring = ring_of(count, 3);
        ring.settings.manual = manual;
        let numbers: Vec<MemberNumber> = (1..=count).map(MemberNumber).collect();
        let some: Vec<MemberNumber> = numbers.sample(&mut rng, 3).copied().collect();
        let [first, second, gone] = some[..] else { panic!("three") };
        let mut progress = Progress::default();
        for planned in [first, second] {
            let ring_changes = [
                RingChange::Leave(planned),
                RingChange::Admit(newcomer(ring.highest.max(count) + 1)),
            ];
            let ring_changes =
                if rng.random_bool(0.5) { &ring_changes[..] } else { &ring_changes[..1] };
            ring = apply_changes(&ring, ring_changes, |_| true).expect("granted");
            for _ in 0..rng.random_range(0..6) {
                let all = reports(&ring, &numbers);
                let some = rng.random_range(0..=all.len());
                all.sample(&mut rng, some).for_each(|report| progress.note(&ring, *report));
                if let Some(next) = advance(&ring, &progress, |_| true, FEW_COPIES) {
                    legal(&next, &ring);
                    ring = next;
                }
            }
        }
        drive(&mut ring, &[gone], &mut rng);
        let left = || ring.member(first).is_none() && ring.member(second).is_none();
        let stuck = ring.partitions.iter().find(|at| !is_there(at));
        assert!(left(), "seed {seed}, {gone} down: {stuck:?}");
        drive(&mut ring, &[], &mut rng);
        assert!(arrived(&ring), "seed {seed}");
        if !manual {
            let whole = usize::from(ring.settings.copies).min(ring.members.len());
            assert!(ring.partitions.iter().all(|at| at.row.len() == whole), "seed {seed}");
        }
    }
}

#[test]
fn what_was_not_switched_is_aborted_and_the_rest_settles() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut ring = ring_of(4, 3);
    ring = apply_changes(&ring, &[RingChange::Leave(MemberNumber(2))], |_| true).expect("granted");
    let is_up = [1, 2, 3, 4].map(MemberNumber);
    let mut progress = Progress::default();
    for _ in 0..2 {
        ring = advance(&ring, &progress, |_| true, FEW_COPIES).expect("a step");
        reports(&ring, &is_up).into_iter().for_each(|report| progress.note(&ring, report));
    }
    let settles = |ring: &Ring| ring.partitions.iter().filter(|p| p.settling().is_some()).count();
    assert!(settles(&ring) > 0, "some replica sets were switched");
    let next = apply_changes(&ring, &[RingChange::Abort], |_| true).expect("granted");
    legal(&next, &ring);
    assert_eq!(settles(&next), settles(&ring), "what has happened stays");
    assert!(next.partitions.iter().all(|p| p.incoming().is_none() && p.goal.is_none()));
    ring = next;
    drive(&mut ring, &[], &mut rng);
    assert!(arrived(&ring) && ring.members.len() == 4);
}

#[test]
fn at_any_step_a_member_can_give_back_all_that_it_has_received() {
    let full = MemberNumber(1);
    let slots_of_full = |ring: &Ring| {
        Vec::from_iter(Slot::all().filter(|slot| ring.replica_set(*slot).contains(&full)))
    };
    let first = ring_of(6, 3);
    let is_up = Vec::from_iter(first.members.iter().map(|member| member.number));
    let changes = [
        vec![RingChange::Weight(full, 2)],
        vec![RingChange::Leave(MemberNumber(2)), RingChange::Leave(MemberNumber(3))],
    ];
    let mut moved = 0;
    for (change, steps) in changes.iter().flat_map(|it| (0..8).map(move |steps| (it, steps))) {
        let mut ring = apply_changes(&first, change, |_| true).expect("granted");
        let mut progress = Progress::default();
        for _ in 0..steps {
            let next = advance(&ring, &progress, |_| true, FEW_COPIES).expect("a step");
            if next.members.len() < first.members.len() || arrived(&next) {
                break;
            }
            ring = next;
            reports(&ring, &is_up).into_iter().for_each(|report| progress.note(&ring, report));
        }
        moved += usize::from(slots_of_full(&ring) != slots_of_full(&first));
        let abort = [RingChange::Abort, RingChange::GiveBack(full)];
        let mut next = apply_changes(&ring, &abort, |_| true).expect("granted");
        legal(&next, &ring);
        drive(&mut next, &[], &mut ChaCha8Rng::seed_from_u64(steps));
        assert!(arrived(&next) && next.partitions.iter().all(|at| at.origin.is_empty()));
        let before = slots_of_full(&first);
        assert!(slots_of_full(&next).iter().all(|it| before.binary_search(it).is_ok()));
    }
    assert!(moved >= 8, "{moved}");
}

#[test]
fn after_an_abort_a_replica_that_cannot_write_gives_its_place_back() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let leaving = MemberNumber(2);
    let mut ring =
        apply_changes(&ring_of(4, 3), &[RingChange::Leave(leaving)], |_| true).expect("granted");
    let is_up = [1, 2, 3, 4].map(MemberNumber);
    let mut progress = Progress::default();
    for _ in 0..2 {
        ring = advance(&ring, &progress, |_| true, FEW_COPIES).expect("a step");
        reports(&ring, &is_up).into_iter().for_each(|report| progress.note(&ring, report));
    }
    ring = apply_changes(&ring, &[RingChange::Abort], |_| true).expect("granted");
    let settling = |at: &Partition| Some((at.first, at.settling()?.0));
    let (first, full) = ring.partitions.iter().find_map(settling).expect("one was switched");
    let mut progress = Progress::default();
    progress.note_read_only(full);
    let next = advance(&ring, &progress, |_| true, FEW_COPIES).expect("a step");
    legal(&next, &ring);
    ring = next;
    drive(&mut ring, &[], &mut rng);
    let replicas = ring.replica_set(first);
    assert!(replicas.contains(&leaving) && !replicas.contains(&full), "{replicas:?}");
}

/// A partition is not split in the epoch in which a new replica is undone.
#[test]
fn an_incoming_replica_can_leave_or_be_planned_around() {
    for (count, old, gone) in
        (4..=8).flat_map(|n| (1..=n).flat_map(move |a| (1..=n).map(move |b| (n, a, b))))
    {
        if old == gone {
            continue;
        }
        let (old, gone) = (MemberNumber(old), MemberNumber(gone));
        let ring = apply_changes(&ring_of(count, 3), &[RingChange::Leave(old)], |_| true)
            .expect("granted");
        let ring =
            advance(&ring, &Progress::default(), |_| true, Limits::default()).expect("a step");
        legal(&apply_changes(&ring, &[RingChange::Leave(gone)], |_| true).expect("granted"), &ring);
        let around = plan_around(&ring, |number| number == gone, |number| number != gone);
        around.into_iter().for_each(|next| legal(&next, &ring));
    }
}

#[test]
fn paused_partitions_begin_nothing_and_end_steps_they_cannot_stay_in() {
    let mut ring =
        apply_changes(&ring_of(3, 3), &[RingChange::Admit(newcomer(4)), RingChange::Pause], |_| {
            true
        })
        .expect("granted");
    assert!(ring.paused && ring.partitions.iter().any(|partition| partition.goal.is_some()));
    assert_eq!(advance(&ring, &Progress::default(), |_| true, Limits::default()), None);
    ring = apply_changes(&ring, &[RingChange::Resume], |_| true).expect("granted");
    let copied_at_once = |limits| {
        let next = advance(&ring, &Progress::default(), |_| true, limits).expect("a step");
        legal(&next, &ring);
        next.partitions.iter().filter(|p| p.incoming() == Some(MemberNumber(4))).count()
    };
    assert_eq!(copied_at_once(FEW_COPIES), FEW_COPIES.copies, "as many as are allowed");
    let share = ring.partitions.iter().filter(|partition| partition.goal.is_some()).count();
    assert_eq!(copied_at_once(Limits::default()), share);
}

#[test]
fn a_newcomer_that_dies_while_it_settles_is_replaced_when_it_is_to_leave() {
    let mut ring = apply_changes(&ring_of(5, 3), &[], |_| true).expect("granted");
    let replica_set = ring.partitions[0].row.clone();
    let others: Vec<MemberNumber> =
        (1..=5).map(MemberNumber).filter(|number| !replica_set.contains(number)).collect();
    let before = vec![replica_set.clone()];
    let settling = [others[0], replica_set[1], replica_set[2]].to_vec();
    ring.partitions[0].row = settling.clone();
    ring.partitions[0].change = Some(Change::Settle { incoming: others[0], before });
    ring.partitions[0].since = ring.epoch;
    ring.partitions[0].former = vec![replica_set[0]];
    ring.check().expect("a ring");
    let is_up = |number: MemberNumber| number != others[0];
    // The new replica is merely down, so the step waits.
    let none = advance(&ring, &Progress::default(), is_up, Limits::default());
    assert!(none.is_none_or(|next| next.partitions[0] == ring.partitions[0]));
    let ring = apply_changes(&ring, &[RingChange::Leave(others[0])], |_| true).expect("granted");
    let next = advance(&ring, &Progress::default(), is_up, Limits::default()).expect("a step");
    legal(&next, &ring);
    let Some(Change::Settle { incoming, before }) = &next.partitions[0].change else {
        panic!("{:?}", next.partitions[0])
    };
    assert!(*incoming != others[0] && *before == [replica_set, settling], "{before:?}");
}

#[test]
fn partitions_that_skip_a_step_are_refused() {
    let ring = apply_changes(&ring_of(5, 3), &[], |_| true).expect("granted");
    let replica_set = ring.partitions[0].row.clone();
    let other =
        (1..=5).map(MemberNumber).find(|number| !replica_set.contains(number)).expect("two");
    let base = apply_changes(&ring, &[], |_| true).expect("granted");
    let refuse = |edit: &dyn Fn(&mut Partition), why: &str| {
        let mut next = base.clone();
        edit(&mut next.partitions[0]);
        let said = replica_sets_follow(&next, &ring).expect_err("refused").to_string();
        assert!(said.contains(why), "{said}");
    };
    assert_eq!(replica_sets_follow(&base, &ring), Ok(()));
    refuse(&|p| p.since = base.epoch, "is the same");
    refuse(&|p| p.row[0] = other, "not marked as changed");
    refuse(&|p| (p.row[0], p.since) = (other, base.epoch), "skipped a step");
    let settle = Change::Settle { incoming: other, before: vec![replica_set.clone()] };
    refuse(
        &|p| (p.row[0], p.since, p.change) = (other, base.epoch, Some(settle.clone())),
        "skipped a step",
    );
    let lost = || Some(Change::Cover { lost: replica_set[0], before: replica_set.clone() });
    refuse(
        &|p| (p.row, p.since, p.change) = (replica_set[1..].to_vec(), base.epoch, lost()),
        "not listed any more",
    );
    let mut joined = base.clone();
    joined.partitions.remove(1);
    assert!(replica_sets_follow(&joined, &ring).is_err());
}

#[test]
fn refused_changes_say_why() {
    let ring = ring_of(1, 3);
    let said = |ring_changes: &[RingChange]| {
        apply_changes(&ring, ring_changes, |_| true).expect_err("refused").to_string()
    };
    assert!(said(&[RingChange::Leave(MemberNumber(1))]).contains("no member would be left"));
    assert!(said(&[RingChange::Leave(MemberNumber(9))]).contains("no member 9"));
    assert!(said(&[RingChange::Weight(MemberNumber(1), 0)]).contains("at least 1"));
    assert!(said(&[RingChange::Admit(newcomer(1))]).contains("already"));
}

/// A fallback that is no replica may hold the only hints, and be restarted while it is leaving.
#[test]
fn a_leaving_member_goes_once_it_reports_that_it_keeps_nothing() {
    let leaver = MemberNumber(4);
    let mut ring = ring_of(4, 3);
    for partition in &mut ring.partitions {
        partition.row = (1..=3).map(MemberNumber).collect();
    }
    ring.members[3].leaving = true;
    ring.check().expect("a ring");
    let step_with = |progress: &Progress, is_up: bool, departures: usize| {
        let limits = Limits { departures, ..Limits::default() };
        advance(&ring, progress, |number| is_up || number != leaver, limits)
    };
    let step = |progress: &Progress, is_up: bool| step_with(progress, is_up, 1);
    let mut progress = Progress::default();
    assert_eq!((step(&progress, true), step(&progress, false)), (None, None));
    let (first, since) = (ring.partitions[0].first, ring.partitions[0].since);
    progress.note(&ring, Report { first, since, by: leaver, stage: Stage::Delivered });
    assert!(step(&progress, true).expect("it goes").member(leaver).is_none());
    assert_eq!(step_with(&progress, true, 0), None, "its vote is needed");
    let mut progress = Progress::default();
    progress.miss(leaver);
    // A member that is down has no vote that its removal could cost.
    assert!(step_with(&progress, false, 0).expect("it goes").member(leaver).is_none());
}

/// Whether a partition is at its goal. Down members may keep copies.
fn is_there(partition: &Partition) -> bool {
    partition.change.is_none() && partition.goal.is_none()
}

/// Partitions with two replicas down wait, whether their step has begun or not, and delay no
/// others.
#[test]
fn a_newcomer_gets_all_partitions_that_can_move_though_two_of_five_are_down() {
    let down = [4, 5].map(MemberNumber);
    let is_up = |number: MemberNumber| !down.contains(&number);
    for begun in [false, true] {
        let mut rng = ChaCha8Rng::seed_from_u64(2);
        let mut ring = apply_changes(&ring_of(5, 3), &[RingChange::Admit(newcomer(6))], is_up)
            .expect("granted");
        let stuck = |at: &Partition| down.iter().all(|number| at.row.contains(number));
        let comes =
            |at: &Partition| at.goal.iter().flatten().any(|replica| *replica == MemberNumber(6));
        let waiting = |ring: &Ring| ring.partitions.iter().filter(|at| comes(at)).count();
        let cannot = ring.partitions.iter().filter(|at| stuck(at) && comes(at)).count();
        assert!(cannot >= FEW_COPIES.copies && cannot < waiting(&ring), "{cannot}");
        let (incoming, epoch) = (MemberNumber(6), ring.epoch);
        for at in ring.partitions.iter_mut().filter(|at| begun && stuck(at) && comes(at)) {
            let goes =
                at.row.iter().find(|replica| !at.goal.iter().flatten().any(|it| it == *replica));
            at.change = Some(Change::Prepare { incoming, outgoing: goes.copied() });
            at.since = epoch;
        }
        drive(&mut ring, &down, &mut rng);
        assert_eq!(waiting(&ring), cannot);
        assert!(ring.partitions.iter().all(|at| is_there(at) || (stuck(at) && comes(at))));
        drive(&mut ring, &[], &mut rng);
        assert!(arrived(&ring), "they come back");
    }
}

#[test]
fn a_leaving_or_replaced_member_goes_though_a_third_member_is_down() {
    for seed in 0..20 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let numbers: Vec<MemberNumber> = (1..=5).map(MemberNumber).collect();
        let pair: Vec<MemberNumber> = numbers.sample(&mut rng, 2).copied().collect();
        let [old, down] = pair[..] else { panic!("two of five") };
        let replace = RingChange::Replace { old, new: MemberNumber(6) };
        for ring_changes in
            [vec![RingChange::Leave(old)], vec![RingChange::Admit(newcomer(6)), replace]]
        {
            let mut ring =
                apply_changes(&ring_of(5, 3), &ring_changes, |it| it != down).expect("granted");
            drive(&mut ring, &[down], &mut rng);
            assert!(ring.partitions.iter().all(is_there), "{ring_changes:?}, {down} down");
            assert!(ring.member(old).is_none() && ring.member(down).is_some());
        }
    }
}

/// Goals with members that went down later are replaced, as long as there are other members.
#[test]
fn partitions_go_elsewhere_when_their_newcomer_is_gone() {
    let (old, gone) = (MemberNumber(4), MemberNumber(5));
    let is_up = |number| number != gone;
    let ring = apply_changes(&ring_of(5, 3), &[RingChange::Leave(old)], |_| true).expect("granted");
    let ring = advance(&ring, &Progress::default(), |_| true, Limits::default()).expect("a step");
    let around = |ring: &Ring| plan_around(ring, |number| number == gone, is_up);
    let mut next = around(&ring).expect("there are others");
    legal(&next, &ring);
    assert_eq!(around(&next), None, "once is enough");
    drive(&mut next, &[gone], &mut ChaCha8Rng::seed_from_u64(3));
    assert!(next.partitions.iter().all(is_there) && next.member(old).is_none());
    // With manual joins others may wait for an operator; with no other member left, the goal waits
    // for this one.
    let manual = Settings { manual: true, ..ring.settings.clone() };
    assert_eq!(around(&Ring { settings: manual, ..ring.clone() }), None);
    let few =
        apply_changes(&ring, &[RingChange::Leave(MemberNumber(3))], |_| true).expect("granted");
    assert_eq!(around(&few), None);
}

/// The replica set has its minimum size, and one of its two members dies. A member that has come
/// back joins the set.
#[test]
fn a_replica_set_is_covered_though_one_of_its_last_replicas_is_gone() {
    let [first, gone, lost, back] = [1, 2, 3, 4].map(MemberNumber);
    let mut ring =
        apply_changes(&ring_of(4, 3), &[RingChange::Leave(lost)], |_| true).expect("granted");
    let at = &mut ring.partitions[0];
    (at.row, at.goal) = (vec![first, gone], Some(vec![first, gone, back]));
    at.change = Some(Change::Cover { lost, before: vec![first, gone, lost] });
    at.former = vec![lost];
    ring.check().expect("a ring");
    let step = |progress: &Progress| {
        let next = advance(&ring, progress, |number| number != gone, Limits::default());
        next.map_or(ring.partitions[0].clone(), |next| {
            legal(&next, &ring);
            next.partitions[0].clone()
        })
    };
    let mut progress = Progress::default();
    assert_eq!(step(&progress), ring.partitions[0], "it is merely down");
    progress.miss(gone);
    let next = step(&progress);
    assert_eq!(next.settling().map(|(incoming, _)| incoming), Some(back), "{next:?}");
}

/// A former replica takes over from a new one that is gone only if it could settle. It has to pull
/// from all others of its set, and would wait for the down one while only one replica counts.
#[test]
fn a_member_that_cannot_settle_does_not_take_over() {
    let [first, down, old, gone] = [1, 2, 3, 4].map(MemberNumber);
    let mut ring =
        apply_changes(&ring_of(4, 3), &[RingChange::Leave(old)], |_| true).expect("granted");
    let at = &mut ring.partitions[0];
    (at.row, at.goal, at.former) = (vec![first, down, gone], None, vec![old]);
    let before = vec![vec![first, down, old], vec![first, down]];
    at.change = Some(Change::Settle { incoming: gone, before });
    ring.check().expect("a ring");
    let mut progress = Progress::default();
    [down, gone].into_iter().for_each(|number| progress.miss(number));
    let takes = |is_up: &[MemberNumber]| {
        let next = advance(&ring, &progress, |it| is_up.contains(&it), Limits::default());
        let at = next.map_or(ring.partitions[0].clone(), |next| next.partitions[0].clone());
        at.settling().map(|(incoming, _)| incoming)
    };
    assert_eq!(takes(&[first, old]), Some(gone), "it is waited for");
    assert_eq!(takes(&[first, down, old]), Some(old));
}

/// A node that rejoined with a new ID leaves with its old entry, and may have hints.
#[test]
fn a_member_that_leaves_with_its_predecessor_is_remembered() {
    let (old, new) = (MemberNumber(4), MemberNumber(5));
    let mut ring = ring_of(5, 3);
    for partition in &mut ring.partitions {
        partition.row = (1..=3).map(MemberNumber).collect();
    }
    let (name, addr) = (ring.members[3].name.clone(), ring.members[3].addr);
    (ring.members[4].name, ring.members[4].addr) = (name, addr);
    ring.members[3..].iter_mut().for_each(|member| member.leaving = true);
    ring.check().expect("a ring");
    let mut progress = Progress::default();
    [old, new].into_iter().for_each(|number| progress.miss(number));
    let is_up = |number: MemberNumber| number < old;
    let next = advance(&ring, &progress, is_up, Limits::default()).expect("both go");
    let away: Vec<MemberNumber> = next.away.iter().map(|away| away.number).collect();
    assert_eq!((next.members.len(), away), (3, vec![new]));
}

#[test]
fn full_members_get_no_replica_when_their_volumes_are_replaced_in_turn() {
    for count in 4..=7 {
        let mut ring = ring_of(count, 3);
        let mut rng = ChaCha8Rng::seed_from_u64(count.into());
        for number in 1..=count {
            let old = MemberNumber(number);
            let full = Vec::from_iter((number + 1..=count).map(MemberNumber));
            let mut changes = vec![RingChange::Succeed { old, new: newcomer(count + number) }];
            changes.extend(full.iter().copied().map(RingChange::PassOver));
            ring = apply_changes(&ring, &changes, |it| it != old).unwrap();
            let gains =
                |member: &&MemberNumber| ring.partitions.iter().any(|it| it.awaits(**member));
            assert_eq!(full.iter().find(gains), None, "{number} of {count}");
            drive(&mut ring, &[old], &mut rng);
            assert_eq!(ring.members.len(), usize::from(count));
        }
    }
}

#[test]
fn a_member_that_has_joined_manually_stays_empty_while_another_is_replaced() {
    let joins = [RingChange::Manual(true), RingChange::Admit(newcomer(4))];
    let mut ring = ring_of(3, 3);
    for change in joins {
        ring = apply_changes(&ring, &[change], |_| true).unwrap();
    }
    let old = MemberNumber(3);
    let wipe = RingChange::Succeed { old, new: newcomer(5) };
    ring = apply_changes(&ring, &[wipe], |it| it != old).unwrap();
    drive(&mut ring, &[old], &mut ChaCha8Rng::seed_from_u64(0));
    let replicas = [1, 2, 5].map(MemberNumber);
    assert!(ring.partitions.iter().all(|it| same_members(&it.row, &replicas)));
}
