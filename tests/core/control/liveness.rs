//! Members know the address and state of each other.

use std::collections::BTreeSet;

use rand::RngExt;
use ringdove_control::{Effect, Event, Ignored};
use ringdove_protocol::ring::{Change, MemberNumber, NodeId};
use ringdove_protocol::testing::histories;
use ringdove_protocol::testing::histories::seeds_below;
use ringdove_protocol::wire::ProposedChange;
use ringdove_protocol::wire::datagram::Datagram;
use ringdove_protocol::wire::gossip::{Claim, DiskState, GossipHeader, Heartbeat, MemberState};

use super::changes::{change, settle};
use super::gossip::{all_up, claims, missed, number, tell};
use super::net::{Net, addr, seconds};

#[test]
fn a_restart_finds_its_place_again() {
    for seed in seeds_below(20) {
        let mut net = Net::cluster(seed, 3);
        assert!(net.run_until(seconds(10.0), Net::settled));
        let before: Vec<_> = (0..3).map(|node| net.ring_of(node)).collect();
        // All at once, then one by one; the seed lists are gone, and not needed.
        for groups in [vec![vec![0, 1, 2]], vec![vec![0], vec![1], vec![2]]] {
            for group in groups {
                group.iter().for_each(|node| net.kill(*node));
                net.run(5.0);
                group.iter().for_each(|node| net.nodes[*node].config.seeds.clear());
                group.iter().for_each(|node| net.start(*node));
                assert!(net.run_until(seconds(4.0), Net::settled), "seed {seed}");
            }
        }
        let after: Vec<_> = (0..3).map(|node| net.ring_of(node)).collect();
        assert_eq!(before, after);
    }
}

#[test]
fn a_member_is_down_when_it_is_silent_and_up_when_it_is_back() {
    for seed in seeds_below(20) {
        let mut net = Net::cluster(seed, 5);
        assert!(net.run_until(seconds(10.0), Net::settled));
        net.kill(4);
        assert!(net.run_until(seconds(2.5), Net::settled), "seed {seed}: found down");
        let status = net.machine(0).status_part();
        assert_eq!(status.health, "degraded");
        assert_eq!((status.members, status.members_up), (5, 4));
        assert_eq!(status.survives, 0);
        assert!(status.sentences.iter().any(|line| line.contains("n5 (10.0.0.5:7400) is down")));
        net.start(4);
        assert!(net.run_until(seconds(2.5), Net::settled), "seed {seed}: found up");
        let status = net.machine(0).status_part();
        assert_eq!((status.health.as_str(), status.survives), ("healthy", 1));
    }
}

#[test]
fn a_link_that_works_one_way_only_does_not_count() {
    let mut net = Net::cluster(9, 3);
    assert!(net.run_until(seconds(10.0), Net::settled));
    net.cut.insert((0, 1));
    net.run(6.0);
    let sees = |net: &Net, from: usize, to: usize| {
        let id = net.machine(to).id();
        let view = net.nodes[from].view.as_ref().expect("founded");
        view.is_up(view.ring.member_by_id(id).expect("a member").number)
    };
    assert!(!sees(&net, 0, 1) && !sees(&net, 1, 0));
    assert!(sees(&net, 0, 2) && sees(&net, 2, 0) && sees(&net, 1, 2) && sees(&net, 2, 1));
    net.cut.clear();
    assert!(net.run_until(seconds(3.0), Net::settled));
}

#[test]
fn a_paused_node_suspects_no_member() {
    for seed in histories::some_of(0..30) {
        let mut net = Net::cluster(seed, 5);
        assert!(net.run_until(seconds(10.0), Net::settled));
        let pause = net.rng.0.random_range(0.3..60.0);
        net.nodes[0].paused = net.now + seconds(pause);
        net.nodes.iter_mut().for_each(|node| node.said.clear());
        net.run(pause - 0.001);
        net.run(2.0);
        assert!(net.settled(), "seed {seed}: back after {pause} s");
        let accused = net.nodes[0].said.iter().any(|line| line.contains("is down"));
        assert!(!accused, "seed {seed}: {:?}", net.nodes[0].said);
        for node in &net.nodes[1..] {
            let accusations = node.said.iter().filter(|line| line.contains("is down")).count();
            assert!(accusations <= 1, "seed {seed}: {:?}", node.said);
        }
    }
}

