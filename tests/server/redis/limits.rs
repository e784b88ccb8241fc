//! The limits of the Redis front: work at a limit is done, and work just above it is refused.

use std::ops::Range;

use super::{Redis, Reply};
use crate::Cluster;

/// The most members of a transaction or a serial operation.
const MEMBERS_MAX: usize = 16_384;

/// Arguments, each after a space, in which `#` is replaced by each of the numbers.
pub fn numbered(form: &str, numbers: Range<usize>) -> String {
    numbers.map(|it| format!(" {}", form.replace('#', &it.to_string()))).collect()
}

fn node() -> (Cluster, Redis) {
    let cluster = Cluster::start(&[1]);
    let redis = Redis::to(cluster.addrs[0]);
    (cluster, redis)
}

fn error_in(reply: &Reply) -> Option<&str> {
    match reply {
        Reply::Error(why) => Some(why),
        Reply::Array(items) => items.iter().find_map(error_in),
        _ => None,
    }
}

/// Runs `work` just above `limit`, and then at it.
#[track_caller]
fn assert_limit(limit: usize, mut work: impl FnMut(usize) -> Reply) {
    let above = work(limit + 1);
    let error = error_in(&above);
    assert!(error.is_some_and(|why| why.starts_with("ERR")), "above {limit}: {error:?}");
    assert_eq!(error_in(&work(limit)), None, "at {limit}");
}

fn transaction(redis: &mut Redis, commands: &[impl AsRef<str>]) -> Reply {
    redis.ask("MULTI");
    redis.pipeline(commands);
    redis.ask("EXEC")
}

#[test]
fn names_may_reach_their_limits() {
    let (cluster, _) = node();
    for (form, limit) in [
        ("SET # v", 4_096),
        ("HSET h # v", 4_096),
        ("ZADD z 1 #", 4_096),
        ("RD.GET k BUCKET #", 64),
        ("CLIENT SETNAME #", 128),
        ("SUBSCRIBE #", 1_024),
        ("PSUBSCRIBE #", 256),
        ("PUBLISH # m", 1_024),
        ("RD.LEASE ACQUIRE lease 1000 #", 256),
    ] {
        let mut redis = Redis::to(cluster.addrs[0]);
        assert_limit(limit, |len| redis.ask(&form.replace('#', &"n".repeat(len))));
    }
}

#[test]
fn numbers_may_reach_their_limits() {
    let (_cluster, mut redis) = node();
    redis.ask("SET n 1");
    assert_limit(i64::MAX as usize - 1, |by| redis.ask(&format!("INCRBY n {by}")));
    assert_limit(60_000, |ms| redis.ask(&format!("RD.WATCH n WAIT {ms}")));
}

#[test]
fn a_command_counts_its_names_and_values_and_32_bytes_for_each_member() {
    let (_cluster, mut redis) = node();
    let largest = "v".repeat(8 << 20);
    let overhead = 256 + 2 * (32 + 1);
    assert_limit((64 << 10) - overhead, |len| {
        redis.ask(&format!("HSET h a {largest} b {}", &largest[..len]))
    });
}

#[test]
fn a_serial_operation_may_write_4_mib_and_a_transaction_8_mib() {
    let (_cluster, mut redis) = node();
    for (len, is_done) in [((4 << 20) + (129 << 10), false), (4 << 20, true)] {
        let value = "v".repeat(len);
        let serial = redis.ask(&format!("SET k {value} NX"));
        let both = transaction(&mut redis, &["a", "b"].map(|it| format!("HSET h {it} {value}")));
        assert_eq!([&serial, &both].map(|it| error_in(it).is_none()), [is_done; 2], "{len}");
        assert_eq!(redis.ask("EXISTS k h"), Reply::Number(2 * i64::from(is_done)));
    }
}

#[test]
fn a_watched_collection_may_reach_its_limit_of_members() {
    let (_cluster, mut redis) = node();
    redis.ask(&format!("SADD s{}", numbered("m#", 0..MEMBERS_MAX)));
    // The TTL is stored beside the members, and is none of them.
    redis.ask("EXPIRE s 3600");
    for is_within in [true, false] {
        for command in ["RD.WATCH s", "WATCH s"] {
            assert_eq!(error_in(&redis.ask(command)).is_none(), is_within, "{command}");
            redis.ask("UNWATCH");
        }
        redis.ask("SADD s more");
    }
}

