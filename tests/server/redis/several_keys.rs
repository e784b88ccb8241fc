//! The commands that take several steps over several keys: beside concurrent writes, pipelined, and
//! in a split.

use std::collections::BTreeSet;
use std::thread;

use ringdove::server::NodeConfig;
use ringdove_protocol::wire::{ClusterRequest, Level, Request};

use super::stepped::Stepped;
use super::{Redis, Reply};
use crate::tools::node_config;
use crate::{Cluster, eventually};

/// The numbers of the requests of a small `RENAME`, after the read of the source.
const COPY: usize = 1;
const DELETE: usize = 2;

/// Runs commands that are separated by semicolons, and must succeed.
fn run(redis: &mut Redis, commands: &str) {
    for reply in redis.pipeline(&Vec::from_iter(commands.split("; "))) {
        assert!(!matches!(reply, Reply::Error(_)), "{commands:.200}: {reply:?}");
    }
}

/// A reply as words. The items of a list are sorted.
fn words(reply: &Reply) -> String {
    match reply {
        Reply::Null => "nil".to_owned(),
        Reply::Number(number) => number.to_string(),
        Reply::Array(items) => {
            let mut items = Vec::from_iter(items.iter().map(words));
            items.sort();
            items.join(" ")
        }
        other => other.text(),
    }
}

/// The replies to a pipeline of commands that are separated by semicolons.
fn replies(redis: &mut Redis, commands: &str) -> String {
    let replies = redis.pipeline(&Vec::from_iter(commands.split("; ")));
    Vec::from_iter(replies.iter().map(words)).join("; ")
}

fn names(prefix: &str, numbers: impl Iterator<Item = usize>) -> String {
    Vec::from_iter(numbers.map(|number| format!("{prefix}{number}"))).join(" ")
}

#[test]
fn writes_that_a_rename_has_not_read_stay_at_the_source() {
    let cluster = Cluster::shared();
    let mut renamer = Stepped::to(cluster.addrs[0]).in_bucket_of(&cluster);
    // What the source has, what is written during the rename, a read, and what that read then finds
    // at the source and at the destination.
    let added = [
        ("SADD a x y", "SADD a z", "SMEMBERS", "z; x y"),
        ("INCRBY a 7; DEL a; INCRBY a 10", "INCRBY a 2", "GET", "2; 10"),
        ("SET a old", "RD.SET a new BLIND", "GET", "new; old"),
        ("SET a old", "EXPIRE a 500", "TTL", "-2; -1"),
        ("SET a 10", "INCR a", "GET", "1; 10"),
        ("INCRBY a 10", "INCRBY a 2", "GET", "2; 10"),
        ("ZINCRBY a 1.5 m; ZADD a 9 n", "ZINCRBY a 2 m", "ZSCAN", "0 2 m; 0 1.5 9 m n"),
    ];
    // Something that was read is gone, and another rename may have taken it.
    let removed = [
        ("SET a old", "SET a new", "GET", "new; old"),
        ("SET a old", "DEL a", "GET", "nil; old"),
        ("INCRBY a 10", "DEL a; INCR a", "GET", "1; 10"),
        ("INCRBY a 10", "SET a 5; INCR a", "GET", "6; 10"),
        ("INCRBY a 10", "INCR a; RENAME a other; INCRBY a 3", "GET", "3; 10"),
        ("INCRBY a 10", "DEL a; SADD a x", "TYPE", "set; string"),
        ("SADD a x y", "SADD a y z", "SMEMBERS", "y z; x y"),
        ("HSET a f 1 g 2 h 3", "HSET a f 7; HINCRBY a g 5", "HGETALL", "5 7 f g; 1 2 3 f g h"),
        ("HINCRBY a f 4", "HDEL a f; HINCRBY a f 1", "HVALS", "1; 4"),
    ];
    let cases = Vec::from_iter(
        added.iter().map(|it| (*it, "+OK")).chain(removed.map(|it| (it, "-UNKNOWN"))),
    );
    // A subtotal is the renamer's own if it was begun through the same node.
    for (node, at) in [(0, COPY), (1, DELETE)] {
        let mut redis = cluster.redis(cluster.addrs[node]);
        for &((before, meanwhile, read, expected), code) in &cases {
            run(&mut redis, &format!("DEL a b; {before}"));
            let reply = renamer.interrupt(&["RENAME a b"], at, || run(&mut redis, meanwhile));
            let cursor = if read == "ZSCAN" { " 0" } else { "" };
            let found = replies(&mut redis, &format!("{read} a{cursor}; {read} b{cursor}"));
            let reply = reply.split(' ').next().unwrap();
            assert_eq!((reply, &*found), (code, expected), "{before}; {meanwhile} at {node}");
        }
    }
}