#[test]
fn loss_of_a_tenth_makes_no_member_flap() {
    let mut net = Net::cluster(10, 5);
    assert!(net.run_until(seconds(10.0), Net::settled));
    net.conditions.loss = 0.1;
    net.nodes.iter_mut().for_each(|node| node.said.clear());
    net.run(120.0);
    let accusations: Vec<&String> = net
        .nodes
        .iter()
        .flat_map(|node| &node.said)
        .filter(|line| line.contains("is down"))
        .collect();
    assert!(accusations.len() <= 2, "{accusations:?}");
}

/// A copy makes the round trip of a slow link long, and now and then overflows its queue.
#[test]
fn a_burst_of_loss_on_a_slow_link_takes_no_member_down() {
    let mut net = Net::cluster(10, 3);
    assert!(net.run_until(seconds(10.0), Net::settled));
    net.conditions.delay = seconds(0.25);
    net.run(30.0);
    net.nodes.iter_mut().for_each(|node| node.said.clear());
    for _ in 0..20 {
        net.conditions.loss = 1.0;
        net.run(0.45);
        net.conditions.loss = 0.0;
        net.run(5.0);
    }
    let mut said = net.nodes.iter().flat_map(|node| &node.said);
    assert_eq!(said.find(|line| line.contains("is down")), None);
}

/// Trap 10. Each side has a leader of its own, and none of them can do anything without a majority.
#[test]
fn splits_heal() {
    for seed in seeds_below(10) {
        let mut net = Net::cluster(seed, 5);
        assert!(net.run_until(seconds(10.0), Net::settled));
        for (a, b) in [(0, 2), (0, 3), (0, 4), (1, 2), (1, 3), (1, 4)] {
            net.cut.extend([(a, b), (b, a)]);
        }
        net.run(4.0);
        let [small, large] = [0, 4].map(|node| net.machine(node).status_part());
        assert_eq!((small.health.as_str(), large.health.as_str()), ("unavailable", "unavailable"));
        assert_eq!((small.members_up, large.members_up), (2, 3));
        // Each side has its own leader, which can change nothing without a majority.
        assert_ne!(net.machine(0).leader(), None);
        net.cut.clear();
        assert!(net.run_until(seconds(3.0), Net::settled));
        let leaders: BTreeSet<_> = (0..5).map(|node| net.machine(node).leader()).collect();
        assert_eq!(leaders, BTreeSet::from([Some(MemberNumber(1))]));
    }
}

/// Each side has declared the other down, and tells it so when the split ends.
#[test]
fn a_healing_split_takes_no_member_from_the_view_of_its_own_side() {
    for seed in seeds_below(5) {
        let mut net = Net::cluster(seed, 5);
        assert!(net.run_until(seconds(10.0), Net::settled));
        for (a, b) in [(0, 2), (0, 3), (0, 4), (1, 2), (1, 3), (1, 4)] {
            net.cut.extend([(a, b), (b, a)]);
        }
        net.run(30.0);
        net.nodes.iter_mut().for_each(|node| node.said.clear());
        net.cut.clear();
        net.run(5.0);
        assert!(net.settled(), "seed {seed}");
        let mut said = net.nodes.iter().flat_map(|node| &node.said);
        assert_eq!(said.find(|line| line.contains("is down")), None, "seed {seed}");
    }
}

