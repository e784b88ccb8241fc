//! A node that is stopped with SIGSTOP keeps its connections open. Clients must still fail over to
//! other nodes.

use std::io::Write;
use std::net::TcpStream;
use std::process::Stdio;
use std::time::{Duration, Instant};

use ringdove::client::{Client, RequestError};
use ringdove::key::Key;
use ringdove::rt;
use serde_json::Value;

use super::process::{Ended, Peer, directory, ringdove, run};
use super::stable::Three;
use super::tools::free_addr;
use crate::tools::TIMEOUT;
use crate::tools::client_options;
use crate::tools::real_deadlines;

fn key(number: u32) -> Key {
    Key::new("default", format!("k{number}").as_bytes()).expect("a key")
}

#[test]
fn all_writes_but_the_first_get_past_a_stopped_node() {
    let _real = real_deadlines();
    let three = Three::start();
    let endpoints: Vec<String> = (0..3).map(|peer| three.at(peer).addr.clone()).collect();
    rt::block_on(async {
        let connect = || Client::open(&endpoints, client_options(), None);
        let client = connect().await.expect("let in");
        let reader = connect().await.expect("let in");
        client.put(&key(0), "before").await.expect("all three run");
        assert_eq!(client.node().expect("connected").name, "ann");
        three.at(0).freeze();
        // On a slow machine a heartbeat may have found the node silent by now.
        let first = client.put(&key(1), "v").await;
        assert!(matches!(first, Ok(_) | Err(RequestError::Unknown(_))), "{first:?}");
        for number in 2..22 {
            client.put(&key(number), "v").await.expect("two nodes take writes");
        }
        let got = reader.get(&key(0)).await.expect("a read is asked elsewhere in time");
        assert_eq!(got.bytes().map(|bytes| &bytes[..]), Some(&b"before"[..]));
    });
}

#[test]
fn no_write_is_unknown_after_a_node_has_stopped_while_the_client_was_idle() {
    let _real = real_deadlines();
    let three = Three::start();
    let endpoints: Vec<String> = (0..3).map(|peer| three.at(peer).addr.clone()).collect();
    rt::block_on(async {
        let client = Client::open(&endpoints, client_options(), None).await.expect("let in");
        client.put(&key(0), "before").await.expect("all three run");
        let name = client.node().expect("connected").name;
        let used = ["ann", "bob", "cyd"].iter().position(|it| *it == name).expect("one of three");
        three.at(used).freeze();
        let deadline = Instant::now() + TIMEOUT;
        while client.node().is_some() {
            assert!(Instant::now() < deadline, "the client does not notice");
            rt::sleep(Duration::from_millis(20)).await;
        }
        let puts = (1..5).map(|number| {
            let client = client.clone();
            rt::spawn(async move { client.put(&key(number), "v").await })
        });
        for put in Vec::from_iter(puts) {
            put.await.expect("two nodes take writes");
        }
    });
}

/// Sends these Redis commands on a new connection, without waiting for their replies.
fn send_commands(peer: &Peer, commands: impl Iterator<Item = String>) -> TcpStream {
    let mut stream = TcpStream::connect(&peer.addr).expect("it listens");
    let commands = String::from_iter(commands.map(|command| command + "\r\n"));
    stream.write_all(format!("{commands}QUIT\r\n").as_bytes()).expect("sent");
    stream
}

/// The lines of a node's replies to these Redis commands, except `+OK`.
pub fn redis_replies(peer: &Peer, commands: impl Iterator<Item = String>) -> Vec<String> {
    let replies = std::io::read_to_string(send_commands(peer, commands)).expect("text");
    replies.lines().filter(|line| *line != "+OK").map(str::to_owned).collect()
}

#[test]
fn a_frozen_coordinator_is_replaced_and_drops_its_requests_when_it_thaws() {
    let _real = real_deadlines();
    let three = Three::start();
    let increments = || (0..60).map(|key| format!("INCR k{key}"));
    assert_eq!(redis_replies(three.at(1), increments()), [":1"; 60]);
    three.at(0).freeze();
    let in_flight = redis_replies(three.at(1), increments());
    assert!(in_flight.iter().all(|it| it == ":2" || it.starts_with("-UNKNOWN")), "{in_flight:?}");
    // None of the unknown increments has been sent to another replica.
    let counted = |more: u32| {
        Vec::from_iter(in_flight.iter().map(|it| format!(":{}", more + u32::from(it == ":2"))))
    };
    assert_eq!(redis_replies(three.at(1), increments()), counted(2));
    let metrics = super::upgrades::metrics(three.at(1));
    assert!(metrics.contains("\nringdove_diverted_commands_total "), "{metrics}");
    assert!(!metrics.contains("\nringdove_diverted_commands_total 0\n"), "{metrics}");

    three.at(0).thaw();
    three.at(0).run(&["status", "--wait", "10m"]).with(0);
    assert_eq!(redis_replies(three.at(0), increments()), counted(3));
}

