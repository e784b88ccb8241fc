//! The time that members use when some of their clocks are wrong.

use std::ops::Range;

use ringdove_control::Event;

use super::net::{Net, finding, seconds};
use crate::machines::WALL_START_MS;

const ERRORS_MS: [i64; 3] = [45_000, -45_000, 3_000];

/// How far the time that a node uses is ahead of the true time, once it has chosen one.
fn error_ms(net: &Net, place: usize) -> Option<i64> {
    let node = &net.nodes[place];
    let origin_ms = node.machine.as_ref()?.time_origin_ms()?;
    Some(origin_ms - WALL_START_MS as i64 - node.born.as_millis() as i64)
}

/// Runs for longer than a reading counts. No node may use a wrong time after any event, and all
/// must have chosen one in the end.
#[track_caller]
fn keeps_time(net: &mut Net) {
    let errors = |net: &Net| {
        let running = (0..net.nodes.len()).filter(|place| net.nodes[*place].machine.is_some());
        Vec::from_iter(running.map(|place| error_ms(net, place)))
    };
    let is_wrong = |net: &Net| errors(net).iter().flatten().any(|ms| ms.abs() > 20);
    assert!(!net.run_until(seconds(15.0), is_wrong), "{:?}", errors(net));
    assert!(!errors(net).contains(&None), "{:?}", errors(net));
}

fn restart(net: &mut Net, place: usize) {
    net.kill(place);
    net.start(place);
}

#[test]
fn a_clock_that_jumps_or_is_wrong_at_the_start_is_never_used() {
    for count in [2, 3, 4, 9] {
        let mut net = Net::members(1, count, count);
        keeps_time(&mut net);
        for ahead_ms in ERRORS_MS {
            net.nodes[0].wall_ahead_ms = ahead_ms;
            keeps_time(&mut net);
            restart(&mut net, 0);
            keeps_time(&mut net);
            for place in 0..count {
                let status = net.machine(place).status_part().sentences.concat();
                assert!(status.contains("n1 expires nothing by its own clock"), "{status}");
            }
        }
        net.nodes[0].wall_ahead_ms = 0;
        keeps_time(&mut net);
        assert_eq!(finding(&net, 0, "clock-differs"), None);
    }
}

#[test]
fn the_time_stays_right_while_members_are_missing() {
    for ahead_ms in ERRORS_MS {
        let mut net = Net::members(2, 3, 3);
        net.nodes[0].wall_ahead_ms = ahead_ms;
        keeps_time(&mut net);
        net.kill(2);
        for place in [0, 1] {
            restart(&mut net, place);
            keeps_time(&mut net);
        }
        net.kill(1);
        net.nodes[0].wall_ahead_ms *= 2;
        keeps_time(&mut net);
    }
}

#[test]
fn two_nodes_that_start_with_different_clocks_use_the_earlier_one() {
    let mut net = Net::members(3, 3, 2);
    net.nodes[0].wall_ahead_ms = 45_000;
    keeps_time(&mut net);
}

#[test]
fn all_nodes_follow_when_most_clocks_are_set() {
    for count in [1, 2, 3, 5] {
        let mut net = Net::members(4, count, count);
        keeps_time(&mut net);
        (0..=count / 2).for_each(|place| net.nodes[place].wall_ahead_ms = 60_000);
        net.run(5.0);
        for place in 0..count {
            assert!(error_ms(&net, place).is_some_and(|ms| ms.abs_diff(60_000) < 20), "{count}");
        }
    }
}

/// A cluster whose machines have a boot ID, so that its nodes save their time.
fn booted(seed: u64, count: usize) -> Net {
    let mut net = Net::empty(seed);
    net.add_all(count, &Vec::from_iter(0..count));
    (0..count).for_each(|place| net.boot(place));
    assert!(net.run_until(seconds(30.0), Net::settled));
    keeps_time(&mut net);
    net
}

fn reboot(net: &mut Net, places: Range<usize>) {
    places.clone().for_each(|place| net.kill(place));
    net.run(20.0);
    places.for_each(|place| net.boot(place));
}

