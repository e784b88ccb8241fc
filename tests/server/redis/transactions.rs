//! Several keys at once in serial and tagged buckets, with clients that race through all nodes.

use std::net::SocketAddr;

use ringdove::rt;

use super::serial::{assert_begins, ok, race};
use super::{Redis, Reply};
use crate::Cluster;

/// A serial and a tagged bucket.
const DATABASES: [u16; 2] = [256, 512];
const ACCOUNTS: [&str; 4] = ["ann", "bob", "cyd", "dan"];

/// A client of a database.
pub fn in_database(addr: SocketAddr, database: u16) -> Redis {
    let mut redis = Redis::to(addr);
    assert_eq!(redis.ask(&format!("SELECT {database}")), ok());
    redis
}

pub fn texts(reply: &Reply) -> Vec<String> {
    reply.items().iter().map(Reply::text).collect()
}

fn total(balances: &Reply) -> i64 {
    texts(balances).iter().map(|it| it.parse::<i64>().unwrap()).sum()
}

/// The reply to the last of these commands.
fn last_reply(redis: &mut Redis, commands: &[&str]) -> Reply {
    redis.pipeline(commands).pop().unwrap()
}

#[test]
fn no_audit_sees_half_of_a_transfer() {
    let cluster = Cluster::start(&[2, 1, 4, 1]);
    for database in DATABASES {
        assert_eq!(
            in_database(cluster.addrs[0], database).ask("MSET ann 9 bob 9 cyd 9 dan 9"),
            ok()
        );
        race(&cluster, |client, mut redis| {
            redis.ask(&format!("SELECT {database}"));
            for round in 0..5 {
                // Some clients take the same two accounts in opposite orders.
                let (from, to) = (ACCOUNTS[client % 4], ACCOUNTS[(client + 1 + round % 3) % 4]);
                let transfer =
                    ["MULTI", &format!("DECRBY {from} 3"), &format!("INCRBY {to} 3"), "EXEC"];
                assert_eq!(last_reply(&mut redis, &transfer).items().len(), 2);
                let balances = last_reply(&mut redis, &["MGET ann bob cyd dan"]);
                assert_eq!(total(&balances), 36, "in {database}");
            }
        });
    }
}

#[test]
fn watch_of_several_keys_prevents_write_skew() {
    let cluster = Cluster::start(&[1, 2, 1]);
    for database in DATABASES {
        in_database(cluster.addrs[0], database).ask("MSET ann 4 bob 4");
        // Each client draws on its own account while the two together have anything.
        let drawn = race(&cluster, |client, mut redis| {
            redis.ask(&format!("SELECT {database}"));
            let draw = ["MULTI", &format!("DECR {}", ACCOUNTS[client % 2]), "EXEC"];
            let mut drawn = 0;
            let read = ["UNWATCH", "WATCH ann bob", "MGET ann bob"];
            while total(&last_reply(&mut redis, &read)) > 0 {
                drawn +=
                    redis.pipeline(&draw).iter().filter(|it| matches!(it, Reply::Array(_))).count();
            }
            drawn
        });
        assert_eq!(drawn.iter().sum::<usize>(), 8, "in {database}");
    }
}

#[test]
fn a_watched_key_that_came_and_went_ends_the_transaction_that_has_read_it() {
    let cluster = Cluster::start(&[1]);
    for database in DATABASES {
        let [mut redis, mut other] = [(); 2].map(|()| in_database(cluster.addrs[0], database));
        redis.ask("WATCH a b");
        other.ask("SET a 1");
        assert_eq!(redis.ask("GET a"), Reply::bulk("1"));
        other.ask("DEL a");
        assert_eq!(redis.pipeline(&["MULTI", "SET b 1", "EXEC"])[2], Reply::Null);
    }
}

