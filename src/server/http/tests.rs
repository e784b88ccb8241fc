//! The timeouts of the HTTP front, on connections to a real node.
//!
//! The real values take minutes. So each timeout is tested twice against a pause: as the only short
//! one, when it must end the wait, and as the only long one, when no other may end it.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ringdove_io::rt;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{Question, Request};
use tempfile::TempDir;

use super::serve_within;
use super::timeouts::Timeouts;
use crate::http::query::Query;
use crate::http::writes;
use crate::server::auth::access::Access;
use crate::server::{Links, Node, NodeConfig};

const SHORT: Duration = Duration::from_millis(20);
const PAUSE: Duration = Duration::from_millis(200);
/// How long a shard stalls when the front is to give up on it.
const STALL: Duration = Duration::from_secs(2);
/// Longer than anything here takes on a machine that is merely slow.
const PATIENCE: Duration = Duration::from_secs(60);
const LONG: Duration = Duration::from_secs(600);

const ALL_SHORT: Timeouts =
    Timeouts { head: SHORT, body: SHORT, request: SHORT, grace: SHORT, question: SHORT };
const ALL_LONG: Timeouts =
    Timeouts { head: LONG, body: LONG, request: LONG, grace: LONG, question: LONG };

/// The end of a head, after whose response the node closes the connection.
const LAST: &str = "host: localhost\r\nconnection: close\r\n\r\n";

struct Server {
    node: Node,
    links: Links,
    _directory: TempDir,
}

impl Server {
    fn start() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let links = Links::new();
        let config = NodeConfig {
            listen: ([127, 0, 0, 1], 0).into(),
            shards: Some(1),
            pages: Some(directory.path().to_owned()),
            links: links.clone(),
            ..NodeConfig::new(directory.path().join("node"))
        };
        let node = Node::start(config).expect("a node");
        let end = Instant::now() + PATIENCE;
        while !node.is_serving() {
            assert!(Instant::now() < end, "the node does not serve");
            sleep(Duration::from_millis(5));
        }
        Server { node, links, _directory: directory }
    }

    /// Sends parts with a pause between them, and returns all that arrives until the node closes
    /// the connection.
    fn exchange(&self, timeouts: Timeouts, parts: &[&str]) -> String {
        let listener = rt::block_on(rt::TcpListener::bind("127.0.0.1:0")).expect("a port");
        let addr = listener.local_addr().expect("an address");
        let mut client = TcpStream::connect(addr).expect("it listens");
        client.set_read_timeout(Some(PATIENCE)).expect("a socket");
        let (socket, _) = rt::block_on(listener.accept()).expect("a connection");
        // The first part arrives before any timer runs, so that it is never too late.
        client.write_all(parts[0].as_bytes()).expect("it is open");
        rt::block_on(socket.peek(&mut [0])).expect("it arrives");
        let context = self.node.context();
        rt::spawn(serve_within(socket.into(), Access::Unrestricted, context, timeouts)).detach();
        for part in &parts[1..] {
            sleep(PAUSE);
            client.write_all(part.as_bytes()).expect("it is open");
        }
        let mut received = String::new();
        client.read_to_string(&mut received).expect("the node closes the connection");
        received
    }

    /// Stalls the shard, and checks that the front does not wait for it.
    fn assert_gives_up(&self, timeouts: Timeouts, request: &str) {
        self.slow_down(STALL);
        // A request may arrive just as the shard wakes, and is then answered in time.
        let has_given_up = |_| {
            let received = self.exchange(timeouts, &[request]);
            statuses(&received) == ["503"] && received.contains("stalled")
        };
        assert!((0..10).any(has_given_up), "the front always waits for the shard");
    }

    /// Lets the shard sleep before each round of its work.
    fn slow_down(&self, delay: Duration) {
        self.links.set_delay(self.node.addr(), Some(delay));
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.links.set_delay(self.node.addr(), None);
    }
}

fn statuses(received: &str) -> Vec<&str> {
    received.split("HTTP/1.1 ").skip(1).map(|response| &response[..3]).collect()
}

