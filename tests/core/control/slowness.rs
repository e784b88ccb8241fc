//! A member that is steadily slower than the others says so, and no other member does.

use std::time::Duration;

use ringdove_control::{DelayCause, Event};
use ringdove_protocol::testing::histories::seeds_below;

use super::net::{Net, finding, seconds};

/// The time between two looks at the cluster.
const SLICE_MS: u64 = 100;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// What delays a node.
#[derive(Debug, Clone, Copy)]
enum Fault {
    Pauses { length_ms: u64, every_ms: u64 },
    Fsyncs { ms: u64 },
    Link { each_way_ms: u64 },
}

const PAUSES: Fault = Fault::Pauses { length_ms: 200, every_ms: 1000 };
const FSYNCS: Fault = Fault::Fsyncs { ms: 100 };
const LINK: Fault = Fault::Link { each_way_ms: 50 };

/// A cluster whose members have measured themselves.
fn cluster(seed: u64, count: usize) -> Net {
    let mut net = Net::members(seed, count, count);
    assert!(net.run_slices(30.0, Net::settled));
    net.run(6.0);
    net
}

/// A cluster whose first `near` members are in one zone, 40 ms from the zone of the others.
fn two_sites(seed: u64, count: usize, near: usize) -> Net {
    let mut net = Net::members(seed, count, count);
    let zone = |at: usize| if at < near { "near" } else { "far" }.to_owned();
    set_distance(&mut net, near, ms(40));
    for at in 0..count {
        net.kill(at);
        let node = &mut net.nodes[at];
        node.config.zone = zone(at);
        let members = &mut node.disk.ring.as_mut().expect("a ring").members;
        members.iter_mut().enumerate().for_each(|(at, member)| member.zone = zone(at));
    }
    (0..count).for_each(|at| net.start(at));
    assert!(net.run_slices(30.0, Net::settled));
    net
}

fn set_distance(net: &mut Net, near: usize, each_way: Duration) {
    for far in near..net.nodes.len() {
        net.slow.extend((0..near).flat_map(|at| [((at, far), each_way), ((far, at), each_way)]));
    }
}

/// Runs the cluster while these nodes have a fault, and plays the part of their servers.
fn run(net: &mut Net, length_ms: u64, faulty: &[usize], fault: Fault) {
    let links = net.slow.clone();
    if let Fault::Link { each_way_ms } = fault {
        for at in faulty {
            for link in (0..net.nodes.len()).flat_map(|other| [(*at, other), (other, *at)]) {
                *net.slow.entry(link).or_default() += ms(each_way_ms);
            }
        }
    }
    for elapsed_ms in (0..length_ms).step_by(SLICE_MS as usize) {
        for at in faulty {
            match fault {
                Fault::Pauses { length_ms, every_ms } => {
                    if elapsed_ms % every_ms == 0 {
                        net.nodes[*at].paused = net.now + ms(length_ms);
                    }
                    let end_ms = length_ms.next_multiple_of(SLICE_MS);
                    if elapsed_ms >= end_ms && (elapsed_ms - end_ms) % every_ms == 0 {
                        // The server's timer may have been due only 20 ms into the pause.
                        net.step(*at, Event::Delayed(DelayCause::Pause, ms(length_ms - 20)));
                    }
                }
                Fault::Fsyncs { ms: took } if elapsed_ms % 1200 == 1100 => {
                    net.step(*at, Event::Delayed(DelayCause::Fsync, ms(took)));
                }
                Fault::Fsyncs { .. } | Fault::Link { .. } => {}
            }
        }
        net.run_until(ms(SLICE_MS), |_| false);
    }
    net.slow = links;
}

/// Asserts that the shards of every node take exactly these nodes for slow.
#[track_caller]
fn assert_slow(net: &Net, expected: &[usize], context: &str) {
    let view = |at: usize| net.nodes[at].view.as_ref().expect("founded");
    let expected = Vec::from_iter(expected.iter().map(|at| view(*at).me));
    for at in 0..net.nodes.len() {
        assert_eq!(view(at).slow, expected, "at node {at}: {context}");
    }
}

/// How often a node has become slow.
fn verdicts(net: &Net, at: usize) -> usize {
    net.nodes[at].said.iter().filter(|line| line.contains("this node is slow")).count()
}

