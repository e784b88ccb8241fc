//! How long a command may take to connect, which step its error names, and what credentials cost it.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::process::{Ended, Peer, directory, preloaded, ringdove, run};
use super::tools::{environment, free_addr, output_of, real_deadlines};

/// Runs a command in which the lookup of a name takes this long.
fn with_slow_lookup(seconds: u32, line: &str) -> Ended {
    let dir = directory();
    let mut command = ringdove(&Vec::from_iter(line.split(' ')));
    command.env("LD_PRELOAD", preloaded("slow_lookup", dir.path()));
    Ended::of(command.env("LOOKUP_SECONDS", seconds.to_string()).output().expect("it runs"))
}

fn secret_file(dir: &Path) -> String {
    let path = dir.join("secret").display().to_string();
    let file = std::fs::File::create(&path).expect("a file");
    output_of(ringdove(&["secret", "new"]).stdout(file));
    path
}

fn assert_says(ended: &Ended, words: &str) {
    let said = Vec::from_iter(ended.err.split_whitespace()).join(" ");
    assert!(said.contains(words), "{words:?} is not in {said}");
}

#[test]
fn a_longer_timeout_allows_a_slow_lookup() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let port = peer.addr.parse::<SocketAddr>().expect("an address").port();
    let _real = real_deadlines();
    let put = format!("put k v --endpoint slow.test:{port}");
    assert_says(&with_slow_lookup(600, &put).with(6), "no answer within 3s during the name lookup");
    with_slow_lookup(4, &format!("{put} --timeout 2m")).with(0);
}

#[test]
fn the_timeout_also_limits_the_lookup_of_a_redis_server() {
    let import = format!("import redis://slow.test:{} --verify", free_addr().port());
    let dir = directory();
    let peer = Peer::start(dir.path());
    // The node has an address, which needs no lookup.
    let ended = with_slow_lookup(600, &format!("{import} --endpoint {} --timeout 10s", peer.addr));
    assert_says(&ended.with(1), "no answer within 10s during the name lookup");
}

#[test]
fn the_error_names_the_step_that_has_failed() {
    let dir = directory();
    let secret = secret_file(dir.path());
    let get = |addr: SocketAddr, more: &[&str]| {
        let addr = addr.to_string();
        run(&[&["get", "k", "--timeout", "4s", "--endpoint", &addr], more].concat()).with(6)
    };
    // The kernel completes the connections of a listener that accepts none, until its queue is full.
    let mute = TcpListener::bind("127.0.0.1:0").expect("a port");
    let addr = mute.local_addr().expect("bound");
    assert_says(&get(addr, &[]), "no answer within 4s during the protocol handshake");
    let with_secret = get(addr, &["--secret-file", &secret]);
    assert_says(&with_secret, "no answer within 4s during the TLS handshake");
    rustix::net::listen(&mute, 0).expect("a shorter queue");
    assert!(TcpStream::connect_timeout(&addr, Duration::from_millis(100)).is_err());
    assert_says(&get(addr, &[]), "no answer within 4s during the TCP connection");
    assert_says(&get(free_addr(), &[]), "the TCP connection failed: Connection refused");
}

#[test]
fn the_timeout_also_limits_the_handshake_with_a_redis_server() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let mute = TcpListener::bind("127.0.0.1:0").expect("a port");
    let source = format!("redis://{}", mute.local_addr().expect("bound"));
    let ended = peer.run(&["import", &source, "--timeout", "10s"]);
    assert_says(&ended.with(1), "no answer within 10s during the protocol handshake");
}

/// The number of instructions that a write at this node takes the command.
fn instructions(peer: &Peer, more: &[&str]) -> u64 {
    let mut command = Command::new("valgrind");
    command.args(["--tool=callgrind", "--callgrind-out-file=/dev/null"]).envs(environment());
    command.args([env!("CARGO_BIN_EXE_ringdove"), "put", "k", "v", "--endpoint", &peer.addr]);
    let ended = Ended::of(command.args(more).output().expect("valgrind runs")).with(0);
    let count = ended.err.lines().find_map(|line| line.split_once("Collected : "));
    count.expect(&ended.err).1.parse().expect("a number")
}

#[test]
#[ignore = "needs valgrind"]
fn credentials_cost_a_command_few_instructions() {
    /// About 20 ms. Gathering entropy from CPU jitter takes several times as many.
    const EXTRA_MAX: u64 = 80_000_000;
    let dir = directory();
    let secret = secret_file(dir.path());
    let with_secret = ["--secret-file", &secret];
    let data = dir.path().join("secure").display().to_string();
    let start = ["start", "--listen", "127.0.0.1:0", "--data", &data];
    let secure = instructions(&Peer::serving(&[&start[..], &with_secret].concat()), &with_secret);
    let plain = instructions(&Peer::start(&dir.path().join("plain")), &[]);
    println!("{secure} instructions with credentials, and {plain} without");
    assert!(secure <= plain + EXTRA_MAX, "{secure} with credentials, and {plain} without");
}