#[test]
fn the_default_timeouts_are_those_of_the_manual() {
    let timeouts = Timeouts::new(Default::default());
    let key = Key::new("b", b"k").expect("a key");
    let query = Query::of(Some("timeout=3s")).expect("a query");
    let put = writes::put(key, query, &hyper::HeaderMap::new()).expect("a write");
    let grace = timeouts.for_reply(&Request::Put(put)) - Duration::from_secs(3);
    let question = timeouts.for_reply(&Request::Question(Question::Status));
    let manual = include_str!("../../docs/http.md");
    for statement in [
        format!("| {} s for the headers of a request", timeouts.head.as_secs()),
        format!("; {} s for a body", timeouts.body.as_secs()),
        format!("| {} s beyond the request's `timeout`", grace.as_secs()),
        format!("or {} s for requests without that parameter", question.as_secs()),
    ] {
        assert!(manual.contains(&statement), "http.md does not say: {statement}");
    }
}

#[test]
fn a_head_may_be_slow_until_its_timeout() {
    let server = Server::start();
    let line = "GET /v1/access HTTP/1.1\r\n";
    let below = server.exchange(Timeouts { head: LONG, ..ALL_SHORT }, &[line, LAST]);
    assert_eq!(statuses(&below), ["200"]);
    assert_eq!(server.exchange(Timeouts { head: SHORT, ..ALL_LONG }, &[line]), "");
}

#[test]
fn a_connection_may_be_idle_until_the_timeout_of_its_next_head() {
    let server = Server::start();
    let first = "GET /v1/access HTTP/1.1\r\nhost: localhost\r\n\r\n";
    let second = format!("GET /v1/access HTTP/1.1\r\n{LAST}");
    let below = server.exchange(Timeouts { head: LONG, ..ALL_SHORT }, &[first, &second]);
    assert_eq!(statuses(&below), ["200", "200"]);
    let above = server.exchange(Timeouts { head: SHORT, ..ALL_LONG }, &[first]);
    assert_eq!(statuses(&above), ["200"]);
}

#[test]
fn a_body_may_be_slow_until_its_timeout() {
    let server = Server::start();
    let half = format!("PUT /v1/kv/b/k?timeout=1m HTTP/1.1\r\ncontent-length: 2\r\n{LAST}a");
    let above = server.exchange(Timeouts { body: SHORT, ..ALL_LONG }, &[&half]);
    assert!(statuses(&above) == ["408"] && above.contains("too_slow"), "{above}");
    let get = format!("GET /v1/kv/b/k?timeout=1m HTTP/1.1\r\n{LAST}");
    assert_eq!(statuses(&server.exchange(ALL_LONG, &[&get])), ["404"], "nothing was written");
    let below = server.exchange(Timeouts { body: LONG, ..ALL_SHORT }, &[&half, "b"]);
    assert_eq!(statuses(&below), ["200"]);
    assert!(server.exchange(ALL_LONG, &[&get]).ends_with("\r\n\r\nab"));
}

#[test]
fn a_stalled_shard_is_awaited_for_the_timeout_of_the_request_and_the_grace() {
    let server = Server::start();
    let get = |timeout: &str| format!("GET /v1/kv/b/k?timeout={timeout} HTTP/1.1\r\n{LAST}");
    server.slow_down(PAUSE);
    assert_eq!(statuses(&server.exchange(ALL_SHORT, &[&get("1m")])), ["404"]);
    // The shard may itself find that the request is late, but it is the shard that answers.
    let below = server.exchange(Timeouts { grace: LONG, ..ALL_SHORT }, &[&get("1ms")]);
    assert!(statuses(&below).len() == 1 && !below.contains("stalled"), "{below}");
    server.assert_gives_up(Timeouts { grace: SHORT, ..ALL_LONG }, &get("1ms"));
}

#[test]
fn a_stalled_shard_is_awaited_until_the_timeout_of_questions() {
    let server = Server::start();
    let status = format!("GET /v1/status HTTP/1.1\r\n{LAST}");
    server.slow_down(PAUSE);
    let below = server.exchange(Timeouts { question: LONG, ..ALL_SHORT }, &[&status]);
    assert_eq!(statuses(&below), ["200"]);
    server.assert_gives_up(Timeouts { question: SHORT, ..ALL_LONG }, &status);
}
