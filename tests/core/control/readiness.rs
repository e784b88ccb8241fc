//! Replacements that go wrong: no node is ready too early, and all become ready, with no other help than
//! the commands that `doctor` prints.

use rand::RngExt;
use ringdove_control::{Ask, Event, NodeFacts, ShardFacts, readiness};
use ringdove_protocol::ring::preview::shares_zone;
use ringdove_protocol::ring::{MemberNumber, Ring};
use ringdove_protocol::testing::histories::some_of;
use ringdove_protocol::wire::ProposedChange;
use ringdove_protocol::wire::gossip::DiskState;

use super::changes::{ask, change, five, held, leave, rests, ring, settle, shards_report};
use super::net::{Net, finding};
use super::replacements::await_admission;

/// Why a node is not ready if its disk is in this state.
fn unready_with(net: &Net, place: usize, disk: DiskState) -> Option<String> {
    let checks = readiness(&NodeFacts {
        view: net.nodes[place].view.as_ref(),
        standing: &net.machine(place).standing(),
        shards: &[Some(ShardFacts { disk, ..ShardFacts::default() })],
        is_disk_hung: false,
        is_stopping: false,
    });
    checks.ring.and(checks.storage).and(checks.data).err()
}

/// Why a node with a working disk is not ready, if it is not.
pub fn unready(net: &Net, place: usize) -> Option<String> {
    unready_with(net, place, DiskState::Fine)
}

fn are_ready(net: &Net) -> Vec<bool> {
    (0..net.nodes.len()).map(|place| unready(net, place).is_none()).collect()
}

fn cluster(seed: u64, count: usize) -> Net {
    let mut net = Net::cluster(seed, count);
    net.run(15.0);
    net
}

/// Three members in three zones, each of which has one copy.
fn one_copy_in_each_zone(seed: u64) -> Net {
    let mut net = super::copies::zoned(seed, &["a", "b", "c"]);
    net.run(15.0);
    super::copies::apply(&mut net, 0, "a=1 b=1 c=1");
    work(&mut net, 10);
    net
}

fn wipe_and_admit(net: &mut Net, place: usize) -> MemberNumber {
    net.wipe(place);
    net.start(place);
    await_admission(net, place).number
}

/// Lets the shards do their part of all steps for this many seconds.
fn work(net: &mut Net, seconds: usize) {
    for _ in 0..2 * seconds {
        shards_report(net);
        net.run(0.5);
    }
}

#[test]
fn two_working_nodes_of_three_admit_the_third_however_often_it_is_wiped() {
    for place in 1..3 {
        let mut net = cluster(place as u64, 3);
        (0..4).for_each(|_| _ = wipe_and_admit(&mut net, place));
        assert_eq!((ring(&net, 0).members.len(), ring(&net, 0).voters().count()), (7, 3));
        assert!(unready(&net, place).is_some());
        settle(&mut net, place);
        assert_eq!(are_ready(&net), [true; 3]);
    }
}

#[test]
fn a_member_that_runs_keeps_its_vote_while_it_is_replaced() {
    let mut net = five(1);
    let with = Some("n5".to_owned());
    let replace = ProposedChange::Replace { member: "n4".into(), zone: None, with, lost: false };
    change(&mut net, 0, &[replace]).expect("decided");
    net.run(3.0);
    let now = ring(&net, 0);
    let old = now.members.iter().find(|member| member.name == "n4").expect("it is leaving");
    assert_eq!(now.successor_of(old).map(|member| member.name.as_str()), Some("n5"));
    assert_eq!((now.voters().count(), are_ready(&net)), (5, vec![true; 5]));
    // The successor answers for the replicas of the old member once that is down, and nobody else does.
    net.kill(3);
    net.run(10.0);
    assert_eq!([0, 1, 2, 4].map(|it| unready(&net, it).is_none()), [true, true, true, false]);
}