/// Every node marks the leader, or says that there is none.
#[test]
fn no_member_is_marked_as_leader_while_none_leads() {
    let marked = |net: &Net, place: usize| {
        let lines = net.machine(place).members();
        lines.into_iter().find(|line| line.leader).map(|line| line.name)
    };
    let leaderless = |net: &Net, place: usize| {
        let sentences = net.machine(place).status_part().sentences;
        sentences.iter().any(|line| line.starts_with("No leader"))
    };
    let mut net = Net::cluster(24, 5);
    assert!(net.run_until(seconds(10.0), Net::settled));
    let first = marked(&net, 0).expect("a leader");
    assert!((0..5).all(|place| marked(&net, place).as_ref() == Some(&first)));
    let leads = (0..5).find(|place| net.nodes[*place].config.name == first).expect("it runs");
    let others = Vec::from_iter((0..5).filter(|place| *place != leads));
    // A member that is cut off alone sees no leader.
    let alone = others[0];
    for other in (0..5).filter(|place| *place != alone) {
        net.cut.extend([(alone, other), (other, alone)]);
    }
    net.run(15.0);
    assert!(leaderless(&net, alone));
    assert_eq!(marked(&net, alone), None);
    net.cut.clear();
    assert!(net.run_until(seconds(10.0), Net::settled));
    // Once the leader is seen as down its successor waits, and all say so.
    net.kill(leads);
    assert!(net.run_until(seconds(10.0), Net::settled));
    net.run(0.5);
    for place in &others {
        assert!(leaderless(&net, *place), "n{}", place + 1);
        assert_eq!(marked(&net, *place), None, "n{}", place + 1);
    }
    let all = |net: &Net| others.iter().all(|place| marked(net, *place).is_some());
    assert!(net.run_slices(15.0, all));
    let next = marked(&net, others[0]);
    assert_ne!(next, Some(first));
    assert!(others.iter().all(|place| marked(&net, *place) == next && !leaderless(&net, *place)));
    // A restart finds the leader at once.
    let starts =
        *others.iter().find(|at| Some(&net.nodes[**at].config.name) != next.as_ref()).expect("one");
    net.kill(starts);
    net.run(1.0);
    net.start(starts);
    assert!(net.run_until(seconds(10.0), Net::settled));
    net.run(0.5);
    assert_eq!(marked(&net, starts), next);
}

#[test]
fn a_member_that_moved_is_found_again() {
    let mut net = Net::cluster(11, 3);
    assert!(net.run_until(seconds(10.0), Net::settled));
    net.kill(2);
    net.run(3.0);
    let new = addr(77);
    (net.nodes[2].addr, net.nodes[2].config.advertise) = (new, new);
    net.nodes[2].config.name = "moved".to_owned();
    net.start(2);
    assert!(net.run_until(seconds(3.0), Net::settled));
    assert!(net.nodes[0].routes.iter().any(|route| route.addr == new));
    let lines = net.machine(0).members();
    assert!(lines.iter().any(|line| line.addr == new.to_string() && line.name == "moved"));
    // A node that restarts later still knows the address of the silent member.
    net.run(1.0);
    net.kill(2);
    net.kill(0);
    net.start(0);
    net.run(5.0);
    assert!(net.nodes[0].routes.iter().any(|route| route.addr == new));
}

#[test]
fn a_cluster_that_moved_as_a_whole_is_found_through_names() {
    let mut net = Net::empty(12);
    net.add_all(3, &[]);
    for (place, node) in net.nodes.iter_mut().enumerate() {
        node.config.seeds = ["a.test:1", "b.test:1", "c.test:1"].map(str::to_owned).to_vec();
        net.names.insert(node.config.seeds[place].clone(), vec![addr(place)]);
    }
    (0..3).for_each(|node| net.start(node));
    assert!(net.run_until(seconds(10.0), Net::settled));
    (0..3).for_each(|node| net.kill(node));
    for place in 0..3 {
        let new = addr(place + 100);
        (net.nodes[place].addr, net.nodes[place].config.advertise) = (new, new);
        let name = net.nodes[place].config.seeds[place].clone();
        net.names.insert(name, vec![new]);
    }
    (0..3).for_each(|node| net.start(node));
    assert!(net.run_until(seconds(20.0), Net::settled));
    net.assert_one_cluster();
}

