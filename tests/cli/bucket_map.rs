//! `bucket map` and `bucket unmap` of a database that has keys.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;

use super::advice::in_shell;
use super::process::{Peer, directory, ringdove};
use super::silent::redis_replies;
use super::tools::free_addr;

/// The lines of the replies to these commands, without those that say OK.
fn redis(peer: &Peer, commands: &[&str]) -> Vec<String> {
    redis_replies(peer, commands.iter().map(ToString::to_string))
}

fn bucket_of_database(peer: &Peer) -> String {
    let listed = peer.typed("bucket list").with(0).out;
    let mapped = listed.lines().find_map(|line| line.split_once("database 0 is the bucket "));
    mapped.map_or("default", |(_, bucket)| bucket).to_owned()
}

#[test]
fn the_advice_for_a_refused_list_keeps_the_keys_of_the_database() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let members = String::from_iter((0..2_500).map(|number| format!(" m{number}")));
    let large_set = format!("SADD tags{members}");
    let writes = [
        "SET name ann EX 3600",
        "INCRBY visits 7",
        "HSET cart tea 2",
        "ZADD rank 0.1 ann",
        &large_set,
    ];
    redis(&peer, &writes);
    let reads = ["GET name", "PEXPIRETIME name", "GET visits", "HGETALL cart", "ZSCORE rank ann"];
    let before = redis(&peer, &reads);

    let refusal = redis(&peer, &["LPUSH jobs mail"]).remove(0);
    let command = refusal.split('`').nth(1).expect("a command");
    peer.eventually("doctor -o json", |it| it.out.contains(&format!("`{command}`")));
    peer.eventually("status -o json", |it| it.out.contains(&format!("`{command}`")));
    for _ in 0..2 {
        in_shell(command, dir.path(), &[("RINGDOVE_ENDPOINT", &peer.addr)]).with(0);
    }
    let after = redis(&peer, &reads);
    let deadline = |replies: &[String]| replies[2][1..].parse::<i64>().expect("a time");
    assert!((deadline(&after) - deadline(&before)).abs() < 60_000, "{before:?} {after:?}");
    assert_eq!([&after[..2], &after[3..]], [&before[..2], &before[3..]]);
    assert_eq!(redis(&peer, &["SCARD tags", "LPUSH jobs mail", "DBSIZE"]), [":2500", ":1", ":6"]);
    assert_eq!(peer.typed("get name -b default").with(0).out, "ann");
}

#[test]
fn keys_are_not_copied_while_a_member_may_have_the_only_copy_of_a_write() {
    let dir = directory();
    let addrs = [(); 3].map(|()| free_addr().to_string());
    let seeds = addrs.join(",");
    let [peer, other, _third] = [0, 1, 2].map(|node| {
        let name = format!("n{node}");
        let mut command =
            ringdove(&["start", "--name", &name, "--listen", &addrs[node], "--seeds", &seeds]);
        command.arg("--data").arg(dir.path().join(name));
        Peer::run_by(command)
    });
    peer.typed("status --wait 10m").with(0);
    peer.typed("put name ann").with(0);
    drop(other);
    let told = peer.typed("bucket map 0 apps --copy-keys").with(7).err;
    assert!(told.contains("no answer from n1"), "{told}");
}

#[test]
fn a_database_keeps_its_bucket_unless_all_its_keys_can_be_copied() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    peer.typed("put cart tea").with(0);
    peer.typed("put cart milk --blind").with(0);
    peer.typed("put name ann").with(0);
    let refused = |line: &str, why: &str, bucket: &str| {
        let told = peer.typed(line).with(7).err;
        assert!(told.contains(why), "{told}");
        assert_eq!(bucket_of_database(&peer), bucket);
    };
    refused("bucket map 0 serial:apps --copy-keys", "1 key has conflicting values", "default");
    peer.typed("siblings resolve cart --pick latest").with(0);
    let outcome = peer.typed("bucket map 0 serial:apps --copy-keys -o json").with(0).json();
    assert_eq!(outcome["changed"], true);

    redis(&peer, &["LPUSH jobs mail", "DEL name"]);
    refused("bucket unmap 0 --copy-keys", "default has keys already", "serial:apps");
    refused("bucket map 0 apps --copy-keys", "has 1 list", "serial:apps");
    redis(&peer, &["LPOP jobs"]);
    peer.typed("bucket map 0 apps --copy-keys").with(0);
    assert_eq!(redis(&peer, &["GET cart", "EXISTS name"]), ["$4", "milk", ":0"]);
}

#[test]
fn keys_that_are_created_during_the_copy_arrive_and_changed_ones_are_named() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let addr = peer.addr.clone();
    let is_done = AtomicBool::new(false);
    let (started, has_started) = mpsc::channel();
    let write = || {
        let is_running = |_: &u32| !is_done.load(Ordering::Relaxed);
        let rounds = (0..100_000).take_while(is_running).inspect(|round| {
            super::stalls::redis(&addr, &[format!("SET k{round} v"), "INCR rounds".to_owned()]);
            started.send(()).expect("the receiver outlives this thread");
        });
        rounds.count()
    };
    let (told, rounds) = std::thread::scope(|scope| {
        let writer = scope.spawn(write);
        has_started.recv().expect("the first round ends");
        let told = peer.typed("bucket map 0 serial:apps --copy-keys");
        is_done.store(true, Ordering::Relaxed);
        (told, writer.join().expect("all writes are answered"))
    });
    let replies = redis(&peer, &["DBSIZE", "INCRBY rounds 0"]);
    assert_eq!(replies[0], format!(":{}", rounds + 1), "{}", told.err);
    let has_missed_increments = replies[1] != format!(":{rounds}");
    let told = told.with(has_missed_increments.into());
    assert_eq!(told.err.contains("during the copy: \"rounds\""), has_missed_increments);
}

#[cfg(target_os = "linux")]
#[test]
fn a_terminal_is_asked_before_keys_are_hidden() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let at_terminal = |command: &str, answer: &str| {
        let line = format!("echo {answer} | script -qec 'ringdove bucket {command}' /dev/null");
        in_shell(&line, dir.path(), &[("RINGDOVE_ENDPOINT", &peer.addr)])
    };
    peer.typed("put name ann").with(0);
    peer.typed("put name bob -b other").with(0);
    assert!(!at_terminal("map 1 other", "no").with(0).out.contains("Type yes"), "it is empty");

    let told = at_terminal("map 0 other", "no").with(2).out;
    assert!(told.contains("hide the bucket default") && told.contains("--copy-keys"), "{told}");
    assert_eq!(bucket_of_database(&peer), "default");
    at_terminal("map 0 other", "yes").with(0);
    for command in ["unmap 0", "map 0 third"] {
        at_terminal(command, "no").with(2);
    }
    assert_eq!(bucket_of_database(&peer), "other");
    at_terminal("unmap 0 --yes", "no").with(0);
    assert_eq!(bucket_of_database(&peer), "default");
}
