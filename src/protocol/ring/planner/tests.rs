//! Random clusters through random changes: balance, movement, zones, and that plans are
//! deterministic.

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::causality::Secret;
use crate::ring::{Change, ClusterId, Member, Partition, Settings, found};
use crate::testing::histories::some_of;
use crate::testing::rings;

fn member(number: u16, zone: usize, weight: u32) -> Member {
    let zone = if zone == 0 { String::new() } else { format!("z{zone}") };
    Member { zone, weight, ..rings::member(number) }
}

/// The ring once all targets are reached and leaving members are gone.
fn reached(ring: &Ring, target: &Target) -> Ring {
    let mut next = ring.clone();
    let partition =
        |planned: &Planned| Partition::settled(planned.first, planned.replica_set.clone());
    next.partitions = target.partitions.iter().map(partition).collect();
    next.members.retain(|member| !member.leaving);
    next.check().expect("a target is a ring");
    next
}

fn loads(ring: &Ring, target: &Target) -> Vec<f64> {
    let load = |member: &Member| {
        let held =
            target.partitions.iter().filter(|planned| planned.replica_set.contains(&member.number));
        held.map(|planned| f64::from(planned.slots)).sum()
    };
    ring.members.iter().map(load).collect()
}

/// The quality of a plan: the worst relative distance from the ideal; slots moved, and the least
/// possible; partitions that repeat a zone more often than they must.
struct Judged {
    away: f64,
    moved: f64,
    least: f64,
    zones: usize,
}

fn judge(ring: &Ring, target: &Target) -> Judged {
    let loads = loads(ring, target);
    let stays = |at: &usize| !ring.members[*at].leaving;
    let away = |at: usize| {
        // Half a slot off is unavoidable.
        let off = (loads[at] - target.ideal[at]).abs() - 0.5;
        off.max(0.0) / target.ideal[at]
    };
    let away = (0..loads.len()).filter(stays).map(away).fold(0.0, f64::max);
    let (mut moved, mut forced, mut zones) = (0.0, 0.0, 0);
    for planned in &target.partitions {
        let replica_set = ring.replica_set(planned.first);
        let slots = f64::from(planned.slots);
        let zone = |number: &MemberNumber| ring.member(*number).expect("a member").zone.as_str();
        let repeats = |replica_set: &[MemberNumber], number: &MemberNumber| {
            let same =
                |other: &&MemberNumber| !zone(number).is_empty() && zone(number) == zone(other);
            replica_set.iter().filter(same).count()
        };
        zones += usize::from(
            planned
                .replica_set
                .iter()
                .any(|n| repeats(&planned.replica_set, n) > target.zone_repeats),
        );
        moved += slots
            * planned.replica_set.iter().filter(|replica| !replica_set.contains(replica)).count()
                as f64;
        let mut kept: Vec<MemberNumber> = vec![];
        for replica in replica_set {
            let leaving = ring.member(*replica).expect("a member").leaving;
            if !leaving && repeats(&kept, replica) < target.zone_repeats {
                kept.push(*replica);
            }
        }
        forced += slots * planned.replica_set.len().saturating_sub(kept.len()) as f64;
    }
    let held = |at: usize| {
        let number = ring.members[at].number;
        let replica_sets =
            (0..ring.partitions.len()).filter(|p| ring.partitions[*p].row.contains(&number));
        replica_sets.map(|p| ring.slots_of(p).count() as f64).sum::<f64>()
    };
    let lacks =
        (0..loads.len()).filter(stays).map(|at| (target.ideal[at] - held(at)).max(0.0)).sum();
    Judged { away, moved, least: f64::max(lacks, forced), zones }
}

/// One random change of a ring's members or settings.
fn change(ring: &mut Ring, rng: &mut ChaCha8Rng, next: &mut u16, zones: usize) {
    let at = rng.random_range(0..ring.members.len());
    let zone = if zones == 0 { 0 } else { rng.random_range(1..=zones) };
    match rng.random_range(0..10) {
        0..4 => {
            for _ in 0..rng.random_range(1..=3) {
                *next += 1;
                let weight = if rng.random_bool(0.3) { rng.random_range(1..=4) } else { 1 };
                ring.members.push(member(*next, zone, weight));
            }
        }
        4..6 if ring.members.len() > 1 => ring.members[at].leaving = true,
        6..8 => {
            ring.members[at].leaving = true;
            *next += 1;
            let (zone, weight) = (ring.members[at].zone.clone(), ring.members[at].weight);
            ring.members.push(Member { zone, ..member(*next, 0, weight) });
        }
        8 => ring.members[at].weight = rng.random_range(1..=4),
        _ => ring.members[at].zone = member(1, zone, 1).zone,
    }
    if ring.members.iter().all(|member| member.leaving) {
        ring.members[0].leaving = false;
    }
}

