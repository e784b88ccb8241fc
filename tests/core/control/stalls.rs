//! Members that answer heartbeats but cannot do their work are reported, and avoided if they can be.

use ringdove_control::Event;
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::testing::histories::seeds_below;
use ringdove_protocol::wire::gossip::StallCause;

use super::net::{Net, addr, finding, seconds};

/// A cluster whose lanes are open.
fn cluster(seed: u64, count: usize) -> Net {
    let mut net = Net::members(seed, count, count);
    assert!(net.run_until(seconds(30.0), Net::settled));
    for at in 0..count {
        for other in (0..count).filter(|other| *other != at) {
            net.step(at, Event::Lane(member(&net, other), true));
        }
    }
    net
}

fn member(net: &Net, at: usize) -> MemberNumber {
    net.nodes[at].view.as_ref().expect("founded").me
}

/// What is wrong for a while.
#[derive(Default)]
struct Faults<'a> {
    /// The nodes whose watchdogs report a slow disk.
    slow: &'a [usize],
    /// Those whose disks have had a slow operation lately.
    was_slow: &'a [usize],
    /// The nodes to and from which no large packet passes.
    behind_black_hole: &'a [usize],
}

/// Runs the cluster, and plays the part of its servers.
fn run(net: &mut Net, length_s: u32, faults: &Faults<'_>) {
    let hidden = Vec::from_iter(faults.behind_black_hole.iter().map(|at| member(net, *at)));
    for _ in 0..4 * length_s {
        faults.was_slow.iter().for_each(|at| net.step(*at, Event::DiskWasSlow));
        faults.slow.iter().for_each(|at| net.step(*at, Event::Stalled(StallCause::SlowDisk)));
        net.run(0.25);
        for at in 0..net.nodes.len() {
            for (checked, id) in std::mem::take(&mut net.nodes[at].checked_lanes) {
                if !hidden.contains(&checked) && !faults.behind_black_hole.contains(&at) {
                    net.step(at, Event::LaneChecked(checked, id.serial));
                }
            }
        }
    }
}

/// Whether the shards of one node send requests to another, or coordinate them if both are the same.
fn uses(net: &Net, at: usize, other: usize) -> bool {
    let view = net.nodes[at].view.as_ref().expect("founded");
    view.is_up(member(net, other)) && !(at == other && view.is_avoided)
}

fn assert_healthy(net: &Net) {
    for at in 0..net.nodes.len() {
        let status = net.machine(at).status_part();
        assert_eq!((status.health.as_str(), status.survives), ("healthy", 1), "{status:?}");
        assert!((0..net.nodes.len()).all(|other| uses(net, at, other)));
    }
}

#[test]
fn a_stalled_member_is_named_and_avoided_until_it_has_worked_for_a_while() {
    for count in [3, 20] {
        let mut net = cluster(1, count);
        run(&mut net, 1, &Faults { slow: &[1], ..Faults::default() });
        for at in 0..count {
            let status = net.machine(at).status_part();
            assert_eq!((status.health.as_str(), status.survives), ("degraded", 0), "{status:?}");
            let found = finding(&net, at, "slow-disk").expect("it is reported");
            assert_eq!((found.grade.as_str(), found.members), ("bad", vec!["n2".to_owned()]));
            assert!(!uses(&net, at, 1) && uses(&net, at, 0));
            let (_, roster) = net.machine(at).roster().expect("a member");
            let is_named = |it: &&_| {
                matches!(it, ringdove_protocol::ring::RosterEntry { takes_writes: true, .. })
            };
            assert_eq!(roster.members.iter().filter(is_named).count(), count - 1);
        }
        run(&mut net, 8, &Faults::default());
        assert!(!uses(&net, 0, 1), "one quick operation proves nothing");
        run(&mut net, 4, &Faults::default());
        assert_healthy(&net);
    }
}