#[test]
fn a_write_that_was_taken_back_ends_a_watched_transaction() {
    let cluster = Cluster::start(&[1, 2, 1]);
    let changes = [
        ["SET a 1", "DEL a"],
        ["INCR a", "DEL a"],
        ["SADD team bob", "SREM team bob"],
        ["HSET user name ann", "HDEL user name"],
    ];
    for database in [0].into_iter().chain(DATABASES) {
        let [mut redis, mut other] = [0, 1].map(|node| in_database(cluster.addrs[node], database));
        other.pipeline(&["SADD team ann", "HSET user id 1"]);
        for change in changes {
            let key = change[0].split(' ').nth(1).unwrap();
            let exists = format!("EXISTS {key}");
            assert_eq!(redis.ask(&format!("WATCH {key}")), ok());
            other.pipeline(&change);
            assert_eq!(redis.pipeline(&["MULTI", &exists, "EXEC"])[2], Reply::Null, "{change:?}");
            // The same for another key does not matter.
            assert_eq!(redis.ask(&format!("WATCH {key}")), ok());
            other.pipeline(&["SET b 1", "DEL b"]);
            assert_eq!(redis.pipeline(&["MULTI", &exists, "EXEC"])[2].items().len(), 1);
        }
    }
}

#[test]
fn msetnx_writes_all_keys_or_none() {
    let cluster = Cluster::start(&[1, 2, 1]);
    for database in DATABASES {
        let won = race(&cluster, |client, mut redis| {
            redis.ask(&format!("SELECT {database}"));
            redis.ask(&format!("MSETNX own{client} 1 shared {client}")) == Reply::Number(1)
        });
        let winners = Vec::from_iter((0..won.len()).filter(|client| won[*client]));
        let [winner] = winners[..] else { panic!("{winners:?} have won in {database}") };
        let mut redis = in_database(cluster.addrs[1], database);
        assert_eq!(texts(&redis.ask("KEYS own*")), [format!("own{winner}")]);
        assert_eq!(redis.ask("GET shared").text(), winner.to_string());
    }
}

#[test]
fn a_minority_refuses_reads_and_writes_and_a_majority_serves_them() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    let mut clients = DATABASES.map(|database| in_database(cluster.addrs[0], database));
    cluster.nodes[2].take().unwrap().kill();
    cluster.wait_for_up(0, 2);
    clients.iter_mut().for_each(|redis| assert_eq!(redis.ask("MSET ann 1 bob 2"), ok()));
    cluster.nodes[1].take().unwrap().kill();
    cluster.wait_for_up(0, 1);
    for redis in &mut clients {
        redis.ask("RD.LEVEL READ one");
        redis.ask("RD.LEVEL WRITE one");
        for command in ["GET ann", "SET ann 5", "MGET ann bob", "INCR bob", "LPUSH list a"] {
            assert_begins(&redis.ask(command), "NOREPLICAS");
        }
    }
    // This node has missed the writes.
    cluster.start_node(2);
    for node in [0, 2] {
        cluster.wait_for(node, |status| status.members_up == 2 && status.missing == ["n1"]);
    }
    for database in DATABASES {
        let mut redis = in_database(cluster.addrs[2], database);
        assert_eq!(texts(&redis.ask("MGET ann bob")), ["1", "2"]);
    }
}

#[test]
fn refusals_name_the_bucket_that_would_do() {
    let cluster = Cluster::start(&[2]);
    let mut redis = Redis::to(cluster.addrs[0]);
    for command in ["LPUSH a b", "BLPOP a 1", "WATCH a b", "MSETNX a 1 b 2"] {
        let refusal = redis.ask(command).text();
        assert!(refusal.starts_with("ERR") && refusal.contains("database 256"), "{refusal}");
    }
    let mut tagged = in_database(cluster.addrs[0], 512);
    tagged.pipeline(&["RPUSH {a}from x y", "SADD set m"]);
    for command in ["RENAME {a}from b", "LMOVE {a}from b LEFT LEFT", "BLPOP a b 1"] {
        assert_begins(&tagged.ask(command), "CROSSSLOT");
    }
    assert_begins(&tagged.pipeline(&["MULTI", "SET b 1", "SPOP set", "EXEC"])[3], "CROSSSLOT");
    assert_eq!(tagged.ask("LMOVE {a}from {a}to LEFT LEFT"), Reply::bulk("x"));
    let keys = |count| String::from_iter((0..count).map(|it| format!(" k{it}")));
    assert_eq!(tagged.ask(&format!("EXISTS b{}", keys(127))), Reply::Number(0));
    assert_begins(&tagged.ask(&format!("EXISTS{}", keys(200))), "CROSSSLOT");
}