#[test]
fn random_clusters_stay_balanced_and_move_little() {
    // With zones and without: slots moved, and the least possible.
    let mut sums = [(0.0, 0.0); 2];
    let (mut away, mut rates, mut plans) = (0.0, [1.0; 2], 0);
    // With zones, the limit at the end holds for a sum over clusters, and not for each of them.
    for seed in 0..some_of(0..24).end.max(2) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let most = [6, 20, 60, 200][rng.random_range(0..4)];
        let count = rng.random_range(1..=most);
        let zones = [0, 0, 3, 4, 5][rng.random_range(0..5)];
        let zone = |number: u16| {
            if zones == 0 { 0 } else { usize::from(number) % zones + 1 }
        };
        let members = (1..=count).map(|number| member(number, zone(number), 1)).collect();
        let copies = rng.random_range(1..=5);
        let first = found(
            ClusterId(1),
            Secret([0; 16]),
            members,
            Settings { copies, ..Settings::default() },
        );
        let mut ring = reached(&first, &plan(&first, |_| true).expect("members stay"));
        let mut next = count;
        for step in 0..8 {
            (0..rng.random_range(1..=3))
                .for_each(|_| change(&mut ring, &mut rng, &mut next, zones));
            let target = plan(&ring, |_| true).expect("members stay");
            assert_eq!(plan(&ring, |_| true), Some(target.clone()), "one ring has one plan");
            let judged = judge(&ring, &target);
            let what = format!("seed {seed} step {step}, {} members", ring.members.len());
            assert_eq!(judged.zones, 0, "{what}: a zone repeats too often in a replica set");
            assert!(judged.away < 0.02, "{what}: {:.4} from the ideal", judged.away);
            let kind = usize::from(zones > 0);
            if judged.least > 500.0 {
                rates[kind] = f64::max(rates[kind], judged.moved / judged.least);
            }
            let hair = judged.least * 1.10 + 50.0;
            assert!(
                kind == 1 || judged.moved <= hair,
                "{what}: {} of {}",
                judged.moved,
                judged.least
            );
            away = f64::max(away, judged.away);
            sums[kind] = (sums[kind].0 + judged.moved, sums[kind].1 + judged.least);
            plans += 1;
            ring = reached(&ring, &target);
        }
    }
    println!(
        "{plans} plans: at most {away:.4} from the ideal; where 500 slots move at least, without zones {:.3} times the least,",
        rates[0]
    );
    println!(
        "with zones {:.3} times a bound that they can keep out of reach; {sums:?} in all",
        rates[1]
    );
    sums.iter().for_each(|(moved, least)| assert!(*moved <= least * 1.10, "{sums:?}"));
}

/// Small clusters leave the planner least room, because a new replica must not have the partition
/// yet. Also, a change may come before the last one is complete.
#[test]
fn small_clusters_that_grow_and_shrink_move_little() {
    let mut worst: (f64, String) = (1.0, "the least, always".to_owned());
    for seed in some_of(0..300) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let count = rng.random_range(3..=5_u16);
        let members = (1..=count).map(|number| member(number, 0, 1)).collect();
        let mut ring = found(ClusterId(1), Secret([0; 16]), members, Settings::default());
        let together = rng.random_bool(0.3);
        for number in count + 1..=count + 3 {
            ring.members.push(member(number, 0, 1));
            if together && number < count + 3 {
                continue;
            }
            let target = plan(&ring, |_| true).expect("members stay");
            let whole = reached(&ring, &target);
            // When the next member joins, some partitions are done, and some not begun.
            let part = rng.random_range(0.0..1.2);
            let replica_sets =
                whole.partitions.iter().map(|at| match rng.random_bool(f64::min(part, 1.0)) {
                    true => at.clone(),
                    false => Partition::settled(at.first, ring.replica_set(at.first).to_vec()),
                });
            ring.partitions = replica_sets.collect();
        }
        ring = reached(&ring, &plan(&ring, |_| true).expect("members stay"));
        let leaving = rng.random_range(1..=2);
        for _ in 0..leaving {
            let at = rng.random_range(0..ring.members.len());
            ring.members[at].leaving = true;
        }
        let judged = judge(&ring, &plan(&ring, |_| true).expect("members stay"));
        let rate = judged.moved / judged.least;
        if rate > worst.0 {
            worst = (rate, format!("seed {seed}: {rate:.3} times the least"));
        }
    }
    println!("worst: {}", worst.1);
    assert!(worst.0 <= 1.02, "{}", worst.1);
}

