//! Scripts through real nodes. The sandbox has its own tests, in `src/lua`.

use std::collections::BTreeSet;

use super::{Redis, Reply, encoded};
use crate::{Cluster, eventually};

/// Adds 1 to a string by reading and writing it, which loses updates unless it is exclusive.
const ADD: &str = "local n = (tonumber(redis.call('GET', KEYS[1])) or 0) + 1
                   redis.call('SET', KEYS[1], n) return n";

impl Redis {
    fn run(&mut self, command: &[&str]) -> Reply {
        self.send_raw(&encoded(command));
        self.reply()
    }

    fn eval(&mut self, script: &str, key: &str) -> Reply {
        self.run(&["EVAL", script, "1", key])
    }
}

#[track_caller]
fn assert_error(reply: Reply, part: &str) {
    assert!(matches!(&reply, Reply::Error(line) if line.contains(part)), "{reply:?}");
}

fn bulks(words: &str) -> Reply {
    Reply::Array(words.split(' ').map(Reply::bulk).collect())
}

fn client(cluster: &Cluster, node: usize) -> Redis {
    cluster.redis(cluster.addrs[node])
}

#[test]
fn a_script_sees_its_own_writes_on_every_type() {
    let cluster = Cluster::shared_of_four();
    let table = [
        (
            "call('SET', 0, 'EX', 60, 'NX') call('INCRBY', 5) return {call('GET'), '' .. call('TTL')}",
            "5 60",
        ),
        ("call('HSET', 'a', 1, 'b', 2) call('HDEL', 'a') return call('HGETALL')", "b 2"),
        ("call('SADD', 'a') return call('SSCAN', 0)[2]", "a"),
        ("call('ZADD', 2.5, 'b', 1, 'a') return call('ZRANGE', 0, -1, 'WITHSCORES')", "a 1 b 2.5"),
        (
            "call('SADD', 'a') call('DEL') return {call('TYPE').ok, '' .. #call('SMEMBERS')}",
            "none 0",
        ),
    ];
    for node in 0..4 {
        let mut redis = client(&cluster, node);
        for (at, (body, expected)) in table.iter().enumerate() {
            let call = "local function call(name, ...) return redis.call(name, KEYS[1], ...) end";
            let reply = redis.eval(&format!("{call} {body}"), &format!("k{node}-{at}"));
            assert_eq!(reply, bulks(expected), "{body}");
        }
    }
    let mut redis = client(&cluster, 0);
    assert_eq!(redis.ask("HGETALL k3-1"), bulks("b 2"));
    assert_eq!(redis.run(&["EVAL", "return ARGV", "0", "a", "b"]), bulks("a b"));
    // As in Redis, an error does not undo the writes before it.
    let failing = "redis.call('SET', KEYS[1], 'kept') redis.call('SADD', KEYS[1], 'a')";
    assert_error(redis.eval(failing, "failing"), "WRONGTYPE");
    assert_eq!(redis.ask("GET failing"), Reply::bulk("kept"));

    let transaction: [&[&str]; 5] = [
        &["MULTI"],
        &["SET", "t", "7"],
        &["EVAL", ADD, "1", "t"],
        &["INCR", "t"],
        &["EVAL", ADD, "1", "u"],
    ];
    transaction.iter().for_each(|command| drop(redis.run(command)));
    assert_eq!(redis.ask("EXEC").items()[1..], [8, 9, 1].map(Reply::Number));
}

