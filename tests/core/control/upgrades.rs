//! The switch to a newer protocol, in clusters whose nodes run different releases.

use ringdove_control::{ControlState, Ignored};
use ringdove_protocol::ring::Epoch;
use ringdove_protocol::testing::histories;
use ringdove_protocol::wire::{PROTOCOL_MAX, PROTOCOL_MIN};

use super::changes::{change, go_on_until, leave, ring};
use super::net::{Conditions, Net, finding, seconds};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Release {
    /// The previous release, which speaks only up to [`PROTOCOL_MIN`].
    Old,
    New,
    /// This release with `--hold-protocol`.
    Holding,
}

/// Starts a node, or restarts it. Returns `false` if the old release would refuse its data
/// directory.
fn start(net: &mut Net, place: usize, release: Release) -> bool {
    net.kill(place);
    if release == Release::Old && net.nodes[place].disk.protocol_needed() > PROTOCOL_MIN {
        return false;
    }
    net.nodes[place].holds_protocol = release != Release::New;
    net.observer.old.retain(|old| *old != place);
    net.observer.old.extend((release == Release::Old).then_some(place));
    net.start(place);
    true
}

/// A cluster that these nodes have founded.
fn founded(seed: u64, releases: &[Release]) -> Net {
    let mut net = Net::empty(seed);
    net.add_all(releases.len(), &Vec::from_iter(0..releases.len()));
    for (place, release) in releases.iter().enumerate() {
        assert!(start(&mut net, place, *release));
    }
    assert!(net.run_until(seconds(20.0), Net::settled));
    net
}

fn is_switched(net: &Net) -> bool {
    let mut running = net.nodes.iter().filter(|node| node.machine.is_some());
    running.all(|node| node.view.as_ref().is_some_and(|view| view.ring.protocol == PROTOCOL_MAX))
}

/// Checks that nothing happens that an old release could not undo.
#[track_caller]
fn assert_way_back_stays_open(net: &mut Net) {
    net.run(20.0);
    for node in &net.nodes {
        assert_eq!(node.disk.protocol_needed(), PROTOCOL_MIN, "{}", node.config.name);
    }
}

#[test]
fn new_founders_have_the_newest_protocol_in_their_first_ring() {
    for count in [1, 3] {
        let net = founded(1, &vec![Release::New; count]);
        assert!(is_switched(&net));
        assert_eq!(ring(&net, 0).epoch, Epoch(1));
        assert_eq!(net.nodes[0].disk.protocol_needed(), PROTOCOL_MAX);
    }
}

#[test]
fn founders_of_mixed_releases_agree_on_a_ring_that_the_old_release_can_read() {
    for other in [Release::Old, Release::Holding] {
        let mut net = founded(2, &[Release::New, other, Release::New]);
        net.assert_one_cluster();
        assert_way_back_stays_open(&mut net);
        assert_eq!(ring(&net, 0).protocol, PROTOCOL_MIN);
    }
}

#[test]
fn a_rolling_upgrade_switches_after_the_last_member_and_names_those_before() {
    let mut net = founded(3, &[Release::Old; 3]);
    start(&mut net, 0, Release::New);
    assert_way_back_stays_open(&mut net);
    let waits = finding(&net, 0, "older-release").expect("the old members are named");
    assert!(waits.what.contains("n2, n3 run an older release"), "{waits:?}");
    assert_eq!(waits.grade, "fine");
    assert!(net.machine(0).status_part().sentences.iter().any(|it| it.starts_with(&waits.what)));
    let noted = net.machine(0).members().into_iter().filter(|line| line.note.contains("older"));
    assert!(noted.map(|line| line.name).all(|name| name != "n1"));
    assert_eq!(net.machine(0).members().iter().filter(|line| !line.note.is_empty()).count(), 2);

    start(&mut net, 1, Release::New);
    assert_way_back_stays_open(&mut net);
    start(&mut net, 2, Release::New);
    assert!(net.run_until(seconds(10.0), is_switched));
    net.run(2.0);
    assert_eq!(net.machine(1).doctor(), []);
    assert!(!start(&mut net, 1, Release::Old));
}

#[test]
fn one_holding_member_keeps_the_way_back_open_until_it_is_restarted_without_that() {
    let mut net = founded(4, &[Release::Old; 3]);
    for (place, release) in [Release::Holding, Release::New, Release::New].into_iter().enumerate() {
        start(&mut net, place, release);
    }
    assert_way_back_stays_open(&mut net);
    for place in 0..3 {
        let held = finding(&net, place, "protocol-held").expect("every member tells");
        assert_eq!(held.members, ["n1"]);
    }
    start(&mut net, 0, Release::New);
    assert!(net.run_until(seconds(15.0), is_switched));
    // A hold comes too late now, and must not shut the node out.
    start(&mut net, 0, Release::Holding);
    net.run(5.0);
    assert!(net.settled() && is_switched(&net));
    assert_eq!(net.machine(0).doctor(), []);
}