#[test]
fn a_minority_that_is_cut_off_keeps_its_time_and_says_so() {
    for ahead_ms in [7_200_000, -7_200_000] {
        let mut net = booted(6, 12);
        for node in &mut net.nodes[..4] {
            (node.wall_ahead_ms, node.part) = (ahead_ms, 1);
        }
        keeps_time(&mut net);
        (0..4).for_each(|place| net.kill(place));
        (0..4).for_each(|place| net.start(place));
        keeps_time(&mut net);
        let found = finding(&net, 0, "clock-differs").expect("its own clock");
        let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
        assert!(found.what.contains(&format!("{direction} the time that n1 uses.")), "{found:?}");
        assert!(found.what.contains("keeps its time until most members"), "{found:?}");
        net.run(30.0);
        assert_eq!(finding(&net, 4, "clock-differs"), None);
    }
}

#[test]
fn small_steps_of_a_clock_that_is_cut_off_do_not_add_up() {
    let mut net = booted(7, 3);
    net.nodes[0].part = 1;
    net.run(5.0);
    for _ in 0..5 {
        net.nodes[0].wall_ahead_ms += 900;
        keeps_time(&mut net);
    }
}

#[test]
fn a_minority_whose_machines_reboot_finds_its_time_whether_or_not_its_clocks_were_set() {
    for ahead_ms in [7_200_000, -7_200_000] {
        for is_set in [false, true] {
            let mut net = booted(8, 5);
            for node in &mut net.nodes[..2] {
                (node.wall_ahead_ms, node.part) = (ahead_ms, 1);
            }
            keeps_time(&mut net);
            (0..2).for_each(|place| net.kill(place));
            if is_set {
                net.nodes.iter_mut().for_each(|node| node.wall_ahead_ms = 0);
            }
            reboot(&mut net, 0..2);
            keeps_time(&mut net);
        }
    }
}

#[test]
fn a_node_that_has_guessed_the_time_corrects_it_before_it_uses_a_member() {
    let mut net = booted(9, 5);
    (0..2).for_each(|place| net.kill(place));
    for node in &mut net.nodes[..2] {
        (node.wall_ahead_ms, node.part) = (7_200_000, 1);
    }
    reboot(&mut net, 0..2);
    net.run(5.0);
    assert!(error_ms(&net, 0).is_some_and(|ms| ms > 7_000_000), "nothing tells the time");
    // Node 0 hears the others before they hear it.
    net.nodes[0].part = 0;
    net.cut.extend((2..5).map(|other| (0, other)));
    let members = Vec::from_iter((2..5).map(|it| net.machine(it).view().expect("a member").me));
    members.iter().for_each(|member| net.step(0, Event::Lane(*member, true)));
    let uses_member = |net: &Net| {
        let view = net.nodes[0].view.as_ref().expect("a member");
        members.iter().any(|member| view.is_up(*member))
    };
    assert!(!net.run_until(seconds(3.0), uses_member));
    net.cut.clear();
    assert!(net.run_until(seconds(10.0), uses_member));
    assert!(error_ms(&net, 0).is_some_and(|ms| ms.abs() < 20));
}

#[test]
fn a_large_cluster_ignores_a_minority_and_follows_a_majority() {
    let mut net = booted(10, 70);
    net.nodes[..35].iter_mut().for_each(|node| node.wall_ahead_ms = 60_000);
    keeps_time(&mut net);
    net.nodes[35..45].iter_mut().for_each(|node| node.wall_ahead_ms = 60_000);
    let follows = |net: &Net| (0..70).all(|it| net.time_error_ms(it).is_some_and(|ms| ms > 59_900));
    assert!(net.run_until(seconds(30.0), follows));
}

#[test]
fn the_only_replica_of_a_key_compares_its_clock_before_it_serves() {
    let mut net = Net::empty(5);
    net.add_all(3, &[0, 1, 2]);
    for place in 0..3 {
        net.nodes[place].config.copies = 1;
        net.start(place);
    }
    keeps_time(&mut net);
    net.nodes[0].wall_ahead_ms = 45_000;
    restart(&mut net, 0);
    assert!(net.run_until(seconds(5.0), |net| net.nodes[0].view.is_some()));
    assert!(error_ms(&net, 0).is_some_and(|ms| ms.abs() < 20));
}