#[test]
fn a_script_is_refused_what_it_may_not_do_and_then_writes_nothing() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let mut redis = client(&cluster, 1);
    let write = "redis.call('SET', KEYS[1], 'x')";
    let (flagged, long) = (format!("#!lua flags=no-writes\n{write}"), " ".repeat(40_000));
    let table: [(&[&str], &str); 10] = [
        (&["EVAL", write, "2", "k", "other"], "only one key"),
        (&["EVAL", "redis.call('MSET', KEYS[1], 1, 'other', 2)", "1", "k"], "and not 'other'"),
        (&["EVAL", "redis.call('SET', 'k', 1)", "0"], "and not 'k'"),
        (&["EVAL_RO", write, "1", "k"], "not allowed from read-only scripts"),
        (&["EVAL", &flagged, "1", "k"], "not allowed from read-only scripts"),
        (&["EVAL", "redis.call('LPUSH', 'k', 1)", "1", "k"], "database 256"),
        (&["EVAL", "redis.call('SELECT', 1)", "1", "k"], "not allowed from script"),
        (&["EVAL", "redis.call('EVAL', 'return 1', 1, 'k')", "1", "k"], "not allowed from script"),
        (&["EVAL", "redis.call('SADD', 'k', ('m'):rep(5000))", "1", "k"], "the member has 5000"),
        (&["EVAL", &long, "1", "k"], "at most 32 KiB"),
    ];
    for (command, part) in table {
        assert_error(redis.run(command), part);
    }
    let beyond = [
        ("while true do pcall(error) end", "the script took more than"),
        ("local s = 'x' while true do s = s .. s end", "8 MiB of memory"),
        ("local t = {} t[1] = t return t", "nested too deeply"),
    ];
    for (body, part) in beyond {
        let reply = eventually("slow scripts have time again", || {
            let reply = redis.eval(&format!("{write} {body}"), "k");
            if reply.text().starts_with("TRYAGAIN") { Err(reply.text()) } else { Ok(reply) }
        });
        assert_error(reply, part);
    }
    assert_eq!(redis.ask("EXISTS k other"), Reply::Number(0));
}

#[test]
fn each_node_has_a_bounded_cache_for_all_its_clients() {
    let cluster = Cluster::start(&[4, 1, 1]);
    let (mut first, mut other) = (client(&cluster, 0), client(&cluster, 1));
    let digest = first.run(&["SCRIPT", "LOAD", "return KEYS[1]"]).text();
    assert_eq!(digest, "4a2267357833227dd98abdedb8cf24b15a986445");
    let by_digest = format!("EVALSHA {} 1 k", digest.to_uppercase());
    assert_eq!(other.ask(&by_digest), Reply::bulk("k"));
    assert_eq!(first.ask("RESET").text(), "RESET");
    for _ in 0..4 {
        assert_eq!(Redis::to(cluster.addrs[0]).ask(&by_digest), Reply::bulk("k"));
    }
    assert_eq!(other.ask("SCRIPT FLUSH").text(), "OK");
    // The `EVAL` waits for the `SET`, and the `EVALSHA` for nothing.
    other.send_raw(
        &[
            encoded(&["SET", "a", "1"]),
            encoded(&["EVAL", "return KEYS[1]", "1", "a"]),
            encoded(&["EVALSHA", &digest, "1", "b"]),
        ]
        .concat(),
    );
    assert_eq!([(); 3].map(|()| other.reply().text()), ["OK", "a", "b"]);

    eventually("the script arrives", || match first.ask(&by_digest) {
        Reply::Bulk(_) => Ok(()),
        other => Err(format!("{other:?}")),
    });
    let loads = Vec::from_iter((0..1_024).map(|number| format!("SCRIPT LOAD return({number})")));
    let oldest = first.pipeline(&loads)[0].text();
    let exists = format!("SCRIPT EXISTS {digest} {oldest}");
    assert_eq!(first.ask(&exists).items(), [0, 1].map(Reply::Number));
    assert_eq!(first.ask("SCRIPT FLUSH").text(), "OK");
    assert_eq!(first.ask(&exists).items(), [0, 0].map(Reply::Number));
    assert_error(other.ask(&by_digest), "NOSCRIPT");
}

#[test]
fn concurrent_scripts_through_three_nodes_lose_no_update() {
    let cluster = Cluster::shared();
    let clients = Vec::from_iter((0..6).map(|number| client(&cluster, number % 3)));
    let threads = Vec::from_iter(clients.into_iter().map(|mut redis| {
        std::thread::spawn(move || {
            redis.send_raw(&encoded(&["EVAL", ADD, "1", "n"]).repeat(40));
            Vec::from_iter((0..40).map(|_| match redis.reply() {
                Reply::Number(number) => number,
                other => panic!("{other:?}"),
            }))
        })
    }));
    let numbers = threads.into_iter().flat_map(|thread| thread.join().unwrap());
    assert_eq!(BTreeSet::from_iter(numbers), BTreeSet::from_iter(1..=240));
}