#[test]
fn of_two_renames_of_one_counter_one_succeeds_and_its_increments_leave_the_source_once() {
    let cluster = Cluster::shared();
    let [mut first, mut second] =
        [0, 1].map(|node| Stepped::to(cluster.addrs[node]).in_bucket_of(&cluster));
    for addr in &cluster.addrs {
        let mut redis = cluster.redis(*addr);
        run(&mut redis, "DEL a; INCRBY a 10");
        let reply = first.interrupt(&["RENAME a b"], DELETE, || {
            let reply = second.interrupt(&["RENAME a c"], DELETE, || run(&mut redis, "INCR a"));
            assert_eq!(reply, "+OK");
        });
        assert!(reply.starts_with("-UNKNOWN the key was copied, but another client"), "{reply}");
        assert_eq!(replies(&mut redis, "GET a; GET b; GET c; INCR a"), "1; 10; 10; 2");
    }
}

#[test]
fn a_rename_of_many_pages_moves_each_increment_or_leaves_it() {
    const FIELDS: usize = 1_200;
    let cluster = Cluster::shared();
    let mut redis = cluster.redis(cluster.addrs[1]);
    run(&mut redis, &format!("HSET a {} 1", names("f", 0..FIELDS).replace(' ', " 1 ")));
    let mut added = 0;
    let reply =
        Stepped::to(cluster.addrs[0]).in_bucket_of(&cluster).run(&["RENAME a b"], |step, _| {
            // Some of these fields have been read already and some have not, and half of them are new.
            for field in (0..20).flat_map(|it| [format!("f{it}"), format!("new{step}:{it}")]) {
                run(&mut redis, &format!("HINCRBY a {field} 1"));
                added += 1;
            }
        });
    assert!(reply == "+OK" && added >= 5 * 40, "{reply}, after {added} increments");
    let values = redis.pipeline(&["HVALS a", "HVALS b"]);
    let values = values.iter().flat_map(Reply::items).map(|it| it.text().parse::<usize>().unwrap());
    assert!(values.clone().all(|value| value > 0));
    assert_eq!(values.sum::<usize>(), FIELDS + added);
}

#[test]
fn renames_beside_pipelined_increments_lose_and_double_nothing() {
    const ROUNDS: usize = 40;
    let cluster = Cluster::shared_of_four();
    let writers = Vec::from_iter(cluster.addrs[1..].iter().map(|addr| {
        let mut redis = cluster.redis(*addr);
        thread::spawn(move || {
            (0..ROUNDS)
                .for_each(|_| run(&mut redis, "INCR n; HINCRBY h f 1; INCR n; HINCRBY h g 1"));
        })
    }));
    let (mut redis, mut sums, mut is_last) = (cluster.redis(cluster.addrs[0]), [0, 0], false);
    while !is_last {
        is_last = writers.iter().all(thread::JoinHandle::is_finished);
        let commands = ["RENAME n m", "MGET m", "RENAME h i", "HVALS i", "DEL m i"];
        for (pair, sum) in redis.pipeline(&commands).as_chunks::<2>().0.iter().zip(&mut sums) {
            assert!(["OK", "ERR no such key"].contains(&&*pair[0].text()), "{pair:?}");
            let moved = pair[1].items().iter().filter(|it| **it != Reply::Null);
            *sum += moved.map(|it| it.text().parse::<usize>().unwrap()).sum::<usize>();
        }
    }
    writers.into_iter().for_each(|writer| writer.join().unwrap());
    assert_eq!(sums, [3 * 2 * ROUNDS; 2]);
    assert_eq!(replies(&mut redis, "EXISTS n h"), "0");
}