#[track_caller]
fn assert_nobody_was_slow(net: &Net, context: &str) {
    assert!((0..net.nodes.len()).all(|at| verdicts(net, at) == 0), "{context}");
}

#[test]
fn every_kind_of_slowness_is_known_to_all_members_within_8_s() {
    let pauses = |length_ms, every_ms| (Fault::Pauses { length_ms, every_ms }, "its pauses");
    let faults = [
        pauses(50, 1000),
        pauses(50, 3000),
        pauses(120, 4000),
        pauses(400, 1000),
        pauses(400, 4000),
        // A tenth of a processor.
        pauses(90, 100),
        (FSYNCS, "its disk"),
        (LINK, "its link"),
    ];
    for seed in seeds_below(20) {
        for count in [3, 5, 20] {
            for (fault, cause) in faults {
                let context = format!("seed {seed}, {count} members, {fault:?}");
                let mut net = cluster(seed, count);
                run(&mut net, 8000, &[1], fault);
                assert_slow(&net, &[1], &context);
                assert!(net.nodes[1].said.iter().any(|line| line.contains(cause)), "{context}");
                run(&mut net, 48_000, &[1], fault);
                assert_slow(&net, &[1], &context);
                assert_eq!((0..count).map(|at| verdicts(&net, at)).sum::<usize>(), 1, "{context}");
            }
        }
    }
}

#[test]
fn rare_pauses_count_if_they_delay_a_hundredth_of_the_routed_writes() {
    for length_ms in [100, 200, 300, 400] {
        // A third of the writes go to the member.
        let every_ms = length_ms / 3 * 100;
        let mut net = cluster(1, 3);
        run(&mut net, every_ms * 2 + 4000, &[1], Fault::Pauses { length_ms, every_ms });
        assert_slow(&net, &[1], &format!("{length_ms} ms"));
    }
}

#[test]
fn short_pauses_count_from_the_third() {
    let fault = Fault::Pauses { length_ms: 50, every_ms: 4000 };
    let mut net = cluster(1, 3);
    run(&mut net, 8000, &[1], fault);
    net.run(20.0);
    assert_nobody_was_slow(&net, "two pauses");
    run(&mut net, 8200, &[1], fault);
    assert_slow(&net, &[1], "three pauses");
}

#[test]
fn one_pause_or_one_bad_second_of_a_disk_or_link_makes_nobody_slow() {
    let mut net = cluster(2, 3);
    for length_ms in [50, 400, 3000, 60_000] {
        run(&mut net, length_ms + 200, &[1], Fault::Pauses { length_ms, every_ms: 100_000 });
        net.run(20.0);
    }
    for fault in [FSYNCS, LINK] {
        run(&mut net, 2400, &[1], fault);
        net.run(20.0);
    }
    assert_nobody_was_slow(&net, "hiccups");
}

#[test]
fn nobody_is_slow_if_all_become_so_at_once() {
    for seed in seeds_below(10) {
        for count in [2, 3, 5, 40] {
            for fault in [PAUSES, FSYNCS, LINK] {
                let mut net = cluster(seed, count);
                run(&mut net, 20_000, &Vec::from_iter(0..count), fault);
                net.run(15.0);
                assert_nobody_was_slow(&net, &format!("seed {seed}, {count} members, {fault:?}"));
            }
        }
    }
}

#[test]
fn a_member_that_has_just_started_does_not_make_the_others_slow() {
    let mut net = cluster(3, 2);
    run(&mut net, 6000, &[0, 1], FSYNCS);
    net.stop(1);
    net.start(1);
    // An idle disk is first tested after 3 s.
    run(&mut net, 3600, &[0], FSYNCS);
    run(&mut net, 12_000, &[0, 1], FSYNCS);
    assert_nobody_was_slow(&net, "a restart");
}

#[test]
fn two_of_five_members_can_be_slow_but_not_three() {
    let mut net = cluster(4, 5);
    run(&mut net, 8000, &[0, 3], FSYNCS);
    assert_slow(&net, &[0, 3], "two");
    run(&mut net, 40_000, &[0, 3, 4], FSYNCS);
    assert_slow(&net, &[], "three");
}