#[test]
fn a_thousand_members_have_a_plan_and_a_newcomer_among_them() {
    let members = (1..=1000).map(|number| member(number, usize::from(number) % 4 + 1, 1)).collect();
    let first = found(ClusterId(1), Secret([0; 16]), members, Settings::default());
    let mut ring = reached(&first, &plan(&first, |_| true).expect("members stay"));
    ring.members.push(member(1001, 1, 1));
    let target = plan(&ring, |_| true).expect("members stay");
    let judged = judge(&ring, &target);
    assert!(judged.away < 0.02 && judged.zones == 0, "{}", judged.away);
    let load = loads(&ring, &target).last().copied().expect("the newcomer's");
    assert!((48.0..=50.0).contains(&load), "{load}");
}

#[test]
fn a_changing_partition_is_not_split_and_keeps_its_course() {
    let members: Vec<Member> = (1..=3).map(|number| member(number, 0, 1)).collect();
    let mut ring = found(ClusterId(1), Secret([0; 16]), members, Settings::default());
    ring.members.extend((4..=9).map(|number| member(number, 0, 1)));
    let [incoming, outgoing] = [MemberNumber(4), MemberNumber(1)];
    ring.partitions[5].change = Some(Change::Prepare { incoming, outgoing: Some(outgoing) });
    let target = plan(&ring, |_| true).expect("members stay");
    let slots = ring.slots_of(5).count();
    let planned =
        target.partitions.iter().find(|planned| planned.first == ring.partitions[5].first);
    assert_eq!(planned.map(|planned| usize::from(planned.slots)), Some(slots));
    let heading = ring.partitions[5].heading();
    assert!(heading.contains(&incoming) && !heading.contains(&outgoing), "{heading:?}");
    assert!(target.partitions.len() >= 9 * PARTITIONS_PER_MEMBER);
}

#[test]
fn too_few_zones_are_reported_and_still_spread() {
    let members = (1..=6).map(|number| member(number, usize::from(number) % 2 + 1, 1)).collect();
    let ring = found(ClusterId(1), Secret([0; 16]), members, Settings::default());
    let target = plan(&ring, |_| true).expect("members stay");
    assert_eq!(target.zone_repeats, 2);
    assert_eq!(judge(&ring, &target).zones, 0, "both zones are in every replica set");
}

/// Partitions that were planned for a down member could make no progress.
#[test]
fn a_down_member_keeps_its_replicas_and_gets_no_others() {
    let mut worst = 0.0;
    for seed in some_of(0..200) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let count = rng.random_range(4..=12_u16);
        let zones = [0, 0, 3][rng.random_range(0..3)];
        let zone = |number: u16| if zones == 0 { 0 } else { usize::from(number) % zones + 1 };
        let members = (1..=count).map(|number| member(number, zone(number), 1)).collect();
        let mut ring = found(ClusterId(1), Secret([0; 16]), members, Settings::default());
        let mut next = count;
        (0..rng.random_range(1..=2)).for_each(|_| change(&mut ring, &mut rng, &mut next, zones));
        let down = MemberNumber(rng.random_range(1..=count));
        let others = |member: &&Member| !member.leaving && member.number != down;
        if ring.members.iter().filter(others).count() < 3 {
            continue;
        }
        let target = plan(&ring, |number| number != down).expect("members stay");
        for planned in &target.partitions {
            let had = ring.replica_set(planned.first).contains(&down);
            assert!(had || !planned.replica_set.contains(&down), "seed {seed}: {planned:?}");
            assert_eq!(planned.replica_set.len(), 3);
        }
        if zones == 0 {
            worst = f64::max(worst, judge(&ring, &target).away);
        }
    }
    println!("at most {worst:.4} from the ideal");
    assert!(worst < 0.02, "{worst}");
}