#[test]
fn with_manual_joins_empty_nodes_are_not_ready_after_a_forced_epoch() {
    let mut net = cluster(2, 3);
    change(&mut net, 0, &[ProposedChange::Manual(true)]).expect("decided");
    (1..3).for_each(|place| net.wipe(place));
    net.run(30.0);
    ask(&mut net, 0, Ask::Force { left: vec!["n1".to_owned()] }).expect("forced");
    for place in 1..3 {
        net.start(place);
        await_admission(&mut net, place);
    }
    work(&mut net, 10);
    assert_eq!(are_ready(&net), [true, false, false]);
    let why = unready(&net, 1).expect("it is empty");
    assert!(why.ends_with("waits for `ringdove apply rebalance`"), "{why}");
    change(&mut net, 0, &[ProposedChange::Rebalance]).expect("decided");
    work(&mut net, 30);
    assert_eq!(are_ready(&net), [true; 3]);
}

#[test]
fn one_old_member_is_not_ready_while_the_old_members_restore_replicas() {
    let mut net = five(3);
    net.kill(3);
    net.run(10.0);
    change(&mut net, 0, &[leave("n4", true)]).expect("decided");
    net.run(3.0);
    let unready_nodes = |net: &Net| [0, 1, 2, 4].iter().filter_map(|it| unready(net, *it)).count();
    assert_eq!(unready_nodes(&net), 1);
    work(&mut net, 30);
    assert_eq!(unready_nodes(&net), 0);
}

#[test]
fn a_replacement_that_was_down_for_minutes_gets_its_partitions_back() {
    let mut net = cluster(4, 4);
    let zone = |(member, zone): (&str, &str)| ProposedChange::Zone {
        member: member.to_owned(),
        zone: zone.to_owned(),
    };
    change(&mut net, 0, &[("n1", "a"), ("n2", "a"), ("n3", "b"), ("n4", "c")].map(zone))
        .expect("decided");
    settle(&mut net, 0);
    let new = wipe_and_admit(&mut net, 3);
    net.kill(3);
    work(&mut net, 120);
    assert_eq!(held(ring(&net, 0), new), 0, "the others have taken its partitions");
    net.start(3);
    work(&mut net, 30);
    let now = ring(&net, 0);
    assert!(now.partitions.iter().all(|partition| !shares_zone(now, &partition.row)));
    assert!(now.placement.is_empty() && rests(now), "{:?}", now.placement);
}

#[test]
fn a_node_that_gets_its_volume_back_rejoins_and_nobody_is_told_to_start_it() {
    let layouts = || [cluster(5, 3), cluster(5, 5), one_copy_in_each_zone(5)];
    // The successor has copied nothing, is about to settle, or has all its replicas.
    for (steps, mut net) in [0, 1, 2, 60].into_iter().flat_map(|it| layouts().map(|net| (it, net)))
    {
        let count = net.nodes.len();
        net.kill(2);
        let volume = net.nodes[2].disk.clone();
        wipe_and_admit(&mut net, 2);
        for _ in 0..steps {
            shards_report(&mut net);
            net.run(0.5);
        }
        net.kill(2);
        net.nodes[2].disk = volume;
        net.start(2);
        net.run(5.0);
        for _ in 0..120 {
            let advice = Vec::from_iter(net.machine(0).doctor().into_iter().map(|it| it.next));
            assert!(!advice.concat().contains("Start n3"), "{count} {steps}: {advice:?}");
            assert!(unready(&net, 2).is_some() || is_safe(&net), "{count} {steps}");
            work(&mut net, 1);
        }
        assert_eq!(are_ready(&net), vec![true; count], "{:?}", net.machine(0).doctor());
        assert_eq!(ring(&net, 0).members.len(), count);
    }
}

#[test]
fn a_full_node_stays_ready_if_the_others_cannot_do_without_it() {
    let mut net = cluster(6, 3);
    let fill = |net: &mut Net, place| {
        net.step(place, Event::Disk(0, DiskState::Full));
        net.run(5.0);
    };
    fill(&mut net, 0);
    assert!(unready_with(&net, 0, DiskState::Full).is_some());
    fill(&mut net, 1);
    assert_eq!([0, 1].map(|place| unready_with(&net, place, DiskState::Full)), [None, None]);
    assert!(unready_with(&net, 0, DiskState::Failed).is_some());
    let headline = |net: &Net| net.machine(0).status_part().sentences[0].clone();
    assert!(!headline(&net).contains("all writes"), "{}", headline(&net));
    fill(&mut net, 2);
    assert!((0..3).all(|place| unready_with(&net, place, DiskState::Full).is_none()));
    assert!(headline(&net).contains("all writes are refused"), "{}", headline(&net));
}