#[test]
fn another_clusters_heartbeats_change_nothing() {
    let mut net = Net::cluster(13, 2);
    assert!(net.run_until(seconds(10.0), Net::settled));
    // Another cluster believes that its second member is at the address of ours.
    let mut other = Net::cluster(14, 2);
    assert!(other.run_until(seconds(10.0), Net::settled));
    other.kill(1);
    let before = net.machine(1).members();
    let mut strays = Vec::new();
    for _ in 0..40 {
        let mut effects = Vec::new();
        let now = other.now - other.nodes[0].born + seconds(0.7);
        other.now += seconds(0.7);
        let machine = other.nodes[0].machine.as_mut().expect("running");
        machine.step(now, Event::Tick, &mut effects);
        strays.extend(effects.into_iter().filter_map(|effect| match effect {
            Effect::Datagram(_, bytes) => Some(bytes),
            _ => None,
        }));
    }
    assert!(strays.len() >= 10);
    let heard = net.nodes[1].said.len();
    for bytes in &strays {
        net.step(1, Event::Datagram(addr(50), bytes.clone()));
    }
    let foreign = net.machine(1).ignored().get(&Ignored::Foreign).copied().unwrap_or_default();
    assert!(foreign >= 10, "{foreign}");
    assert_eq!(
        net.nodes[1].said.len(),
        heard + 2,
        "each said once: {:?}",
        &net.nodes[1].said[heard..]
    );
    let after = net.machine(1).members();
    let names = |lines: &[ringdove_protocol::wire::MemberInfo]| -> Vec<(String, String)> {
        lines.iter().map(|line| (line.id.clone(), line.addr.clone())).collect()
    };
    assert_eq!(names(&before), names(&after));
    let status = net.machine(1).status_part();
    assert!(status.sentences.iter().any(|line| line.contains("another cluster")));
}

/// Trap 9. Two processes with one ID and one boot counter: others accept one, and count what the
/// other says.
#[test]
fn a_copied_directory_is_noticed() {
    // The copy is from this boot, or from before it. In the second case both processes have the
    // same boot counter.
    for before in [0, 1] {
        let mut net = Net::cluster(15, 3);
        assert!(net.run_until(seconds(10.0), Net::settled));
        let clone = net.add(&[0, 1, 2]);
        net.nodes[clone].disk = net.nodes[2].disk.clone();
        net.nodes[clone].disk.boot -= before;
        net.start(clone);
        net.run(10.0);
        let noticed = |net: &Net, node: usize| {
            net.machine(node).ignored().get(&Ignored::Doubled).is_some_and(|count| *count > 0)
        };
        assert!(noticed(&net, 0) && noticed(&net, 1), "{before} boots before");
        // The status says so while both run.
        let told = |net: &Net| {
            let sentences = net.machine(0).status_part().sentences;
            sentences.iter().any(|line| line.contains("A second process"))
        };
        assert!(told(&net));
        [2, clone].into_iter().for_each(|place| net.kill(place));
        net.run(70.0);
        assert!(!told(&net));
    }
}

/// The next probe from one node to another, taken off the wire.
fn probe(net: &mut Net, from: usize, to: usize) -> Heartbeat {
    let target = net.nodes[to].addr;
    for _ in 0..10 {
        let node = &mut net.nodes[from];
        let machine = node.machine.as_mut().expect("running");
        let due = machine.next_deadline().max(net.now - node.born);
        net.now = node.born + due;
        let mut effects = Vec::new();
        machine.step(due, Event::Tick, &mut effects);
        let sent = effects.into_iter().find_map(|effect| match effect {
            Effect::Datagram(addr, bytes) if addr == target => Datagram::decode(&bytes).ok(),
            _ => None,
        });
        if let Some(Datagram::Probe(beat)) = sent {
            return beat;
        }
    }
    panic!("no probe");
}