#[test]
fn a_member_that_is_down_holds_the_switch_back_until_it_is_removed() {
    let mut net = founded(5, &[Release::Old, Release::New, Release::New, Release::New]);
    // The member ran the new release when it was last heard from, but it may come back with any
    // release.
    net.kill(3);
    net.run(10.0);
    start(&mut net, 0, Release::New);
    assert_way_back_stays_open(&mut net);
    assert_eq!(finding(&net, 1, "switch-waits").expect("it is named").members, ["n4"]);
    change(&mut net, 0, &[leave("n4", true)]).expect("decided");
    go_on_until(&mut net, 0, |ring| ring.protocol == PROTOCOL_MAX);
    assert_eq!(ring(&net, 0).members.len(), 3);
}

#[test]
fn a_member_whose_disk_is_full_holds_the_switch_back() {
    let mut net = founded(6, &[Release::Old, Release::New, Release::New]);
    let last = (1..3).max_by_key(|place| net.nodes[*place].disk.id).expect("two members");
    net.nodes[last].full = true;
    start(&mut net, 0, Release::New);
    net.run(20.0);
    assert!(ring(&net, 0).protocol == PROTOCOL_MIN);
    net.nodes[last].full = false;
    assert!(net.run_until(seconds(20.0), is_switched));
}

/// Members change their release at any moment, also while the leader acts on what it heard of their
/// last process.
#[test]
fn no_ring_is_switched_while_a_member_can_run_the_old_release() {
    for seed in histories::some_of(0..40) {
        let mut net = founded(seed, &[Release::Old, Release::New, Release::New]);
        net.run(2.0);
        net.conditions = Conditions { loss: 0.1, disk: seconds(0.3), ..Conditions::fine() };
        let is_safe = |net: &Net| {
            let switched = |disk: &ControlState| {
                let accepted = disk.votes.accepted.iter().map(|vote| &*vote.ring);
                disk.ring.iter().chain(accepted).any(|ring| ring.protocol == PROTOCOL_MAX)
            };
            !net.nodes.iter().any(|node| switched(&node.disk))
                || net.nodes.iter().all(|node| node.disk.protocol_needed() == PROTOCOL_MAX)
        };
        start(&mut net, 0, Release::New);
        for _ in 0..4 {
            let pause = seconds(net.rng.index(1500) as f64 / 1000.0);
            assert!(!net.run_until(pause, |net| !is_safe(net)), "seed {seed}");
            let (place, release) =
                (net.rng.index(3), [Release::Old, Release::New][net.rng.index(2)]);
            if !start(&mut net, place, release) {
                start(&mut net, place, Release::New);
            }
        }
        for place in net.observer.old.clone() {
            start(&mut net, place, Release::New);
        }
        assert!(
            net.run_until(seconds(90.0), |net| !is_safe(net) || is_switched(net)),
            "seed {seed}"
        );
        assert!(is_safe(&net), "seed {seed}");
    }
}

#[test]
fn an_old_node_joins_before_the_switch_and_holds_it_back() {
    let mut net = founded(7, &[Release::Old, Release::New, Release::New]);
    let new = net.add(&[0, 1, 2]);
    start(&mut net, new, Release::Old);
    assert!(net.run_until(seconds(20.0), Net::settled));
    start(&mut net, 0, Release::New);
    assert_way_back_stays_open(&mut net);
    assert_eq!(finding(&net, 0, "older-release").expect("it is named").members, ["n4"]);
}

#[test]
fn after_the_switch_an_old_node_is_not_admitted_and_both_sides_say_why() {
    let mut net = founded(8, &[Release::New; 3]);
    let new = net.add(&[0, 1, 2]);
    start(&mut net, new, Release::Old);
    net.run(20.0);
    assert_eq!(ring(&net, 0).members.len(), 3);
    let switched = format!("needs protocol {PROTOCOL_MAX}");
    assert!(net.waiting(new).contains(&switched), "{}", net.waiting(new));
    let refused = finding(&net, 0, "release-too-old").expect("it is named");
    assert!(refused.what.starts_with("n4 ") && refused.next.contains("Upgrade"), "{refused:?}");
    assert_eq!(net.nodes[0].said.iter().filter(|line| line.contains("too old")).count(), 1);

    // Holding the next switch back is no reason to refuse a node.
    start(&mut net, new, Release::Holding);
    assert!(net.run_until(seconds(20.0), Net::settled));
    assert_eq!(finding(&net, 0, "release-too-old"), None);
}

