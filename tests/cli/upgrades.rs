//! The protocol switch and the reports about members, on real processes.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use ringdove::server::{Node, NodeConfig};
use ringdove_protocol::ring::PROTOCOL_MAX;

use super::process::{Peer, directory, run};
use super::tools::{free_addr, output_of};
use crate::tools::TIMEOUT;
use crate::tools::node_config;

/// The format of a directory whose cluster has switched to the newest protocol.
const NEWEST_FORMAT: u8 = 9;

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
    let line = format!("\nringdove_ring_protocol {}\n", PROTOCOL_MAX);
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
    assert_eq!([format_of(&data[0]), format_of(&data[1])], [NEWEST_FORMAT - 1; 2]);
    assert!(metrics(&bob).contains("\nringdove_ring_protocol 11\n"));
    until_shown("\nringdove_member_clock_offset_seconds{member=\"ann\"", || metrics(&bob));

    bob.run(&["set", "add", "tags", "tea"]).with(0);

    assert_eq!(ann.stop(), 0);
    let ann = start(0, &[]);
    until_switched(&bob);
    assert_eq!(bob.run(&["set", "list", "tags"]).with(0).out, "tea\n");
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
    let config = NodeConfig { listen, advertise, pages, ..node_config(dir.path()) };
    let node = Node::start(NodeConfig {
        advertised_name: Some(format!("localhost:{}", listen.port())),
        ..config
    })
    .expect("it starts");
    let endpoint = listen.to_string();
    until_shown(&format!("\"addr\":\"{listen}\""), || {
        run(&["members", "-o", "json", "--endpoint", &endpoint]).out
    });
    assert_eq!(node.addr(), listen);
}
