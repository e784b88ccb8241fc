//! Nodes join an existing cluster, whichever nodes fail meanwhile, and each epoch has one ring.

use std::collections::BTreeSet;

use rand::RngExt;
use ringdove_control::Event;
use ringdove_control::register::{highest, successor};
use ringdove_protocol::ring::{Epoch, Member, Ring};
use ringdove_protocol::testing::histories;
use ringdove_protocol::wire::control::ControlMessage;

use super::changes::{change, leave, rests, ring, settle, shards_report, some_report};
use super::net::{Conditions, Net, STEP, addr, seconds};

/// Whether all of these nodes have one ring, with so many members.
fn agree(net: &Net, places: &[usize], members: usize) -> bool {
    let rings: BTreeSet<_> = places.iter().map(|place| net.ring_of(*place)).collect();
    let view = net.nodes[places[0]].view.as_ref();
    rings.len() == 1 && view.is_some_and(|view| view.ring.members.len() == members)
}

fn leader(net: &Net) -> usize {
    let oldest = |member: &&Member| {
        net.nodes.iter().any(|node| node.machine.as_ref().is_some_and(|one| one.id() == member.id))
    };
    let view = net.nodes.iter().find_map(|node| node.view.as_ref()).expect("a cluster");
    let members = view.ring.members.iter().filter(oldest);
    let first = members.min_by_key(|member| (member.since, member.number)).expect("a member runs");
    let is_first =
        |node: &super::net::Node| node.machine.as_ref().is_some_and(|one| one.id() == first.id);
    net.nodes.iter().position(is_first).expect("it runs")
}

#[test]
fn a_node_whose_seeds_are_in_a_cluster_joins_it() {
    let mut net = Net::cluster(1, 3);
    assert!(net.run_until(seconds(10.0), Net::settled));
    let late = net.add(&[1]);
    net.start(late);
    assert!(net.run_until(seconds(10.0), |net| agree(net, &[0, 1, 2, 3], 4)));
    let ring = &net.nodes[late].view.as_ref().expect("a member").ring;
    let new = ring.member_by_id(net.machine(late).id()).expect("it is named");
    assert_eq!((new.number.0, new.since, new.name.as_str()), (4, Epoch(2), "n4"));
    assert!(net.run_until(seconds(10.0), Net::settled));
    // No data is copied here, so the new node does not have all its replicas.
    let states: Vec<String> = net.machine(0).members().into_iter().map(|line| line.state).collect();
    assert_eq!(states, ["UN", "UN", "UN", "UJ"]);
    // The node stays a member across a restart.
    net.kill(late);
    net.start(late);
    assert!(net.run_until(seconds(10.0), Net::settled));
    assert!(agree(&net, &[0, 1, 2, 3], 4));
}

/// The leader waits a second for further nodes. No other timer may add much to that.
#[test]
fn an_empty_join_waits_for_few_timers_at_any_size() {
    for (seed, founders) in [(1, 3), (2, 3), (4, 24)] {
        let mut net = Net::cluster(seed, founders);
        assert!(net.run_slices(20.0, Net::settled));
        net.run(2.0);
        let (late, began) = (net.add(&[founders - 1]), net.now);
        net.start(late);
        assert!(net.run_slices(10.0, |net| net.ring_of(late).is_some()));
        let admitted = net.now - began;
        let all = Vec::from_iter(0..=founders);
        assert!(net.run_slices(10.0, |net| net.settled() && agree(net, &all, all.len())));
        let (seen, first) = (net.now - began, ring(&net, late).epoch.0);
        net.observer.told.clear();
        // The shards have nothing to copy, and report each step at once.
        while !rests(ring(&net, late)) && net.now - began < seconds(10.0) {
            shards_report(&mut net);
            net.run(0.1);
        }
        let (done, rings) = (net.now - began, ring(&net, late).epoch.0 - first);
        let messages = net.observer.told["Reports"];
        let figures =
            format!("{admitted:?}, {seen:?}, {done:?}, {rings} rings, {messages} messages");
        println!("{founders} founders: {figures}");
        assert!(admitted <= seconds(1.2) && done <= seconds(2.5), "{figures}");
        assert!(rings <= 4 && messages <= 8 * (founders + 1), "{figures}");
    }
}

