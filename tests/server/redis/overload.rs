//! More commands than a shard may have in flight: they wait in their sockets.

use std::collections::BTreeMap;

use super::{Redis, Reply, encoded};
use crate::Cluster;

const CONNECTIONS: usize = 60;
const OPERATIONS: usize = 250;

#[test]
fn a_flood_is_neither_refused_nor_given_a_second_coordinator() {
    let cluster = Cluster::start_with_few_requests(&[1, 2, 1]);
    let addr = cluster.addrs[0];
    // Together these name more keys than the node has room for.
    let mut blocked = Vec::from_iter((0..30).map(|_| Redis::to(addr)));
    for (number, redis) in blocked.iter_mut().enumerate() {
        assert_eq!(redis.ask("SELECT 256").text(), "OK");
        let keys = (0..100).map(|key| format!("list-{number}-{key}"));
        let words = ["BLPOP".to_owned()].into_iter().chain(keys).chain(["0".to_owned()]);
        redis.send_raw(&encoded(&Vec::from_iter(words)));
    }
    // A third of the connections have a hot key, whose commands are not batched.
    let key_of = |connection: usize, operation: usize| match connection % 3 {
        0 => "hot".to_owned(),
        _ => format!("k{operation}"),
    };
    let mut flood = Vec::from_iter((0..CONNECTIONS).map(|_| Redis::to(addr)));
    for (connection, redis) in flood.iter_mut().enumerate() {
        let increment = |operation| encoded(&["INCR", &key_of(connection, operation)]);
        redis.send_raw(&Vec::from_iter((0..OPERATIONS).flat_map(increment)));
    }
    let transaction = Redis::to(addr).pipeline(&["MULTI", "INCR light", "EXEC"]);
    assert_eq!(transaction[2], Reply::Array(vec![Reply::Number(1)]));

    let mut numbers = BTreeMap::<String, Vec<i64>>::new();
    for (connection, redis) in flood.iter_mut().enumerate() {
        for operation in 0..OPERATIONS {
            let reply = redis.reply();
            let Reply::Number(number) = reply else { panic!("{reply:?}") };
            numbers.entry(key_of(connection, operation)).or_default().push(number);
        }
    }
    for (key, mut numbers) in numbers {
        numbers.sort_unstable();
        assert!(numbers.iter().copied().eq(1..=numbers.len() as i64), "{key}: {numbers:?}");
    }
    let pushed = Redis::to(addr).pipeline(&["SELECT 256", "RPUSH list-0-0 job"]);
    assert_eq!(pushed[1], Reply::Number(1));
    assert_eq!(blocked[0].reply().items()[1], Reply::bulk("job"));
}

#[test]
fn single_commands_with_many_keys_wait_like_pipelines() {
    let cluster = Cluster::start_with_few_requests(&[1, 1, 1]);
    // Each could have 128 requests in flight, which together is more than the node admits.
    let mut clients = Vec::from_iter((0..100).map(|_| Redis::to(cluster.addrs[0])));
    for (number, redis) in clients.iter_mut().enumerate() {
        let pairs = (0..150).flat_map(|key| [format!("{number}-{key}"), "1".to_owned()]);
        redis.send_raw(&encoded(&Vec::from_iter(["MSET".to_owned()].into_iter().chain(pairs))));
    }
    clients.iter_mut().for_each(|redis| assert_eq!(redis.reply().text(), "OK"));
}
