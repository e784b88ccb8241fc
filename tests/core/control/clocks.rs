//! The time that members use when the clock of one of them is wrong.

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