#[test]
fn two_rings_of_one_epoch_are_an_alarm() {
    let mut net = Net::cluster(17, 3);
    assert!(net.run_until(seconds(10.0), Net::settled));
    let beat = probe(&mut net, 1, 0);
    // A real datagram that is still in flight would show the true ring again.
    net.kill(1);
    net.run(0.05);
    let head = GossipHeader { ring: beat.head.ring ^ 1, ..beat.head };
    let forked = Heartbeat { head, ..beat };
    for seq in 0..3 {
        let beat = Heartbeat { seq: forked.seq + seq, ..forked.clone() };
        net.step(0, Event::Datagram(addr(1), Datagram::Probe(beat).encode()));
    }
    let alarms = net.nodes[0].said.iter().filter(|line| line.contains("ALARM")).count();
    assert_eq!(alarms, 1, "{:?}", net.nodes[0].said);
    let status = net.machine(0).status_part();
    assert!(status.sentences[0].contains("ALARM: n2 has a different ring"), "{status:?}");
    // Ring changes stay stopped, even when that member has been silent for long.
    for waits in [0.3, 20.0] {
        net.run(waits);
        let sentences = net.machine(0).status_part().sentences;
        let stopped = |line: &String| line.contains("Ring changes have stopped");
        assert!(sentences.iter().any(stopped), "{waits} s: {sentences:?}");
    }
}

#[test]
fn a_heartbeat_counts_once_and_in_its_time() {
    let mut net = Net::cluster(18, 2);
    assert!(net.run_until(seconds(10.0), Net::settled));
    let beat = probe(&mut net, 1, 0);
    let silent = net.nodes[1].view.as_ref().expect("founded").me;
    net.kill(1);
    let bytes = Datagram::Probe(beat.clone()).encode();
    for _ in 0..50 {
        net.step(0, Event::Datagram(addr(1), bytes.clone()));
        let ack = Datagram::Ack(Heartbeat { seq: 1, ..beat.clone() }).encode();
        net.step(0, Event::Datagram(addr(1), ack));
        net.run(0.2);
    }
    assert!(net.settled(), "what was said once keeps no member alive");
    assert_eq!(net.machine(0).claim(silent).map(|claim| claim.state), Some(MemberState::Down));
    // Datagrams to another node do not count.
    let head = GossipHeader { to: NodeId(5), ..beat.head };
    let other = Heartbeat { seq: beat.seq + 1, head, ..beat };
    net.step(0, Event::Datagram(addr(1), Datagram::Probe(other).encode()));
    assert!(net.settled());
    assert_eq!(net.machine(0).ignored().get(&Ignored::Misdirected), Some(&1));
}

#[test]
fn a_member_without_lanes_is_of_no_use_and_that_is_said() {
    let mut net = Net::cluster(19, 3);
    assert!(net.run_until(seconds(10.0), Net::settled));
    let me = net.nodes[0].view.as_ref().expect("founded").me;
    let other = if me == MemberNumber(1) { MemberNumber(2) } else { MemberNumber(1) };
    let usable = |net: &Net| net.nodes[0].view.as_ref().is_some_and(|view| view.is_up(other));
    net.step(0, Event::Lane(other, false));
    assert!(!usable(&net));
    let status = net.machine(0).status_part();
    assert_eq!((status.health.as_str(), status.members_up), ("degraded", 2));
    assert!(status.sentences.iter().any(|line| line.contains("is unreachable")), "{status:?}");
    // The member may have been killed, which closes lanes. That is ruled out once it keeps
    // answering without them.
    net.run(4.0);
    let status = net.machine(0).status_part();
    assert!(status.sentences.iter().any(|line| line.contains("data connections are not open")));
    let members = net.machine(0).members();
    let line = members.iter().find(|member| member.number == other.0).expect("a member");
    assert_eq!(line.state, "DN");
    assert!(line.note.contains("answers heartbeats, but"), "{}", line.note);
    assert!(members.iter().all(|member| member.state == "UN" || member.number == other.0));
    net.step(0, Event::Lane(other, true));
    assert!(usable(&net));
    assert_eq!(net.machine(0).status_part().health, "healthy");
}

