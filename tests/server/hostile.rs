//! Clients that send invalid data, or too much: they get an error, and no other client notices.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::BytesMut;
use ringdove::client::Client;
use ringdove::rt;
use ringdove::server::{Limits, NodeConfig};
use ringdove_protocol::ring::{Epoch, Token};
use ringdove_protocol::wire::{
    self, FailureCode, Frame, Get, Greeting, Hello, Level, PeerMessage, Purpose, Refusal, Request,
    Response,
};

use super::{Cluster, TIMEOUT, eventually, free_addr, get, key, put, values};
use crate::start_node;
use crate::tools::client_options;
use crate::tools::node_config;

/// A client that writes raw frames.
pub struct Raw {
    pub stream: TcpStream,
    read: BytesMut,
}

impl Raw {
    fn dial(addr: SocketAddr) -> Self {
        let stream = TcpStream::connect(addr).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        Raw { stream, read: BytesMut::new() }
    }

    pub fn connect(addr: SocketAddr) -> Self {
        let mut raw = Raw::dial(addr);
        let hello = Hello::new(Purpose::Client { name: "by hand".to_owned() });
        let mut bytes = Vec::new();
        Greeting::Hello(hello).encode(&mut bytes).unwrap();
        raw.stream.write_all(&bytes).unwrap();
        assert!(matches!(raw.greeting(), Greeting::Welcome(_)));
        raw
    }

    /// Reads more bytes. Returns `false` at the end of the stream.
    fn fill(&mut self) -> bool {
        let mut bytes = [0; 64 * 1024];
        let read = self.stream.read(&mut bytes).unwrap();
        self.read.extend_from_slice(&bytes[..read]);
        read > 0
    }

    fn greeting(&mut self) -> Greeting {
        loop {
            if let Some((header, body)) = wire::split_raw(&mut self.read).unwrap() {
                return Greeting::decode(header, &body).unwrap();
            }
            assert!(self.fill(), "closed without a greeting");
        }
    }

    /// The next frame; `None` at the end.
    pub fn frame(&mut self) -> Option<Frame<Response>> {
        loop {
            if let Some(frame) = Frame::split(&mut self.read).unwrap() {
                return Some(frame);
            }
            if !self.fill() {
                assert!(self.read.is_empty(), "closed in the middle of a frame");
                return None;
            }
        }
    }
}

pub fn encoded(request: u64, message: impl wire::Content) -> Vec<u8> {
    // These values are wrong on purpose, because a node must ignore a client's slot, epoch and ring
    // token.
    let (token, epoch) = (Token(u64::MAX), Epoch(77));
    let frame = Frame { slot: token.slot(), epoch, request, token, message };
    let mut bytes = Vec::new();
    wire::encode(&frame, &mut bytes).unwrap();
    bytes
}

fn get_frame(request: u64, name: &str) -> Vec<u8> {
    get_frame_at(request, name, Level::One)
}

pub fn get_frame_at(request: u64, name: &str, level: Level) -> Vec<u8> {
    let timeout_ms = TIMEOUT.as_millis() as u32;
    let get =
        Get { key: key(name), floor: bytes::Bytes::new(), level, timeout_ms, forwarded: true };
    encoded(request, Request::from(get))
}

fn put_frame(client: &Client, request: u64, name: &str) -> Vec<u8> {
    encoded(request, wire::Request::Put(client.put(&key(name), "v").into_write()))
}

#[test]
fn an_error_that_would_quote_megabytes_of_a_request_is_cut_short() {
    let cluster = Cluster::start(&[1]);
    let valid = encoded(9, Request::Question(wire::Question::Status));
    // The name of an unknown question, as a string of MessagePack.
    let name = vec![b'x'; 5 << 20];
    let body = [&[0xdb][..], &(name.len() as u32).to_be_bytes(), &name].concat();
    let mut frame = Vec::new();
    wire::seal(wire::peek(&valid).unwrap().unwrap(), &mut frame, |out| out.extend(body)).unwrap();
    let mut raw = Raw::connect(cluster.addrs[0]);
    raw.stream.write_all(&frame).unwrap();
    let Response::Failure(failure) = raw.frame().unwrap().message else { panic!("not refused") };
    assert!(failure.to_string().contains("xxx") && failure.to_string().len() < 2_000);
    put(&cluster.client(0), "k", "v", Level::One);
}

