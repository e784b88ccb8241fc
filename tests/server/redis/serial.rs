//! The commands that exclude each other: conditions, pops and `WATCH`, with clients that race
//! through all nodes, and in a split.

use std::collections::BTreeSet;
use std::thread;

use super::{Redis, Reply};
use crate::{Cluster, eventually};

/// Runs two clients at each node at once, and returns what each returns.
pub fn race<T: Send>(cluster: &Cluster, client: impl Fn(usize, Redis) -> T + Sync) -> Vec<T> {
    let (addrs, client) = (cluster.addrs.iter().chain(&cluster.addrs).enumerate(), &client);
    thread::scope(|scope| {
        let spawn = |(number, addr): (usize, &_)| {
            let redis = cluster.redis(*addr);
            scope.spawn(move || client(number, redis))
        };
        Vec::from_iter(addrs.map(spawn)).into_iter().map(|it| it.join().unwrap()).collect()
    })
}

pub fn ok() -> Reply {
    Reply::Simple("OK".to_owned())
}

pub fn assert_begins(reply: &Reply, begins: &str) {
    assert!(matches!(reply, Reply::Error(words) if words.starts_with(begins)), "{reply:?}");
}

#[test]
fn conditions_on_a_value_decide_whether_a_key_is_written() {
    let cluster = Cluster::shared_of_four();
    let (number, bulk) = (Reply::Number, Reply::bulk);
    let table = [
        ("SET a 1 IFEQ 1", Reply::Null),
        ("SET a 1 IFNE 1 EX 5000", ok()),
        ("SET a 2 IFNE 1", Reply::Null),
        ("SET a 2 IFEQ 0 GET", bulk("1")),
        ("SET a 2 IFEQ 1 GET KEEPTTL", bulk("1")),
        ("PERSIST a", number(1)),
        ("INCR a", number(3)),
        ("DELIFEQ a 2", number(0)),
        ("DELEX a IFNE 3", number(0)),
        ("DELIFEQ a 3", number(1)),
        ("DELEX a", number(0)),
        ("SETNX a 4", number(1)),
        ("DELEX a IFEQ 4", number(1)),
        ("EXISTS a", number(0)),
    ];
    // One of the four nodes is no replica of the key.
    for ((command, expected), addr) in table.into_iter().zip(cluster.addrs.iter().cycle()) {
        assert_eq!(cluster.redis(*addr).ask(command), expected, "{command}");
    }
    let mut redis = cluster.redis(cluster.addrs[0]);
    redis.pipeline(&["RD.SET b tea BLIND", "RD.SET b jam BLIND", "SADD c d"]);
    assert_begins(&redis.ask("DELIFEQ b jam"), "CONFLICT");
    assert_begins(&redis.ask("DELIFEQ c d"), "WRONGTYPE");
    assert_eq!(redis.ask("SET c d NX"), Reply::Null);
}

#[test]
fn one_of_the_clients_that_race_for_a_name_gets_it() {
    let cluster = Cluster::shared();
    let won = race(&cluster, |client, mut redis| {
        let claims = Vec::from_iter((0..40).map(|name| format!("SET name{name} {client} NX")));
        redis.pipeline(&claims)
    });
    let mut redis = cluster.redis(cluster.addrs[0]);
    for name in 0..40 {
        let holder: usize = redis.ask(&format!("GET name{name}")).text().parse().unwrap();
        for (client, replies) in won.iter().enumerate() {
            assert_eq!(replies[name], if client == holder { ok() } else { Reply::Null });
        }
    }
}

#[test]
fn each_member_and_each_value_is_taken_once() {
    let cluster = Cluster::shared();
    let mut redis = cluster.redis(cluster.addrs[0]);
    for job in 0..30 {
        let writes = [format!("SADD set s{job}"), format!("ZADD queue {job} z{job}")];
        redis.pipeline(&[&writes[..], &[format!("SET key{job} v{job}")]].concat());
    }
    let taken = race(&cluster, |_, mut redis| {
        let mut commands = Vec::from_iter((0..30).map(|job| format!("GETDEL key{job}")));
        commands.extend((0..6).flat_map(|_| ["SPOP set", "ZPOPMIN queue"].map(str::to_owned)));
        let name = |reply| match reply {
            Reply::Null => None,
            Reply::Array(pair) => pair.first().map(Reply::text),
            Reply::Bulk(_) => Some(reply.text()),
            other => panic!("{other:?}"),
        };
        Vec::from_iter(redis.pipeline(&commands).into_iter().filter_map(name))
    });
    let taken = taken.concat();
    assert_eq!((taken.len(), BTreeSet::from_iter(&taken).len()), (90, 90), "{taken:?}");
    assert_eq!(redis.ask("KEYS *").items(), []);
}

