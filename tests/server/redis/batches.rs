//! Batched commands: ordinary ones are batched, and they give the same replies as requests.

use std::collections::BTreeSet;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use ringdove_protocol::testing::histories;
use ringdove_protocol::wire::Level;

use super::transactions::in_database;
use super::{Redis, Reply};
use crate::memory::metric;
use crate::{Cluster, eventually};

/// How many commands have run in a batch on all nodes, and how many were declined.
fn batched_and_declined(cluster: &Cluster) -> [u64; 2] {
    ["ringdove_batched_commands_total", "ringdove_declined_commands_total"]
        .map(|name| (0..cluster.addrs.len()).map(|node| metric(cluster, node, name)).sum())
}

#[test]
fn few_commands_of_an_ordinary_load_fall_back_to_requests() {
    const KEYS: u64 = 100;
    let commands = [
        "SET s# v EX 100",
        "GET s#",
        "GET missing#",
        "TTL s#",
        "EXPIRE s# 200",
        "GETEX s# EX 300",
        "HSET h# f v",
        "HGET h# f",
        "HGETALL h#",
        "INCR c#",
        "GET c#",
        "PEXPIRE c# 200000",
        "EXPIRE missing# 200",
        "SADD m# a b",
        "ZADD z# 1 a",
        "ZRANGE z# 0 -1",
        "DEL s#",
        "UNLINK h#",
        "DEL missing#",
    ];
    for shards in [&[1][..], &[1, 1, 1], &[4, 1, 2, 4, 1]] {
        let cluster = Cluster::start(shards);
        let mut redis = Redis::to(cluster.addrs[0]);
        // A command falls back, as it should, if a replica is a few milliseconds late. So each must be
        // batched in one round. A round has new keys, because a repeated command might have nothing to do.
        let mut unbatched = BTreeSet::from(commands);
        let mut round = 0;
        eventually("each kind of command is batched", || {
            round += 1;
            for command in commands {
                let lines = for_keys(&command.replace('#', &format!("{round}:#")), KEYS as usize);
                let before = batched_and_declined(&cluster);
                let replies = redis.pipeline(&lines);
                let after = batched_and_declined(&cluster);
                assert_eq!(first_error(&replies), None, "{command}");
                if ["DEL s#", "UNLINK h#"].contains(&command) {
                    assert_eq!(replies, vec![Reply::Number(1); KEYS as usize], "{command}");
                }
                let [batched, declined] = [0, 1].map(|at| after[at] - before[at]);
                if batched >= KEYS * 8 / 10 && declined <= KEYS / 10 {
                    unbatched.remove(command);
                }
            }
            if unbatched.is_empty() { Ok(()) } else { Err(format!("{unbatched:?} on {shards:?}")) }
        });
    }
}

#[test]
fn every_level_is_batched_whoever_chooses_it() {
    let cluster = Cluster::start(&[1, 2, 1, 1]);
    cluster.set_policy("db1", |it| (it.read_level, it.write_level) = (Level::One, Level::One));
    cluster.set_policy("db2", |it| (it.read_level, it.write_level) = (Level::All, Level::All));
    cluster.set_policy("db3", |it| it.strict = true);
    cluster.set_policy("db4", |it| it.available = true);
    cluster.set_policy("db5", |it| it.local = true);
    let named = ["READ one WRITE one", "AVAILABLE yes", "LOCAL yes"];
    let choices = named.map(|it| format!("RD.LEVEL {it}")).into_iter();
    for choice in choices.chain((1..=5).map(|database| format!("SELECT {database}"))) {
        let mut redis = Redis::to(cluster.addrs[0]);
        assert_eq!(first_error(&redis.pipeline(&[&choice])), None, "{choice}");
        for command in ["SET s# v", "GET s#", "HSET h# f v", "HGET h# f"] {
            // As above, a late replica makes a round fall back.
            eventually(&format!("{command} after {choice}"), || {
                let [before, _] = batched_and_declined(&cluster);
                assert_eq!(first_error(&redis.pipeline(&for_keys(command, 50))), None, "{choice}");
                let batched = batched_and_declined(&cluster)[0] - before;
                (batched >= 40).then_some(()).ok_or(format!("{batched} were batched"))
            });
        }
    }
}

