//! How soon members detect a failure, and how often wrongly.

use rand::RngExt;
use ringdove_protocol::testing::histories;
use ringdove_protocol::testing::histories::seeds_below;
use ringdove_protocol::wire::gossip::{Claim, MemberState};

use super::gossip::{all_up, claims, missed, number, running_views, tell};
use super::net::{Net, seconds};

#[test]
fn a_dead_replica_is_avoided_within_seconds_and_all_agree_soon() {
    let counts: &[usize] = if histories::all() { &[3, 4, 5, 7, 10, 30] } else { &[3, 10] };
    for &count in counts {
        let mut times = Vec::new();
        for seed in 0..20 {
            let mut net = Net::members(seed, count, count);
            assert!(net.run_slices(5.0, all_up));
            let calm = net.rng.0.random_range(3.0..5.0);
            net.run(calm);
            net.kill(count - 1);
            let start = net.now;
            let gone = |net: &Net| running_views(net).all(|seen| seen.len() == count - 1);
            assert!(net.run_slices(8.0, gone), "{count} members, seed {seed}");
            times.push((net.now - start).as_secs_f64());
        }
        times.sort_by(f64::total_cmp);
        println!(
            "{count} members: avoided by all after {:.2} s, at most {:.2} s",
            times[10], times[19]
        );
        assert!(
            times[10] < 2.0 && times[19] < if count > 10 { 5.0 } else { 3.5 },
            "{count} members: {times:?}"
        );
    }
}

/// All members soon see a killed member as down. The more of them confirm the suspicion, the
/// sooner.
#[test]
fn all_agree_soon_that_a_dead_member_is_down() {
    for count in [3, 10, 30] {
        for seed in seeds_below(3) {
            let mut net = Net::members(seed, count, count);
            assert!(net.run_slices(5.0, all_up));
            net.run(5.0);
            let start = net.now;
            net.kill(count - 1);
            let is_down = |net: &Net| {
                let claim = |place: usize| net.machine(place).claim(number(count - 1));
                (0..count - 1)
                    .all(|it| claim(it).is_some_and(|claim| claim.state == MemberState::Down))
            };
            assert!(net.run_slices(7.0, is_down), "{count} members, seed {seed}");
            println!("{count} members: down after {:.2} s", (net.now - start).as_secs_f64());
        }
    }
}

/// When a member is suspected, all others probe it once, and only a few go on to ask relays.
#[test]
fn a_few_make_sure_of_a_suspicion() {
    let (count, suspect) = (30, 7);
    let mut net = Net::members(9, count, count);
    assert!(net.run_slices(5.0, all_up));
    net.run(5.0);
    let boot = net.nodes[suspect].disk.boot;
    let claim = Claim { boot, incarnation: 0, state: MemberState::Suspect };
    // No refutation gets through.
    net.cut.extend((0..count).flat_map(|other| [(other, suspect), (suspect, other)]));
    net.observer.probed.clear();
    net.observer.relayed.clear();
    for to in (0..count).filter(|to| *to != suspect) {
        let from = if to == 0 { 1 } else { 0 };
        tell(&mut net, from, to, vec![claims(suspect, claim)]);
    }
    let probed = net.observer.probed.keys().filter(|(_, target)| *target == suspect).count();
    assert_eq!(probed, count - 1);
    net.run(0.3);
    let asked = net.observer.relayed.keys().filter(|(_, target)| *target == suspect).count();
    // Another one may have been due to probe it.
    assert!((5..8).contains(&asked), "{asked} of {count} make sure");
}

/// How many others a member probes in so many seconds.
fn probes(net: &mut Net, place: usize, length: f64) -> usize {
    net.observer.probed.clear();
    net.run(length);
    net.observer.probed.keys().filter(|(from, _)| *from == place).count()
}

/// An ack is late if it takes longer than that member's normal round trip. Relays are then asked to
/// probe it.
#[test]
fn on_a_fast_network_relays_are_asked_sooner() {
    let asked_after = |delay: f64| {
        let (count, dead) = (10, 9);
        let mut net = Net::members(13, count, count);
        net.conditions.delay = seconds(delay);
        assert!(net.run_slices(10.0, all_up));
        net.run(30.0);
        net.kill(dead);
        net.observer.relayed.clear();
        net.run(3.0);
        let about = net.observer.relayed.iter().filter(|((_, target), _)| *target == dead);
        let mut waits = Vec::from_iter(about.map(|(_, wait)| *wait));
        waits.sort_unstable();
        waits[waits.len() / 2]
    };
    let (fast, slow) = (asked_after(0.002), asked_after(0.1));
    println!("relays are asked after {fast:?}, and on a slow network after {slow:?}");
    assert!(fast * 2 < slow, "{fast:?}, and on a slow network {slow:?}");
}

/// A node in poor local health probes more slowly for a while: after others suspected it, and after
/// a pause.
#[test]
fn a_node_in_poor_local_health_probes_more_slowly() {
    for paused in [false, true] {
        let count = 40;
        let mut net = Net::members(11, count, count);
        assert!(net.run_slices(5.0, all_up));
        net.run(5.0);
        let typical = probes(&mut net, 0, 4.0);
        if paused {
            net.nodes[0].paused = net.now + seconds(4.5);
            net.run(4.5);
        }
        for incarnation in 0..if paused { 0 } else { 8 } {
            let boot = net.nodes[0].disk.boot;
            let claim = Claim { boot, incarnation, state: MemberState::Suspect };
            tell(&mut net, 1, 0, vec![claims(0, claim)]);
        }
        let careful = probes(&mut net, 0, 4.0);
        assert!(careful * 2 <= typical, "{careful} probes instead of {typical}; paused: {paused}");
        net.run(60.0);
        let again = probes(&mut net, 0, 4.0);
        assert!(again * 4 >= typical * 3, "{again} probes instead of {typical}; paused: {paused}");
    }
}

/// A node that receives nothing suspects itself first. It declares no member down, and does not
/// disturb others.
#[test]
fn a_node_that_receives_nothing_declares_no_member_down() {
    let count = 10;
    let mut net = Net::members(12, count, count);
    assert!(net.run_slices(5.0, all_up));
    net.run(5.0);
    net.cut.extend((1..count).map(|other| (other, 0)));
    for _ in 0..600 {
        net.run(0.1);
        for (place, of) in (1..count).flat_map(|place| (1..count).map(move |of| (place, of))) {
            let claim = net.machine(place).claim(number(of));
            assert!(
                claim.is_none_or(|it| it.state != MemberState::Down),
                "n{} at {:?}",
                of + 1,
                net.now
            );
        }
    }
    net.cut.clear();
    assert!(net.run_slices(5.0, all_up), "{:?}", missed(&net));
}

/// Trap 15. In small clusters every member probes all others in turn, so none is left out by
/// chance.
#[test]
fn small_clusters_probe_every_member() {
    for count in 2..=6 {
        let mut net = Net::members(count as u64, count, count);
        assert!(net.run_slices(5.0, all_up));
        net.observer.probed.clear();
        let start = net.now;
        net.run(20.0);
        assert_eq!(net.observer.probed.len(), count * (count - 1), "every pair");
        let gaps = net
            .observer
            .probed
            .values()
            .map(|(last, gap)| (*gap - start.min(*gap)).max(net.now - *last));
        let longest = gaps.max().expect("pairs");
        assert!(longest < seconds(2.6), "{count} members: {longest:?} without a probe");
    }
}
