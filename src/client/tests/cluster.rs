//! Mock nodes that answer every request, late or not at all if a test says so, and record who was asked.
//!
//! All keys are in one partition, and every node but the first is a replica of it.

use ringdove_protocol::wire::{Read, Write};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::Instant;

use super::node::wait_until;
use super::*;

/// The most connections that one node accepts.
const CONNECTIONS_MAX: usize = 16;

/// How a node begins.
#[derive(Clone, Copy, Default)]
pub(super) struct Plan {
    pub zone: &'static str,
    /// How long each answer takes.
    pub delay: Duration,
}

struct Member {
    plan: Plan,
    addr: String,
    is_paused: AtomicBool,
    /// How many connections the client has closed.
    closed: AtomicUsize,
}

pub(super) struct Cluster {
    members: Vec<Member>,
    /// The node and the key of each request for a key, in the order of arrival.
    asked: Mutex<Vec<(usize, Key)>>,
}

impl Cluster {
    pub(super) fn start(plans: &[Plan]) -> Arc<Cluster> {
        let bind = |_| TcpListener::bind("127.0.0.1:0").expect("a free port");
        let listeners = Vec::from_iter(plans.iter().map(bind));
        let member = |(plan, listener): (&Plan, &TcpListener)| Member {
            plan: *plan,
            addr: listener.local_addr().expect("bound").to_string(),
            is_paused: AtomicBool::new(false),
            closed: AtomicUsize::new(0),
        };
        let members = plans.iter().zip(&listeners).map(member).collect();
        let cluster = Arc::new(Cluster { members, asked: Mutex::default() });
        for (at, listener) in listeners.into_iter().enumerate() {
            let cluster = Arc::clone(&cluster);
            thread::spawn(move || {
                for _ in 0..CONNECTIONS_MAX {
                    let node = Node::accept(&listener);
                    let cluster = Arc::clone(&cluster);
                    thread::spawn(move || cluster.serve(at, node));
                }
            });
        }
        cluster
    }

    /// A client that has the first `count` nodes as its endpoints, and gives none up during a test.
    pub(super) fn client(&self, count: usize) -> Client {
        let endpoints = Vec::from_iter(self.members[..count].iter().map(|it| &it.addr));
        let patience = TEST_TIMEOUT * 10;
        let options =
            ClientOptions { timeout: patience, connect_timeout: patience, ..Default::default() };
        block_on(Client::open_within(TEST_TIMEOUT, &endpoints, options, None)).expect("connected")
    }

    /// Lets all nodes withhold their answers.
    pub(super) fn pause(&self) {
        self.members.iter().for_each(|it| it.is_paused.store(true, Ordering::Relaxed));
    }

    pub(super) fn resume(&self, nodes: impl IntoIterator<Item = usize>) {
        nodes.into_iter().for_each(|at| self.members[at].is_paused.store(false, Ordering::Relaxed));
    }

    pub(super) fn closed(&self, at: usize) -> usize {
        self.members[at].closed.load(Ordering::Relaxed)
    }

    /// The nodes that have got a request for a key, once there are at least `count` such requests.
    pub(super) fn asked(&self, name: &str, count: usize) -> Vec<usize> {
        let wanted = key(name);
        let nodes = || {
            let asked = self.asked.lock().expect("not poisoned");
            Vec::from_iter(asked.iter().filter(|(_, key)| *key == wanted).map(|(at, _)| *at))
        };
        wait_until("the requests arrive", || nodes().len() >= count);
        nodes()
    }

    fn serve(self: Arc<Self>, at: usize, mut node: Node) {
        node.hello();
        node.greet(&Greeting::Welcome(Welcome { name: format!("n{at}"), ..welcome(true) }));
        let (arrived, due) = mpsc::channel::<(Instant, Frame<Request>)>();
        let mut writer = node.writer();
        let cluster = Arc::clone(&self);
        thread::spawn(move || {
            for (due_at, request) in due {
                thread::sleep(due_at.saturating_duration_since(Instant::now()));
                let is_paused = &cluster.members[at].is_paused;
                wait_until("the node resumes", || !is_paused.load(Ordering::Relaxed));
                if !writer.try_reply(&request, cluster.answer(at, &request)) {
                    return;
                }
            }
        });
        while let Some(request) = node.next_unless_reset() {
            if let Request::Get(Read { get: Get { key, .. }, .. })
            | Request::Put(Write { put: Put { key, .. }, .. }) = &request.message
            {
                self.asked.lock().expect("not poisoned").push((at, key.clone()));
            }
            // The writer has ended if the client has closed the connection.
            let _ = arrived.send((Instant::now() + self.members[at].plan.delay, request));
        }
        self.members[at].closed.fetch_add(1, Ordering::Relaxed);
    }

    fn answer(&self, at: usize, request: &Frame<Request>) -> Response {
        match &request.message {
            Request::Get(_) => found(request),
            Request::Put(_) => put_reply(Outcome::Ok),
            Request::Question(Question::Members) => {
                Response::Answer(Answer::Members(self.list(at)))
            }
            Request::Question(Question::Ring) => Response::Answer(Answer::Ring(self.ring())),
            _ => Response::Failure(FailureReason::other(FailureCode::Refused, "the key is empty")),
        }
    }

    fn list(&self, own: usize) -> Vec<MemberInfo> {
        let info = |(at, member): (usize, &Member)| MemberInfo {
            name: format!("n{at}"),
            id: String::new(),
            addr: member.addr.clone(),
            zone: member.plan.zone.to_owned(),
            state: "UN".to_owned(),
            leader: false,
            me: at == own,
            number: at as u16 + 1,
            share_percent: String::new(),
            seen_ms: None,
            note: String::new(),
            weight: 1,
        };
        self.members.iter().enumerate().map(info).collect()
    }

    fn ring(&self) -> RingInfo {
        let partition = PartitionInfo {
            first: 0,
            slots: 16_384,
            owners: (1..self.members.len()).map(|at| format!("n{at}")).collect(),
            change: String::new(),
            goal: Vec::new(),
            former: Vec::new(),
            since: 0,
        };
        RingInfo { partitions: vec![partition], ..RingInfo::default() }
    }
}
