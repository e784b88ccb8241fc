//! Two writing commands race on one key, at one node and at two. Their replies and what they leave
//! must be those of one of the two orders in a real Redis.

use std::collections::BTreeMap;

use ringdove_protocol::testing::histories;

use super::super::{Redis, Reply, encoded};
use super::RealRedis;
use crate::Cluster;

/// What the key is before the race.
const STATES: [&[&str]; 9] = [
    &[],
    &["SET k 5"],
    &["SET k 5 EX 1000"],
    &["SET k text"],
    &["INCRBY k 5"],
    &["INCRBY k 5", "EXPIRE k 1000"],
    &["HSET k a 1 b 2", "EXPIRE k 1000"],
    &["SADD k a"],
    &["ZADD k 1 a 2 b"],
];

/// Commands for keys of any type. `V` is a number that differs between the two clients, and `;`
/// separates the commands of a transaction.
const ANY_TYPE: &[&str] = &[
    "SET k V",
    "SET k x EX 500",
    "SET k V GET",
    "SET k V KEEPTTL",
    "SET k V NX EX 500",
    "SET k V XX",
    "MSET k V",
    "DEL k",
    "EXPIRE k 500",
    "EXPIRE k 2000 NX",
    "PERSIST k",
    "INCR k",
    "SADD k a",
    "HSETNX k a V",
];
const STRINGS: &[&str] = &[
    "GETSET k V",
    "GETDEL k",
    "GETEX k EX 2000",
    "SETEX k 500 V",
    "DECRBY k V",
    "INCRBYFLOAT k 0.5",
    "INCR k;EXPIRE k 500 NX",
    "GET k;DEL k",
    #[cfg(feature = "lua")]
    "EVAL redis.call('set',KEYS[1],(redis.call('get',KEYS[1])or'')..ARGV[1]) 1 k V",
];
const HASHES: &[&str] = &[
    "HSET k a V",
    "HSET k a V c V",
    "HDEL k a b",
    "HINCRBY k a V",
    "HSET k V 1;EXPIRE k 500",
    "DEL k;HINCRBY k a V",
    "HLEN k;DEL k",
];
const SETS: &[&str] = &["SADD k V", "SREM k a", "DEL k;SADD k V", "SPOP k 9;SCARD k"];
const SORTED_SETS: &[&str] = &[
    "ZADD k V a",
    "ZADD k NX V c",
    "ZADD k GT CH V a",
    "ZINCRBY k V a",
    "ZREM k a",
    "ZPOPMIN k",
    "ZREMRANGEBYSCORE k 0 1",
    "ZADD k V V;ZREMRANGEBYRANK k 0 -3",
];
/// The commands that show all of a key.
const READS: [&str; 7] =
    ["TYPE k", "TTL k", "GET k", "HGETALL k", "SMEMBERS k", "ZRANGE k 0 -1 WITHSCORES", "EXISTS k"];
/// How many pairs race at a time, each on a key of its own.
const PAIRS_AT_ONCE: usize = 4;

#[derive(Debug, Clone, Copy)]
struct Pair {
    state: &'static [&'static str],
    commands: [&'static str; 2],
}

/// The replies of the two commands, and of [`READS`] afterwards.
type Outcome = ([Reply; 2], Vec<Reply>);

/// Each state with each two commands that are for any type or for its own.
fn pairs() -> Vec<Pair> {
    let mut pairs = Vec::new();
    for state in STATES {
        let own = match state.first().map(|first| &first[..2]) {
            None => [STRINGS, HASHES, SETS, SORTED_SETS].concat(),
            Some("HS") => HASHES.to_vec(),
            Some("SA") => SETS.to_vec(),
            Some("ZA") => SORTED_SETS.to_vec(),
            Some(_) => STRINGS.to_vec(),
        };
        let all = [ANY_TYPE, &own].concat();
        for (index, first) in all.iter().enumerate() {
            pairs.extend(
                all[index..].iter().map(|second| Pair { state, commands: [first, second] }),
            );
        }
    }
    pairs
}

/// Sends a command or a transaction for this key, with `number` as its `V`.
fn send(redis: &mut Redis, command: &str, key: &str, number: &str) {
    let mut lines = Vec::from_iter(command.split(';'));
    if lines.len() > 1 {
        lines = [&["MULTI"], &lines[..], &["EXEC"]].concat();
    }
    let word = |word| match word {
        "k" => key,
        "V" => number,
        other => other,
    };
    let bytes = lines.iter().flat_map(|line| encoded(&Vec::from_iter(line.split(' ').map(word))));
    redis.send_raw(&Vec::from_iter(bytes));
}

