//! The browser console of real nodes. The tests that need a browser are in `tests/console`.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use super::process::{Peer, directory};
use super::tools::{installed, output_of};

fn get(peer: &Peer, path: &str, accept: &str) -> String {
    let mut stream = TcpStream::connect(&peer.addr).expect("it listens");
    let head = format!("host: localhost\r\naccept: {accept}\r\nconnection: close\r\n");
    write!(stream, "GET {path} HTTP/1.1\r\n{head}\r\n").expect("it reads");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("it answers");
    answer
}

#[test]
fn only_browsers_are_led_to_the_console_unless_it_is_turned_off() {
    let browser = "text/html,application/xhtml+xml,*/*;q=0.8";
    let (first, second) = (directory(), directory());
    let on = Peer::start(first.path());
    assert!(get(&on, "/", browser).contains("location: console\r\n"));
    assert!(get(&on, "/console/", browser).contains("location: ../console\r\n"));
    assert!(get(&on, "/console", browser).contains("frame-ancestors 'none'"));
    for program in ["*/*", "text/html, image/gif, image/jpeg, */*; q=.2"] {
        assert!(get(&on, "/", program).contains("/openapi.json"), "{program}");
    }
    let data = second.path().to_str().expect("a path in UTF-8");
    let off =
        Peer::listening(&["start", "--listen", "127.0.0.1:0", "--data", data, "--no-console"]);
    assert!(get(&off, "/", browser).contains("/openapi.json"));
    for path in ["/console", "/console/main.js"] {
        assert!(get(&off, path, browser).contains("console_off"), "{path}");
    }
}

fn run_in_browser(tests: &str) {
    let mut node = Command::new("node");
    node.arg(format!("{}/tests/console/{tests}", env!("CARGO_MANIFEST_DIR")));
    node.env("NODE_PATH", installed("node/node_modules"));
    output_of(node.env("RINGDOVE", env!("CARGO_BIN_EXE_ringdove")));
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn conflicts_are_resolved_in_a_browser() {
    run_in_browser("conflicts.cjs");
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn the_cluster_and_its_keys_are_managed_in_a_browser() {
    run_in_browser("cluster.cjs");
}
