//! Nodes found a cluster together, or wait and say why.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::RngExt;
use ringdove_protocol::testing::histories;

use super::net::{Conditions, Net, STEP, addr, seconds};

#[test]
fn nodes_with_one_seed_list_found_one_cluster() {
    for count in 1..=7 {
        let mut net = Net::cluster(count as u64, count);
        assert!(net.run_until(seconds(10.0), Net::settled), "{} nodes", count);
        net.assert_one_cluster();
        let view = net.nodes[0].view.as_ref().expect("founded");
        assert_eq!(view.ring.members.len(), count);
        assert_eq!(view.ring.partitions.len(), 16 * count);
        assert!(view.ring.members.is_sorted_by(|a, b| a.id < b.id && a.number < b.number));
        assert!(view.peers.values().all(|peer| peer.shards == 2));
        assert_eq!(net.nodes[0].routes.len(), count - 1);
    }
}

#[test]
fn a_node_without_seeds_is_a_cluster_at_once() {
    let mut net = Net::empty(1);
    net.add(&[]);
    net.start(0);
    assert!(net.run_until(seconds(1.0), Net::settled));
    let status = net.machine(0).status_part();
    assert_eq!((status.health.as_str(), status.members, status.survives), ("healthy", 1, 0));
    assert!(status.sentences.iter().any(|line| line.contains("only copy")), "{status:?}");
}

#[test]
fn a_node_that_never_had_others_waits_for_its_disk_alone() {
    let mut net = Net::empty(1);
    net.conditions = Conditions { disk: Duration::ZERO, ..Conditions::fine() };
    net.add(&[]);
    // Each save takes one step. A new node saves its start, its vote and its ring, a restarted one
    // its start.
    for saves in [3, 1, 1] {
        net.start(0);
        assert!(net.run_until(STEP * saves, |net| net.nodes[0].view.is_some()), "{saves} saves");
        // The server lets clients in on these two conditions.
        let view = net.nodes[0].view.as_ref().expect("published");
        let partitions = &view.ring.partitions;
        assert!(partitions.iter().all(|at| at.row.iter().all(|member| view.is_up(*member))));
        assert!(!net.machine(0).is_behind());
        net.run(5.0);
        net.kill(0);
    }
}

#[test]
fn missing_founders_are_named_and_time_alone_changes_nothing() {
    let mut net = Net::empty(2);
    net.add_all(3, &[0, 1, 2]);
    net.start(0);
    net.start(1);
    net.run(3600.0);
    assert!(net.nodes.iter().all(|node| node.view.is_none()), "no node promotes itself");
    assert_eq!(
        net.waiting(0),
        "waiting for 10.0.0.3:7400 (no answer yet); other seeds: 10.0.0.1:7400 (this node), 10.0.0.2:7400 \
         (n2 answers); start the nodes that it waits for"
    );
    let joining = net.machine(0).members();
    assert_eq!(joining.len(), 2);
    assert!(joining.iter().all(|member| member.state == "UJ"));
    // A node that answered and died is waited for again.
    net.kill(1);
    net.run(5.0);
    let both = "waiting for 10.0.0.2:7400 (no answer yet), 10.0.0.3:7400 (no answer yet)";
    assert!(net.waiting(0).starts_with(both), "{}", net.waiting(0));
    net.start(1);
    net.start(2);
    assert!(net.run_until(seconds(10.0), Net::settled));
    net.assert_one_cluster();
}

#[test]
fn another_seed_list_blocks_founding_and_is_named() {
    let mut net = Net::empty(3);
    net.add(&[0, 1, 2]);
    net.add(&[0, 1, 2]);
    net.add(&[0, 1]);
    (0..3).for_each(|node| net.start(node));
    net.run(60.0);
    assert!(net.nodes.iter().all(|node| node.view.is_none()));
    let waiting = net.waiting(0);
    assert!(
        waiting.contains("10.0.0.3:7400 has another seed list: 10.0.0.1:7400, 10.0.0.2:7400"),
        "{waiting}"
    );
    assert!(net.waiting(2).contains("another seed list"), "{}", net.waiting(2));
    // The operator fixes it.
    net.kill(2);
    net.nodes[2].config.seeds = net.nodes[0].config.seeds.clone();
    net.start(2);
    assert!(net.run_until(seconds(10.0), Net::settled));
    net.assert_one_cluster();
}

#[test]
fn other_settings_block_founding_and_are_named() {
    let mut net = Net::empty(4);
    net.add_all(3, &[0, 1, 2]);
    net.nodes[1].config.copies = 2;
    (0..3).for_each(|node| net.start(node));
    net.run(20.0);
    assert!(net.nodes.iter().all(|node| node.view.is_none()));
    let waiting = net.waiting(0);
    assert!(waiting.contains("10.0.0.2:7400 wants 2 copies"), "{waiting}");
}