#[test]
fn a_client_that_sends_nonsense_gets_an_error_and_no_other_notices() {
    let cluster = Cluster::start(&[2]);
    let client = cluster.client(0);
    put(&client, "k", "v", Level::Quorum);

    let mut greeter = Raw::dial(cluster.addrs[0]);
    greeter.stream.write_all(&[0xff; 40]).unwrap();
    let Greeting::Refused(refused) = greeter.greeting() else { panic!("not refused") };
    assert_eq!(refused.why, Refusal::Malformed);
    assert!(!greeter.fill(), "closed");

    let mut corrupt = get_frame(9, "k");
    corrupt[20] ^= 1;
    // The first of the two still waits for its fsync when the second arrives.
    let twice = [put_frame(&client, 9, "k"), put_frame(&client, 9, "k")].concat();
    for (nonsense, words) in [
        (vec![0xff; 100], "at most"),
        (corrupt, "checksum"),
        (encoded(9, PeerMessage::Stored), "out of place"),
        (twice, "in flight"),
    ] {
        let mut raw = Raw::connect(cluster.addrs[0]);
        raw.stream.write_all(&nonsense).unwrap();
        // Later requests are ignored.
        raw.stream.write_all(&get_frame(10, "k")).unwrap();
        let mut failures = Vec::new();
        while let Some(frame) = raw.frame() {
            match frame.message {
                Response::Failure(failure) => failures.push(failure),
                Response::PutReply(_) => assert_eq!(frame.request, 9),
                other => panic!("{other:?}"),
            }
        }
        assert_eq!(failures.len(), 1, "{words}");
        assert_eq!(failures[0].code(), FailureCode::Refused);
        assert!(failures[0].to_string().contains(words), "{}", failures[0].to_string());
    }
    assert_eq!(values(&get(&client, "k", Level::Quorum).unwrap()), ["v"]);
    let metrics = cluster.nodes[0].as_ref().unwrap().metrics();
    assert_eq!(metrics.clients_refused, 4);
}

#[test]
fn requests_beyond_the_in_flight_limit_are_answered() {
    let cluster = Cluster::start(&[2]);
    put(&cluster.client(0), "k", &"v".repeat(1000), Level::Quorum);
    let mut raw = Raw::connect(cluster.addrs[0]);
    let requests = 20_000;
    let mut writing = raw.stream.try_clone().unwrap();
    let writer = std::thread::spawn(move || {
        for request in 0..requests {
            writing.write_all(&get_frame(request, "k")).unwrap();
        }
    });
    let mut answered = BTreeSet::new();
    while answered.len() < requests as usize {
        let frame = raw.frame().unwrap();
        let Response::GetReply(reply) = frame.message else { panic!("{:?}", frame.message) };
        assert_eq!(reply.values[0].1.bytes.len(), 1000);
        assert!(answered.insert(frame.request), "answered twice");
    }
    writer.join().unwrap();
}

#[test]
fn requests_of_one_write_beyond_the_in_flight_limit_are_answered() {
    let cluster = Cluster::start(&[1]);
    let client = cluster.client(0);
    put(&client, "k", "v", Level::Quorum);
    let mut raw = Raw::connect(cluster.addrs[0]);
    // Each waits for the disk, so more than 256 are pending at once, and no socket event follows
    // them.
    let requests = 600;
    let frames: Vec<_> = (1..=requests).map(|request| put_frame(&client, request, "k")).collect();
    raw.stream.write_all(&frames.concat()).unwrap();
    let mut answered = BTreeSet::new();
    while answered.len() < requests as usize {
        let frame = raw.frame().unwrap();
        assert!(matches!(frame.message, Response::PutReply(_)), "{:?}", frame.message);
        assert!(answered.insert(frame.request), "answered twice");
    }
}

#[test]
fn a_flood_is_refused_in_part_and_each_request_has_one_reply() {
    const IDS: u64 = 1_000;
    let _real = crate::tools::real_deadlines();
    let cluster = Cluster::start(&[1]);
    put(&cluster.client(0), "k", "v", Level::Quorum);
    let frames = Vec::from_iter((0..IDS).flat_map(|request| get_frame(request + 1, "k")));
    let (addr, refused) = (cluster.addrs[0], AtomicBool::new(false));
    let flood = || {
        let mut raw = Raw::connect(addr);
        for _ in 0..10_000 {
            raw.stream.write_all(&frames).unwrap();
            let mut replies = [0; IDS as usize];
            for _ in 0..IDS {
                let frame = raw.frame().unwrap();
                replies[frame.request as usize - 1] += 1;
                match frame.message {
                    Response::GetReply(reply) => assert_eq!(reply.values.len(), 1),
                    Response::Failure(failure) if failure.code() == FailureCode::Overloaded => {
                        refused.store(true, Ordering::Relaxed);
                    }
                    other => panic!("{other:?}"),
                }
            }
            assert_eq!(replies, [1; IDS as usize]);
            if refused.load(Ordering::Relaxed) {
                break;
            }
        }
    };
    std::thread::scope(|scope| (0..16).for_each(|_| drop(scope.spawn(flood))));
    assert!(refused.into_inner());
    let mut raw = Raw::connect(addr);
    raw.stream.write_all(&get_frame(1, "k")).unwrap();
    assert!(matches!(raw.frame().unwrap().message, Response::GetReply(_)));
}