#[test]
fn many_join_at_once_and_a_lone_node_grows() {
    let mut net = Net::empty(2);
    net.add(&[]);
    for _ in 0..5 {
        net.add(&[0]);
    }
    (0..6).for_each(|place| net.start(place));
    let all: Vec<usize> = (0..6).collect();
    assert!(net.run_until(seconds(60.0), |net| agree(net, &all, 6)));
    let numbers: BTreeSet<u16> = net.nodes[0]
        .view
        .as_ref()
        .expect("a ring")
        .ring
        .members
        .iter()
        .map(|m| m.number.0)
        .collect();
    assert_eq!(numbers, (1..=6).collect());
}

#[test]
fn no_node_joins_without_a_majority_and_status_says_so() {
    let mut net = Net::cluster(3, 3);
    assert!(net.run_until(seconds(10.0), Net::settled));
    let left = leader(&net);
    (0..3).filter(|place| *place != left).for_each(|place| net.kill(place));
    let late = net.add(&[left]);
    net.start(late);
    net.run(60.0);
    assert!(net.nodes[late].view.is_none());
    assert!(net.waiting(late).contains("ready to join cluster"), "{}", net.waiting(late));
    let sentences = net.machine(left).status_part().sentences;
    let no_leader = |line: &String| line.contains("No leader") && line.contains("too few members");
    assert!(sentences.iter().any(no_leader), "{sentences:?}");
    let back = (0..3).find(|place| *place != left).expect("another");
    net.start(back);
    assert!(net.run_until(seconds(30.0), |net| agree(net, &[left, back, late], 4)));
}

/// A node that told one cluster that it is ready joins no other, whatever its seeds say now.
#[test]
fn a_node_that_is_bound_to_a_cluster_stays_bound() {
    let mut net = Net::cluster(4, 3);
    assert!(net.run_until(seconds(10.0), Net::settled));
    let other = net.add(&[]);
    net.start(other);
    assert!(net.run_until(seconds(5.0), |net| net.ring_of(other).is_some()));
    let late = net.add(&[0]);
    (0..2).for_each(|place| net.kill(place));
    net.start(0);
    net.kill(2);
    net.start(late);
    net.run(5.0);
    assert!(net.waiting(late).contains("ready to join cluster"), "{}", net.waiting(late));
    net.kill(late);
    net.nodes[late].config.seeds = vec![net.nodes[other].addr.to_string()];
    net.start(late);
    net.run(30.0);
    assert!(net.nodes[late].view.is_none(), "it joined a second cluster");
}

/// Leaders are killed at every moment of a join; disks are slow and messages lost. `Net` fails on
/// two rings of one epoch, and on rings that are used before they are on the disk.
#[test]
fn a_join_survives_the_loss_of_leaders() {
    let mut joined_in_storm = 0;
    for seed in histories::some_of(0..24) {
        let mut net = Net::cluster(seed, 3);
        assert!(net.run_until(seconds(10.0), Net::settled), "seed {seed}");
        net.conditions = Conditions::foul(&mut net.rng.0);
        let late = net.add(&[0, 1, 2]);
        net.start(late);
        for _ in 0..6 {
            let moment = net.rng.0.random_range(0.1..9.0);
            net.run(moment);
            let leads = leader(&net);
            net.kill(leads);
            let moment = net.rng.0.random_range(0.1..4.0);
            net.run(moment);
            net.start(leads);
        }
        joined_in_storm += u32::from(net.nodes[late].view.is_some());
        net.conditions = Conditions::fine();
        let all = [0, 1, 2, late];
        let joined = net.run_until(seconds(60.0), |net| agree(net, &all, 4));
        assert!(joined, "seed {seed}: {}", net.waiting(late));
        assert!(net.run_until(seconds(20.0), Net::settled), "seed {seed}");
    }
    assert!(joined_in_storm > 5 || !histories::all(), "{joined_in_storm} joined in the storm");
}