#[test]
fn an_unlisted_node_does_not_found() {
    let mut net = Net::empty(6);
    net.add_all(2, &[0, 1]);
    let outsider = net.add(&[0, 1]);
    net.start(0);
    net.start(outsider);
    net.run(30.0);
    assert!(net.nodes.iter().all(|node| node.view.is_none()));
    assert!(net.waiting(0).contains("waiting for 10.0.0.2:7400"), "{}", net.waiting(0));
}

#[test]
fn seeds_may_be_names() {
    let mut net = Net::empty(7);
    net.add_all(3, &[]);
    for node in &mut net.nodes {
        node.config.seeds =
            ["c.test:7400", "A.test:7400", "b.test:7400"].map(str::to_owned).to_vec();
    }
    (0..3).for_each(|node| net.start(node));
    net.names.insert("a.test:7400".to_owned(), vec![addr(0)]);
    net.names.insert(
        "b.test:7400".to_owned(),
        vec!["[fd00::2]:7400".parse().expect("an address"), addr(1)],
    );
    net.run(30.0);
    assert_eq!(
        net.waiting(0),
        "waiting for c.test:7400 (the name is not found); other seeds: a.test:7400 (10.0.0.1:7400: this \
         node), b.test:7400 (10.0.0.2:7400: n2 answers, [fd00::2]:7400: no answer yet); correct the name, \
         or publish its DNS record"
    );
    net.names.insert("c.test:7400".to_owned(), vec![addr(2)]);
    assert!(net.run_until(seconds(15.0), Net::settled));
    net.assert_one_cluster();
}

#[test]
fn one_name_for_several_nodes_founds_nothing() {
    let mut net = Net::empty(8);
    net.add_all(2, &[]);
    for node in &mut net.nodes {
        node.config.seeds = vec!["all.test:7400".to_owned()];
    }
    net.names.insert("all.test:7400".to_owned(), vec![addr(0), addr(1)]);
    (0..2).for_each(|node| net.start(node));
    net.run(30.0);
    assert!(net.nodes.iter().all(|node| node.view.is_none()));
    assert!(net.waiting(0).contains("leads to several"), "{}", net.waiting(0));
}

/// A vote in flight still counts when it arrives, so its voter must not have a new node ID by then.
/// The voter first withholds the vote for longer than any answer counts.
#[test]
fn no_node_takes_a_new_id_while_its_vote_may_still_count() {
    let mut counted_late = 0;
    for seed in histories::seeds_below(60) {
        let mut net = Net::empty(seed);
        net.add_all(3, &[0, 1, 2]);
        // The third node hears the first one late, so it is the last to know all votes.
        net.slow.insert((0, 2), seconds(2.0));
        (0..3).for_each(|node| net.start(node));
        assert!(net.run_until(seconds(20.0), |net| net.observer.votes.len() == 3), "seed {seed}");
        let moment = net.rng.0.random_range(0.0..0.8);
        net.run(moment);
        let before = net.ring_of(2);
        // The second loses its disk, and the third does not hear of it.
        net.wipe(1);
        net.cut.insert((1, 2));
        net.start(1);
        net.run(15.0);
        counted_late += u32::from(before.is_none() && net.ring_of(2).is_some());
        net.cut.clear();
        net.slow.clear();
        assert!(net.run_until(seconds(90.0), Net::decided), "seed {seed}");
        assert_eq!(net.ring_of(0), net.ring_of(2), "seed {seed}: the first gave way too early");
    }
    assert!(
        counted_late > 5 || !histories::more(),
        "{counted_late} of 60 were founded by a vote that came late"
    );
}

/// A node that knows all votes is slow to save the ring. The others hear of the ring before they
/// withdraw their votes.
#[test]
fn a_slow_disk_makes_no_node_take_a_new_id() {
    let mut slow = 0;
    for seed in histories::some_of(0..40) {
        let mut net = Net::cluster(seed, 3);
        assert!(net.run_until(seconds(10.0), |net| net.observer.votes.len() == 3), "seed {seed}");
        net.cut.insert((1, 0));
        net.conditions.disk = seconds(40.0);
        net.run(2.0);
        net.conditions = Conditions::fine();
        net.wipe(1);
        net.start(1);
        net.cut.clear();
        net.run(8.0);
        slow += u32::from(net.ring_of(2).is_none());
        assert!(net.run_until(seconds(90.0), Net::decided), "seed {seed}");
        assert_eq!(net.ring_of(0), net.ring_of(2), "seed {seed}: the first gave way");
    }
    assert!(slow > 10 || !histories::all(), "{slow} of 40 had a slow disk");
}

