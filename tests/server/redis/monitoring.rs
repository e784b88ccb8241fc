//! What monitoring tools ask: `INFO`, `CLIENT LIST`, `SLOWLOG`, `MEMORY USAGE`, `PUBSUB`, and `top`.

use serde_json::Value;

use super::transactions::{in_database, texts};
use super::{Redis, Reply};
use crate::http::Http;
use crate::{Cluster, eventually, get};

fn number(reply: Reply) -> i64 {
    let Reply::Number(number) = reply else { panic!("{reply:?}") };
    number
}

/// The text behind a field's name in `INFO`.
fn info(redis: &mut Redis, field: &str) -> String {
    let all = redis.ask("INFO everything").text();
    let found = all.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    found.unwrap_or("absent").to_owned()
}

fn wait_for_info(redis: &mut Redis, field: &str, expected: &str) {
    eventually(field, || Some(info(redis, field)).filter(|it| it != expected).map_or(Ok(()), Err));
}

/// Sends a command that takes many steps, each with an fsync.
fn send_slow_command(redis: &mut Redis) {
    let members = String::from_iter((0..20_000).map(|it| format!(" {it}")));
    assert!(matches!(redis.ask(&format!("SADD large{members}")), Reply::Number(_)));
}

#[test]
fn info_counts_the_commands_and_lookups_of_all_shards_and_expired_keys() {
    let cluster = Cluster::start(&[2]);
    let [mut first, mut second] = [0, 256].map(|it| in_database(cluster.addrs[0], it));
    for redis in [&mut first, &mut second] {
        redis.pipeline(&["SET a 1", "GET a", "GET b", "MGET a b c", "HGETALL b", "TTL a"]);
    }
    assert_eq!(
        [info(&mut first, "keyspace_hits"), info(&mut first, "keyspace_misses")],
        ["6", "8"]
    );
    assert!(info(&mut first, "cmdstat_get").starts_with("calls=4,usec="));
    assert_eq!(info(&mut first, "cmdstat_del"), "absent");
    first.ask("ECHO untimed");
    assert_eq!(info(&mut first, "cmdstat_echo"), "calls=1");
    assert_eq!(first.ask("COMMAND GETKEYS MEMORY USAGE a").items()[0].text(), "a");
    assert!(!first.ask("INFO").text().contains("cmdstat"));
    assert!(info(&mut first, "total_net_input_bytes").parse::<u64>().unwrap() > 200);
    first.pipeline(&["SET a 1 PX 1", "SADD s a b c", "PEXPIRE s 1"]);
    wait_for_info(&mut first, "expired_keys", "2");
    second.ask("SET a 1 PX 1");
    wait_for_info(&mut first, "expired_keys", "3");
    // This write waits for the end of the turn that deletes the key.
    second.ask("SET b 1");
    assert_eq!(info(&mut first, "expired_keys"), "3");
}

#[test]
fn a_blocked_client_is_counted_listed_and_killed_from_another_shard() {
    let cluster = Cluster::start(&[2]);
    let [mut operator, mut worker] = [0, 256].map(|it| in_database(cluster.addrs[0], it));
    worker.pipeline(&["CLIENT SETNAME worker", "CLIENT SETINFO lib-name kit"]);
    let id = number(worker.ask("CLIENT ID"));
    worker.send(&[b"BLPOP", b"jobs", b"0"]);
    wait_for_info(&mut operator, "blocked_clients", "1");
    assert_eq!(operator.ask("CLIENT LIST").text().lines().count(), 2);
    let line = operator.ask(&format!("CLIENT LIST ID {id}")).text();
    let address = worker.0.get_ref().local_addr().unwrap();
    let fields =
        format!("id={id} addr={address} name=worker flags=b db=256 cmd=blpop lib-name=kit");
    assert!(fields.split(' ').all(|it| line.split(' ').any(|other| other == it)), "{line}");
    assert_eq!(operator.ask("CLIENT LIST TYPE pubsub").text(), "");
    assert_eq!(operator.ask("CLIENT KILL 127.0.0.1:1"), Reply::Error("ERR No such client".into()));
    assert_eq!(operator.ask("CLIENT LIST ID 0").text(), "");
    for age in ["0", "-1"] {
        let refused = operator.ask(&format!("CLIENT KILL MAXAGE {age}"));
        assert_eq!(refused.text(), "ERR maxage should be greater than 0");
    }
    assert_eq!(operator.ask("CLIENT KILL TYPE normal"), Reply::Number(1));
    assert!(worker.is_closed());
    wait_for_info(&mut operator, "blocked_clients", "0");
    assert_eq!(operator.ask("CLIENT KILL TYPE normal SKIPME no"), Reply::Number(1));
    assert!(operator.is_closed());
}

#[test]
fn the_slow_log_has_the_beginning_of_a_slow_command_and_no_blocking_one() {
    let cluster = Cluster::start(&[1]);
    let mut redis = in_database(cluster.addrs[0], 256);
    redis.pipeline(&["BLPOP jobs 0.05", "SELECT 0", "CLIENT SETNAME ann"]);
    send_slow_command(&mut redis);
    let log = redis.ask("SLOWLOG GET -1");
    let [entry] = log.items() else { panic!("{log:?}") };
    let arguments = texts(&entry.items()[3]);
    assert_eq!(arguments[..3], ["SADD", "large", "0"]);
    assert_eq!(arguments[31..], ["... (19971 more arguments)"]);
    assert_eq!(entry.items()[5].text(), "ann");
    let replies = redis.pipeline(&["SLOWLOG LEN", "SLOWLOG RESET", "SLOWLOG LEN"]);
    assert_eq!([&replies[0], &replies[2]], [&Reply::Number(1), &Reply::Number(0)]);
}

