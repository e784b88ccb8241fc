//! Shards in one thread, which serve requests as that many nodes would. Requests and frames
//! travel as bytes, and every request must get a reply. There are no sockets, and the disks are in
//! memory. The cluster runs the newest protocol, with the default policies.
//!
//! Requests are encoded before they are served, so only [`Nodes::serve`] needs to be measured.
//!
//! Invariant: the same number of requests causes the same steps in every run.

mod disk;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use ringdove_core::shard::{Effect, Event, Metrics, Now, Origin, Sender, Shard, ShardConfig, To};
use ringdove_core::storage::{Counters, IndexOptions, Options, Store};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Epoch, Liveness, MemberNumber, Peer, Token, View};
use ringdove_protocol::testing::rings;
use ringdove_protocol::wire::{self, Basis, Frame, Get, Level, Outcome, Put, Request, Response};

use disk::QuickDisk;

/// How many requests are in flight at a time.
pub const BATCH: usize = 256;

/// One shard for each node.
pub struct Nodes {
    shards: Vec<Shard>,
    /// The frames in flight to each node, with their senders.
    inboxes: Vec<Vec<(MemberNumber, Vec<u8>)>>,
    /// Empty buffers, for reuse.
    spare: Vec<Vec<u8>>,
    now: Duration,
    keys: u32,
    value: Vec<u8>,
    random: ChaCha8Rng,
    requests: u64,
    /// The frames of the next batch.
    batch: Vec<u8>,
    /// The first byte of each reply to the batch.
    replies: Vec<u8>,
}

/// A kind of request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Plain writes, which any replica coordinates.
    Put,
    /// Writes that go to the preferred replica of their key, as a Redis `SET` does.
    RoutedPut,
    /// Reads, at quorum.
    Get,
}

impl Nodes {
    /// So many nodes with this many keys, each with a value of so many bytes.
    pub fn new(count: u16, keys: u32, value_bytes: usize) -> Self {
        let ring = Arc::new(rings::ring_of((1..=count).map(rings::member)));
        let start = |number: u16| {
            let index = IndexOptions { is_on_disk: true, memory: 0, ..IndexOptions::IN_MEMORY };
            let options = Options { index, ..Options::default() };
            let (store, _) = Store::open(QuickDisk::default(), options).expect("an empty disk");
            let config = ShardConfig {
                actor_nonce: number.into(),
                seed: number.into(),
                ..ShardConfig::default()
            };
            let mut shard = Shard::new(store, config);
            let others = (1..=count).filter(|other| *other != number);
            let peer = Peer { liveness: Liveness::Up, shards: 1 };
            let view = View {
                me: MemberNumber(number),
                ring: Arc::clone(&ring),
                rolled_back: false,
                memory_rollbacks: 0,
                is_retired: false,
                is_misplaced: false,
                is_avoided: false,
                slow: Vec::new(),
                silent: Vec::new(),
                peers: others.map(|other| (MemberNumber(other), peer)).collect::<BTreeMap<_, _>>(),
            };
            shard.step(Now::default(), Event::View(view), &mut Vec::new());
            shard
        };
        let mut nodes = Nodes {
            shards: (1..=count).map(start).collect(),
            inboxes: vec![Vec::new(); count.into()],
            spare: Vec::new(),
            now: Duration::from_secs(1),
            keys,
            value: vec![b'v'; value_bytes],
            random: ChaCha8Rng::seed_from_u64(1),
            requests: 0,
            batch: Vec::new(),
            replies: Vec::new(),
        };
        // Every key is written once beforehand, because the first write of a slot or of an actor
        // takes the slow path.
        nodes.write_all(Kind::Put);
        // After an eviction a slot has to consider its runs, which is the more costly case. Nothing is
        // evicted later, so the second writes bring every key back into the cache for good.
        for shard in &mut nodes.shards {
            shard.save_index().expect("memory has room");
            while shard.store().must_tend_index() {
                shard.store_mut().tend_index(Counters::default);
            }
            shard.store_mut().set_index_memory(u64::MAX);
        }
        nodes.write_all(Kind::Put);
        nodes
    }

