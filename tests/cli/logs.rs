//! What a node logs, and `RINGDOVE_LOG`: levels, and a regular expression after a `/`.

use std::fs::File;
use std::io::{PipeReader, PipeWriter, Read, Write};
use std::net::TcpStream;

use ringdove::client::Client;
use ringdove::key::Key;
use ringdove::rt;
use rustix::fs::{OFlags, fcntl_setfl};

use super::process::{Peer, directory, ringdove};
use crate::tools::{TIMEOUT, client_options, real_deadlines};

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
    let connect = rt::block_on(Client::open(&[&node.addr], client_options(), None));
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

/// A pipe that has no room for another byte.
fn full_pipe() -> (PipeReader, PipeWriter) {
    let (reader, mut writer) = std::io::pipe().expect("a pipe");
    fcntl_setfl(&writer, OFlags::NONBLOCK).expect("a flag");
    while writer.write(&[b'\n'; 4096]).is_ok() {}
    fcntl_setfl(&writer, OFlags::empty()).expect("a flag");
    (reader, writer)
}

/// A node that logs each client, in JSON.
fn node_that_logs_to(log: PipeWriter, data: &std::path::Path) -> Peer {
    let mut start = ringdove(&["start", "--listen", "127.0.0.1:0", "--data"]);
    start.arg(data).env("RINGDOVE_LOG", "ringdove=debug").env("RINGDOVE_LOG_FORMAT", "json");
    start.stderr(log);
    let node = Peer::run_by(start);
    node.says("serving cluster ");
    node
}

fn dropped_lines(node: &Peer) -> u64 {
    let mut http = TcpStream::connect(&node.addr).expect("it listens");
    http.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    http.write_all(b"GET /metrics HTTP/1.0\r\nhost: localhost\r\n\r\n").expect("a request");
    let page = std::io::read_to_string(http).expect("a response");
    let count = page.lines().find_map(|it| it.strip_prefix("ringdove_dropped_log_lines_total "));
    count.expect("the metric").parse().expect("a number")
}

#[test]
fn a_node_serves_while_its_log_is_blocked_and_later_says_how_many_lines_it_dropped() {
    let home = directory();
    let (mut reader, writer) = full_pipe();
    let node = node_that_logs_to(writer, &home.path().join("data"));
    // The log escapes each character of this name, which makes a line of 2 KiB.
    let mut options = client_options();
    options.name = "\u{1f}".repeat(256);
    for _ in 0..700 {
        rt::block_on(Client::open(&[&node.addr], options.clone(), None)).expect("a client");
    }
    let dropped = dropped_lines(&node);
    assert!(dropped > 0);
    let reading = std::thread::spawn(move || {
        let mut log = String::new();
        reader.read_to_string(&mut log).map(|_| log)
    });
    assert_eq!(node.stop(), 0);
    let log = reading.join().expect("no panic").expect("text");
    let messages = Vec::from_iter(log.trim_start().lines().map(|line| {
        let line: serde_json::Value = serde_json::from_str(line).expect("a whole line");
        line["message"].as_str().expect("a message").to_owned()
    }));
    let gaps = messages.iter().filter_map(|it| it.split_once(" log line"));
    let reported: u64 =
        gaps.map(|(count, _)| count.replace(',', "").parse::<u64>().expect("a number")).sum();
    assert!(reported >= dropped, "{reported} of {dropped}");
    assert!(messages.iter().any(|it| it == "stopping on SIGTERM"));
}

#[test]
fn a_node_exits_although_its_log_is_blocked() {
    let _real = real_deadlines();
    let home = directory();
    let (_reader, writer) = full_pipe();
    assert_eq!(node_that_logs_to(writer, &home.path().join("data")).stop(), 0);
}