#[test]
fn a_connection_may_reach_its_limit_of_subscriptions() {
    let (cluster, _) = node();
    for (command, limit) in [("SUBSCRIBE", 65_536), ("PSUBSCRIBE", 256)] {
        let mut redis = Redis::to(cluster.addrs[0]);
        assert_limit(limit, |count| redis.ask(&format!("{command}{}", numbered("c#", 0..count))));
    }
}

#[test]
fn a_key_may_have_128_siblings_and_a_ttl_of_one_millisecond() {
    let (_cluster, mut redis) = node();
    let replies = redis.pipeline(&["RD.SET k v BLIND"; 129]);
    assert_eq!(replies.iter().position(|it| error_in(it).is_some()), Some(128));
    assert_eq!(redis.ask("SET short v PX 1").text(), "OK");
    assert!(redis.ask("SET short v PX 0").text().starts_with("ERR"));
}

#[test]
#[ignore = "of the largest sizes"]
fn a_transaction_counts_the_members_that_it_really_writes_or_removes() {
    let (_cluster, mut redis) = node();
    assert_limit(MEMBERS_MAX, |count| {
        let add = format!("ZADD z{}", numbered("# m#", 0..count - 10));
        transaction(&mut redis, &[&add, "ZREMRANGEBYSCORE z -inf 9", "EXPIRE z 1000"])
    });
    assert_eq!(redis.ask("ZCARD z"), Reply::Number(MEMBERS_MAX as i64 - 20));

    let capped = |it| [format!("ZADD z 99999 n{it}"), "ZREMRANGEBYRANK z 0 -16001".to_owned()];
    let reply = transaction(&mut redis, &Vec::from_iter((0..200).flat_map(capped)));
    assert_eq!(reply.items()[..4], [1, 365, 1, 1].map(Reply::Number));
    assert_eq!(redis.ask("ZCOUNT z -inf +inf"), Reply::Number(16_000));
    assert_eq!(redis.ask("ZRANGE z 0 0").items(), [Reply::bulk("m574")]);

    let too_many = ["DEL z", &format!("ZADD z{}", numbered("# x#", 0..385))];
    assert!(transaction(&mut redis, &too_many).text().starts_with("ERR a transaction"));
    assert_eq!(redis.ask("ZRANGE z 0 0").items(), [Reply::bulk("m574")]);
}

#[test]
fn serial_operations_may_visit_and_return_members_up_to_their_limits() {
    let (_cluster, mut redis) = node();
    redis.ask(&format!("SADD s{}", numbered("m#", 0..4_097)));
    assert_limit(4_096, |count| redis.ask(&format!("SPOP s {count}")));
    assert_limit(MEMBERS_MAX, |count| {
        redis.ask("WATCH s");
        transaction(&mut redis, &[format!("SMISMEMBER s{}", numbered("m#", 0..count))])
    });
    redis.ask(&format!("ZADD z{}", numbered("# m#", 0..4_200)));
    assert_limit(4_096, |count| {
        transaction(&mut redis, &["ZPOPMIN z 10", &format!("ZRANGE z 1 {count}")])
    });
}

/// Pops from a sorted set at the limit, first without its order and then with it.
#[test]
#[ignore = "of the largest sizes"]
fn ordering_a_sorted_set_does_not_count_toward_the_limit_of_a_serial_operation() {
    let (_cluster, mut redis) = node();
    let added = redis.ask(&format!("ZADD z{}", numbered("# m#", 0..MEMBERS_MAX)));
    assert_eq!(added, Reply::Number(MEMBERS_MAX as i64));
    let add = format!("ZADD z{}", numbered("1 n#", 0..4_200));
    assert_eq!(error_in(&transaction(&mut redis, &[&add, "ZPOPMIN z"])), None);

    // These changes are few enough for the order to be kept, and the lookup leaves 100 steps.
    assert_eq!(redis.ask("ZRANK z m1"), Reply::Number(0));
    assert_eq!(redis.ask(&format!("ZADD z{}", numbered("2 o#", 0..1_000))), Reply::Number(1_000));
    let lookup = format!("ZMSCORE z{}", " none".repeat(MEMBERS_MAX - 100));
    let reply = transaction(&mut redis, &[&lookup, "ZPOPMIN z"]);
    assert_eq!(reply.items()[1].items(), ["m1", "1"].map(Reply::bulk));
}

#[test]
fn a_pool_may_open_more_connections_than_there_can_be_handshakes() {
    let (cluster, _) = node();
    let mut pool = Vec::from_iter((0..600).map(|_| Redis::to(cluster.addrs[0])));
    pool.iter_mut().for_each(|redis| redis.send(&[b"PING"]));
    pool.iter_mut().for_each(|redis| assert_eq!(redis.reply().text(), "PONG"));
}