#[cfg(feature = "lua")]
#[test]
fn a_script_is_atomic_over_undeclared_keys_and_publishes_after_its_commit() {
    let cluster = Cluster::start(&[1, 2, 1]);
    let eval = |redis: &mut Redis, script: &str, keys: &[&str]| {
        let count = keys.len().to_string();
        redis.send_raw(&super::encoded(&[&["EVAL", script, &count], keys].concat()));
        redis.reply()
    };
    let mut listener = Redis::to(cluster.addrs[0]);
    listener.ask("SUBSCRIBE jobs");
    let mut redis = in_database(cluster.addrs[0], 256);
    let enqueue = "local id = redis.call('INCR', 'ids') redis.call('SET', 'job:' .. id, ARGV[1] or 'x') \
                   redis.call('PUBLISH', 'jobs', id) return id";
    // A script that is abandoned has neither written nor published.
    assert_begins(
        &eval(&mut redis, &enqueue.replace("return id", "while true do end"), &[]),
        "ERR",
    );
    let ids = race(&cluster, |_, mut redis| {
        redis.ask("SELECT 256");
        match eval(&mut redis, enqueue, &[]) {
            Reply::Number(id) => id,
            other => panic!("{other:?}"),
        }
    });
    assert_eq!(ids.iter().sum::<i64>(), 21, "{ids:?}");
    let mut heard = Vec::from_iter(ids.iter().map(|_| listener.reply().items()[2].text()));
    heard.sort();
    assert_eq!(heard, ["1", "2", "3", "4", "5", "6"]);
    assert_eq!(redis.ask("EXISTS job:1 job:6 job:7"), Reply::Number(2));

    let mut tagged = in_database(cluster.addrs[1], 512);
    assert_eq!(
        eval(&mut tagged, "return redis.call('INCR', '{a}other')", &["{a}"]),
        Reply::Number(1)
    );
    for script in ["return redis.call('INCR', 'b')", "return redis.call('RENAME', '{a}other', 'b')"]
    {
        let refusal = eval(&mut tagged, script, &["{a}"]).text();
        assert!(refusal.contains("{tag} of KEYS[1]"), "{refusal}");
    }
    assert_begins(&eval(&mut tagged, "return 1", &["a", "b"]), "CROSSSLOT");
}

#[test]
fn the_messages_of_a_transaction_keep_the_order_of_its_commands() {
    let cluster = Cluster::start(&[1]);
    let mut subscriber = Redis::to(cluster.addrs[0]);
    subscriber.ask("SUBSCRIBE news");
    let mut redis = in_database(cluster.addrs[0], 256);
    let script = |message: u8| format!("EVAL redis.call('PUBLISH','news','{message}') 1 k");
    let publish = |message: u8| format!("PUBLISH news {message}");
    redis.ask("MULTI");
    for command in [publish(0), script(1), publish(2), publish(3), script(4), publish(5)] {
        redis.send(&Vec::from_iter(command.split(' ').map(str::as_bytes)));
        redis.reply();
    }
    assert_eq!(redis.ask("EXEC").items().len(), 6);
    let messages = Vec::from_iter((0..6).map(|_| texts(&subscriber.reply()).remove(2)));
    assert_eq!(messages.concat(), "012345");
}

#[test]
fn a_transaction_reads_a_range_of_as_many_members_as_it_may_visit() {
    let cluster = Cluster::start(&[1]);
    let mut redis = in_database(cluster.addrs[0], 256);
    redis.ask(&format!("ZADD z{}", String::from_iter((0..5_000).map(|it| format!(" {it} {it}")))));
    for command in ["MULTI", "SET a 1", "ZRANGE z 0 -1", "SET b 1"] {
        redis.ask(command);
    }
    assert_eq!(redis.ask("EXEC").items()[1].items().len(), 5_000);
}

