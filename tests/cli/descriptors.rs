//! A node with a low limit on open files refuses new clients, so that its writes do not fail. It can
//! still be observed.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};

use ringdove::client::{Client, RequestError};
use ringdove::key::Key;
use ringdove::rt;

use super::process::{Peer, directory};
use crate::tools::{TIMEOUT, client_options, environment};

fn node_with_few_descriptors(dir: &Path) -> Peer {
    let mut few = Command::new("sh");
    few.args(["-c", "ulimit -n 100 && exec \"$0\" \"$@\"", env!("CARGO_BIN_EXE_ringdove")])
        .envs(environment());
    few.args(["start", "--listen", "127.0.0.1:0", "--name", "ann", "--data"]).arg(dir.join("node"));
    few.stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(File::create(dir.join("log")).expect("a log"));
    let peer = Peer::run_by(few);
    peer.says("serving cluster ");
    peer
}

#[test]
fn clients_leave_a_node_with_few_descriptors_what_its_log_needs() {
    let dir = directory();
    let peer = node_with_few_descriptors(dir.path());
    let connect = || rt::block_on(Client::open(&[&peer.addr], client_options(), None));
    let key = Key::new("default", b"k").expect("a key");
    let mut clients = Vec::new();
    let refused = loop {
        match connect() {
            Ok(client) => clients.push(client),
            Err(error) => break error,
        }
        assert!(clients.len() < 100, "it has no descriptors for so many");
    };
    assert!(clients.len() > 10, "only {} clients were let in", clients.len());
    let RequestError::Unreachable { tried, .. } = &refused else { panic!("{refused:?}") };
    assert!(tried[0].why.contains("clients are connected; try another node"), "{refused}");
    let (mut redis, mut said) =
        (TcpStream::connect(&peer.addr).expect("it listens"), String::new());
    redis.write_all(b"PING\r\n").expect("it takes a command");
    redis.read_to_string(&mut said).expect("it replies, and closes");
    assert_eq!(said, "-ERR max number of clients reached\r\n");
    for client in &clients {
        rt::block_on(client.put(&key, "v").send()).expect("those that are in are served");
    }
}

/// Opens a connection, and sends these bytes.
fn open(peer: &Peer, bytes: &str) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(&peer.addr).expect("it listens");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    stream.write_all(bytes.as_bytes()).expect("it takes bytes");
    BufReader::new(stream)
}

fn line(stream: &mut BufReader<TcpStream>) -> String {
    let mut line = String::new();
    stream.read_line(&mut line).expect("a line");
    line.trim_end().to_owned()
}

/// The text of a Redis command's reply, up to the reply to a `PING` behind it.
fn redis(stream: &mut BufReader<TcpStream>, command: &str) -> Vec<String> {
    write!(stream.get_mut(), "{command}\r\nPING\r\n").expect("it takes a command");
    std::iter::repeat_with(|| line(stream)).take(1000).take_while(|it| it != "+PONG").collect()
}

/// All that the node sends in response to a GET, until it closes the connection.
fn get(peer: &Peer, path: &str) -> String {
    let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n");
    std::io::read_to_string(open(peer, &request)).expect("a response")
}

#[test]
fn a_node_that_is_full_of_clients_can_be_observed_and_joined() {
    let dir = directory();
    let full = node_with_few_descriptors(dir.path());
    let connections = std::iter::repeat_with(|| open(&full, "PING\r\n")).take(100);
    let mut clients =
        Vec::from_iter(connections.map_while(|mut it| (line(&mut it) == "+PONG").then_some(it)));
    let info = redis(&mut clients[0], "INFO clients stats");
    assert!(info.contains(&format!("maxclients:{}", clients.len())), "{info:?}");
    assert!(info.contains(&"rejected_connections:1".to_owned()), "{info:?}");
    assert!(get(&full, "/metrics").contains("\nringdove_rejected_connections_total 1\n"));

    // If each of these kept its handshake slot until its timeout, the probe would wait for minutes.
    let leaks = ["", "PING\r\n", "GET /metrics HTTP/1.1\r\n"].iter().cycle().take(45);
    let _leaked = Vec::from_iter(leaks.map(|bytes| open(&full, bytes)));
    assert!(get(&full, "/health/live").starts_with("HTTP/1.1 200 "));
    assert!(get(&full, "/v1/kv/default/k").starts_with("HTTP/1.1 503 "));
    full.typed("status --check").with(0);
    assert!(full.typed("doctor --check").with(8).out.contains("reached its limit of"));
    let log = || std::fs::read_to_string(dir.path().join("log")).expect("a log");

    let mut options = client_options();
    options.name = "ringdove-observer".to_owned();
    let observer = rt::block_on(Client::open(&[&full.addr], options, None)).expect("an observer");
    let key = Key::new("default", b"k").expect("a key");
    let refusal = rt::block_on(observer.put(&key, "v").send()).expect_err("it may not write");
    assert!(refusal.to_string().contains("for questions about the cluster"), "{refusal}");
    drop(observer);

    let data = dir.path().join("other");
    let data = data.to_str().expect("a path in UTF-8");
    let other =
        Peer::serving(&["start", "--listen", "127.0.0.1:0", "--data", data, "--seeds", &full.addr]);
    other.eventually("doctor", |it| it.out.contains("ann reports: clients-refused"));
    other.typed("status --wait 3m").with(0);
    other.typed("put k v --write-level all").with(0);
    let primary = redis(&mut open(&other, ""), "SENTINEL get-master-addr-by-name ringdove");
    assert!(other.addr.ends_with(&format!(":{}", primary[4])), "{primary:?}");
    assert_eq!(full.stop(), 0);
    assert!(log().contains("refuses new clients at its limit"), "{}", log());
}