    /// Prepares the nodes for measuring a kind of request.
    pub fn warm_up(&mut self, kind: Kind) {
        // Routed writes have other coordinators, whose first write to a slot takes the slow path.
        if kind == Kind::RoutedPut {
            self.write_all(kind);
        }
    }

    fn write_all(&mut self, kind: Kind) {
        let keys = self.keys;
        for first in (0..keys).step_by(BATCH) {
            self.write_batch(kind, |place, _| (first + place) % keys);
            self.serve();
        }
    }

    /// Makes a batch of requests for random keys.
    pub fn prepare(&mut self, kind: Kind) {
        let keys = self.keys;
        self.write_batch(kind, |_, random| random.random_range(0..keys));
    }

    /// The frames that all shards have handled on each path, and the requests that they have
    /// forwarded. The other counters are those of the
    /// last shard.
    pub fn metrics(&self) -> Metrics {
        let all = self.shards.iter().map(Shard::metrics);
        all.reduce(|sum, next| Metrics {
            fast: sum.fast + next.fast,
            slow: sum.slow + next.slow,
            forwards: sum.forwards + next.forwards,
            ..next
        })
        .expect("there are nodes")
    }

    fn now(&self) -> Now {
        Now { elapsed: self.now, wall_ms: 1_000 + self.now.as_millis() as u64 }
    }

    fn write_batch(&mut self, kind: Kind, key: impl Fn(u32, &mut ChaCha8Rng) -> u32) {
        self.batch.clear();
        for place in 0..BATCH as u32 {
            let number = key(place, &mut self.random);
            self.requests += 1;
            write_request(&mut self.batch, kind, number, (self.requests, &self.value));
        }
    }

    /// Sends the batch to the first node, and runs until all requests are answered.
    pub fn serve(&mut self) {
        self.now += Duration::from_millis(1);
        self.replies.clear();
        let batch = std::mem::take(&mut self.batch);
        let mut rest = &batch[..];
        let mut ahead = 0;
        while let Some(header) = wire::peek(rest).expect("a frame") {
            if ahead == 0 {
                ahead = self.shards[0].prefetch(rest);
            }
            ahead -= header.frame_bytes();
            let (frame, next) = rest.split_at(header.frame_bytes());
            let origin = Origin { driver: 0, connection: 1, request: header.request };
            self.receive(0, Sender::Client(origin), frame);
            rest = next;
        }
        self.batch = batch;
        while self.deliver() {}
        assert_eq!(self.replies.len(), BATCH, "each request has one good reply");
    }

    /// Delivers all frames in flight. Returns whether anything happened.
    fn deliver(&mut self) -> bool {
        let mut any = self.flush_all();
        for to in 0..self.shards.len() {
            for (from, mut frames) in std::mem::take(&mut self.inboxes[to]) {
                any = true;
                let mut rest = &frames[..];
                let mut ahead = 0;
                while let Some(header) = wire::peek(rest).expect("a frame") {
                    if ahead == 0 {
                        ahead = self.shards[to].prefetch(rest);
                    }
                    ahead -= header.frame_bytes();
                    let (frame, next) = rest.split_at(header.frame_bytes());
                    self.receive(to, Sender::Member(from), frame);
                    rest = next;
                }
                frames.clear();
                self.spare.push(frames);
            }
        }
        any
    }

    fn flush_all(&mut self) -> bool {
        let mut any = false;
        for node in 0..self.shards.len() {
            let shard = &mut self.shards[node];
            let job = shard.flush().expect("a disk in memory has room");
            while let Some(change) = shard.store_mut().segment_job() {
                shard.store_mut().on_segment(change.run());
            }
            if let Some(job) = job {
                any = true;
                self.handle(node, Event::Synced(job.upto));
            }
        }
        any
    }