#[test]
fn a_rename_that_is_cut_off_deletes_the_source_only_after_the_copy() {
    for (at, code, expected) in [(COPY, "-NOREPLICAS", "x; old"), (DELETE, "-UNKNOWN", "x; x")] {
        let cluster = Cluster::start(&[1, 1, 1]);
        let mut redis = Redis::to(cluster.addrs[1]);
        run(&mut redis, "SADD a x; SADD b old");
        let mut renamer = Stepped::to(cluster.addrs[0]);
        let reply = renamer.interrupt(&["RENAME a b"], at, || cluster.cut_off_first());
        assert!(reply.starts_with(code), "{reply}");
        cluster.links.heal();
        cluster.wait_until_whole();
        cluster.set_policy("default", |it| it.read_level = Level::All);
        eventually("all replicas agree", || match replies(&mut redis, "SMEMBERS a; SMEMBERS b") {
            found if found == expected => Ok(()),
            found => Err(found),
        });
    }
}

#[test]
fn a_rename_and_a_flush_in_a_split_leave_what_the_other_side_writes() {
    let cluster = Cluster::start(&[1, 1, 1]);
    cluster.set_policy("*", |it| it.write_level = Level::All);
    let [mut alone, mut others] = [0, 1].map(|node| Redis::to(cluster.addrs[node]));
    let before = "INCRBY n 10; SADD s old; SET p old";
    run(&mut others, &format!("SELECT 1; {before}; SELECT 0; {before}"));
    cluster.set_policy("*", |it| it.available = true);

    cluster.cut_off_first();
    run(&mut alone, "RENAME n m; RENAME s t; RENAME p q; SELECT 1; FLUSHDB; SELECT 0; SADD two a");
    let meanwhile = "INCR n; SADD s new; SET p new";
    run(&mut others, &format!("SELECT 1; {meanwhile}; SELECT 0; {meanwhile}; HSET two f v"));

    cluster.links.heal();
    cluster.wait_until_whole();
    cluster.set_policy("*", |it| it.read_level = Level::All);
    let kept = "GET n; SMEMBERS s; GET p";
    let reads = format!("SELECT 1; {kept}; SELECT 0; {kept}; GET m; SMEMBERS t; GET q; HLEN two");
    eventually("the sides have merged", || match replies(&mut alone, &reads) {
        found if found == "OK; 1; new; new; OK; 1; new; new; 10; old; old; 1" => Ok(()),
        found => Err(found),
    });
    for addr in &cluster.addrs {
        let mut redis = Redis::to(*addr);
        run(&mut redis, "RD.LEVEL READ one");
        eventually("any node can coordinate the RENAME", || {
            match replies(&mut redis, "SMEMBERS two; HLEN two") {
                found if found == "a; 1" => Ok(()),
                found => Err(found),
            }
        });
    }
    // A late rumour may still mark a member as down, and every node has everything by now.
    run(&mut alone, "RD.LEVEL READ DEFAULT");
    let moved = replies(&mut alone, "RENAME two both; EXISTS two; SMEMBERS both; HGET both f");
    assert_eq!(moved, "OK; 0; a; v");
}

#[test]
fn a_collection_that_a_plain_value_hides_is_renamed_and_deleted_with_it() {
    let cluster = Cluster::shared_of_four();
    for addr in &cluster.addrs {
        let mut redis = cluster.redis(*addr);
        for (command, reads, expected) in [
            ("DEL a", "EXISTS a", "1; 0"),
            ("RENAME a b", "EXISTS a; GET b; SMEMBERS b", "OK; 0; plain; x"),
            ("FLUSHDB", "KEYS *", "OK; "),
        ] {
            run(&mut redis, "SADD a x; RD.SET a plain BLIND");
            assert_eq!(replies(&mut redis, &format!("{command}; {reads}")), expected);
        }
    }
}