#[test]
fn a_killed_member_is_never_said_to_answer() {
    for seed in seeds_below(20) {
        let mut net = Net::cluster(seed, 4);
        assert!(net.run_until(seconds(10.0), Net::settled));
        let killed = net.nodes[3].view.as_ref().expect("founded").me;
        let told = |net: &Net, code| net.machine(0).doctor().iter().any(|it| it.code == code);
        net.kill(3);
        // The operating system closes a killed process's connections at once, while the failure
        // detector takes longer.
        net.step(0, Event::Lane(killed, false));
        assert!(told(&net, "unreachable"), "seed {seed}");
        for _ in 0..100 {
            assert!(!told(&net, "no-data-connection"), "seed {seed}");
            net.run(0.1);
        }
        assert!(told(&net, "down") && !told(&net, "unreachable"), "seed {seed}");
    }
}

#[test]
fn a_read_only_member_is_unhealthy_in_every_view() {
    let mut net = Net::cluster(21, 3);
    assert!(net.run_until(seconds(10.0), Net::settled));
    for (disk, why) in [(DiskState::Full, "disk full"), (DiskState::Failed, "disk failed")] {
        net.step(1, Event::Disk(0, disk));
        // The worst of its shards counts.
        net.step(1, Event::Disk(1, DiskState::Fine));
        net.run(30.0);
        for place in 0..3 {
            let status = net.machine(place).status_part();
            assert_eq!(
                (status.health.as_str(), status.survives),
                ("degraded", 0),
                "n{}",
                place + 1
            );
            let told = |line: &String| line.contains("n2 is read-only") && line.contains(why);
            assert!(status.sentences.iter().any(told), "{:?}", status.sentences);
            let findings = net.machine(place).doctor();
            assert!(findings.iter().any(|finding| told(&finding.what)), "{findings:?}");
        }
    }
    net.step(1, Event::Disk(0, DiskState::Fine));
    net.run(30.0);
    for place in 0..3 {
        assert_eq!(net.machine(place).status_part().health, "healthy");
    }
}

/// Neither a down node nor a full one takes writes.
#[test]
fn status_promises_no_writes_that_full_disks_refuse() {
    let mut net = Net::cluster(22, 3);
    assert!(net.run_until(seconds(10.0), Net::settled));
    let says = |net: &Net, what: &str| {
        let sentences = net.machine(0).status_part().sentences;
        sentences.iter().any(|line| line.contains(what))
    };
    net.step(1, Event::Disk(0, DiskState::Full));
    net.run(30.0);
    assert!(!says(&net, "too few replicas take writes") && !says(&net, "read and written"));
    net.kill(2);
    net.run(30.0);
    assert!(says(&net, "miss a replica") && !says(&net, "read and written"));
    assert!(says(&net, "too few replicas take writes for a quorum") && !says(&net, "Tolerates"));
}

#[test]
fn a_full_disk_does_not_hide_that_replicas_are_missing() {
    let mut net = Net::members(23, 3, 0);
    let mut ring = net.observer.given.clone().expect("given");
    ring.partitions[0].row.pop();
    net.add_all(3, &[]);
    for (place, member) in ring.members.iter().enumerate() {
        net.nodes[place].disk.id = member.id;
        net.nodes[place].disk.ring = Some(ring.clone());
        net.start(place);
    }
    net.run(5.0);
    let told = |net: &Net| {
        let sentences = net.machine(0).status_part().sentences;
        sentences.iter().any(|line| line.contains("fewer than 3 replicas"))
    };
    assert!(told(&net));
    net.step(1, Event::Disk(0, DiskState::Full));
    net.run(30.0);
    assert!(told(&net), "{:?}", net.machine(0).status_part().sentences);
}