#[test]
fn stalled_members_keep_serving_if_there_is_no_quorum_without_them() {
    let mut net = cluster(2, 3);
    run(&mut net, 2, &Faults { slow: &[0, 1, 2], ..Faults::default() });
    for at in 0..3 {
        assert!((0..3).all(|other| uses(&net, at, other)));
        assert_eq!(net.machine(at).status_part().health, "degraded");
    }
    let one = Faults { slow: &[1], ..Faults::default() };
    run(&mut net, 12, &one);
    assert!(!uses(&net, 0, 1));
    net.stop(2);
    net.run(1.0);
    assert!(uses(&net, 0, 1) && uses(&net, 1, 1), "it is needed again");
}

#[test]
fn neither_the_first_nor_the_last_of_disks_that_are_all_slow_is_avoided() {
    let mut net = cluster(5, 3);
    let was_slow = &[0, 1, 2];
    for (length_s, slow) in [(1, &[][..]), (2, &[0]), (2, &[0, 1, 2]), (12, &[2])] {
        for _ in 0..length_s {
            run(&mut net, 1, &Faults { slow, was_slow, ..Faults::default() });
            assert!((0..3).all(|at| (0..3).all(|other| uses(&net, at, other))), "{slow:?}");
        }
    }
    run(&mut net, 3, &Faults { slow: &[2], ..Faults::default() });
    assert!(!uses(&net, 0, 2), "the others have recovered");
}

#[test]
fn a_lane_that_drops_large_packets_is_named_and_avoided() {
    for count in [3, 10] {
        let mut net = cluster(3, count);
        run(&mut net, 20, &Faults::default());
        assert_healthy(&net);
        let hole = Faults { behind_black_hole: &[2], ..Faults::default() };
        run(&mut net, if count == 3 { 8 } else { 12 }, &hole);
        for _ in 0..5 {
            for at in [0, 1] {
                let found = finding(&net, at, "stalled-connection").expect("it is reported");
                assert!(found.members == ["n3"] && found.next.contains("MTU"), "{found:?}");
                assert_eq!(net.machine(at).status_part().survives, 0);
                assert!(!uses(&net, at, 2) && uses(&net, at, 1 - at));
                // TCP gives the connection up, and the small handshake of the next one passes.
                net.step(at, Event::Lane(member(&net, 2), false));
                net.step(at, Event::Lane(member(&net, 2), true));
            }
            run(&mut net, 10, &hole);
        }
        run(&mut net, 20, &Faults::default());
        assert_healthy(&net);
    }
}

#[test]
fn a_lane_that_closes_just_before_its_stall_has_stalled_and_an_earlier_one_has_not() {
    for (silence_s, has_stalled) in [(2, false), (5, true)] {
        let mut net = cluster(3, 2);
        run(&mut net, 20, &Faults::default());
        run(&mut net, silence_s, &Faults { behind_black_hole: &[1], ..Faults::default() });
        assert!(finding(&net, 0, "stalled-connection").is_none());
        // The other end closes the lane, and the small handshake of the next one passes.
        net.step(0, Event::Lane(member(&net, 1), false));
        net.step(0, Event::Lane(member(&net, 1), true));
        let is_reported = finding(&net, 0, "stalled-connection").is_some();
        assert_eq!(is_reported, has_stalled, "after {silence_s} s");
    }
}

#[test]
fn a_node_whose_own_shard_is_stalled_blames_no_lane() {
    let mut net = cluster(4, 3);
    run(&mut net, 10, &Faults { slow: &[0], behind_black_hole: &[0], ..Faults::default() });
    assert!((0..3).all(|at| finding(&net, at, "stalled-connection").is_none()));
}

#[test]
fn a_member_that_cannot_hear_does_not_make_the_others_drop_each_other() {
    for (seed, count) in (0..12).zip([3, 5, 8, 20].into_iter().cycle()) {
        let mut net = Net::members(seed, count, count);
        assert!(net.run_until(seconds(30.0), Net::settled));
        net.cut.extend((1..count).map(|other| (other, 0)));
        let has_dropped = |net: &Net| (1..count).any(|at| (1..count).any(|it| !uses(net, at, it)));
        assert!(!net.run_until(seconds(30.0), has_dropped), "seed {seed}, {count} members");
        assert!((1..count).all(|at| !uses(&net, at, 0)), "seed {seed}: the deaf one is down");
    }
}