#[test]
fn many_clients_that_await_their_answers_wait_for_their_turn() {
    const PIPELINE: u64 = 200;
    let cluster = Cluster::start_with_few_requests(&[1]);
    let client = cluster.client(0);
    let put = |request| put_frame(&client, request, &format!("k{request}"));
    let frames = Vec::from_iter((1..=PIPELINE).flat_map(put));
    let mut clients = Vec::from_iter((0..60).map(|_| Raw::connect(cluster.addrs[0])));
    clients.iter_mut().for_each(|raw| raw.stream.write_all(&frames).unwrap());
    for raw in &mut clients {
        for _ in 0..PIPELINE {
            let message = raw.frame().unwrap().message;
            assert!(matches!(message, Response::PutReply(_)), "{message:?}");
        }
    }
}

#[test]
fn replies_for_a_client_that_does_not_read_are_bounded() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let client = cluster.client(0);
    put(&client, "k", &"v".repeat(2 << 20), Level::All);
    let mut raw = Raw::connect(cluster.addrs[0]);
    let requests = 100;
    // The requests wait for other nodes, so all are in flight before the first is answered.
    cluster.links.set_delay(cluster.addrs[1], Some(std::time::Duration::from_secs(2)));
    let frames: Vec<_> =
        (1..=requests).map(|request| get_frame_at(request, "k", Level::All)).collect();
    raw.stream.write_all(&frames.concat()).unwrap();
    eventually("all have come in", || {
        let metrics = cluster.nodes[0].as_ref().unwrap().metrics();
        if metrics.client_frames > requests { Ok(()) } else { Err(format!("{metrics:?}")) }
    });
    cluster.links.set_delay(cluster.addrs[1], None);
    // The other nodes answer in order: when this is answered, so are all before it.
    rt::block_on(client.get(&key("k")).level(Level::All).send()).unwrap();
    let (mut whole, mut refused) = (0, 0);
    for _ in 0..requests {
        match raw.frame().unwrap().message {
            Response::GetReply(reply) => whole += reply.values.len(),
            Response::Failure(failure) => {
                assert_eq!(failure.code(), FailureCode::Overloaded);
                refused += 1;
            }
            other => panic!("{other:?}"),
        }
    }
    assert!(whole > 0 && refused > 0, "{whole} answers, {refused} refused");
    // A client that reads its replies is served again.
    raw.stream.write_all(&get_frame(1, "k")).unwrap();
    assert!(matches!(raw.frame().unwrap().message, Response::GetReply(_)));
}

#[test]
fn pipelined_reads_that_a_single_node_answers_at_once_get_backpressure() {
    let cluster = Cluster::start(&[1]);
    put(&cluster.client(0), "k", &"v".repeat(2 << 20), Level::All);
    let mut raw = Raw::connect(cluster.addrs[0]);
    raw.stream.write_all(&Vec::from_iter((1..=50).flat_map(|it| get_frame(it, "k")))).unwrap();
    for _ in 0..50 {
        assert!(matches!(raw.frame().unwrap().message, Response::GetReply(_)));
    }
}

#[test]
fn halves_of_requests_take_no_more_memory_than_all_clients_may() {
    let listen = free_addr();
    let directory = tempfile::tempdir().unwrap();
    let limits = Limits { request_bytes: Some(16 << 20), ..Limits::default() };
    let pages = Some(directory.path().to_owned());
    let config = NodeConfig {
        listen,
        limits,
        pages,
        shards: Some(1),
        ..node_config(directory.path().join("n"))
    };
    let node = start_node(config);
    let options = client_options();
    let client = rt::block_on(Client::open(&[listen.to_string()], options, None)).unwrap();
    put(&client, "k", "v", Level::Quorum);
    let large =
        encoded(1, wire::Request::Put(client.put(&key("large"), "v".repeat(4 << 20)).into_write()));
    let half = &large[..large.len() - 1];
    let mut halves = Vec::new();
    for _ in 0..10 {
        let mut raw = Raw::connect(listen);
        // Some are closed while they still write.
        let _ = raw.stream.write_all(half);
        halves.push(raw);
    }
    eventually("those that hold most are closed", || {
        let closed = node.metrics().clients_refused;
        if closed > 3 { Ok(()) } else { Err(format!("{closed} are closed")) }
    });
    assert_eq!(values(&get(&client, "k", Level::Quorum).unwrap()), ["v"], "others are served");
    node.stop();
}

/// Without TCP keepalive, the idle connection of a machine that has vanished would count against
/// the client limit for ever.
#[test]
fn idle_clients_are_probed() {
    let cluster = Cluster::start(&[1]);
    let raw = Raw::connect(cluster.addrs[0]);
    let ends = [cluster.addrs[0].port(), raw.stream.local_addr().unwrap().port()];
    let ends = ends.map(|port| format!(":{port:04X}"));
    eventually("the node's end has a keepalive timer", || {
        let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
        let rows = table.lines().map(|row| row.split_whitespace().collect::<Vec<_>>());
        let mut rows = rows.filter(|row| row[1].ends_with(&ends[0]) && row[2].ends_with(&ends[1]));
        let row = rows.next().ok_or("no such connection")?;
        // In the column `tr` of proc(5), 02 is the keepalive timer.
        if row[5].starts_with("02:") { Ok(()) } else { Err(format!("{row:?}")) }
    });
}
