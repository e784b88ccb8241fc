//! Keyspace notifications across real nodes. `differential/events.rs` compares those of each command with
//! Redis.

use ringdove::rt;
use ringdove_protocol::wire::Level;

use super::{Redis, Reply, bucket, findings, turn_on_events};
use crate::http::Http;
use crate::{Cluster, key, put};

fn subscriber(cluster: &Cluster, node: usize, pattern: &str) -> Redis {
    let mut redis = Redis::to(cluster.addrs[node]);
    redis.ask(&format!("PSUBSCRIBE {pattern}"));
    redis
}

/// The channel and the text of the next message.
fn next(subscriber: &mut Redis) -> String {
    Vec::from_iter(subscriber.reply().items()[2..].iter().map(Reply::text)).join(" ")
}

#[test]
fn the_writes_of_every_front_are_reported_once_they_are_on() {
    let cluster = Cluster::start(&[2, 1, 1, 1]);
    let mut listener = subscriber(&cluster, 3, "__keyspace@0__:*");
    let mut redis = Redis::to(cluster.addrs[1]);
    assert_eq!(redis.ask("SET unreported 1").text(), "OK");
    assert!(findings(&cluster, 3, "redis-events-off").contains("1 Redis client waits"));

    turn_on_events(&cluster, "KA");
    assert_eq!(findings(&cluster, 3, "redis-events-off"), "");
    let setting = Redis::to(cluster.addrs[2]).ask("CONFIG GET notify*");
    assert_eq!(setting.field("notify-keyspace-events"), &Reply::bulk("AK"));

    redis.ask("HSET redis f 1");
    assert_eq!(next(&mut listener), "__keyspace@0__:redis hset");
    let client = cluster.client(0);
    put(&client, "native", "v", Level::Quorum);
    assert_eq!(next(&mut listener), "__keyspace@0__:native set");
    assert_eq!(redis.ask("GET native"), Reply::bulk("v"));
    rt::block_on(client.delete(&key("native")).send()).unwrap();
    assert_eq!(next(&mut listener), "__keyspace@0__:native del");
    let answer = Http::to(cluster.addrs[2]).ask("PUT /v1/kv/default/http", &[], b"v");
    assert!(answer.status < 300, "{answer:?}");
    assert_eq!(next(&mut listener), "__keyspace@0__:http set");
}

#[test]
fn each_key_that_expires_is_reported_once() {
    let cluster = Cluster::start(&[2, 1, 1]);
    turn_on_events(&cluster, "Ex");
    let mut listener = subscriber(&cluster, 0, "__keyevent@*");
    let mut redis = Redis::to(cluster.addrs[1]);
    // The second round shows that nothing of the first comes again.
    for round in 0..2 {
        let mut expected = Vec::new();
        for database in [0, 256] {
            redis.ask(&format!("SELECT {database}"));
            for (write, value) in [("SET", "v"), ("INCRBY", "1"), ("HSET", "f 1"), ("SADD", "a b")]
            {
                let name = format!("{write}-{round}");
                let replies = redis
                    .pipeline(&[format!("{write} {name} {value}"), format!("PEXPIRE {name} 200")]);
                assert_eq!(replies[1], Reply::Number(1), "{replies:?}");
                expected.push(format!("__keyevent@{database}__:expired {name}"));
            }
        }
        let mut reported = Vec::from_iter(expected.iter().map(|_| next(&mut listener)));
        reported.sort();
        expected.sort();
        assert_eq!(reported, expected);
    }
}

#[test]
fn a_policy_reports_its_buckets_under_their_databases_or_names() {
    let cluster = Cluster::start(&[1]);
    bucket(&cluster, "set cart* --events E$");
    bucket(&cluster, "map 3 carts");
    let mut listener = subscriber(&cluster, 0, "*");
    let mut redis = Redis::to(cluster.addrs[0]);
    redis.pipeline(&[
        "SET quiet 1",
        "SELECT 3",
        "SET a 1",
        "SET a 2",
        "SET a 3",
        "DEL a",
        // This waits for the commands before it.
        "SELECT 0",
        "RD.SET b 1 BUCKET cart-eu",
    ]);
    let set = "__keyevent@3__:set a";
    assert_eq!(
        [(); 4].map(|()| next(&mut listener)),
        [set, set, set, "__keyevent@bucket-cart-eu__:set b"]
    );
}