#[test]
fn a_batched_command_is_refused_exactly_where_its_request_is() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    cluster.set_policy("db1", |it| (it.read_level, it.write_level) = (Level::All, Level::All));
    cluster.nodes[2].take().unwrap().kill();
    (0..2).for_each(|node| cluster.wait_for_up(node, 2));
    let commands = ["SET s v", "GET s", "TTL s", "EXPIRE s 99", "HSET h f v", "HGET h f", "DEL s"];
    // Each choice, and the commands that can still be served with it.
    let choices: [(_, &[_]); 6] = [
        ("AVAILABLE no", &[]),
        ("READ one", &["GET s", "TTL s", "HGET h f"]),
        ("WRITE one", &["SET s v"]),
        ("READ one WRITE one", &commands),
        ("AVAILABLE yes", &commands),
        ("LOCAL yes", &[]),
    ];
    for (choice, served) in choices {
        for command in commands {
            // A connection whose commands were declined would skip the batches.
            let mut redis = in_database(cluster.addrs[0], 1);
            assert_eq!(first_error(&redis.pipeline(&[format!("RD.LEVEL {choice}")])), None);
            let batched = redis.pipeline(&[command]);
            // Inline commands are never batched.
            redis.send_raw(format!("{command}\r\n").as_bytes());
            let unbatched = redis.reply();
            assert_eq!(first_error(&batched), first_error(&[unbatched]), "{command} with {choice}");
            let is_served = first_error(&batched).is_none();
            assert_eq!(is_served, served.contains(&command), "{command} with {choice}");
        }
    }
}

fn for_keys(form: &str, count: usize) -> Vec<String> {
    (0..count).map(|key| form.replace('#', &key.to_string())).collect()
}

fn first_error(replies: &[Reply]) -> Option<&Reply> {
    replies.iter().find(|it| matches!(it, Reply::Error(_)))
}

#[test]
fn batched_writes_get_the_default_ttl_of_their_bucket() {
    let cluster = Cluster::start(&[1, 2, 1]);
    cluster.set_policy("db1", |policy| policy.ttl_ms = Some(3_600_000));
    let mut redis = in_database(cluster.addrs[0], 1);
    for (write, seconds) in
        [("SET K v", 3600), ("SET K v EX 600", 600), ("HSET K f v", 3600), ("INCR K", 3600)]
    {
        // As above, a late replica makes a round fall back, and each round has new keys.
        let mut round = 0;
        eventually(write, || {
            round += 1;
            let key = format!("{}:{round}:#", write.replace(' ', "-"));
            let [before, _] = batched_and_declined(&cluster);
            redis.pipeline(&for_keys(&write.replacen(" K", &format!(" {key}"), 1), 100));
            let batched = batched_and_declined(&cluster)[0] - before;
            for ttl in redis.pipeline(&for_keys(&format!("TTL {key}"), 100)) {
                let is_right =
                    matches!(ttl, Reply::Number(it) if it > seconds - 300 && it <= seconds);
                assert!(is_right, "{write}: {ttl:?}");
            }
            (batched >= 80).then_some(()).ok_or(format!("{batched} were batched"))
        });
    }
}

#[test]
#[ignore = "of the largest sizes"]
fn flushdb_deletes_in_batches_unless_the_bucket_has_other_levels() {
    const KEYS: usize = 2_500;
    let cluster = Cluster::start(&[4, 1, 2, 1]);
    cluster.set_policy("db2", |policy| policy.write_level = Level::All);
    let mut kept = in_database(cluster.addrs[1], 3);
    kept.pipeline(&for_keys("SET k# v", 50));
    for (database, is_batched) in [(1, true), (2, false)] {
        let mut redis = in_database(cluster.addrs[0], database);
        redis.pipeline(&for_keys("SET k# v", KEYS));
        redis.pipeline(&["HSET hash f v", "INCR counter", "EXPIRE k0 1000"]);
        let [before, _] = batched_and_declined(&cluster);
        assert_eq!(redis.pipeline(&["FLUSHDB"]), [Reply::Simple("OK".into())]);
        let batched = batched_and_declined(&cluster)[0] - before;
        assert_eq!(redis.pipeline(&["DBSIZE", "EXISTS k0 k7 hash"]), [0, 0].map(Reply::Number));
        let is_right = if is_batched { batched as usize > KEYS / 2 } else { batched == 0 };
        assert!(is_right, "database {database}: {batched} were batched");
    }
    assert_eq!(kept.pipeline(&["DBSIZE"]), [Reply::Number(50)]);
}