/// The fourth member has replaced the first, and must still pull from two of the three earlier
/// replicas.
#[test]
fn a_settling_replica_counts_only_if_enough_former_replicas_are_up() {
    let mut net = Net::members(25, 5, 0);
    let mut ring = net.observer.given.clone().expect("given");
    let [first, second, third, fourth] = [1, 2, 3, 4].map(MemberNumber);
    ring.partitions[0].row = vec![fourth, second, third];
    ring.partitions[0].former = vec![first];
    let before = vec![vec![first, second, third]];
    ring.partitions[0].change = Some(Change::Settle { incoming: fourth, before });
    ring.check().expect("a ring");
    net.add_all(5, &[]);
    for (place, member) in ring.members.iter().enumerate() {
        net.nodes[place].disk.id = member.id;
        net.nodes[place].disk.ring = Some(ring.clone());
        net.start(place);
    }
    let is = |net: &Net| {
        let status = net.machine(4).status_part();
        (status.health, status.survives)
    };
    net.run(5.0);
    assert_eq!(is(&net), ("healthy".to_owned(), 1));
    net.kill(0);
    net.run(20.0);
    assert_eq!(is(&net), ("healthy".to_owned(), 0), "one more, and two replicas do not count");
    net.kill(2);
    net.run(20.0);
    assert_eq!(is(&net), ("unavailable".to_owned(), 0));
}

#[test]
fn replicas_that_share_a_zone_are_reported_where_zones_are_named() {
    for (zones, told) in [
        (["", "", "", ""], None),
        (["a", "", "", ""], None),
        (["a", "a", "a", "a"], Some("All members are in zone a")),
        (["a", "a", "b", "b"], Some("There are 2 zones for 3 replicas")),
        (["a", "b", "c", "c"], None),
    ] {
        let mut net = Net::empty(26);
        net.add_all(4, &[0, 1, 2, 3]);
        for (place, zone) in zones.into_iter().enumerate() {
            net.nodes[place].config.zone = zone.to_owned();
            net.start(place);
        }
        assert!(net.run_until(seconds(10.0), Net::settled));
        let sentences = net.machine(0).status_part().sentences;
        let said = sentences.iter().find(|line| line.contains("zone"));
        assert_eq!(said.is_some(), told.is_some(), "{zones:?}: {said:?}");
        assert!(said.is_none_or(|said| said.contains(told.unwrap_or(""))), "{said:?}");
        if zones.contains(&"c") {
            // Members that now share a zone also share partitions, until rebalancing ends.
            let zone = ProposedChange::Zone { member: "n2".to_owned(), zone: "a".to_owned() };
            let back = ProposedChange::Zone { member: "n4".to_owned(), zone: "b".to_owned() };
            change(&mut net, 0, &[ProposedChange::Pause]).expect("decided");
            change(&mut net, 0, &[zone, back]).expect("decided");
            let shares = |net: &Net| {
                let sentences = net.machine(0).status_part().sentences;
                sentences.iter().any(|line| line.contains("`ringdove plan rebalance`"))
            };
            assert!(shares(&net));
            change(&mut net, 0, &[ProposedChange::Resume]).expect("decided");
            settle(&mut net, 0);
            assert!(!shares(&net));
        }
    }
}

/// Trap 9. A node whose disk is an older copy learns that from the members that remember its later
/// log positions.
#[test]
fn a_disk_that_went_back_is_noticed() {
    let mut net = Net::cluster(20, 2);
    assert!(net.run_until(seconds(10.0), Net::settled));
    let shorter = |net: &Net| {
        let sentences = net.machine(0).status_part().sentences;
        sentences.iter().any(|line| line.contains("disk of n2 is older than it was"))
    };
    for (positions, expected) in
        [([100, 7], false), ([100, 9], false), ([100, 8], true), ([101, 9], false)]
    {
        net.step(1, Event::LogPosition(positions.to_vec()));
        net.run(1.0);
        net.kill(1);
        net.start(1);
        net.step(1, Event::LogPosition(positions.to_vec()));
        net.run(2.0);
        assert_eq!(shorter(&net), expected, "{positions:?}");
        // The node and its shards know it.
        let view = net.nodes[1].view.as_ref().expect("founded");
        assert_eq!(view.rolled_back, expected, "{positions:?}");
        assert!(!net.nodes[0].view.as_ref().expect("founded").rolled_back);
    }
}