    /// Passes a complete frame to a node, on the fast path if possible.
    fn receive(&mut self, node: usize, from: Sender, frame: &[u8]) {
        let (now, shard) = (self.now(), &mut self.shards[node]);
        let header = wire::peek(frame).expect("a frame").expect("all of it");
        assert!(wire::is_intact(&header, frame));
        if shard.try_fast_path(now, from, &header, &frame[wire::HEADER_BYTES..]) {
            return self.send(node);
        }
        let (header, body) =
            wire::split_raw(&mut frame.into()).expect("a frame").expect("all of it");
        let event = match from {
            Sender::Client(origin) => {
                Event::Client(origin, Frame::decode(header, &body).expect("a request"))
            }
            Sender::Member(member) => {
                Event::Peer(member, Frame::decode(header, &body).expect("a message"))
            }
        };
        self.handle(node, event);
    }

    fn handle(&mut self, node: usize, event: Event) {
        let mut effects = Vec::new();
        let now = self.now();
        self.shards[node].handle(now, event, &mut effects);
        self.send(node);
        for effect in effects {
            let mut bytes = Vec::new();
            match effect {
                Effect::Send(to, frame) => {
                    wire::encode(&frame, &mut bytes).expect("it fits into a frame");
                    self.put(node, to, &bytes);
                }
                Effect::Reply(_, frame) => self.replies.push(good(&frame)),
                _ => {}
            }
        }
    }

    /// Sends the frames in a shard's send buffer.
    fn send(&mut self, node: usize) {
        let mut buffer = std::mem::take(self.shards[node].send_buffer());
        for (to, frame, _) in buffer.iter() {
            match to {
                To::Member(member) => self.put(node, member, frame),
                // The first byte of the body is the outcome of a write, or the number of replicas
                // that answered a read.
                To::Client(_) => self.replies.push(frame[wire::HEADER_BYTES]),
            }
        }
        buffer.clear();
        *self.shards[node].send_buffer() = buffer;
    }

    fn put(&mut self, from: usize, to: MemberNumber, frame: &[u8]) {
        let from = MemberNumber(from as u16 + 1);
        let inbox = &mut self.inboxes[usize::from(to.0) - 1];
        if inbox.last().is_none_or(|(last, _)| *last != from) {
            inbox.push((from, self.spare.pop().unwrap_or_default()));
        }
        let (_, bytes) = inbox.last_mut().expect("it was put there just now");
        bytes.extend_from_slice(frame);
    }
}

fn good(frame: &Frame<Response>) -> u8 {
    match &frame.message {
        Response::PutReply(reply) if reply.outcome == Outcome::Ok => 0,
        Response::GetReply(reply) if reply.values.len() == 1 => reply.answered,
        other => panic!("{other:?}"),
    }
}

fn write_request(out: &mut Vec<u8>, kind: Kind, number: u32, (request, value): (u64, &[u8])) {
    let key = Key::new("default", format!("key-{number:010}").as_bytes()).expect("a key");
    let (level, timeout_ms, forwarded) = (Level::Quorum, 5_000, false);
    let token = Token::of(&key);
    let message = match kind {
        Kind::Put | Kind::RoutedPut => Request::from(Put {
            key,
            value: Some(value.to_vec().into()),
            basis: Basis::Overwrite,
            level,
            strict: false,
            operation: request.into(),
            again: false,
            writer: "speed".to_owned(),
            timeout_ms,
            forwarded,
        }),
        Kind::Get => {
            Request::from(Get { key, floor: Vec::new().into(), level, timeout_ms, forwarded })
        }
    };
    let message = message.with_options(wire::Options::NONE.with_routed(kind == Kind::RoutedPut));
    let frame = Frame { slot: token.slot(), epoch: Epoch(0), request, token, message };
    wire::encode(&frame, out).expect("it fits into a frame");
}