/// The leader takes partitions from step to step as members report; its successor goes on where it
/// stopped.
#[test]
fn partitions_go_to_a_newcomer_as_members_report() {
    let mut net = Net::cluster(6, 3);
    assert!(net.run_until(seconds(10.0), Net::settled));
    let late = net.add(&[0, 1, 2]);
    net.start(late);
    assert!(net.run_until(seconds(20.0), |net| agree(net, &[0, 1, 2, 3], 4)));
    let done = |net: &Net| rests(&net.nodes[late].view.as_ref().expect("a member").ring);
    let mut killed = None;
    for round in 0..400 {
        if done(&net) {
            break;
        }
        // One partition after the other, so that the leader is killed and returns meanwhile.
        some_report(&mut net, |report| u32::from(report.first.number()) / 256 <= round);
        net.run(0.5);
        match (round, killed) {
            (8, _) => {
                let leads = leader(&net);
                net.kill(leads);
                killed = Some(leads);
            }
            (40, Some(leads)) => net.start(leads),
            _ => {}
        }
    }
    assert!(done(&net), "partitions do not come to rest");
    assert!(net.run_until(seconds(20.0), |net| agree(net, &[0, 1, 2, 3], 4)));
    let ring = &net.nodes[0].view.as_ref().expect("a member").ring;
    let number = ring.member_by_id(net.machine(late).id()).expect("a member").number;
    let held = |at: &usize| ring.partitions[*at].row.contains(&number);
    let slots: usize =
        (0..ring.partitions.len()).filter(held).map(|at| ring.slots_of(at).count()).sum();
    let ideal = 16384 * 3 / 4;
    assert!(slots.abs_diff(ideal) * 50 < ideal, "{slots} slots of {ideal}");
    assert!(ring.epoch > Epoch(10), "many steps: {}", ring.epoch);
}

/// Nodes that join within a moment of each other enter with one ring, so that data moves once.
#[test]
fn nodes_that_start_together_are_admitted_together() {
    let mut net = Net::cluster(8, 3);
    assert!(net.run_until(seconds(10.0), Net::settled));
    net.run(3.0);
    for _ in 0..3 {
        let late = net.add(&[0, 1, 2]);
        net.start(late);
        net.run(0.7);
    }
    assert!(net.run_until(seconds(20.0), |net| agree(net, &[0, 1, 2, 3, 4, 5], 6)));
    let members = &net.nodes[0].view.as_ref().expect("a member").ring.members;
    let ages: BTreeSet<Epoch> = members[3..].iter().map(|member| member.since).collect();
    assert_eq!(ages.len(), 1, "{ages:?}");
}

/// A new member hears of all others along with the ring.
#[test]
fn a_new_member_knows_all_members_after_one_round_trip() {
    let count = if histories::all() { 40 } else { 15 };
    let mut net = Net::cluster(9, count);
    assert!(net.run_until(seconds(20.0), Net::settled));
    let late = net.add(&[0, 1, 2]);
    net.start(late);
    assert!(net.run_until(seconds(20.0), |net| net.nodes[late].view.is_some()));
    let round_trip = 2 * (net.conditions.delay + STEP);
    assert!(
        net.run_until(round_trip, |net| net.seen(late).len() == count + 1),
        "{:?}",
        net.seen(late)
    );
}

/// The ring after the first node's ring, without one member.
fn without(net: &Net, leaver: usize) -> Ring {
    let old = net.nodes[0].view.as_ref().expect("a member").ring.clone();
    let number = old.member_by_id(net.nodes[leaver].disk.id).expect("a member").number;
    let mut next = successor(&old);
    next.members.retain(|member| member.number != number);
    next.highest = highest(&old);
    let other = next.members[0].number;
    for partition in &mut next.partitions {
        let at = partition.row.iter().position(|replica| *replica == number);
        let spare = next.members.iter().map(|member| member.number);
        let spare = spare.clone().find(|number| !partition.row.contains(number)).unwrap_or(other);
        at.into_iter().for_each(|at| partition.row[at] = spare);
    }
    next.check().expect("a ring");
    next
}

/// A node no longer in the ring serves nothing, and stays up until others can do without it.
#[test]
fn a_removed_member_says_when_it_may_go() {
    let mut net = Net::cluster(5, 4);
    assert!(net.run_until(seconds(10.0), Net::settled));
    let leaver = 2;
    let next = without(&net, leaver);
    // The removed node gets the ring before all others.
    let ring = |from| Event::Told(from, Box::new(ControlMessage::Ring(Box::new(next.clone()))));
    let from = net.machine(0).id();
    for place in [0, 1, 3] {
        net.cut.insert((leaver, place));
        net.cut.insert((place, leaver));
    }
    net.step(leaver, ring(from));
    net.run(5.0);
    assert!(net.waiting(leaver).contains("must stay up"), "{}", net.waiting(leaver));
    // A restart forgets nothing.
    net.kill(leaver);
    net.start(leaver);
    net.cut.clear();
    assert!(net.run_until(seconds(10.0), |net| net.waiting(leaver).contains("must stay up")));
    net.step(0, ring(from));
    assert!(net.run_until(seconds(10.0), |net| agree(net, &[0, 1, 3], 3)), "gossip tells of it");
    let may_go = |net: &Net| net.waiting(leaver).contains("stop it for good");
    assert!(net.run_until(seconds(10.0), may_go), "{}", net.waiting(leaver));
    assert!(net.machine(leaver).view().is_none());
}

