//! Counters and collections through the Redis front, where a real Redis is no measure: concurrent
//! clients, splits, large collections and limits.

use ringdove::client::Level;
use std::collections::BTreeSet;
use std::thread;

use super::{Redis, Reply};
use crate::http::Http;
use crate::{Cluster, eventually};

fn texts(reply: &Reply) -> Vec<String> {
    reply.items().iter().map(Reply::text).collect()
}

fn sorted(reply: &Reply) -> String {
    Vec::from_iter(BTreeSet::from_iter(texts(reply))).join(" ")
}

fn assert_begins(reply: &Reply, prefix: &str) {
    assert!(matches!(reply, Reply::Error(error) if error.starts_with(prefix)), "{reply:?}");
}

fn wait_until_nothing_is_indexed(cluster: &Cluster) {
    for addr in &cluster.addrs {
        eventually("the index is empty", || {
            let page = Http::to(*addr).ask("GET /metrics", &[], b"").text();
            let line = page.lines().find(|line| line.starts_with("ringdove_key_memory_bytes "));
            if line.is_some_and(|it| it.ends_with(" 0")) {
                Ok(())
            } else {
                Err(format!("{line:?}"))
            }
        });
    }
}

/// How many writes of one kind were acknowledged, and how many more may have happened.
#[derive(Default, Clone, Copy)]
struct Tally {
    acknowledged: i64,
    unknown: i64,
}