/// The basic property: whatever happens while a cluster is being founded, there is one ring or
/// none. Once the network heals there is one, with all nodes except those that lost their disk too
/// late.
#[test]
fn founding_survives_everything() {
    let mut founded_in_storm = 0;
    let mut gave_way = 0;
    let mut left_out = 0;
    for seed in histories::some_of(0..300) {
        let mut net = Net::empty(seed);
        let count = net.rng.0.random_range(2..=5);
        let all: Vec<usize> = (0..count).collect();
        net.add_all(count, &all);
        net.conditions = Conditions::foul(&mut net.rng.0);
        let wiping = net.rng.0.random_bool(0.5);
        let mut wiped: BTreeSet<usize> = BTreeSet::new();
        for _ in 0..net.rng.0.random_range(1..40) {
            storm(&mut net, count, wiping.then_some(&mut wiped));
            let length = net.rng.0.random_range(0.05..2.0);
            net.run(length);
        }
        founded_in_storm += u32::from(net.nodes.iter().any(|node| node.view.is_some()));
        heal(&mut net, count);
        net.run_until(seconds(90.0), |net| net.decided());
        // A node that knows the cluster only from new members will soon hear from a founder.
        net.run(5.0);
        // A founder that was delayed all the time may not know the latest members yet.
        net.run_until(seconds(20.0), |net| net.decided());
        let rings: BTreeSet<_> = all.iter().filter_map(|node| net.ring_of(*node)).collect();
        assert_eq!(
            rings.len(),
            1,
            "seed {seed}: {:?}",
            all.iter().map(|n| net.waiting(*n)).collect::<Vec<_>>()
        );
        for node in &all {
            let place = &net.nodes[*node];
            gave_way +=
                u32::from(place.said.iter().any(|line| line.contains("continuing with node ID")));
            if place.view.is_none() {
                assert!(
                    wiped.contains(node),
                    "seed {seed}: {} left out: {}",
                    node,
                    net.waiting(*node)
                );
                left_out += 1;
            }
        }
        assert!(net.run_until(seconds(20.0), Net::settled_members), "seed {seed}");
    }
    if !histories::all() {
        return;
    }
    // A run in which these did not happen proves nothing.
    assert!(founded_in_storm > 40, "{founded_in_storm} founded in the storm");
    assert!(gave_way > 8, "{gave_way} gave way");
    assert!(left_out > 0, "{left_out} were left out");
}

/// Injects a random fault.
fn storm(net: &mut Net, count: usize, wiped: Option<&mut BTreeSet<usize>>) {
    let node = net.rng.0.random_range(0..count);
    let running = net.nodes[node].machine.is_some();
    match net.rng.0.random_range(0..11) {
        _ if !running && net.rng.0.random_bool(0.6) => net.start(node),
        0..=2 => {
            // A restart, sometimes with another zone. The node's vote must stand anyway.
            net.kill(node);
            if net.rng.0.random_bool(0.3) {
                net.nodes[node].config.zone = format!("z{}", net.rng.0.random_range(0..3));
            }
            net.start(node);
        }
        3 => net.kill(node),
        4..=5 => {
            if let Some(wiped) = wiped
                && wiped.len() < 2.min(count - 1)
            {
                net.wipe(node);
                wiped.insert(node);
                net.start(node);
            }
        }
        6 => {
            let length = net.rng.0.random_range(0.1..12.0);
            net.nodes[node].paused = net.now + seconds(length);
        }
        7..=8 => {
            let other = net.rng.0.random_range(0..count);
            if node != other {
                net.cut.insert((node, other));
                if net.rng.0.random_bool(0.5) {
                    net.cut.insert((other, node));
                }
            }
        }
        9 => net.cut.clear(),
        _ => net.conditions = Conditions::foul(&mut net.rng.0),
    }
}

fn heal(net: &mut Net, count: usize) {
    net.cut.clear();
    net.conditions = Conditions::fine();
    for node in 0..count {
        if net.nodes[node].machine.is_none() {
            net.start(node);
        }
    }
}

#[test]
fn one_seed_is_one_run() {
    let run = |seed| {
        let mut net = Net::empty(seed);
        net.add_all(4, &[0, 1, 2, 3]);
        net.conditions = Conditions::foul(&mut net.rng.0);
        for _ in 0..20 {
            storm(&mut net, 4, None);
            net.run(1.0);
        }
        let said: Vec<String> = net.nodes.iter().flat_map(|node| node.said.clone()).collect();
        (said, net.order, net.observer.rings)
    };
    assert_eq!(run(7), run(7));
}