#[test]
fn an_old_release_on_a_backup_from_before_the_switch_is_refused() {
    for keeps_id in [true, false] {
        let mut net = founded(9, &[Release::Old, Release::New, Release::New]);
        let mut backup = net.nodes[0].disk.clone();
        start(&mut net, 0, Release::New);
        assert!(net.run_until(seconds(15.0), is_switched));
        net.kill(0);
        // A later boot counter, so that only its release can be held against it.
        backup.boot += 10;
        if !keeps_id {
            backup.succeed(None, false, &mut net.rng.0);
        }
        net.nodes[0].disk = backup;
        let hash = ring(&net, 1).hash();
        assert!(start(&mut net, 0, Release::Old));
        net.run(20.0);
        assert_eq!((net.seen(1).len(), ring(&net, 1).hash()), (2, hash), "{keeps_id}");
        assert!(finding(&net, 1, "release-too-old").is_some(), "{keeps_id}");
        assert_eq!(finding(&net, 1, "down"), None, "it runs, so starting it is no advice");
        assert!(net.machine(1).ignored().contains_key(&Ignored::Outdated));

        start(&mut net, 0, Release::New);
        assert!(net.run_until(seconds(30.0), |net| net.seen(1).len() == 3 && is_switched(net)));
    }
}

/// Three stopped members whose ring has a protocol that this release does not speak.
fn too_old_for_a_rolling_upgrade(seed: u64, protocol: u16) -> Net {
    let mut net = Net::members(seed, 3, 3);
    for place in 0..3 {
        net.kill(place);
        net.observer.old.push(place);
        net.nodes[place].holds_protocol = true;
        net.nodes[place].disk.ring.iter_mut().for_each(|ring| ring.protocol = protocol);
        assert!(net.nodes[place].disk.is_too_old_for_rolling_upgrade());
    }
    net
}

#[test]
fn after_a_full_stop_an_old_member_is_refused_until_it_is_upgraded_too() {
    for protocol in [0, PROTOCOL_MIN - 1] {
        let mut net = too_old_for_a_rolling_upgrade(11, protocol);
        (0..2).for_each(|place| assert!(start(&mut net, place, Release::New)));
        net.start(2);
        net.run(20.0);
        assert_eq!((net.seen(0).len(), ring(&net, 0).protocol), (2, protocol));
        assert_eq!(net.nodes[0].disk.protocol_needed(), PROTOCOL_MAX);
        let named = finding(&net, 0, "release-too-old").expect("it is named");
        assert_eq!(named.members, ["n3"]);
        assert!(format!("{named:?}").contains("Stop all nodes"), "{named:?}");

        start(&mut net, 2, Release::New);
        assert!(net.run_until(seconds(20.0), is_switched));
        assert!(!net.nodes[0].disk.is_too_old_for_rolling_upgrade());
    }
}

#[test]
fn after_a_full_stop_a_dead_member_can_be_removed() {
    let mut net = too_old_for_a_rolling_upgrade(12, 0);
    (0..2).for_each(|place| assert!(start(&mut net, place, Release::New)));
    net.run(20.0);
    change(&mut net, 0, &[leave("n3", true)]).expect("decided");
    go_on_until(&mut net, 0, |ring| ring.protocol == PROTOCOL_MAX);
    assert_eq!(ring(&net, 0).members.len(), 2);
}

#[test]
fn a_new_node_does_not_join_a_cluster_in_which_one_member_offers_too_old_a_protocol() {
    for holder in 0..3 {
        let mut net = founded(14 + holder as u64, &[Release::Old; 3]);
        net.observer.offers_nothing.push(holder);
        let new = net.add(&[0, 1, 2]);
        start(&mut net, new, Release::New);
        net.run(30.0);
        assert_eq!((net.nodes[new].disk.bound, ring(&net, 0).members.len()), (None, 3));
        assert!(finding(&net, new, "release-too-old").is_some());
    }
}

#[test]
fn no_cluster_is_founded_with_a_node_that_offers_too_old_a_protocol() {
    let mut net = Net::empty(13);
    net.add_all(3, &[0, 1, 2]);
    net.observer.offers_nothing.push(2);
    for (place, release) in [Release::New, Release::New, Release::Old].into_iter().enumerate() {
        start(&mut net, place, release);
    }
    net.run(20.0);
    assert!(net.nodes.iter().all(|node| node.disk.vote.is_none()));
    assert!(finding(&net, 0, "release-too-old").is_some());

    start(&mut net, 2, Release::New);
    assert!(net.run_until(seconds(20.0), |net| net.settled() && is_switched(net)));
}

#[test]
#[ignore = "of the largest sizes"]
fn the_leader_of_a_large_cluster_does_not_wait_for_its_turn_to_probe_each_member() {
    let mut net = Net::members(10, 60, 60);
    (0..60).for_each(|place| net.kill(place));
    for place in 0..60 {
        net.nodes[place].disk.ring.iter_mut().for_each(|ring| ring.protocol = 0);
        net.start(place);
    }
    // One round of probes takes half a minute here.
    assert!(net.run_slices(12.0, is_switched));
}
