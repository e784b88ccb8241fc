//! Commands that are interrupted, or whose output is closed by its reader.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::played::{Port, written};
use super::process::{Ended, Peer, directory, ringdove};
use super::stable::Three;

fn signal(child: &Child, signal: Signal) -> bool {
    kill_process(Pid::from_child(child), signal).is_ok()
}

#[test]
fn an_import_that_is_interrupted_says_how_much_is_written() {
    let port = Port::open();
    let mut command = ringdove(&["put", "--lines", "-", "--endpoint", &port.addr()]);
    let mut put = command.stdin(Stdio::piped()).spawn().expect("it runs");
    let mut lines = put.stdin.take().expect("piped");
    lines.write_all(b"a\t1\nb\t2\n").expect("it reads");
    let mut node = port.accept();
    let requests = [node.request(), node.request()];
    // The command waits for pending writes and sends no more, though the pipe stays open.
    assert!(signal(&put, Signal::INT));
    requests.iter().for_each(|request| node.reply(request, written()));
    let told = Ended::of(put.wait_with_output().expect("it ends")).with(130);
    assert!(told.out.starts_with("2 lines: 2 written, 0 unknown, 0 failed"), "{}", told.out);
    assert!(told.out.contains("interrupted: "), "{}", told.out);
    drop(lines);
}

#[test]
fn reading_ends_when_the_output_is_closed() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    peer.run(&["put", "k", &"v".repeat(1000)]).with(0);
    let mut command = ringdove(&["get", "--lines", "-", "--endpoint", &peer.addr]);
    let mut get = command.stdin(Stdio::piped()).spawn().expect("it runs");
    let mut keys = get.stdin.take().expect("piped");
    let mut out = BufReader::new(get.stdout.take().expect("piped"));
    // An answer is printed at once, although more keys may come.
    keys.write_all(b"k\n").expect("it reads");
    let mut line = String::new();
    out.read_line(&mut line).expect("a line");
    assert!(line.starts_with("k\tvvv"), "{line}");
    drop(out);
    // The command exits by itself, which breaks the pipe that it reads from.
    while keys.write_all(b"k\n").is_ok() {
        std::thread::yield_now();
    }
    let told = Ended::of(get.wait_with_output().expect("it ends")).with(0);
    assert_eq!(told.err, "");
}

/// The lines of `put --lines` for more keys than a page has, and for more bytes than a pipe holds.
fn many_lines() -> String {
    (0..3_000).map(|number| format!("k{number:04}\t{}\n", "v".repeat(200))).collect()
}

/// Starts an export, which then waits for its reader, and does something after its first line.
fn export_until(endpoint: &str, disturb: impl FnOnce(&Child)) -> Ended {
    let mut export = ringdove(&["export", "--endpoint", endpoint]).spawn().expect("it runs");
    let mut out = BufReader::new(export.stdout.take().expect("piped"));
    let mut lines = String::new();
    out.read_line(&mut lines).expect("a line");
    disturb(&export);
    let export = std::thread::spawn(move || export.wait_with_output());
    out.read_to_string(&mut lines).expect("text");
    Ended { out: lines, ..Ended::of(export.join().expect("it waits").expect("it ends")) }
}

/// The keys of an export that has stopped, and then those from the cursor that it names.
fn continued(stopped: &Ended, peer: &Peer) -> Vec<String> {
    let (_, rest) = stopped.err.split_once("add --from ").expect(&stopped.err);
    let cursor = rest.split(' ').next().expect("a word");
    let rest = peer.run(&["export", "--from", cursor, "-r", "one"]);
    let key = |line: &str| {
        let line: serde_json::Value = serde_json::from_str(line).expect(line);
        line["values"].is_array().then(|| line["key"].as_str().expect("a key").to_owned())
    };
    stopped.out.lines().chain(rest.out.lines()).filter_map(key).collect()
}

fn all_keys() -> Vec<String> {
    many_lines().lines().map(|line| line[..5].to_owned()).collect()
}

#[test]
fn an_interrupted_export_is_continued_with_each_key_once() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    peer.fed(&["put", "--lines", "-"], many_lines().as_bytes()).with(0);
    let stopped = export_until(&peer.addr, |export| assert!(signal(export, Signal::INT)));
    assert_eq!(continued(&stopped.with(130), &peer), all_keys());
}

#[test]
fn an_export_that_loses_its_quorum_stops_and_leaves_out_no_key() {
    let mut three = Three::start();
    let first = three.peers[0].take().expect("it runs");
    first.fed(&["put", "--lines", "-", "-w", "all"], many_lines().as_bytes()).with(0);
    let stopped = export_until(&first.addr, |_| three.peers.fill_with(|| None)).with(5);
    assert!(stopped.err.lines().count() < 500, "it has tried to read every key");
    assert_eq!(continued(&stopped, &first), all_keys());
}

#[test]
fn a_second_interrupt_ends_a_stop_that_waits() {
    let mut three = Three::start();
    let [first, second, third] = &mut three.peers[..] else { panic!("three") };
    let (mut first, others) = (first.take().expect("it runs"), [second, third]);
    for other in others {
        other.as_ref().expect("it runs").freeze();
    }
    // A write that cannot be answered keeps the node from stopping. It is in flight once its first
    // replica has it.
    let wait = ["-w", "all", "--timeout", "1m", "--endpoint", &first.addr];
    let put = ringdove(&[&["put", "k", "v"], &wait[..]].concat()).spawn();
    let mut put = put.expect("it runs");
    first.wait_for_key("k -r one");
    let code = loop {
        signal(&first.child, Signal::INT);
        if let Some(status) = first.child.try_wait().expect("its child") {
            break status.code();
        }
        std::thread::sleep(Duration::from_millis(20));
    };
    assert_eq!(code, Some(130));
    put.kill().expect("its child");
    put.wait().expect("its child");
}