#[test]
fn writes_of_several_keys_that_would_not_be_atomic_are_refused_without_any_effect() {
    let common = NodeConfig { non_atomic: false, ..node_config("") };
    let cluster = Cluster::start_as(&[2], tempfile::tempdir().unwrap(), None, common);
    let mut redis = Redis::to(cluster.addrs[0]);
    let mut last = |commands: &str| {
        let all = redis.pipeline(&Vec::from_iter(commands.split("; ")));
        words(all.last().unwrap())
    };
    for refused in [
        "MSET a 1 b 2",
        "RESET; MSET a 1 b 2",
        "MULTI; SET a 1; SET b 2; EXEC",
        "MULTI; INCR a; GET b; EXEC",
        "MULTI; SET a 1; DEL a b; EXEC",
        "MULTI; SET a 1; RENAME a b; EXEC",
        "MULTI; SET a 1; DBSIZE; EXEC",
        "MULTI; SET a 1; SELECT 1; SET a 1; EXEC",
        "MULTI; SET a 1; RD.SET a 1 BUCKET other; EXEC",
        "SELECT 256; MULTI; SELECT 0; SET a 1; SET b 2; EXEC",
    ] {
        let error = last(refused);
        let names_both_ways = error.contains("--non-atomic") && error.contains("serial or tagged");
        assert!(error.starts_with("CROSSSLOT") && names_both_ways, "{refused}: {error}");
        assert_eq!(last("SELECT 0; DBSIZE"), "0", "{refused}");
    }
    for (allowed, expected) in [
        ("MSET a 1 a 2", "OK"),
        ("MULTI; INCR a; EXPIRE a 100; PUBLISH b x; EXEC", "0 1 3"),
        ("MULTI; GET a; GET b; EXEC", "3 nil"),
        ("DEL a b", "1"),
        ("MULTI; SELECT 256; SET a 1; SET b 2; EXEC", "OK OK OK"),
        ("MSET a 1 b 2", "OK"),
    ] {
        assert_eq!(last(allowed), expected, "{allowed}");
    }
}

#[test]
fn pipelined_commands_on_several_keys_keep_their_order() {
    let cluster = Cluster::shared_of_four();
    let mut redis = cluster.redis(cluster.addrs[0]);
    let session = [
        ("SADD a x y", "2"),
        ("SADD a z", "1"),
        ("RENAME a b", "OK"),
        ("SADD a y w", "2"),
        ("SINTER a b", "y"),
        ("SREM b y", "1"),
        ("SUNION a b", "w x y z"),
        ("RENAME b a", "OK"),
        ("SDIFF a b", "x z"),
        ("MULTI", "OK"),
        ("SADD b x", "QUEUED"),
        ("RENAME b c", "QUEUED"),
        ("SDIFF a c", "QUEUED"),
        ("EXEC", "1 OK z"),
        ("FLUSHDB", "OK"),
        ("INCR a", "1"),
        ("KEYS *", "a"),
        ("FLUSHDB", "OK"),
    ];
    let (commands, expected): (Vec<_>, Vec<_>) = session.repeat(5).into_iter().unzip();
    assert_eq!(replies(&mut redis, &commands.join("; ")), expected.join("; "));
}

#[test]
fn a_flush_that_is_cut_off_says_whether_it_has_deleted_anything() {
    let is_write = |request: &Request| {
        matches!(
            request,
            Request::Put(_) | Request::Operation(_) | Request::Cluster(ClusterRequest::Delete(_))
        )
    };
    // At a level other than quorum, plain keys are deleted one by one, so a cut can come between them.
    let in_transaction = ["MULTI", "SET other 1", "FLUSHDB", "SET late 1", "EXEC"];
    for (level, commands, writes, begins, left) in [
        (None, &["FLUSHDB"][..], 0, "-NOREPLICAS", 5),
        (Some(Level::Count(2)), &["FLUSHDB"], 0, "-NOREPLICAS", 5),
        (Some(Level::Count(2)), &["FLUSHDB"], 2, "-UNKNOWN", 3),
        (Some(Level::Count(2)), &in_transaction, 3, "*3 +OK -UNKNOWN", 4),
    ] {
        let cluster = Cluster::start(&[1, 1, 1]);
        let mut redis = Redis::to(cluster.addrs[1]);
        run(&mut redis, "MSET a 1 b 1 c 1 d 1 e 1");
        let mut seen = 0;
        let reply = Stepped::writing_at(cluster.addrs[0], level).run(commands, |_, request| {
            let is_write = is_write(request);
            seen += usize::from(is_write);
            if is_write && seen == writes + 1 {
                cluster.cut_off_first();
            }
        });
        assert!(reply.starts_with(begins), "{reply}");
        assert_eq!(redis.ask("EXISTS a b c d e other late"), Reply::Number(left), "{reply}");
    }
}