/// The reply to what [`send`] has sent, without what may differ between two runs.
fn receive(redis: &mut Redis, command: &str) -> Reply {
    let parts = command.split(';').count();
    // `MULTI` and each queued command have a reply before that of `EXEC`.
    for _ in 0..if parts > 1 { parts + 1 } else { 0 } {
        redis.reply();
    }
    match (command, redis.reply()) {
        ("TTL k", Reply::Number(seconds)) if seconds > 0 => Reply::Number((seconds + 250) / 500),
        ("HGETALL k", Reply::Array(items)) => {
            let fields = items.chunks(2).map(|pair| (pair[0].text(), pair[1].text()));
            Reply::bulk(&format!("{:?}", BTreeMap::from_iter(fields)))
        }
        (_, reply) => comparable(reply, command.contains("SMEMBERS") || command.contains("SPOP")),
    }
}

fn comparable(reply: Reply, is_unordered: bool) -> Reply {
    match reply {
        // The error of a script goes on with where it was raised.
        Reply::Error(text) => Reply::Error(text.split(' ').next().unwrap_or_default().to_owned()),
        Reply::Array(items) => {
            let mut items =
                Vec::from_iter(items.into_iter().map(|it| comparable(it, is_unordered)));
            if is_unordered && items.iter().all(|it| matches!(it, Reply::Bulk(_))) {
                items.sort_by_key(Reply::text);
            }
            Reply::Array(items)
        }
        other => other,
    }
}

fn run(redis: &mut Redis, commands: &[&str], key: &str) -> Vec<Reply> {
    commands.iter().for_each(|command| send(redis, command, key, ""));
    commands.iter().map(|command| receive(redis, command)).collect()
}

/// The numbers of the two clients.
const NUMBERS: [&str; 2] = ["10", "20"];

/// The outcome in Redis if the commands run in this order.
fn in_order(real: &mut Redis, pair: Pair, order: [usize; 2]) -> Outcome {
    run(real, &[&["DEL k"], pair.state].concat(), "k");
    let mut replies = [Reply::Null, Reply::Null];
    for client in order {
        send(real, pair.commands[client], "k", NUMBERS[client]);
        replies[client] = receive(real, pair.commands[client]);
    }
    (replies, run(real, &READS, "k"))
}

#[test]
#[ignore = "needs redis-server"]
fn two_commands_at_once_end_as_one_of_their_orders_does_in_redis() {
    // The commands of a node with one shard stay on its thread, and most of one with four do not.
    let (cluster, real) = (Cluster::start(&[1, 4, 2, 1]), RealRedis::start());
    let mut real = Redis::to(real.addr);
    let pairs = Vec::from_iter(pairs().into_iter().step_by(histories::step()));
    let nodes = cluster.addrs.len();
    // A pair needs connections of its own, because a transaction holds up its connection.
    let connect = |addr: &_| [(); 2].map(|()| [(); PAIRS_AT_ONCE].map(|()| Redis::to(*addr)));
    let mut clients = Vec::from_iter(cluster.addrs.iter().map(connect));
    let mut differences = Vec::new();
    let mut seen_orders = [0; 2];
    for (round, pairs) in pairs.chunks(PAIRS_AT_ONCE).enumerate() {
        for distance in [0, 1 + round % (nodes - 1)] {
            let places = [round % nodes, (round + distance) % nodes];
            let keys =
                Vec::from_iter((0..pairs.len()).map(|at| format!("{round}.{distance}.{at}")));
            for (pair, key) in pairs.iter().zip(&keys) {
                run(&mut clients[round % nodes][0][0], pair.state, key);
            }
            for (at, pair) in pairs.iter().enumerate() {
                for client in [at % 2, 1 - at % 2] {
                    let redis = &mut clients[places[client]][client][at];
                    send(redis, pair.commands[client], &keys[at], NUMBERS[client]);
                }
            }
            for (at, pair) in pairs.iter().enumerate() {
                let reply = |client: usize| {
                    receive(&mut clients[places[client]][client][at], pair.commands[client])
                };
                let replies = [0, 1].map(reply);
                let outcome = (replies, run(&mut clients[places[1]][0][at], &READS, &keys[at]));
                let allowed = [[0, 1], [1, 0]].map(|order| in_order(&mut real, *pair, order));
                match allowed.iter().position(|it| *it == outcome) {
                    Some(order) => seen_orders[order] += 1,
                    None => differences.push(format!("{pair:?} at {places:?}: {outcome:?}")),
                }
            }
        }
    }
    println!("{} pairs, each at one node and at two; orders: {seen_orders:?}", pairs.len());
    assert!(differences.is_empty(), "{} differ:\n{}", differences.len(), differences.join("\n"));
    assert!(seen_orders[1] > 0, "vacuous: the second command never came first");
}
