//! The preferred coordinator, as Redis clients see it: exact answers, even load, and the way out.

use std::collections::{BTreeMap, BTreeSet};

use ringdove::rt;
use ringdove_protocol::ring::{BucketPolicy, CoordinatorChoice};

use super::serial::race;
use super::{Redis, Reply};
use crate::{Cluster, eventually};

/// How many of 300 keys each member has written, when this command sets them through one node.
fn coordinators(cluster: &Cluster, command: &str) -> Vec<usize> {
    let mut redis = Redis::to(cluster.addrs[0]);
    let for_keys = |line: &dyn Fn(usize) -> String| Vec::from_iter((0..300).map(line));
    redis.pipeline(&for_keys(&|key| format!("{command} k{key} v")));
    let mut counts = BTreeMap::new();
    for got in redis.pipeline(&for_keys(&|key| format!("RD.GET k{key}"))) {
        let dot = got.field("values").items()[0].field("dot").text();
        let actor = dot.rsplit_once(':').expect("an actor and a counter").0.to_owned();
        *counts.entry(actor).or_insert(0) += 1;
    }
    counts.into_values().collect()
}

#[test]
fn increments_through_all_nodes_give_distinct_numbers() {
    let cluster = Cluster::shared_of_four();
    let numbers = race(&cluster, |_, mut redis| {
        let increment = |_| match redis.ask("INCR id") {
            Reply::Number(number) => number,
            other => panic!("{other:?}"),
        };
        Vec::from_iter((0..50).map(increment))
    });
    assert_eq!(BTreeSet::from_iter(numbers.concat()), BTreeSet::from_iter(1..=400));
}

#[test]
fn coordination_is_spread_over_the_members_unless_the_bucket_or_the_command_opts_out() {
    let cluster = Cluster::start(&[1; 3]);
    let spread = coordinators(&cluster, "SET");
    assert!(spread.len() == 3 && spread.iter().all(|it| (75..=125).contains(it)), "{spread:?}");
    assert_eq!(coordinators(&cluster, "RD.SET"), [300]);

    let mut policy = BucketPolicy::default();
    policy.coordinator = CoordinatorChoice::Any;
    rt::block_on(cluster.client(0).set_policy(&"default".parse().unwrap(), policy)).unwrap();
    eventually("the node that is asked coordinates", || match coordinators(&cluster, "SET") {
        counts if counts == [300] => Ok(()),
        counts => Err(format!("{counts:?}")),
    });
}

#[test]
fn no_command_fails_or_counts_twice_while_each_node_is_restarted() {
    let mut cluster = Cluster::start(&[1; 3]);
    let increments = Vec::from_iter((0..30).map(|key| format!("INCR k{key}")));
    let mut expected = 0;
    for stopped in 0..3 {
        let mut redis = Redis::to(cluster.addrs[(stopped + 1) % 3]);
        let node = cluster.nodes[stopped].take().unwrap();
        let stopping = std::thread::spawn(|| node.stop());
        for _ in 0..2_000 {
            let has_stopped = stopping.is_finished();
            expected += 1;
            assert_eq!(redis.pipeline(&increments), vec![Reply::Number(expected); 30]);
            if has_stopped {
                break;
            }
        }
        stopping.join().unwrap();
        cluster.start_node(stopped);
        cluster.wait_until_whole();
    }
}
