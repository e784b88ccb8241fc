//! The startup gate: when a restarted member admits clients, and how it answers the first ones.

use std::time::{Duration, Instant};

use ringdove::client::{Client, ClientOptions, RequestError};
use ringdove::rt;
use ringdove::server::NodeConfig;
use ringdove_protocol::wire::{Answer, FailureCode, Level, PartitionInfo, Question};

use super::redis::{Redis, Reply};
use super::{Cluster, TIMEOUT, eventually, free_addr, get, key, put, values};
use crate::start_node;
use crate::tools::node_config;

#[test]
fn the_first_client_of_a_restarted_member_is_served() {
    let mut cluster = Cluster::start(&[1, 2, 1]);
    for actor_nonce in 0..5 {
        cluster.nodes[2].take().unwrap().stop();
        // The node's first messages are lost, so for a moment it knows its ring but no live member.
        cluster.links.split(&[&cluster.addrs[..2], &cluster.addrs[2..]]);
        cluster.start_node(2);
        eventually("it has its ring", || {
            let serves = cluster.nodes[2].as_ref().unwrap().is_serving();
            if serves { Ok(()) } else { Err(String::new()) }
        });
        cluster.links.heal();
        let client = cluster.client(2);
        let put = client.put(&key("k"), format!("{actor_nonce}")).level(Level::Quorum);
        rt::block_on(put.send()).unwrap();
        assert_eq!(values(&get(&client, "k", Level::Quorum).unwrap()), [format!("{actor_nonce}")]);
    }
}

#[test]
fn a_client_with_a_short_timeout_is_served_in_time_by_an_isolated_member() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    put(&cluster.client(0), "k", "v", Level::All);
    cluster.nodes.iter_mut().for_each(|node| node.take().unwrap().stop());
    cluster.start_node(1);
    let short = Duration::from_millis(500);
    let options = ClientOptions { timeout: short, connect_timeout: short, ..Default::default() };
    let client =
        rt::block_on(Client::open(&[cluster.addrs[1].to_string()], options, None)).unwrap();
    assert_eq!(values(&get(&client, "k", Level::One).unwrap()), ["v"]);
    match rt::block_on(client.get(&key("k")).level(Level::Quorum).send()) {
        Err(RequestError::Refused(why)) => {
            assert_eq!(why.code(), FailureCode::LevelNotMet, "{why}")
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_member_that_was_down_during_a_rebalancing_serves_its_first_client() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    cluster.nodes[2].take().unwrap().stop();
    for node in 3..6 {
        cluster.add_node(1);
        cluster.wait_for_up(node, node as u32);
    }
    let client = cluster.client(0);
    eventually("the rebalancing is over", || match rt::block_on(client.ask(Question::Ring)) {
        Ok(Answer::Ring(ring)) => {
            let rests = |at: &PartitionInfo| at.change.is_empty() && at.goal.is_empty();
            let moving = ring.partitions.iter().filter(|at| !rests(at)).count();
            if moving == 0 { Ok(()) } else { Err(format!("{moving} partitions move")) }
        }
        other => Err(format!("{other:?}")),
    });
    cluster.start_node(2);
    // That is enough: a node waits for at most half of a client's timeout.
    let options = ClientOptions { connect_timeout: Duration::from_secs(30), ..Default::default() };
    let client =
        rt::block_on(Client::open(&[cluster.addrs[2].to_string()], options, None)).unwrap();
    for number in 0..20 {
        let key = key(&format!("k{number}"));
        let put = client.put(&key, "v").blind().level(Level::Quorum).strict();
        rt::block_on(put.send()).unwrap();
    }
}

/// A new node's ring is durable before its shards have it. The loop does not sleep, so that it asks
/// in between.
#[test]
fn a_node_that_says_it_serves_takes_the_next_request() {
    for _ in 0..20 {
        let directory = tempfile::tempdir().unwrap();
        let (data, pages) = (directory.path().join("data"), Some(directory.path().to_owned()));
        let config = NodeConfig { listen: free_addr(), pages, ..node_config(data) };
        let node = start_node(config);
        let mut redis = Redis::to(node.addr());
        let until = Instant::now() + TIMEOUT;
        while !node.is_serving() {
            assert!(Instant::now() < until, "the node does not serve");
            std::thread::yield_now();
        }
        assert_eq!(redis.ask("GET k"), Reply::Null);
        node.kill();
    }
}
