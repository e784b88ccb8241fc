//! Nodes that should be in one cluster but are not. Each reports that, and none looks healthy.

use super::changes::settle;
use super::net::{Net, seconds};

fn has(net: &Net, place: usize, code: &str) -> bool {
    net.machine(place).doctor().iter().any(|finding| finding.code == code)
}

fn health(net: &Net, place: usize) -> String {
    net.machine(place).status_part().health
}

/// Nodes that each ran alone, started again with the addresses of all as their seeds.
fn tried_alone(seed: u64, count: usize) -> Net {
    let mut net = Net::empty(seed);
    net.add_all(count, &[]);
    (0..count).for_each(|place| net.start(place));
    net.run(5.0);
    assert!((0..count).all(|place| health(&net, place) == "healthy"));
    let seeds: Vec<String> = net.nodes.iter().map(|node| node.addr.to_string()).collect();
    for place in 0..count {
        net.kill(place);
        net.nodes[place].config.seeds.clone_from(&seeds);
        net.start(place);
    }
    net.run(10.0);
    net
}

#[test]
fn nodes_that_were_tried_alone_say_that_they_are_not_one_cluster() {
    let mut net = tried_alone(90, 3);
    for lasts in [0.0, 200.0] {
        net.run(lasts);
        for place in 0..3 {
            assert_eq!(health(&net, place), "degraded", "after {lasts} s");
            assert!(has(&net, place, "other-cluster"), "{:?}", net.machine(place).doctor());
        }
    }
    // Each node logs it once at its start, with the remedy.
    for node in &net.nodes {
        let said = node.said.iter().filter(|line| line.contains("`ringdove import"));
        assert_eq!(said.count(), 1, "{:?}", node.said);
    }
    // Nodes with empty directories join the remaining one.
    for place in [1, 2] {
        net.wipe(place);
        net.start(place);
    }
    assert!(net.run_until(seconds(60.0), |net| net.machine(0).members().len() == 3));
    settle(&mut net, 0);
    net.run(70.0);
    for place in 0..3 {
        assert_eq!(health(&net, place), "healthy");
        assert!(!has(&net, place, "other-cluster"), "{:?}", net.machine(place).doctor());
    }
}

#[test]
fn machines_made_from_one_image_say_that_they_run_on_copies() {
    let mut net = Net::empty(91);
    net.add_all(2, &[0, 1]);
    net.nodes[0].config.seeds.clear();
    net.start(0);
    net.run(5.0);
    net.kill(0);
    let seeds = net.nodes[1].config.seeds.clone();
    net.nodes[0].config.seeds = seeds;
    net.nodes[1].disk = net.nodes[0].disk.clone();
    for place in 0..2 {
        net.start(place);
    }
    for lasts in [10.0, 200.0] {
        net.run(lasts);
        for place in 0..2 {
            assert_eq!(health(&net, place), "degraded", "after {lasts} s");
            assert!(has(&net, place, "copied-directory"), "{:?}", net.machine(place).doctor());
        }
    }
}

/// A node with wrong seeds must not make an unrelated cluster look unhealthy.
#[test]
fn a_cluster_stays_healthy_when_a_node_of_another_one_calls_it() {
    let mut net = Net::empty(92);
    net.add_all(2, &[]);
    (0..2).for_each(|place| net.start(place));
    net.run(5.0);
    net.kill(1);
    let seeds = net.nodes.iter().map(|node| node.addr.to_string()).collect();
    net.nodes[1].config.seeds = seeds;
    net.start(1);
    net.run(10.0);
    assert_eq!([0, 1].map(|place| health(&net, place)), ["healthy", "degraded"]);
    assert!(has(&net, 0, "foreign-heartbeats"), "{:?}", net.machine(0).doctor());
}

/// New nodes must use the node's current address.
#[test]
fn advice_names_the_address_in_use() {
    let mut net = Net::empty(93);
    net.add(&[]);
    net.start(0);
    net.run(5.0);
    net.kill(0);
    let now = super::net::addr(7);
    (net.nodes[0].addr, net.nodes[0].config.advertise) = (now, now);
    net.start(0);
    net.run(5.0);
    let sentences = net.machine(0).status_part().sentences;
    let advice = format!("`--seeds {now}`");
    assert!(sentences.iter().any(|line| line.contains(&advice)), "{sentences:?}");
}

/// Debian maps the name of a machine to 127.0.1.1.
#[test]
fn a_loopback_address_beside_remote_seeds_is_told() {
    let mut net = Net::empty(94);
    net.add_all(2, &[0, 1]);
    let loopback = "127.0.1.1:7400".parse().expect("an address");
    (net.nodes[0].addr, net.nodes[0].config.advertise) = (loopback, loopback);
    (0..2).for_each(|place| net.start(place));
    net.run(5.0);
    assert_eq!([0, 1].map(|place| has(&net, place, "loopback-address")), [true, false]);
    let said = net.nodes[0].said.iter().filter(|line| line.contains("--advertise"));
    assert_eq!(said.count(), 1, "{:?}", net.nodes[0].said);
}