#[test]
fn in_a_split_only_the_majority_runs_scripts() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let (mut alone, mut other) = (client(&cluster, 0), client(&cluster, 1));
    assert_eq!(alone.eval(ADD, "n"), Reply::Number(1));
    cluster.links.split(&[&cluster.addrs[..1], &cluster.addrs[1..]]);
    cluster.wait_for_up(0, 1);
    cluster.wait_for_up(1, 2);
    alone.ask("RD.LEVEL READ one WRITE one AVAILABLE yes");
    assert_error(alone.eval(ADD, "n"), "NOREPLICAS");
    let read = ["EVAL_RO", "return redis.call('GET', KEYS[1])", "1", "n"];
    assert_error(alone.run(&read), "NOREPLICAS");
    assert_eq!(other.eval(ADD, "n"), Reply::Number(2));
    cluster.links.heal();
    cluster.wait_until_caught_up(0);
    assert_eq!(alone.run(&read), Reply::bulk("2"));
}

impl Redis {
    /// Runs a script when slow scripts have time again.
    fn eval_patiently(&mut self, script: &str, key: &str) -> Reply {
        eventually("slow scripts have time again", || match self.eval(script, key) {
            Reply::Error(line) if line.starts_with("TRYAGAIN") => Err(line),
            reply => Ok(reply),
        })
    }
}

#[test]
fn a_script_that_fails_where_redis_would_go_on_writes_nothing() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let mut redis = client(&cluster, 0);
    let write = "redis.call('HINCRBY', 'h', 'n', 1)";
    for refused in [
        "redis.call('SET', 'other', 1)",
        "redis.call('GET', '')",
        "redis.call('LPUSH', 'h', 1)",
        "redis.call('HPERSIST', 'h', 'FIELDS', 1, 'n')",
        "redis.call('SET', 'h', 1, 'IFDEQ', 'a')",
        "redis.call('HSET', 'h', ('f'):rep(4097), 1)",
        "redis.call('HRANDFIELD', 'h', -5000)",
        "redis.call('HINCRBYFLOAT', 'h', 'f', '1e30')",
        "return redis.pcall('DBSIZE')",
        "return redis.pcall('DBSIZE')[1] + 1",
        "return struct.pack('i', 1)",
        "redis.setresp(3)",
        "redis.set_repl(redis.REPL_ALL)",
        "string.find(('a'):rep(300), ('a?'):rep(300))",
    ] {
        assert_error(redis.eval_patiently(&format!("{write} {refused}"), "h"), "discarded");
        assert_eq!(redis.ask("EXISTS h"), Reply::Number(0), "{refused}");
    }
    for kept in ["redis.pcall('DBSIZE')", "redis.call('MULTI')", "redis.call('no')", "return typo"]
    {
        redis.eval_patiently(&format!("{write} {kept}"), "h");
        assert_eq!(redis.ask("DEL h"), Reply::Number(1), "{kept}");
    }
}

#[test]
fn a_transaction_loses_only_the_writes_of_its_refused_script() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let mut redis = client(&cluster, 0);
    redis.pipeline(&["ZADD z 1 a", "MULTI", "ZADD z 2 b"]);
    let script = "redis.call('ZPOPMIN', 'z', 2) redis.call('ZADD', 'z', 0, 'x')
                  redis.call('EXPIRE', 'z', 99) redis.call('ZRANK', 'z', 'x') redis.call('DBSIZE')";
    redis.eval(script, "z");
    redis.pipeline(&["ZADD z 3 c", "ZRANGE z 0 -1"]);
    let replies = redis.ask("EXEC");
    assert_error(replies.items()[1].clone(), "discarded");
    assert_eq!(replies.items()[3], bulks("a b c"));
    let seen = client(&cluster, 1).pipeline(&["ZRANGE z 0 -1", "TTL z"]);
    assert_eq!(seen, [bulks("a b c"), Reply::Number(-1)]);
}