#[test]
fn watched_transactions_lose_no_update() {
    let cluster = Cluster::shared();
    cluster.redis(cluster.addrs[0]).ask("SET total 0");
    race(&cluster, |_, mut redis| {
        let mut adds_one = || {
            let read = redis.pipeline(&["WATCH total", "GET total"]);
            let write = format!("SET total {}", read[1].text().parse::<u32>().unwrap() + 1);
            match redis.pipeline(&["MULTI", &write, "EXEC"]).remove(2) {
                Reply::Array(replies) => replies == [ok()],
                Reply::Null => false,
                other => panic!("{other:?}"),
            }
        };
        assert_eq!((0..1_000).filter(|_| adds_one()).take(5).count(), 5);
    });
    assert_eq!(cluster.redis(cluster.addrs[1]).ask("GET total").text(), "30");
}

#[test]
fn a_watch_notices_every_kind_of_write_and_guards_only_its_key() {
    let cluster = Cluster::shared();
    let [mut watcher, mut other] = [0, 1].map(|node| cluster.redis(cluster.addrs[node]));
    let transaction = ["MULTI", "EXISTS a", "EXEC"];
    for write in ["SET a 1", "SET a 1", "INCR a", "EXPIRE a 5000", "DEL a", "HSET a b c"] {
        assert_eq!(watcher.ask("WATCH a"), ok());
        other.ask(write);
        assert_eq!(watcher.pipeline(&transaction)[2], Reply::Null, "{write}");
    }
    watcher.ask("WATCH a");
    assert_eq!(watcher.pipeline(&transaction)[2].items(), [Reply::Number(1)]);
    let replies = watcher.pipeline(&["WATCH a", "MULTI", "SET b 1", "EXEC"]);
    assert_begins(&replies[3], "ERR after WATCH");
    let replies = watcher.pipeline(&["WATCH a b", "MULTI", "SET b 1", "EXEC"]);
    assert_begins(&replies[0], "ERR WATCH of several keys");
    let replies = watcher.pipeline(&["WATCH a", "WATCH c", "WATCH b", "MULTI", "SET b 1", "EXEC"]);
    assert_begins(&replies[5], "EXECABORT");
    assert_eq!(watcher.ask("EXISTS b"), Reply::Number(0));
}

#[test]
fn a_transaction_pops_from_a_large_sorted_set_that_it_has_just_written() {
    let cluster = Cluster::start(&[1]);
    let add = (0..4_200).fold("ZADD a".to_owned(), |all, it| format!("{all} {it} m{it}"));
    let replies = Redis::to(cluster.addrs[0]).pipeline(&["MULTI", &add, "ZPOPMAX a", "EXEC"]);
    assert_eq!(replies[3].items()[1].items(), ["m4199", "4199"].map(Reply::bulk));
}

#[test]
fn a_node_that_is_cut_off_grants_no_lock_even_in_an_available_bucket() {
    let cluster = Cluster::start(&[1, 2, 1]);
    cluster.set_policy("default", |policy| policy.available = true);
    let [mut alone, mut others] = [0, 1].map(|node| Redis::to(cluster.addrs[node]));
    cluster.cut_off_first();
    let serial = ["SET lock ann NX", "HSETNX b c d", "SPOP e", "GETDEL lock", "WATCH lock"];
    alone.pipeline(&serial).iter().for_each(|reply| assert_begins(reply, "NOREPLICAS"));
    assert_eq!(others.pipeline(&["SET lock bob NX", "SET lock cy NX"]), [ok(), Reply::Null]);
    let replies = alone.pipeline(&["SET lock plain"]);
    assert_eq!(replies[0], ok());

    cluster.links.heal();
    eventually("the plain write is a sibling of the serial one", || {
        let siblings = others.ask("RD.SIBLINGS");
        let is_listed = siblings == Reply::Array(vec![Reply::bulk("lock"), Reply::Number(2)]);
        is_listed.then_some(()).ok_or(format!("{siblings:?}"))
    });
}
