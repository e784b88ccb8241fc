//! What a node logs, and `RINGDOVE_LOG`: levels, and a regular expression after a `/`.

use std::fs::File;

use ringdove::client::Client;
use ringdove::key::Key;
use ringdove::rt;

use super::process::{Peer, directory, ringdove};
use crate::tools::client_options;

/// What a node logs from its start to its stop.
fn log_with(filter: &str) -> String {
    let home = directory();
    let log = home.path().join("log");
    let mut start = ringdove(&["start", "--listen", "127.0.0.1:0", "--name", "ann", "--data"]);
    start.arg(home.path().join("data")).env("RINGDOVE_LOG", filter);
    start.stderr(File::create(&log).expect("a log"));
    let node = Peer::run_by(start);
    node.says("serving cluster ");
    assert_eq!(node.stop(), 0);
    std::fs::read_to_string(log).expect("a log")
}

#[test]
fn a_pattern_keeps_only_the_messages_that_match() {
    let stops = |line: &str| line.contains("SIGTERM");
    let all = log_with("info");
    assert!(all.lines().any(stops) && !all.lines().all(stops), "{all}");
    let some = log_with(r"info/SIG(INT|T\w+)");
    assert!(some.lines().any(stops) && some.lines().all(stops), "{some}");
    assert_eq!(log_with("error/SIGTERM"), "", "the level counts, too");
}

#[test]
fn an_invalid_pattern_is_reported_and_hides_nothing() {
    let log = log_with("info/(");
    assert!(
        log.starts_with("warning: the pattern after the / in RINGDOVE_LOG is ignored"),
        "{log}"
    );
    assert!(log.contains("SIGTERM"), "{log}");
}

#[test]
fn a_node_warns_of_a_key_with_17_33_and_65_siblings() {
    let home = directory();
    let log = home.path().join("log");
    let mut start = ringdove(&["start", "--listen", "127.0.0.1:0", "--sync", "os", "--data"]);
    start.arg(home.path().join("data")).stderr(File::create(&log).expect("a log"));
    let node = Peer::run_by(start);
    node.says("serving cluster ");
    let connect = rt::block_on(Client::connect(&[&node.addr], client_options()));
    let client = connect.expect("a client");
    let key = Key::new("default", b"cart").expect("a key");
    for sibling in 1..=128 {
        rt::block_on(client.put(&key, sibling.to_string()).blind().send()).expect("a write");
    }
    assert_eq!(node.stop(), 0);
    let log = std::fs::read_to_string(log).expect("a log");
    let counts = log.lines().filter_map(|line| {
        line.split_once("cart has ")?.1.split_once(" conflicting values").map(|it| it.0)
    });
    assert_eq!(Vec::from_iter(counts), ["17", "33", "65"], "{log}");
}