#[test]
fn the_source_and_what_a_command_reads_are_limited() {
    let cluster = Cluster::start(&[1]);
    let mut redis = client(&cluster, 0);
    let padded = |bytes: usize| format!("{:>bytes$}", "return 1");
    assert_eq!(redis.eval_patiently(&padded(32_768), "k"), Reply::Number(1));
    assert_error(redis.eval_patiently(&padded(32_769), "k"), "at most 32 KiB");
    redis.run(&["SET", "k", &"v".repeat(1 << 20)]);
    let mget = |count| format!("return #redis.call('MGET'{})", ", 'k'".repeat(count));
    assert_eq!(redis.eval_patiently(&mget(7), "k"), Reply::Number(7));
    assert_error(redis.eval_patiently(&mget(200), "k"), "8 MiB of memory");
}

#[test]
fn a_script_may_visit_16384_members() {
    let cluster = Cluster::start(&[1]);
    let mut redis = client(&cluster, 0);
    redis.ask(&format!("SADD s{}", String::from_iter((0..16_384).map(|at| format!(" {at}")))));
    let script = "return #redis.call('SMEMBERS', 's')";
    match redis.eval_patiently(script, "s") {
        Reply::Number(count) => assert_eq!(count, 16_384),
        // An unoptimised build may use up its time while it converts the members.
        other => assert_error(other, "CPU time"),
    }
    redis.ask("SADD s last");
    assert_error(redis.eval_patiently(script, "s"), "16384 members");
}

#[test]
fn a_watched_transaction_with_several_scripts_stays_one_operation() {
    let cluster = Cluster::start(&[1]);
    let mut redis = client(&cluster, 0);
    let incr = "EVAL return(redis.call('INCR','n')) 1 n";
    let mut run = |between| {
        redis.pipeline(&["WATCH n", between, "MULTI", incr, incr, "SCRIPT LOAD return", "PING"]);
        redis.ask("EXEC")
    };
    assert_eq!(run("SET n 5"), Reply::Null);
    let replies = run("GET n");
    assert_eq!(replies.items()[..2], [6, 7].map(Reply::Number));
    assert_eq!(replies.items()[3].text(), "PONG");
}

#[test]
fn a_script_that_one_node_has_accepted_runs_at_all_until_it_is_flushed() {
    let mut cluster = Cluster::start(&[2, 1, 4]);
    let mut first = client(&cluster, 0);
    let loaded = first.run(&["SCRIPT", "LOAD", "return 7"]).text();
    let evaluated = first.eval("return redis.sha1hex('return 8')", "k").text();
    first.eval("return 8", "k");
    let wait_for = |cluster: &Cluster, node: usize, digest: &str, exists: i64| {
        let mut redis = Redis::to(cluster.addrs[node]);
        eventually("the cache follows", || {
            let reply = redis.ask(&format!("SCRIPT EXISTS {digest}"));
            (reply.items() == [Reply::Number(exists)]).then_some(()).ok_or(format!("{reply:?}"))
        });
    };
    wait_for(&cluster, 1, &loaded, 1);
    wait_for(&cluster, 1, &evaluated, 1);
    cluster.nodes[2].take().unwrap().kill();
    cluster.start_node(2);
    cluster.wait_until_whole();
    wait_for(&cluster, 2, &loaded, 1);
    assert_eq!(client(&cluster, 2).ask(&format!("EVALSHA {evaluated} 1 k")), Reply::Number(8));

    // A node that has missed the flush does not bring the scripts back, and gets the later one.
    cluster.links.split(&[&cluster.addrs[..2], &cluster.addrs[2..]]);
    cluster.wait_for_up(0, 2);
    assert_eq!(first.ask("SCRIPT FLUSH").text(), "OK");
    let later = first.run(&["SCRIPT", "LOAD", "return 9"]).text();
    cluster.links.heal();
    cluster.wait_until_whole();
    for node in [2, 1, 0] {
        wait_for(&cluster, node, &later, 1);
        wait_for(&cluster, node, &loaded, 0);
    }
}
