//! The protocol switch and the reports about members, on real processes.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use ringdove::server::{Node, NodeConfig};
use ringdove_protocol::ring::Feature;

use super::process::{Peer, directory, run};
use super::tools::{free_addr, output_of};
use crate::tools::TIMEOUT;
use crate::tools::node_options;

/// The format of a directory whose cluster has switched to the newest protocol.
const NEWEST_FORMAT: u8 = 8;

pub fn metrics(peer: &Peer) -> String {
    let mut stream = TcpStream::connect(&peer.addr).expect("it listens");
    stream
        .write_all(b"GET /metrics HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")
        .expect("sent");
    let mut page = String::new();
    stream.read_to_string(&mut page).expect("text");
    page
}

/// Waits until `read` returns a text that has `part` in it.
pub fn until_shown(part: &str, read: impl Fn() -> String) {
    let until = Instant::now() + TIMEOUT;
    loop {
        let text = read();
        if text.contains(part) {
            return;
        }
        assert!(Instant::now() < until, "{part:?} never appeared in {text}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Waits until a node's ring has switched to the newest protocol.
pub fn until_switched(peer: &Peer) {
    let line = format!("\nringdove_ring_protocol {}\n", Feature::NEWEST_PROTOCOL);
    until_shown(&line, || metrics(peer));
}

/// The format of a data directory, by which earlier releases decide whether to open it.
fn format_of(data: &Path) -> u8 {
    let note = std::fs::read(data.join("node.note")).expect("a node note");
    note.windows(8).find_map(|bytes| bytes.strip_prefix(b"\xa6format")).expect("the field")[0]
}

#[test]
fn a_held_switch_keeps_the_old_format_until_the_hold_ends() {
    let dir = directory();
    let addrs = [free_addr().to_string(), free_addr().to_string()];
    let data = [dir.path().join("ann"), dir.path().join("bob")];
    let start = |place: usize, more: &[&str]| {
        let (data, name) = (data[place].to_str().expect("UTF-8"), ["ann", "bob"][place]);
        let node = ["start", "--name", name, "--listen", &addrs[place], "--data", data];
        Peer::listening(&[&node[..], &["--seeds", &addrs.join(",")], more].concat())
    };
    let (ann, bob) = (start(0, &["--hold-protocol"]), start(1, &[]));
    bob.says("serving cluster ");
    for command in ["status", "doctor", "members"] {
        until_shown("ann runs with --hold-protocol", || bob.run(&[command]).out);
    }
    assert_eq!([format_of(&data[0]), format_of(&data[1])], [3, 3]);
    assert!(metrics(&bob).contains("\nringdove_ring_protocol 0\n"));
    until_shown("\nringdove_member_clock_offset_seconds{member=\"ann\"", || metrics(&bob));

    let early = bob.run(&["expire", "k", "1h"]).with(7).err;
    assert!(
        early.contains("cannot renew a TTL yet") && early.contains("ringdove status"),
        "{early}"
    );
    let early = bob.run(&["bucket", "set", "b", "--available"]).with(7).err;
    assert!(early.contains("cannot store bucket policies yet"), "{early}");
    let early = bob.run(&["counter", "add", "k"]).with(7).err;
    assert!(early.contains("counters") && early.contains("ringdove status"), "{early}");
    // The commands that also look for counters and collections work without them.
    bob.run(&["put", "k", "v"]).with(0);
    assert_eq!(bob.run(&["export"]).with(0).json()["values"][0]["value"], "v");
    bob.run(&["put", "l", "v"]).with(0);
    let first = bob.run(&["keys", "--all-buckets", "--limit", "1"]).with(0);
    let (_, cursor) = first.err.trim().rsplit_once("--from ").expect("there are more");
    let next = bob.run(&["keys", "--all-buckets", "--from", cursor]).with(0);
    assert_eq!([&first.json()["key"], &next.json()["key"]], ["k", "l"]);
    let explained = bob.run(&["explain", "k"]).with(0);
    assert!(explained.out.contains("\"v\"") && explained.err.is_empty(), "{}", explained.err);

    let mut redis = TcpStream::connect(&bob.addr).expect("it listens");
    redis.write_all(b"INCR k\r\nQUIT\r\n").expect("sent");
    let early = std::io::read_to_string(redis).expect("text");
    assert!(early.starts_with("-ERR") && early.contains("ringdove status"), "{early}");
    let mut redis = TcpStream::connect(&bob.addr).expect("it listens");
    redis.write_all(b"MULTI\r\nSET a 1\r\nEXEC\r\nQUIT\r\n").expect("sent");
    let early = std::io::read_to_string(redis).expect("text");
    assert!(early.contains("cannot run transactions yet"), "{early}");
    let early = bob.run(&["set", "add", "tags", "tea"]).with(7).err;
    assert!(early.contains("counters and collections yet"), "{early}");

    assert_eq!(ann.stop(), 0);
    let ann = start(0, &[]);
    until_switched(&bob);
    bob.run(&["bucket", "set", "b", "--available"]).with(0);
    bob.run(&["set", "add", "tags", "tea"]).with(0);
    assert_eq!((ann.stop(), bob.stop()), (0, 0));
    assert_eq!([format_of(&data[0]), format_of(&data[1])], [NEWEST_FORMAT; 2]);

    let backup = dir.path().join("backup");
    let paths = [&backup, &data[0]].map(|path| path.to_str().expect("UTF-8"));
    run(&["backup", paths[0], "--data", paths[1]]).with(0);
    assert_eq!(format_of(&backup), NEWEST_FORMAT);
}

#[test]
fn a_directory_of_format_5_opens_whole_and_is_upgraded() {
    fixture_opens_whole_and_is_upgraded(5);
}

#[test]
fn a_directory_of_format_6_opens_whole_and_is_upgraded() {
    fixture_opens_whole_and_is_upgraded(6);
}

#[test]
fn a_directory_of_format_7_opens_whole_and_is_upgraded() {
    fixture_opens_whole_and_is_upgraded(7);
}

/// That node has copied a map of several pages from another, which left range contexts in its log.
#[test]
fn the_log_of_format_7_is_replayed_with_its_range_contexts() {
    let dir = directory();
    let data = unpack_fixture(7, dir.path());
    let segment = data.join("shard-0/00000002.seg");
    let dump = run(&["inspect", segment.to_str().expect("UTF-8")]).with(0).out;
    assert!(dump.contains("range context"));
    std::fs::remove_file(data.join("shard-0/index.note")).expect("the index has a manifest");
    let peer = Peer::start(&data);
    assert_eq!(peer.typed("map count large -b large").with(0).out, "600\n");
    assert_eq!(peer.stop(), 0);
}

/// The fixture is the directory of a stopped node of the release that brought this format.
fn unpack_fixture(format: u8, parent: &Path) -> PathBuf {
    let fixture =
        format!("{}/tests/fixtures/directory-format-{format}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    output_of(Command::new("tar").args(["-xzf", &fixture]).current_dir(parent));
    let data = parent.join(format!("format-{format}"));
    assert_eq!(format_of(&data), format);
    data
}

fn fixture_opens_whole_and_is_upgraded(format: u8) {
    let dir = directory();
    let data = unpack_fixture(format, dir.path());
    let peer = Peer::start(&data);
    until_switched(&peer);
    for (command, expected) in [
        ("get greeting", "hello"),
        ("get cart --all", "tea, milk\ntea, bread\n"),
        ("get session", "s"),
        ("get k -b serial:jobs", "v"),
        ("counter get hits", "5\n"),
        ("keys", "cart\ngreeting\nhits\nsession\ntags\n"),
    ] {
        assert_eq!(peer.typed(command).with(0).out, expected, "{command}");
    }
    assert_eq!(peer.typed("keys -b many").with(0).out.lines().count(), 1500);
    assert!(peer.typed("bucket list").with(0).out.contains("notes"));
    assert_eq!(peer.stop(), 0);
    assert_eq!(format_of(&data), NEWEST_FORMAT);
}

#[test]
fn a_node_follows_its_advertised_name() {
    let (dir, pages, listen) = (directory(), directory(), free_addr());
    // The address that the name had when the node started.
    let advertise = Some(([127, 0, 0, 2], listen.port()).into());
    let pages = Some(pages.path().to_owned());
    let config = NodeConfig { listen, advertise, pages, ..NodeConfig::new(dir.path()) };
    let mut options = node_options();
    options.advertised_name = Some(format!("localhost:{}", listen.port()));
    let node = Node::start_with(config, options).expect("it starts");
    let endpoint = listen.to_string();
    until_shown(&format!("\"addr\":\"{listen}\""), || {
        run(&["members", "-o", "json", "--endpoint", &endpoint]).out
    });
    assert_eq!(node.addr(), listen);
}