/// Trap 9. A copy of the directory, made between two boots, reaches the same boot number again.
/// Nodes that heard the earlier boot say so.
#[test]
fn a_copy_that_reaches_the_same_boot_counter_is_told() {
    let mut net = Net::cluster(22, 3);
    assert!(net.run_until(seconds(10.0), Net::settled));
    net.kill(2);
    let copy = net.nodes[2].disk.clone();
    net.start(2);
    assert!(net.run_until(seconds(10.0), Net::settled));
    net.kill(2);
    net.nodes[2].disk = copy;
    net.start(2);
    net.run(5.0);
    assert!(net.nodes[2].view.as_ref().expect("a member").rolled_back);
    let others = [0, 1].map(|place| net.nodes[place].view.as_ref().expect("a member").rolled_back);
    assert_eq!(others, [false; 2]);
}

/// Trap 9. A running node that others believe to have stopped reports that, and is back after a
/// restart. A process that has ended never comes back, whatever is said about it or by it.
#[test]
fn a_node_that_is_said_to_have_stopped_is_back_after_a_restart() {
    let mut net = Net::members(21, 5, 5);
    assert!(net.run_slices(5.0, all_up));
    let boot = net.nodes[1].disk.boot;
    let left = Claim { boot, incarnation: 0, state: MemberState::Left };
    tell(&mut net, 2, 0, vec![claims(1, left)]);
    net.run(20.0);
    for place in [0, 2, 3, 4] {
        assert_eq!(net.machine(place).claim(number(1)).map(|it| it.state), Some(MemberState::Left));
        assert!(!net.seen(place).contains(&number(1)), "n{}", place + 1);
    }
    let said = net.nodes[1].said.iter();
    let said = Vec::from_iter(said.filter(|line| line.contains("until it is restarted")));
    assert_eq!(said.len(), 1, "{:?}", net.nodes[1].said);
    net.kill(1);
    net.start(1);
    assert!(net.run_slices(3.0, all_up), "{:?}", missed(&net));
}

#[test]
fn a_process_that_repeats_old_probes_is_told_before_it_uses_a_new_lane() {
    let mut net = Net::cluster(19, 2);
    assert!(net.run_until(seconds(10.0), Net::settled));
    let view = |net: &Net| net.nodes[1].view.clone().expect("founded");
    let witness = net.nodes[0].view.as_ref().expect("founded").me;
    // A probe that is merely late proves nothing.
    let late = probe(&mut net, 1, 0);
    net.run(3.0);
    net.step(0, Event::Datagram(addr(1), Datagram::Probe(late.clone()).encode()));
    net.run(1.0);
    assert!(!view(&net).rolled_back);

    // This one is from the time that the rollback has undone.
    let undone = Heartbeat { seq: late.seq + 1_000, ..late };
    net.step(0, Event::Datagram(addr(1), Datagram::Probe(undone).encode()));
    net.step(1, Event::Lane(witness, false));
    net.step(1, Event::Lane(witness, true));
    assert!(!view(&net).is_up(witness));
    assert!(net.run_until(seconds(5.0), |net| view(net).is_up(witness)));
    assert_eq!((view(&net).rolled_back, view(&net).memory_rollbacks), (true, 1));
    let findings = net.machine(1).doctor();
    assert!(findings.iter().any(|it| it.code == "votes-lost"), "{findings:?}");
}

#[test]
fn the_shards_use_a_reopened_lane_as_soon_as_the_status_counts_it() {
    let mut net = Net::cluster(20, 2);
    assert!(net.run_until(seconds(10.0), Net::settled));
    let other = net.nodes[1].view.as_ref().expect("founded").me;
    net.step(0, Event::Lane(other, false));
    net.step(0, Event::Lane(other, true));
    let is_used = |net: &Net| net.nodes[0].view.as_ref().expect("founded").is_up(other);
    for _ in 0..200 {
        net.run(0.001);
        assert_eq!(net.machine(0).status_part().members_up == 2, is_used(&net));
    }
    assert!(is_used(&net));
}