#[test]
fn a_member_whose_successor_waits_is_not_to_be_started() {
    let mut net = cluster(7, 3);
    net.kill(1);
    net.wipe(2);
    net.start(2);
    net.run(20.0);
    assert!(finding(&net, 0, "awaits-admission").is_some());
    let advice = Vec::from_iter(net.machine(0).doctor().into_iter().map(|it| it.next)).join(" ");
    assert!(advice.contains("Start n2") && !advice.contains("Start n3"), "{advice}");
}

/// The newest ring that any node has.
fn newest_ring(net: &Net) -> &Ring {
    let rings = net.nodes.iter().filter_map(|node| node.view.as_ref().map(|view| &*view.ring));
    rings.max_by_key(|ring| ring.epoch).expect("a member")
}

/// Whether each partition has had three running replicas in all its replica sets.
fn is_safe(net: &Net) -> bool {
    let ring = newest_ring(net);
    let runs = |number: &MemberNumber| {
        ring.member(*number).is_some_and(|it| net.nodes.iter().any(|node| node.disk.id == it.id))
    };
    ring.partitions.iter().all(|partition| {
        let mut sets = partition.before().iter().chain([&partition.row]);
        sets.all(|set| set.len() >= 3 && set.iter().all(runs))
    })
}

/// Runs the first command that a finding of this node advises, if that ends a story.
fn follow_doctor(net: &mut Net, place: usize) {
    let advice =
        Vec::from_iter(net.machine(place).doctor().into_iter().map(|it| it.next)).join(" ");
    if let Some((_, rest)) = advice.split_once("`ringdove force-epoch --left ") {
        let left = rest.split(' ').next().expect("a list").split(',').map(str::to_owned).collect();
        ask(net, place, Ask::Force { left }).expect("the advice works");
    } else if advice.contains("`ringdove apply rebalance`") {
        change(net, place, &[ProposedChange::Rebalance]).expect("the advice works");
    }
}

#[test]
fn every_story_ends_and_no_node_is_ready_too_early() {
    for seed in some_of(0..200) {
        let count = 3 + seed as usize % 3;
        let mut net =
            if seed % 6 == 3 { one_copy_in_each_zone(seed) } else { cluster(seed, count) };
        let mut story = Vec::new();
        for _ in 0..3 {
            // The first node keeps its disk, so that `doctor` can be asked there.
            let place = net.rng.0.random_range(1..count);
            let mistake = net.rng.0.random_range(0..7);
            story.push((place, mistake));
            make_mistake(&mut net, place, mistake);
            let has_ended = (0..12).any(|_| {
                for _ in 0..20 {
                    work(&mut net, 1);
                    let is_early = !are_ready(&net).contains(&false) && !is_safe(&net);
                    assert!(!is_early, "seed {seed}: {story:?}");
                }
                let has_findings = net.machine(0).doctor().iter().any(|it| it.code != "no-secret");
                follow_doctor(&mut net, 0);
                !has_findings && !are_ready(&net).contains(&false)
            });
            assert!(has_ended, "seed {seed}: {story:?}: {:?}", net.machine(0).doctor());
        }
    }
}

fn make_mistake(net: &mut Net, place: usize, mistake: u32) {
    let volume = net.nodes[place].disk.clone();
    if mistake == 0 {
        change(net, 0, &[ProposedChange::Manual(true)]).expect("decided");
    }
    if mistake == 1 {
        for place in 1..net.nodes.len() {
            net.wipe(place);
            net.start(place);
        }
        return;
    }
    wipe_and_admit(net, place);
    for _ in 0..net.rng.0.random_range(0..5) {
        shards_report(net);
        net.run(0.3);
    }
    match mistake {
        2 => _ = wipe_and_admit(net, place),
        3 => _ = change(net, 0, &[ProposedChange::Abort]).expect("decided"),
        4 => {
            net.kill(place);
            work(net, 90);
            net.start(place);
        }
        5 => {
            net.kill(place);
            net.nodes[place].disk = volume;
            net.start(place);
        }
        _ => {}
    }
}