#[test]
fn a_bad_link_between_two_members_makes_neither_slow() {
    let mut net = cluster(5, 3);
    net.slow.extend([((0, 1), ms(100)), ((1, 0), ms(100))]);
    net.run(60.0);
    assert_nobody_was_slow(&net, "one link");
}

#[test]
fn distance_is_no_slowness_but_a_bad_link_in_a_distant_site_is() {
    for (count, near) in [(3, 2), (6, 3)] {
        let mut net = two_sites(6, count, near);
        // The distance is measured anew each hour.
        net.run(if count == 3 { 7300.0 } else { 60.0 });
        assert_nobody_was_slow(&net, "two sites");
        run(&mut net, 8000, &[count - 1], LINK);
        assert_slow(&net, &[count - 1], "a bad link");
    }
}

#[test]
fn a_congested_link_between_sites_makes_nobody_slow() {
    for (count, near) in [(6, 3), (30, 27)] {
        let mut net = two_sites(7, count, near);
        net.run(20.0);
        set_distance(&mut net, near, ms(90));
        net.run(120.0);
        assert_nobody_was_slow(&net, &format!("{count} members"));
    }
}

#[test]
fn a_member_recovers_later_after_each_relapse_until_it_has_long_been_well() {
    let mut net = cluster(8, 3);
    let is_well = |net: &Net| net.nodes[0].view.as_ref().expect("founded").slow.is_empty();
    for (well_s, recovery_s) in [(0, 30), (60, 120), (60, 480), (60, 1920), (60, 1920), (3600, 30)]
    {
        net.run(f64::from(well_s));
        run(&mut net, 6000, &[1], FSYNCS);
        assert!(!net.run_until(seconds(f64::from(recovery_s)), is_well), "{recovery_s} s");
        net.run(3.0);
        assert_slow(&net, &[], &format!("{recovery_s} s"));
    }
    assert!(net.nodes[1].said.last().is_some_and(|line| line.contains("no longer slow")));
}

#[test]
fn a_member_that_is_slow_every_other_minute_stays_slow() {
    let mut net = cluster(9, 3);
    for _ in 0..10 {
        run(&mut net, 60_000, &[1], PAUSES);
        net.run(60.0);
    }
    assert_eq!(verdicts(&net, 1), 2);
    assert_slow(&net, &[1], "after a good minute");
}

#[test]
fn a_restart_ends_the_verdict() {
    let mut net = cluster(10, 3);
    run(&mut net, 8000, &[1], PAUSES);
    assert_slow(&net, &[1], "before the restart");
    net.kill(1);
    net.start(1);
    net.run(1.0);
    assert_slow(&net, &[], "after the restart");
}

#[test]
fn every_member_names_the_slow_one_while_the_cluster_stays_healthy() {
    let mut net = cluster(11, 3);
    run(&mut net, 8400, &[1], FSYNCS);
    for at in 0..3 {
        let found = finding(&net, at, "slow-member").expect("it is reported");
        assert_eq!((found.grade.as_str(), found.members), ("waits", vec!["n2".to_owned()]));
        let start = "n2 is slow because of its disk: its latency is 100 ms, and that of the others";
        assert!(found.what.starts_with(start) && found.what.contains("yielded"), "{}", found.what);
        assert!(found.next.contains("the disk of n2"), "{}", found.next);
        let machine = net.machine(at);
        let status = machine.status_part();
        assert_eq!((status.health.as_str(), status.survives), ("healthy", 1));
        let latencies = machine.placement().expect("a member").latencies;
        let slow = Vec::from_iter(machine.members().iter().map(|it| latencies[&it.id].slow));
        assert_eq!(slow, [false, true, false]);
        let (_, roster) = machine.roster().expect("a member");
        assert_eq!(Vec::from_iter(roster.members.iter().map(|it| it.is_slow)), slow);
    }
    net.run(10.0);
    let found = finding(&net, 0, "slow-member").expect("it still yields");
    assert!(
        found.what.starts_with("n2 still counts as slow") && found.next.is_empty(),
        "{found:?}"
    );
    net.run(25.0);
    assert_eq!(finding(&net, 0, "slow-member"), None);
}