#[test]
fn a_delete_of_many_keys_stops_after_a_page_when_its_client_has_gone() {
    let cluster = Cluster::start(&[1]);
    let mut redis = Redis::to(cluster.addrs[0]);
    let keys = names("k", 0..2_100);
    let del = format!("DEL {keys}");
    // A page of a list has up to 1,000 keys, and one of `DEL` has 2,048.
    for (commands, begins, left) in [
        (&["FLUSHDB"][..], "-UNKNOWN the command stopped", 1_100..2_100),
        (&["MULTI", "FLUSHDB", "EXEC"], "*1 -UNKNOWN the command stopped", 1_100..2_100),
        (&[&del], "-UNKNOWN the command stopped", 52..53),
    ] {
        run(&mut redis, &format!("MSET {} 1", keys.replace(' ', " 1 ")));
        let mut gone = Stepped::to(cluster.addrs[0]);
        gone.hang_up();
        let reply = gone.run(commands, |_, _| {});
        assert!(reply.starts_with(begins), "{reply}");
        let found = redis.ask(&format!("EXISTS {keys}"));
        assert!(matches!(found, Reply::Number(count) if left.contains(&count)), "{found:?}");
    }
    // A client may close only its sending side, and wait for the reply.
    let mut waiting = Stepped::to(cluster.addrs[0]);
    waiting.hang_up();
    assert_eq!(waiting.run(&["FLUSHDB"], |_, _| {}), "+OK");
    assert_eq!(replies(&mut redis, "KEYS *"), "");
}

#[test]
#[ignore = "of the largest sizes"]
fn a_flush_sees_the_close_of_its_client_behind_a_long_pipeline() {
    let cluster = Cluster::start(&[1]);
    let mut redis = Redis::to(cluster.addrs[0]);
    run(&mut redis, &format!("MSET {} 1", names("k", 0..50_000).replace(' ', " 1 ")));
    let mut gone = Redis::to(cluster.addrs[0]);
    gone.send(&[b"FLUSHDB"]);
    // More than the buffers of both sockets hold.
    (0..16).for_each(|_| gone.send(&[b"SET", b"behind", &[b'x'; 1 << 20]]));
    gone.0.get_ref().shutdown(std::net::Shutdown::Write).unwrap();
    let reply = gone.reply().text();
    assert!(reply.starts_with("UNKNOWN the command stopped"), "{reply}");
}

#[test]
fn a_flush_that_is_cut_off_after_its_plain_keys_has_an_unknown_outcome() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let mut redis = Redis::to(cluster.addrs[1]);
    run(&mut redis, "MSET a 1 b 1 c 1; SADD s x");
    let reply = Stepped::to(cluster.addrs[0]).run(&["FLUSHDB"], |_, request| {
        if matches!(request, Request::Operation(_)) {
            cluster.cut_off_first();
        }
    });
    assert_eq!(replies(&mut redis, "KEYS *"), "s", "{reply}");
    assert!(reply.starts_with("-UNKNOWN"), "{reply}");
}