/// A node that was removed from the ring while it was stopped or cut off learns this from any node
/// it contacts, and names the remedy. With its data it can rejoin under a new node ID.
#[test]
fn a_member_that_was_removed_while_down_is_told() {
    for cut_off in [false, true] {
        let mut net = Net::cluster(7, 5);
        assert!(net.run_until(seconds(10.0), Net::settled));
        let away = 2;
        if cut_off {
            net.cut
                .extend([0, 1, 3, 4].into_iter().flat_map(|place| [(away, place), (place, away)]));
        } else {
            net.kill(away);
        }
        net.run(20.0);
        let ring = Box::new(without(&net, away));
        let from = net.machine(1).id();
        net.step(0, Event::Told(from, Box::new(ControlMessage::Ring(ring))));
        assert!(net.run_until(seconds(10.0), |net| agree(net, &[0, 1, 3, 4], 4)));
        if cut_off {
            net.cut.clear();
        } else {
            net.start(away);
        }
        let told = |net: &Net| net.waiting(away).contains("start it with --restored");
        assert!(net.run_until(seconds(5.0), told), "cut off: {cut_off}: {}", net.waiting(away));
        assert!(net.machine(away).view().is_none());
        let status = net.machine(away).status_part().sentences.join(" ");
        assert!(status.starts_with("Unavailable: this node has left cluster"), "{status}");
        assert!(!status.contains("seed list"), "{status}");

        let old = net.machine(away).id();
        net.kill(away);
        let mut disk = net.nodes[away].disk.clone();
        disk.reborn(&mut net.rng.0);
        net.nodes[away].disk = disk;
        net.start(away);
        assert!(net.run_until(seconds(20.0), |net| agree(net, &[0, 1, 2, 3, 4], 5)));
        assert_ne!(net.machine(away).id(), old);
    }
}

/// The ring of the remaining node names one member, like that of a lone node. Only the node that
/// left must rejoin.
#[test]
fn a_node_that_left_a_cluster_of_two_has_others_to_join() {
    let mut net = Net::cluster(8, 2);
    assert!(net.run_until(seconds(10.0), Net::settled));
    change(&mut net, 0, &[leave("n2", false)]).expect("both vote");
    settle(&mut net, 0);
    let told = |net: &Net| net.waiting(1).contains("start it with --restored");
    assert!(net.run_until(seconds(10.0), told), "{}", net.waiting(1));
    let others = [0, 1].map(|place| net.nodes[place].disk.has_others());
    assert_eq!(others, [false, true]);
}

/// Many nodes join three at once, and all see all within half a minute. `RINGDOVE_JOINS=1000` asks
/// for more, `--nocapture` shows how long it took.
#[test]
fn a_crowd_joins_at_once() {
    let count = std::env::var("RINGDOVE_JOINS")
        .map_or(if histories::all() { 50 } else { 20 }, |count| count.parse().unwrap());
    let mut net = Net::cluster(10, 3);
    assert!(net.run_until(seconds(20.0), Net::settled));
    let began = net.now;
    for _ in 0..count {
        let late = net.add(&[0, 1, 2]);
        net.start(late);
    }
    let all = |net: &Net| (0..count + 3).all(|place| net.seen(place).len() == count + 3);
    assert!(net.run_slices(30.0, all), "not all see all");
    println!("{count} joined and all saw all after {:.1?}", net.now - began);
}

/// A joining node follows the first answer. If another seed leads to a different cluster, it must
/// report that error.
#[test]
fn a_joining_node_says_when_a_seed_is_in_another_cluster() {
    let mut net = Net::cluster(15, 3);
    assert!(net.run_until(seconds(10.0), Net::settled));
    let other = net.add(&[]);
    net.start(other);
    let late = net.add(&[0, other]);
    // The other cluster does not answer in time.
    net.cut.insert((late, other));
    net.start(late);
    assert!(net.run_until(seconds(20.0), |net| agree(net, &[0, 1, 2, late], 4)));
    let told = |net: &Net| {
        let sentences = net.machine(late).status_part().sentences;
        let theirs = format!("{} belongs to another cluster", addr(other));
        sentences.iter().any(|line| line.contains(&theirs))
    };
    assert!(!told(&net));
    net.cut.clear();
    assert!(net.run_until(seconds(70.0), told));
    let findings = net.machine(late).doctor();
    assert!(findings.iter().any(|it| it.next.contains("a seed is wrong: stop")), "{findings:?}");
}