impl Tally {
    /// Counts a reply. On a loaded machine a request may time out, but it has no other excuse.
    fn count(&mut self, reply: &Reply) {
        match reply {
            Reply::Number(1..) => self.acknowledged += 1,
            Reply::Error(error) if error.starts_with("UNKNOWN") => self.unknown += 1,
            Reply::Error(error) if error.contains("answered in time") => {}
            Reply::Error(error) if error.starts_with("ERR not run") => {}
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn pipelines_through_every_node_lose_and_double_nothing_while_a_node_joins() {
    let mut cluster = Cluster::start(&[2, 1, 1, 1]);
    let clients = Vec::from_iter(cluster.addrs.iter().enumerate().map(|(client, addr)| {
        let mut redis = Redis::to(*addr);
        thread::spawn(move || {
            // One for each hash and each set in turn, and the last for the counter.
            let (mut tallies, mut latest) = ([Tally::default(); 17], 0);
            for round in 0..30 {
                let commands = Vec::from_iter((0..8).flat_map(|key| {
                    [format!("HINCRBY h{key} sum 1"), format!("SADD s{key} {client}:{round}")]
                }));
                let replies = redis.pipeline(&commands);
                tallies.iter_mut().zip(&replies).for_each(|(tally, reply)| tally.count(reply));
                for reply in redis.pipeline(&["INCR hot"; 10]) {
                    tallies[16].count(&reply);
                    // Other clients may get the same numbers, but this one never does.
                    if let Reply::Number(sum) = reply {
                        assert!(std::mem::replace(&mut latest, sum) < sum);
                    }
                }
            }
            tallies
        })
    }));
    cluster.add_node(1);
    let tallies = Vec::from_iter(clients.into_iter().map(|client| client.join().unwrap()));
    cluster.wait_until_whole();
    let reads = (0..8).flat_map(|key| [format!("HGET h{key} sum"), format!("SCARD s{key}")]);
    for (at, read) in reads.chain(["GET hot".to_owned()]).enumerate() {
        let least: i64 = tallies.iter().map(|it| it[at].acknowledged).sum();
        let most = least + tallies.iter().map(|it| it[at].unknown).sum::<i64>();
        assert!(least >= 60, "{read}: only {least} writes were acknowledged");
        for addr in &cluster.addrs {
            let total = match Redis::to(*addr).ask(&read) {
                Reply::Number(count) => count,
                sum => sum.text().parse().unwrap(),
            };
            assert!((least..=most).contains(&total), "{read}: {total} is not in {least}..={most}");
        }
    }
}

#[test]
fn the_counters_and_collections_of_both_sides_of_a_split_merge() {
    let cluster = Cluster::start(&[1, 2, 1]);
    cluster.set_policy("default", |policy| policy.write_level = Level::All);
    let [mut alone, mut others] = [0, 1].map(|node| Redis::to(cluster.addrs[node]));
    let before = ["INCRBY sum 5", "INCRBY reset 5", "SADD set a b", "HSET cart tea 1 jam 1"];
    alone.pipeline(&before);
    cluster.set_policy("default", |policy| policy.available = true);

    cluster.cut_off_first();
    alone.pipeline(&[
        "INCR sum",
        "DEL reset",
        "SREM set a b",
        "DEL cart",
        "ZADD best GT 9 ann",
        "SADD two a",
    ]);
    others.pipeline(&[
        "INCRBY sum 10",
        "INCR reset",
        "SADD set a",
        "HINCRBY cart tea 2",
        "HSET cart milk 1",
        "ZADD best GT 7 ann",
        "HSET two a b",
    ]);
    assert_eq!([alone.ask("GET sum").text(), others.ask("GET sum").text()], ["6", "15"]);

    cluster.links.heal();
    cluster.wait_until_whole();
    cluster.set_policy("default", |policy| policy.read_level = Level::All);
    for mut redis in [alone, others] {
        let mut read = |command: &str| redis.ask(command);
        assert_eq!(texts(&read("MGET sum reset")), ["16", "1"]);
        assert_eq!(sorted(&read("SMEMBERS set")), "a");
        assert_eq!(sorted(&read("HKEYS cart")), "milk tea");
        assert_eq!(read("HGET cart tea").text(), "2");
        assert_eq!(read("ZSCORE best ann").text(), "9");
        let both = ["TYPE two", "HLEN two", "SCARD two"].map(read);
        assert_eq!(both, [Reply::Simple("hash".to_owned()), Reply::Number(1), Reply::Number(1)]);
    }
}

#[test]
fn a_node_without_a_quorum_refuses_pipelines_and_transactions_and_writes_nothing() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let mut redis = Redis::to(cluster.addrs[0]);
    cluster.cut_off_first();
    for reply in redis.pipeline(&["INCR a", "INCR a", "INCR a", "HGET b c"]) {
        assert_begins(&reply, "NOREPLICAS");
        assert!(reply.text().contains("RD.LEVEL AVAILABLE yes"), "{reply:?}");
    }
    let replies = redis.pipeline(&["MULTI", "INCR a", "SADD b c", "EXEC"]);
    assert_begins(&replies[3], "NOREPLICAS");
    cluster.links.heal();
    cluster.wait_until_whole();
    assert_eq!(redis.ask("EXISTS a b"), Reply::Number(0));
}

#[test]
fn a_transaction_on_one_key_is_never_seen_in_part() {
    let cluster = Cluster::shared();
    let [mut writer, mut reader] = [0, 1].map(|node| cluster.redis(cluster.addrs[node]));
    writer.ask("HSET accounts ann 0 bob 0");
    let transfers = thread::spawn(move || {
        for _ in 0..100 {
            let transfer = ["MULTI", "HINCRBY accounts ann 7", "HINCRBY accounts bob -7", "EXEC"];
            assert_eq!(writer.pipeline(&transfer)[3].items().len(), 2);
        }
    });
    while !transfers.is_finished() {
        let balances = texts(&reader.ask("HVALS accounts"));
        assert_eq!(balances.iter().map(|it| it.parse::<i64>().unwrap()).sum::<i64>(), 0);
    }
    transfers.join().unwrap();
    assert_eq!(reader.ask("HGET accounts ann").text(), "700");
}

#[test]
#[ignore = "of the largest sizes"]
fn a_transaction_of_many_members_is_one_write_or_is_refused() {
    const MEMBERS: usize = 1_500;
    let cluster = Cluster::shared();
    let [mut writer, mut reader] = [0, 1].map(|node| cluster.redis(cluster.addrs[node]));
    let add = |key: &str, members: std::ops::Range<usize>| {
        format!("ZADD {key}{}", String::from_iter(members.map(|it| format!(" {it} m{it}"))))
    };
    writer.ask(&add("z", 0..MEMBERS));
    let replacements = thread::spawn(move || {
        for (round, clear) in (1..).zip(["DEL z", "ZREMRANGEBYRANK z 0 -1", "DEL z"]) {
            let refill = add("z", round * MEMBERS..(round + 1) * MEMBERS);
            let replies = writer.pipeline(&["MULTI", "ZRANGE z 0 -1", clear, &refill, "EXEC"]);
            assert_eq!(replies[4].items()[0].items().len(), MEMBERS);
        }
    });
    while !replacements.is_finished() {
        assert_eq!(reader.ask("ZCARD z"), Reply::Number(MEMBERS as i64));
    }
    replacements.join().unwrap();

    let too_many = ["MULTI", &add("z", 10_000..20_000), &add("z", 20_000..30_000), "EXEC"];
    assert_begins(&reader.pipeline(&too_many)[3], "ERR a transaction may write or remove");
    let value = vec![b'v'; 5 << 20];
    reader.send(&[b"MULTI"]);
    [b"a", b"b"].into_iter().for_each(|field| reader.send(&[b"HSET", b"h", field, &value]));
    reader.send(&[b"EXEC"]);
    assert_begins(&[(); 4].map(|()| reader.reply())[3], "ERR a transaction may write or remove");
    assert_eq!(
        reader.pipeline(&["ZCARD z", "EXISTS h"]),
        [Reply::Number(MEMBERS as i64), Reply::Number(0)]
    );
}

#[test]
fn neither_small_reads_nor_commands_without_keys_separate_the_writes_of_a_transaction() {
    let cluster = Cluster::start(&[1]);
    let [mut writer, mut reader] = [0, 0].map(|node| Redis::to(cluster.addrs[node]));
    writer.ask("HSET h n 0");
    let transactions = thread::spawn(move || {
        let between = [
            ("HLEN h", 20_000, Reply::Number(1)),
            ("ECHO x", 200, Reply::bulk("x")),
            ("PUBLISH news x", 200, Reply::Number(0)),
        ];
        for (round, (command, times, reply)) in (0..).zip(between) {
            let mut lines = vec!["MULTI", "HINCRBY h n 1"];
            lines.extend(vec![command; times]);
            lines.extend(["HINCRBY h n 1", "EXEC"]);
            let mut expected = vec![Reply::Number(2 * round + 1)];
            expected.extend(vec![reply; times]);
            expected.push(Reply::Number(2 * round + 2));
            assert!(writer.pipeline(&lines).pop() == Some(Reply::Array(expected)), "{command}");
        }
        let watched = ["WATCH h", "MULTI", "PING", "HINCRBY h n 2", "EXEC"];
        assert_eq!(writer.pipeline(&watched)[4].items()[1], Reply::Number(8));
    });
    while !transactions.is_finished() {
        let seen: u64 = reader.ask("HGET h n").text().parse().expect("a number");
        assert!(seen.is_multiple_of(2), "a reader has seen half a transaction");
    }
    transactions.join().unwrap();
}

#[test]
#[ignore = "of the largest sizes"]
fn a_collection_of_many_steps_is_read_in_order_and_deleted_without_a_trace() {
    const MEMBERS: usize = 5_000;
    let cluster = Cluster::start(&[1, 1, 1, 1]);
    let mut nodes = Vec::from_iter(cluster.addrs.iter().map(|addr| Redis::to(*addr)));
    let names = Vec::from_iter((0..MEMBERS).map(|number| format!("m{number}")));
    let scored = names.iter().enumerate().map(|(score, name)| format!(" {score} {name}"));
    let count = |count: usize| Reply::Number(count as i64);
    assert_eq!(nodes[0].ask(&format!("ZADD z{}", String::from_iter(scored))), count(MEMBERS));
    assert_eq!(nodes[1].ask(&format!("SADD s {}", names.join(" "))), count(MEMBERS));
    assert_eq!(nodes[2].ask(&format!("SADD t x {}", names[100..].join(" "))), count(MEMBERS - 99));

    assert_eq!(texts(&nodes[1].ask("ZRANGE z 0 -1")), names);
    let backwards = texts(&nodes[2].ask("ZREVRANGEBYSCORE z (4000 -inf LIMIT 1000 2000"));
    assert!(backwards.iter().eq(names[1_000..3_000].iter().rev()));
    assert_eq!(nodes[3].ask("SINTER s t").items().len(), MEMBERS - 100);
    assert_eq!(nodes[3].ask("SUNION s t").items().len(), MEMBERS + 1);
    assert_eq!(texts(&nodes[3].ask("SDIFF t s")), ["x"]);
    // Any node continues a cursor.
    let (mut cursor, mut scanned) = ("0".to_owned(), Vec::new());
    for node in (0..nodes.len()).cycle() {
        let page = nodes[node].ask(&format!("SSCAN s {cursor} COUNT 300"));
        scanned.extend(texts(&page.items()[1]));
        cursor = page.items()[0].text();
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(
        (scanned.len(), BTreeSet::from_iter(scanned)),
        (MEMBERS, names.into_iter().collect())
    );

    assert_eq!(nodes[0].ask("ZREMRANGEBYRANK z 10 -11"), count(MEMBERS - 20));
    assert_eq!(nodes[1].ask("ZRANK z m4990"), count(10));
    assert_eq!(nodes[2].ask("RENAME s renamed").text(), "OK");
    assert_eq!(nodes[3].ask("SCARD renamed"), count(MEMBERS));
    assert_eq!(nodes[0].ask("DEL s z renamed"), count(2));
    assert_eq!(nodes[1].ask("PEXPIRE t 1"), count(1));
    wait_until_nothing_is_indexed(&cluster);
}

#[test]
fn requests_beyond_the_limits_are_refused_and_write_nothing() {
    let cluster = Cluster::start(&[1]);
    let mut redis = Redis::to(cluster.addrs[0]);
    let (longest, largest) = (vec![b'm'; 4 << 10], vec![b'v'; 8 << 20]);
    redis.send(&[b"HSET", b"fits", &longest, &largest]);
    redis.send(&[b"HSTRLEN", b"fits", &longest]);
    assert_eq!([redis.reply(), redis.reply()], [Reply::Number(1), Reply::Number(8 << 20)]);

    redis.send(&[b"SADD", b"k", b"short", &[&longest[..], b"m"].concat()]);
    redis.send(&[b"HSET", b"k", b"one", &largest, b"two", &largest]);
    (0..2).for_each(|_| assert_begins(&redis.reply(), "ERR"));
    assert_eq!(redis.ask("EXISTS k"), Reply::Number(0));

    // A command beyond a limit does not take its neighbours in a pipeline with it.
    let members = ["a", "b", "c", &"m".repeat(5_000), "d", "e"];
    let replies = redis.pipeline(&members.map(|member| format!("SADD piped {member}")));
    assert_begins(&replies[3], "ERR");
    assert_eq!(sorted(&redis.ask("SMEMBERS piped")), "a b c d e");

    redis.send(&[b"HSET", b"fits", b"more", &largest]);
    assert_eq!(redis.reply(), Reply::Number(1));
    assert_begins(&redis.ask("RENAME fits k"), "ERR");
    assert_eq!(redis.ask("HVALS fits").items().len(), 2);
    redis.ask("SADD set a");
    assert_eq!(redis.ask("SRANDMEMBER set -4096").items().len(), 4_096);
    assert_begins(&redis.ask("SRANDMEMBER set -4097"), "ERR");
}

#[test]
fn a_database_is_a_bucket_that_flushdb_empties_alone() {
    let cluster = Cluster::start(&[2, 1]);
    cluster.set_policy("db3", |policy| policy.ttl_ms = Some(500_000));
    let [mut first, mut third] = [0, 1].map(|node| Redis::to(cluster.addrs[node]));
    first.pipeline(&["SET a 1", "SADD b c"]);
    third.pipeline(&["SELECT 3", "INCR a", "HSET b c d", "SET c 1"]);
    assert!(matches!(third.ask("TTL b"), Reply::Number(400..=500)));
    assert_eq!(third.ask("DBSIZE"), Reply::Number(3));
    first.ask("SELECT 3");
    assert_eq!(first.ask("HGET b c").text(), "d");
    assert_eq!(third.ask("FLUSHDB").text(), "OK");
    assert_eq!(sorted(&first.ask("KEYS *")), "");
    first.ask("SELECT 0");
    assert_eq!(sorted(&first.ask("KEYS *")), "a b");
}

#[test]
fn a_small_hash_lists_its_fields_in_the_order_of_their_writes_at_every_node() {
    let cluster = Cluster::shared_of_four();
    let mut clients = Vec::from_iter(cluster.addrs.iter().map(|addr| cluster.redis(*addr)));
    let mut names = Vec::from_iter((0..512).map(|number| format!("f{}", number * 37 % 512)));
    let pairs = String::from_iter(names[8..].iter().map(|name| format!(" {name} {name}")));
    for (number, name) in names[..8].iter().enumerate() {
        assert_eq!(clients[number % 4].ask(&format!("HSET h {name} {name}")), Reply::Number(1));
    }
    assert_eq!(clients[0].ask(&format!("HSET h{pairs}")), Reply::Number(504));
    for client in &mut clients {
        assert_eq!(texts(&client.ask("HKEYS h")), names);
        assert_eq!(texts(&client.ask("HVALS h")), names);
        assert_eq!(Vec::from_iter(texts(&client.ask("HGETALL h")).into_iter().step_by(2)), names);
        assert_eq!(texts(&client.ask("HSCAN h 0 NOVALUES").items()[1]), names);
    }
    // A field that is written again moves to the end, and a copy keeps the order.
    clients[1].pipeline(&["HSET h f0 again", "RENAME h copy"]);
    names.rotate_left(1);
    assert_eq!(texts(&clients[2].ask("HKEYS copy")), names);
    clients[1].ask("HSET copy more 1");
    assert_eq!(clients[3].ask("HKEYS copy").items().len(), 513);
}

#[test]
fn concurrent_appends_lose_nothing_and_stop_at_the_limit_of_a_value() {
    let cluster = Cluster::shared();
    let appended = thread::scope(|scope| {
        let append = |addr| {
            let replies = (0..20).map(|_| cluster.redis(addr).ask("APPEND log x"));
            Vec::from_iter(
                replies.filter_map(|it| if let Reply::Number(n) = it { Some(n) } else { None }),
            )
        };
        let threads =
            Vec::from_iter(cluster.addrs.iter().map(|addr| scope.spawn(move || append(*addr))));
        Vec::from_iter(threads.into_iter().flat_map(|it| it.join().unwrap()))
    });
    let lengths = BTreeSet::from_iter(&appended);
    assert!(lengths.len() == appended.len() && appended.len() > 30, "{appended:?}");
    let mut redis = cluster.redis(cluster.addrs[0]);
    assert!(redis.ask("GET log").text().len() >= appended.len());

    redis.send(&[b"SET", b"large", &vec![b'v'; 8 << 20]]);
    assert_eq!(redis.reply().text(), "OK");
    assert!(redis.ask("APPEND large x").text().starts_with("ERR"));
    assert_eq!(redis.ask("STRLEN large"), Reply::Number(8 << 20));
}