#[test]
fn set_algebra_lists_each_member_that_does_not_change_once() {
    const MEMBERS: usize = 1_500;
    let cluster = Cluster::start(&[1, 1, 1]);
    let mut redis = Redis::to(cluster.addrs[1]);
    let multiples = |of: usize| names("m", (0..MEMBERS).step_by(of));
    for (key, of) in [("ones", 1), ("twos", 2), ("few", 99)] {
        run(&mut redis, &format!("SADD {key} {}", multiples(of)));
    }
    let odd = names("m", (1..MEMBERS).step_by(2));
    let mut reader = Stepped::to(cluster.addrs[0]);
    for (command, expected) in [
        ("SINTER ones twos", multiples(2)),
        ("SUNION twos few ones twos", multiples(1)),
        ("SDIFF ones twos", odd),
    ] {
        let reply = reader.run(&[command], |step, _| {
            let (write, key) = (["SADD", "SREM"][step / 2 % 2], ["ones", "twos"][step % 2]);
            run(&mut redis, &format!("{write} {key} {}", names("x", 0..50)));
        });
        let listed = Vec::from_iter(reply.split(' ').filter(|word| word.starts_with(['m', 'x'])));
        let distinct = BTreeSet::from_iter(listed.iter().copied());
        assert!(reply.starts_with(&format!("*{} ", distinct.len())), "{command}: {reply:.100}");
        let stable = distinct.into_iter().filter(|name| name.starts_with('m'));
        assert!(stable.eq(BTreeSet::from_iter(expected.split(' '))), "{command}");
    }

    // A part of the members is no answer.
    let reply = reader.interrupt(&["SUNION ones twos"], 4, || cluster.cut_off_first());
    assert!(reply.starts_with("-NOREPLICAS"), "{reply:.100}");
    let mut alone = Redis::to(cluster.addrs[0]);
    for reply in alone.pipeline(&["SINTER ones twos", "SDIFF ones twos", "RENAME few b", "FLUSHDB"])
    {
        assert!(reply.text().starts_with("NOREPLICAS"), "{reply:?}");
    }
    assert_eq!(replies(&mut redis, "EXISTS ones twos few b"), "3");
}

#[test]
fn the_parts_of_a_transaction_are_seen_in_order_and_none_follows_a_refused_one() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let mut redis = Redis::to(cluster.addrs[1]);
    let commands = ["MULTI", "INCR a", "INCR b", "INCR a", "MSET c 1 b 7", "EXEC"];
    let (mut writer, mut seen) = (Stepped::to(cluster.addrs[0]), Vec::new());
    let reply = writer.run(&commands, |_, _| {
        seen.push(replies(&mut redis, "GET a; GET b; GET c"));
        run(&mut redis, "INCRBY b 100");
    });
    assert_eq!(seen, ["nil; nil; nil", "2; 100; nil", "2; 7; nil"]);
    assert_eq!(reply, "*4 :1 :201 :2 +OK");

    run(&mut redis, "DEL a b c");
    let commands = ["MULTI", "INCR a", "INCR b", "INCR c", "DEL d a", "EXEC"];
    let reply = writer.interrupt(&commands, 1, || cluster.cut_off_first());
    let starts =
        reply.split(' ').filter(|word| word.starts_with(['*', ':', '-']) && word.len() > 1);
    let starts = Vec::from_iter(starts.filter(|word| !word.starts_with("--")));
    assert_eq!(starts, ["*4", ":1", "-NOREPLICAS", "-ERR", "-UNKNOWN"], "{reply}");
    assert_eq!(replies(&mut redis, "EXISTS a b c"), "0");
}

#[test]
fn long_replies_arrive_whole_and_in_order() {
    let cluster = Cluster::start(&[1]);
    let mut redis = Redis::to(cluster.addrs[0]);
    // Each reply takes many buffers, and together they fill the socket.
    let values = Vec::from_iter((100..160).map(|number| number.to_string().repeat(30_000)));
    values.iter().for_each(|value| run(&mut redis, &format!("HSET h {} {value}", &value[..3])));
    let commands = ["HVALS h", "HVALS h", "PING", "MULTI", "HVALS h", "HLEN h", "EXEC", "PING"];
    let replies = redis.pipeline(&commands);
    for list in [&replies[0], &replies[1], &replies[6].items()[0]] {
        assert!(words(list) == values.join(" "));
    }
    let others = [&replies[2], &replies[6].items()[1], &replies[7]];
    assert_eq!(others.map(words), ["PONG", "60", "PONG"]);
}