#[test]
fn a_member_that_is_heard_but_not_reached_stays_down() {
    for seed in seeds_below(10) {
        let mut net = Net::cluster(seed, 3);
        assert!(net.run_until(seconds(30.0), Net::settled));
        net.stop(2);
        // It still gets the acks of its own probes, and so refutes every suspicion.
        net.nodes[2].config.advertise = addr(98);
        net.start(2);
        net.run(10.0);
        let is_used = |net: &Net| (0..2).any(|at| net.seen(at).len() == 3);
        assert!(!net.run_until(seconds(30.0), is_used), "seed {seed}");
    }
}

#[test]
fn a_lane_that_is_seconds_behind_is_named_although_answers_keep_arriving() {
    let mut net = cluster(6, 3);
    let far = member(&net, 2);
    let mut in_flight = Vec::new();
    for quarter in 0..120 {
        for (_, id) in net.nodes[0].checked_lanes.extract_if(.., |(to, _)| *to == far) {
            in_flight.push((quarter + 16, id.serial));
        }
        for (_, serial) in in_flight.extract_if(.., |(due, _)| *due <= quarter) {
            net.step(0, Event::LaneChecked(far, serial));
        }
        for at in 0..3 {
            for (checked, id) in net.nodes[at].checked_lanes.split_off(0) {
                net.step(at, Event::LaneChecked(checked, id.serial));
            }
        }
        net.run(0.25);
        assert!(
            quarter < 48 || finding(&net, 0, "stalled-connection").is_some() && !uses(&net, 0, 2),
            "{quarter}"
        );
    }
    let is_late = |net: &Net| net.nodes[0].view.as_ref().expect("founded").silent.contains(&far);
    run(&mut net, 13, &Faults::default());
    assert!(uses(&net, 0, 2) && is_late(&net), "it must first keep up with the writes");
    run(&mut net, 12, &Faults::default());
    assert!(!is_late(&net));
}

#[test]
fn a_lane_that_moves_is_late_but_stalls_only_when_it_stops() {
    let mut net = cluster(6, 3);
    let far = member(&net, 2);
    let is_late = |net: &Net| net.nodes[0].view.as_ref().expect("founded").silent.contains(&far);
    for quarter in 0..120 {
        for at in 0..3 {
            for (checked, id) in net.nodes[at].checked_lanes.split_off(0) {
                if (at, checked) != (0, far) {
                    net.step(at, Event::LaneChecked(checked, id.serial));
                } else if quarter < 80 {
                    net.step(at, Event::LaneMoved(far));
                }
            }
        }
        net.run(0.25);
        if (20..100).contains(&quarter) {
            assert!(is_late(&net) && uses(&net, 0, 2), "{quarter}");
            assert!(finding(&net, 0, "stalled-connection").is_none(), "{quarter}");
        }
    }
    assert!(finding(&net, 0, "stalled-connection").is_some() && !uses(&net, 0, 2));
}

#[test]
fn partitions_whose_quorum_hangs_are_unavailable() {
    let mut net = cluster(7, 5);
    // The only partition is on the first three nodes.
    for (hung, expected) in [(4, ("degraded", 0)), (1, ("degraded", 0)), (2, ("unavailable", 1))] {
        net.step(hung, Event::Stalled(StallCause::HungDisk));
        run(&mut net, 1, &Faults::default());
        let status = net.machine(0).status_part();
        assert_eq!((status.health.as_str(), status.partitions_unavailable), expected, "{status:?}");
    }
}

#[test]
fn a_leader_whose_disk_hangs_lets_another_member_lead() {
    let mut net = cluster(8, 3);
    let leader = net.machine(0).leader().expect("a leader");
    let at = (0..3).find(|at| member(&net, *at) == leader).expect("a member");
    for _ in 0..30 {
        net.step(at, Event::Stalled(StallCause::HungDisk));
        run(&mut net, 1, &Faults::default());
    }
    assert!(net.machine((at + 1) % 3).leader().is_some_and(|it| it != leader));
}