#[test]
fn workers_that_pop_after_watch_never_share_a_job() {
    let cluster = Cluster::start(&[1, 2, 1, 1]);
    for database in [1, 256, 512] {
        in_database(cluster.addrs[0], database).ask("ZADD jobs 99 last");
        let taken = race(&cluster, |client, mut redis| {
            redis.ask(&format!("SELECT {database}"));
            let mut taken = Vec::new();
            // The set is often back at `last` alone, and so at a version that somebody watches.
            for round in 0..4 {
                redis.ask("WATCH jobs");
                if client == 0 {
                    redis.ask(&format!("ZADD jobs 1 job{round}"));
                }
                let job = texts(&redis.ask("ZRANGE jobs 0 0")).remove(0);
                let remove = if job == "last" {
                    "ZCARD jobs".to_owned()
                } else {
                    format!("ZREM jobs {job}")
                };
                if let Reply::Array(done) = redis.pipeline(&["MULTI", &remove, "EXEC"]).remove(2) {
                    assert_eq!(done, [Reply::Number(1)], "{remove} in {database}");
                    taken.extend((job != "last").then_some(job));
                }
            }
            taken
        });
        let taken = taken.concat();
        assert_eq!(std::collections::BTreeSet::from_iter(&taken).len(), taken.len(), "{taken:?}");
    }
}

#[test]
fn a_plain_read_of_a_watched_key_counts_too() {
    let cluster = Cluster::start(&[1]);
    let [mut watcher, mut writer] = [(); 2].map(|()| Redis::to(cluster.addrs[0]));
    for read in ["RD.GET k", "RD.WATCH k", "MEMORY USAGE k", "SCAN 0"] {
        for is_written in [false, true] {
            watcher.ask("WATCH k");
            if is_written {
                writer.ask("SET k v");
            }
            watcher.ask(read);
            writer.ask("DEL k");
            let ended = watcher.pipeline(&["MULTI", "EXISTS k", "EXEC"]).remove(2);
            assert_eq!(ended == Reply::Null, is_written, "{read}: {ended:?}");
        }
    }
}

#[test]
fn a_watched_hash_is_read_whole_although_it_takes_several_pages() {
    let cluster = Cluster::start(&[1]);
    let mut redis = Redis::to(cluster.addrs[0]);
    let value = vec![b'v'; 900_000];
    for field in 0..12 {
        redis.send(&[b"HSET", b"h", field.to_string().as_bytes(), &value]);
        redis.reply();
    }
    redis.ask("WATCH h");
    assert_eq!(redis.ask("HGETALL h").items().len(), 24);
    assert_eq!(redis.pipeline(&["MULTI", "HLEN h", "EXEC"])[2].items(), [Reply::Number(12)]);
}

#[test]
fn a_watched_string_may_be_as_large_as_any() {
    let cluster = Cluster::start(&[1]);
    let mut redis = Redis::to(cluster.addrs[0]);
    for _ in 0..2 {
        redis.send(&[b"SET", b"large", &vec![b'v'; 8 << 20]]);
        assert_eq!(redis.reply(), ok());
        redis.ask("WATCH large");
        assert_eq!(redis.ask("GET large").text().len(), 8 << 20);
    }
}

#[test]
#[ignore = "of the largest sizes"]
fn the_stated_number_of_short_keys_fits_into_one_request() {
    let cluster = Cluster::start(&[1]);
    let client = cluster.client(0);
    // The second request is in a bucket that has keys, so each of its writes has a context.
    for prefix in ["a", "b"] {
        let empty = client.transaction("serial:db256");
        let full = (0..10_000).fold(empty, |it, at| it.put(format!("{prefix}{at}"), "v"));
        let outcome = rt::block_on(full.send()).unwrap();
        assert!(outcome.is_committed());
    }
    let pairs = String::from_iter((0..16_000).map(|at| format!(" c{at} v")));
    assert_eq!(in_database(cluster.addrs[0], 256).ask(&format!("MSET{pairs}")), ok());
}

#[test]
fn dbsize_counts_only_the_database_of_the_connection() {
    let cluster = Cluster::start(&[2]);
    let mut redis = Redis::to(cluster.addrs[0]);
    redis.ask("MSET a 1 b 2");
    // One bucket sorts before `default`, and the other behind it.
    for database in [1, 256] {
        assert_eq!(redis.ask("DBSIZE"), Reply::Number(2));
        let mut other = in_database(cluster.addrs[0], database);
        other.ask("SET c 3");
        assert_eq!([redis.ask("DBSIZE"), other.ask("DBSIZE")], [2, 1].map(Reply::Number));
        other.ask("DEL c");
    }
}