#[test]
fn a_thawed_coordinator_drops_requests_that_did_not_fit_into_its_socket() {
    let _real = real_deadlines();
    let three = Three::start();
    let keys = Vec::from_iter((0..120).map(|key| format!("k{key}")));
    let set_all = |value: &str| {
        redis_replies(three.at(1), keys.iter().map(|key| format!("SET {key} {value}")))
    };
    assert_eq!(set_all("first"), [""; 0]);
    three.at(0).freeze();
    // With many connections, more is forwarded before the coordinator counts as silent.
    let large = "x".repeat(60_000);
    let set_large = |key| send_commands(three.at(1), [format!("SET {key} {large}")].into_iter());
    for stream in Vec::from_iter(keys.iter().map(set_large)) {
        std::io::read_to_string(stream).expect("a reply");
    }
    assert_eq!(set_all("last"), [""; 0]);

    three.at(0).thaw();
    three.at(0).run(&["status", "--wait", "10m"]).with(0);
    let lengths = redis_replies(three.at(0), keys.iter().map(|key| format!("STRLEN {key}")));
    assert_eq!(lengths, [":4"; 120]);
}

#[test]
fn commands_get_past_a_node_that_stops_while_they_run() {
    let _real = real_deadlines();
    let three = Three::start();
    let endpoints = [0, 1, 2].map(|peer| three.at(peer).addr.as_str()).join(",");
    let args = ["put", "--lines", "-", "--in-flight", "1", "-o", "json", "--endpoint", &endpoints];
    let mut put = ringdove(&args).stdin(Stdio::piped()).spawn().expect("it runs");
    let mut lines = put.stdin.take().expect("piped");
    lines.write_all(b"before\tv\n").expect("it reads");
    three.at(1).wait_for_key("before");
    three.at(0).freeze();
    for number in 0..20 {
        writeln!(lines, "k{number}\tv").expect("it reads");
    }
    drop(lines);
    let ended = Ended::of(put.wait_with_output().expect("it ends"));
    let summary: Value = ended.json();
    // The first write is unknown, unless a heartbeat has found the node silent before it.
    let outcome = (ended.code, summary["written"].as_u64(), summary["unknown"].as_u64());
    assert!(matches!(outcome, (5, Some(20), Some(1)) | (0, Some(21), Some(0))), "{summary}");

    // Each connection of a benchmark begins at another endpoint.
    let args = ["bench", "--connections", "3", "--seconds", "2", "-o", "json"];
    let ended = ringdove(&[&args[..], &["--endpoint", &endpoints]].concat()).output();
    let measured = Ended::of(ended.expect("it ends")).with(0).json();
    assert_eq!((&measured["unknown"], &measured["failed"]), (&0.into(), &0.into()), "{measured}");
}

#[test]
fn a_load_gets_past_a_replica_that_stops_while_it_runs() {
    let _real = real_deadlines();
    let (dir, addrs) = (directory(), [(); 5].map(|()| free_addr().to_string()));
    let seeds = addrs.join(",");
    let peers = addrs.each_ref().map(|addr| {
        let data = dir.path().join(addr.replace(':', "-"));
        let data = data.to_str().expect("a path in UTF-8");
        Peer::listening(&["start", "--listen", addr, "--seeds", &seeds, "--data", data])
    });
    run(&["status", "--wait", "10m", "--endpoint", &seeds]).with(0);
    let args = ["put", "--lines", "-", "--in-flight", "8", "-o", "json", "--endpoint", &addrs[0]];
    let mut put = ringdove(&args).stdin(Stdio::piped()).spawn().expect("it runs");
    let mut lines = put.stdin.take().expect("piped");
    // After these the command has connections to the replicas.
    (0..1000).for_each(|number| writeln!(lines, "k{number}\tv").expect("it reads"));
    peers[0].wait_for_key("k999");
    peers[4].freeze();
    (1000..2000).for_each(|number| writeln!(lines, "k{number}\tv").expect("it reads"));
    drop(lines);
    let summary = Ended::of(put.wait_with_output().expect("it ends")).json();
    let [written, unknown] =
        ["written", "unknown"].map(|it| summary[it].as_u64().expect("counted"));
    // Only writes that were sent before the node was found silent may be unknown.
    assert!(written + unknown == 2000 && unknown <= 16, "{summary}");
    let keys = String::from_iter((0..2000).map(|number| format!("k{number}\n")));
    let read = peers[1].fed(&["get", "--lines", "-"], keys.as_bytes());
    let found = read.out.lines().filter(|line| line.ends_with("\tv")).count();
    assert!(found as u64 >= written, "{found} of {summary}");
}