/// Commands on a few keys, so that they meet each other's locks, types and TTLs.
fn generated(rng: &mut StdRng, count: usize) -> Vec<String> {
    let forms = [
        "SET K N",
        "SET K N EX 1000",
        "SETEX K 1000 N",
        "SET K N EX 0",
        "SET K N XX GET",
        "GET K",
        "GET K",
        "STRLEN K",
        "GETRANGE K 0 0",
        "EXISTS K",
        "TYPE K",
        "INCR K",
        "INCRBYFLOAT K 0.5",
        "DECRBY K x",
        "HSET K N N",
        "HGET K N",
        "HMGET K N N",
        "HINCRBY K N N",
        "HDEL K N",
        "HLEN K",
        "SADD K N N",
        "SREM K N",
        "SISMEMBER K N",
        "SCARD K",
        "ZADD K N N",
        "ZINCRBY K N N",
        "ZRANGE K 0 -1 WITHSCORES",
        "ZRANK K N",
        "DEL K",
        "DEL K",
        "EXPIRE K 1000",
        "EXPIRE K 2000 XX",
        "EXPIRE K 0",
        "PEXPIREAT K 1",
        "EXPIRE K x",
        "GETEX K",
        "GETEX K EX 1000",
        "GETEX K PERSIST",
        "GETEX K PXAT 1",
        "GETEX K EX 0",
        "PERSIST K",
    ];
    let command = |_| {
        let form = forms.choose(rng).expect("there are some");
        let words = form.split(' ').map(|word| match word {
            "K" => format!("k{}", rng.random_range(0..40)),
            "N" => rng.random_range(0..4).to_string(),
            other => other.to_owned(),
        });
        Vec::from_iter(words).join(" ")
    };
    (0..count).map(command).collect()
}

#[test]
fn batched_commands_give_the_replies_of_requests() {
    let cluster = Cluster::start(&[4, 1, 2, 1]);
    let mut rng = StdRng::seed_from_u64(82);
    let [mut batched, mut unbatched] = [1, 2].map(|it| in_database(cluster.addrs[0], it));
    let rounds = if histories::more() { 40 } else { 10 };
    for round in 0..rounds {
        let commands = generated(&mut rng, 50);
        // Inline commands are never batched.
        let [before, _] = batched_and_declined(&cluster);
        unbatched.send_raw(format!("{}\r\n", commands.join("\r\n")).as_bytes());
        let expected = Vec::from_iter(commands.iter().map(|_| unbatched.reply()));
        assert_eq!(batched_and_declined(&cluster)[0], before);
        for ((command, got), expected) in
            commands.iter().zip(batched.pipeline(&commands)).zip(expected)
        {
            assert_eq!(got, expected, "{command} in round {round}");
        }
    }
    assert!(batched_and_declined(&cluster)[0] > 5 * rounds, "hardly anything was batched");
}

#[test]
fn a_node_that_has_missed_writes_gives_no_stale_reply() {
    let mut cluster = Cluster::start(&[1, 2, 1]);
    let for_keys = |form: &str| for_keys(form, 300);
    let write = |redis: &mut Redis, value: &str| {
        for form in [format!("SET s# {value}"), format!("HSET h# f {value}")] {
            assert_eq!(first_error(&redis.pipeline(&for_keys(&form))), None, "{form}");
        }
    };
    let mut redis = Redis::to(cluster.addrs[0]);
    write(&mut redis, "old");
    cluster.nodes[2].take().unwrap().kill();
    cluster.wait_for_up(0, 2);
    write(&mut redis, "new");
    cluster.start_node(2);
    let mut back = Redis::to(cluster.addrs[2]);
    let replies = back.pipeline(&[for_keys("GET s#"), for_keys("HGET h# f")].concat());
    assert_eq!(replies.into_iter().find(|it| *it != Reply::bulk("new")), None);
}

#[test]
fn a_reply_that_is_too_long_for_a_batch_keeps_its_place() {
    let cluster = Cluster::shared_of_four();
    let mut redis = cluster.redis(cluster.addrs[0]);
    let large = "x".repeat(100_000);
    redis.pipeline(&[
        format!("SET large {large}"),
        format!("HSET hash f {large}"),
        "SET small v".to_owned(),
    ]);
    let replies =
        redis.pipeline(&["GET large", "GET small", "HGET hash f", "SET large v", "GET large"]);
    let [large, small] = [&large[..], "v"].map(Reply::bulk);
    assert_eq!(replies, [large.clone(), small.clone(), large, Reply::Simple("OK".into()), small]);
}

#[test]
fn a_change_of_a_ttl_that_is_too_large_for_a_batch_is_declined_before_it_writes() {
    let cluster = Cluster::shared();
    let mut redis = cluster.redis(cluster.addrs[0]);
    let members = String::from_iter((0..3000).map(|it| format!(" {it}")));
    redis.pipeline(&[format!("SADD set{members}")]);
    // These lie around the longest reply of a batch.
    for bytes in [16_000, 32_700, 32_760, 32_768, 100_000] {
        let value = "x".repeat(bytes);
        redis.pipeline(&[format!("SET large {value}")]);
        assert_eq!(
            cluster.redis(cluster.addrs[0]).pipeline(&["GETEX large EX 900"]),
            [Reply::bulk(&value)]
        );
    }
    assert_eq!(redis.pipeline(&["EXPIRE set 0", "SCARD set"]), [1, 0].map(Reply::Number));
}