#[test]
fn memory_usage_follows_the_size_of_every_type() {
    let cluster = Cluster::start(&[1]);
    let mut redis = in_database(cluster.addrs[0], 256);
    let large = "x".repeat(100_000);
    let small = String::from_iter((0..999).map(|it| format!(" {it:03} 1")));
    redis.pipeline(&[
        format!("SET string {large}"),
        format!("RPUSH list {large} {large}"),
        format!("HSET hash large {large}{small}"),
    ]);
    let mut usage = |arguments: &str| number(redis.ask(&format!("MEMORY USAGE {arguments}")));
    assert!((100_000..100_500).contains(&usage("string")));
    assert!((200_000..201_000).contains(&usage("list")));
    assert!((250_000..270_000).contains(&usage("hash SAMPLES 0")));
    assert_eq!(redis.ask("MEMORY USAGE missing"), Reply::Null);
}

#[test]
fn pubsub_counts_the_subscribers_of_all_nodes_and_shards() {
    let cluster = Cluster::start(&[1, 2, 4]);
    let mut subscribers =
        Vec::from_iter(cluster.addrs.iter().cycle().take(6).map(|it| Redis::to(*it)));
    for (number, subscriber) in subscribers.iter_mut().enumerate() {
        subscriber.pipeline(&[
            "SUBSCRIBE news",
            &format!("SUBSCRIBE own{}", number % 2),
            "PSUBSCRIBE n*",
        ]);
    }
    for addr in &cluster.addrs {
        let mut redis = Redis::to(*addr);
        let counts = redis.ask("PUBSUB NUMSUB news none own1 news");
        let counts = Vec::from_iter(counts.items().chunks(2).map(|it| number(it[1].clone())));
        assert_eq!(counts, [6, 0, 3, 6]);
        assert_eq!(texts(&redis.ask("PUBSUB CHANNELS own*")), ["own0", "own1"]);
        assert_eq!(redis.ask("PUBSUB NUMPAT"), Reply::Number(1));
    }
}

#[test]
fn top_has_the_hot_keys_of_every_front_and_the_slow_requests_of_other_nodes() {
    let cluster = Cluster::start(&[1, 2, 1]);
    let mut redis = Redis::to(cluster.addrs[1]);
    let mut http = Http::to(cluster.addrs[2]);
    let client = cluster.client(0);
    send_slow_command(&mut redis);
    let top = |query: &str| -> Value {
        let answer = Http::to(cluster.addrs[0]).ask(&format!("GET /v1/top{query}"), &[], b"");
        serde_json::from_str(&answer.text()).unwrap()
    };
    eventually("three keys are hot", || {
        for _ in 0..10 {
            redis.ask("GET by-redis");
            http.ask("GET /v1/kv/web/by-http", &[], b"");
            get(&client, "hot", ringdove_protocol::wire::Level::Quorum).unwrap();
        }
        let keys = top("?limit=3")["hot_keys"].to_string();
        let has_all = ["by-redis", "by-http", "\"hot\""].iter().all(|it| keys.contains(it));
        if has_all { Ok(()) } else { Err(keys) }
    });
    let slow = top("?limit=128")["slow_requests"].as_array().unwrap().clone();
    assert!(
        slow.iter()
            .any(|it| it["command"] == "SADD" && it["key"] == "large" && it["front"] == "redis")
    );
    let of_web = top("?bucket=web").to_string();
    assert!(of_web.contains("by-http") && !of_web.contains("default"), "{of_web}");
}

#[test]
fn the_id_of_a_client_means_nobody_at_another_node() {
    let cluster = Cluster::start(&[1, 1]);
    let mut clients = [0, 1].map(|node| [(); 8].map(|()| Redis::to(cluster.addrs[node])));
    let [here, there] = &mut clients;
    there.iter_mut().for_each(|it| _ = it.ask("PING"));
    for client in here {
        let Reply::Number(id) = client.ask("CLIENT ID") else { panic!("no ID") };
        assert_eq!(there[0].ask(&format!("CLIENT KILL ID {id} SKIPME no")), Reply::Number(0));
        assert!(client.ask("CLIENT INFO").text().contains(" cmd=client|info "));
    }
}

#[test]
fn a_key_of_a_serial_bucket_is_removed_only_once_it_has_expired_by_every_clock() {
    let cluster = Cluster::start(&[1]);
    let mut redis = in_database(cluster.addrs[0], 256);
    let now_ms = || std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    let deadline = now_ms() + 100;
    redis.pipeline(&["SET s 1 PX 100", "RPUSH l 1", "PEXPIRE l 100"]);
    eventually("a key is removed", || match info(&mut redis, "expired_keys") {
        none if none == "0" => Err(none),
        _ => Ok(()),
    });
    assert!(now_ms() >= deadline + 1_000);
}
