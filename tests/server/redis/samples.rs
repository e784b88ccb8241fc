//! Random members: each has the same chance, also in a collection that is too large to be listed.

use std::collections::BTreeMap;

use super::Redis;
use super::limits::numbered;
use crate::Cluster;

/// Draws each of 300 members 50 times on average. Fair counts leave these bounds in fewer than one
/// of a million runs.
#[track_caller]
fn assert_fair(redis: &mut Redis, draw_ten: &str) {
    let mut counts = BTreeMap::<String, usize>::new();
    for reply in redis.pipeline(&[draw_ten; 1_500]) {
        assert_eq!(reply.items().len(), 10);
        reply.items().iter().for_each(|it| *counts.entry(it.text()).or_default() += 1);
    }
    assert_eq!(counts.len(), 300);
    assert!(counts.values().all(|count| (10..110).contains(count)), "{counts:?}");
}

#[test]
fn each_member_of_each_type_has_the_same_chance() {
    let cluster = Cluster::start(&[1]);
    let mut redis = Redis::to(cluster.addrs[0]);
    redis.ask(&format!("HSET h{}", numbered("f# v", 0..300)));
    assert_fair(&mut redis, "HRANDFIELD h 10");
    redis.ask(&format!("ZADD z{}", numbered("# m#", 0..300)));
    assert_fair(&mut redis, "ZRANDMEMBER z -10");

    // What is left from the middle of a scan has only a small range of hashes.
    redis.ask(&format!("SADD s{}", numbered("m#", 0..3_000)));
    let mut removed = Vec::from_iter(redis.ask("SMEMBERS s").items().iter().map(|it| it.text()));
    removed.drain(1_000..1_300);
    redis.ask(&format!("SREM s {}", removed.join(" ")));
    assert_fair(&mut redis, "SRANDMEMBER s -10");
}
