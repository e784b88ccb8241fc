//! All connections of a benchmark: chooses one for each request, and collects the outcomes.
//!
//! A request goes to the replica of its key that will probably answer first. Nodes that are
//! unreachable, not ready or silent are skipped as long as others can take requests.
//!
//! Invariant: every request that was sent ends in exactly one [`Completion`]. Not here: opening
//! connections (`maintenance`), and which replica is the fastest (`selector`).

use std::io;
use std::time::{Duration, Instant};

use mio::{Events, Poll, Token};

use super::completion::{Completion, Outcome};
use super::connection::{Connection, Outgoing, Readiness};
use super::requests::{Request, Requests};
use super::selector::NodeSelector;
use super::timer::Timer;
use crate::client::routes::Routes;
use crate::key::Key;
use crate::ring::{Slot, Token as KeyToken};
use crate::security::Credentials;
use crate::wire::{Hello, RingInfo};

/// The time between two attempts to reach a node.
pub(super) const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);
/// How many connections of a node are considered for one request. Under overload most are full, and
/// checking hundreds would cost more than the request. The next request starts at other
/// connections.
const CANDIDATES_MAX: usize = 8;
/// The size of one read.
const READ_BYTES: usize = 64 * 1024;
const TIMER: Token = Token(usize::MAX);

/// A connection and its node.
pub(super) struct Link {
    pub connection: Connection,
    /// The index of the node in [`Routes::nodes`].
    pub node: usize,
    /// The number of attempts to connect since the connection was last open.
    pub tries: usize,
    /// For a closed connection, the time of the next attempt to connect. During the handshake, the
    /// time at which the attempt is given up.
    pub dial_at: Instant,
    /// The reason why the connection was last closed.
    pub why: String,
}

pub(super) struct Links {
    pub(super) poll: Poll,
    events: Events,
    timer: Timer,
    pub(super) routes: Routes,
    pub(super) links: Vec<Link>,
    /// For each node, the indices of its connections in `links`.
    pub(super) by_node: Vec<Vec<usize>>,
    /// The latency estimates by which a node is chosen.
    pub(super) selector: NodeSelector,
    /// The connections that may have bytes to write.
    pub(super) dirty: Vec<usize>,
    pub(super) hello: Hello,
    pub(super) credentials: Option<Credentials>,
    /// How long a node may take to complete the handshake, and to answer a request.
    pub(super) connect_timeout: (Duration, Duration),
    pub(super) connections: usize,
    turn: usize,
    pub(super) swept: Instant,
    pub(super) asked: Instant,
    pub(super) ring: Option<RingInfo>,
    bytes: Vec<u8>,
}

impl Links {
    /// Creates `connections` connections, spread over the nodes of `routes`, but at least one to
    /// each node. None is open yet.
    pub(super) fn new(
        routes: Routes,
        connections: usize,
        (hello, credentials): (Hello, Option<Credentials>),
        connect_timeout: (Duration, Duration),
    ) -> io::Result<Self> {
        let poll = Poll::new()?;
        let timer = Timer::new(poll.registry(), TIMER)?;
        let now = Instant::now();
        let mut links = Links {
            poll,
            events: Events::with_capacity(1024),
            timer,
            routes,
            links: Vec::new(),
            by_node: Vec::new(),
            selector: NodeSelector::default(),
            dirty: Vec::new(),
            hello,
            credentials,
            connect_timeout,
            connections,
            turn: 0,
            swept: now,
            asked: now,
            ring: None,
            bytes: vec![0; READ_BYTES],
        };
        links.add_missing_links(now);
        Ok(links)
    }

    /// Chooses the connection for a request to this slot; `None` while no connection can take it.
    pub(super) fn choose(&mut self, slot: Slot, now: Instant) -> Option<usize> {
        self.turn = self.turn.wrapping_add(1);
        let (replicas, members) = (self.routes.replicas(slot), &self.routes.members);
        // Any member can forward a request. That costs a hop, but less than waiting for a replica
        // that has stopped answering.
        let ways = [
            (replicas, Readiness::Yes),
            (members, Readiness::Yes),
            (replicas, Readiness::Silent),
            (members, Readiness::Silent),
        ];
        ways.into_iter().find_map(|(nodes, least)| self.pick(nodes, least, now))
    }

    /// Chooses a connection to the fastest of these nodes. The connections of a node are used
    /// round-robin.
    fn pick(&self, nodes: &[usize], least: Readiness, now: Instant) -> Option<usize> {
        let fits = |link: &usize| self.links[*link].connection.readiness(now) >= least;
        let link = |node: usize| {
            let links = &self.by_node[node];
            let (before, after) = links.split_at(self.turn / nodes.len() % links.len());
            after.iter().chain(before).take(CANDIDATES_MAX).copied().find(fits)
        };
        self.selector.fastest(nodes, self.turn, link)
    }

    /// Adds a request to the next write of a connection.
    pub(super) fn send(
        &mut self,
        link: usize,
        request: Request,
        requests: &Requests,
        key: (Key, KeyToken),
        now: Instant,
    ) {
        let encode = |id, out: &mut Vec<u8>| requests.encode(&request, key, id, out);
        let asked = self.links[link].connection.enqueue(Outgoing::Request(request), now, encode);
        asked.expect("the longest value fits into a frame");
        self.selector.asked(self.links[link].node);
        self.dirty.push(link);
    }

    /// Makes a connection take no requests before `until`.
    pub(super) fn pause_until(&mut self, link: usize, until: Instant) {
        self.links[link].connection.pause_until(until);
    }

    /// Writes the enqueued requests, with one write per connection.
    pub(super) fn write(&mut self, ended: &mut Vec<Completion>) {
        let mut dirty = std::mem::take(&mut self.dirty);
        dirty.sort_unstable();
        dirty.dedup();
        for at in dirty.drain(..) {
            if let Err(why) = self.links[at].connection.write() {
                self.close(at, &why, ended);
            }
        }
        self.dirty = dirty;
    }

    /// Waits for events on the sockets, at most until `until`, and reads all answers that have
    /// arrived.
    pub(super) fn wait(
        &mut self,
        until: Option<Instant>,
        ended: &mut Vec<Completion>,
    ) -> io::Result<()> {
        let limit = self.timer.set(until, Instant::now())?;
        match self.poll.poll(&mut self.events, Some(limit)) {
            Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
            _ => {}
        }
        let events = std::mem::replace(&mut self.events, Events::with_capacity(0));
        for event in events.iter().filter(|event| event.token() != TIMER) {
            let at = event.token().0;
            if event.is_writable() {
                self.dirty.push(at);
            }
            if event.is_readable() || event.is_read_closed() || event.is_error() {
                self.read(at, event.is_read_closed() || event.is_error(), ended);
            }
        }
        self.events = events;
        Ok(())
    }

    fn read(&mut self, at: usize, to_end: bool, ended: &mut Vec<Completion>) {
        let mut answers = Vec::new();
        let link = &mut self.links[at];
        let (node, selector) = (link.node, &mut self.selector);
        let read = link.connection.read(&mut self.bytes, to_end, |answer| match answer.asked {
            Outgoing::Request(request) => {
                let outcome = Outcome::of(answer.message);
                match outcome {
                    Outcome::Read(_) | Outcome::Written => {
                        let after = answer.at.saturating_duration_since(answer.sent);
                        selector.answered(node, after, answer.at);
                    }
                    _ => selector.failed(node, answer.at),
                }
                ended.push(Completion {
                    request,
                    link: at,
                    sent: answer.sent,
                    at: answer.at,
                    outcome,
                });
            }
            Outgoing::Question => answers.push(answer.message),
        });
        if link.connection.is_open() {
            link.tries = 0;
        }
        for answer in answers {
            self.update_from_ring(answer);
        }
        if let Err(why) = read {
            self.close(at, &why, ended);
        }
    }

    /// Closes a connection, and ends its requests in flight as disconnected.
    pub(super) fn close(&mut self, at: usize, why: &str, ended: &mut Vec<Completion>) {
        let now = Instant::now();
        let link = &mut self.links[at];
        let node = &self.routes.nodes[link.node];
        // A host name may have several addresses. Pause only after all of them have been tried.
        let pause = if link.tries.is_multiple_of(node.addrs.len()) {
            RECONNECT_INTERVAL
        } else {
            Duration::ZERO
        };
        link.dial_at = now + pause;
        link.why = why.to_owned();
        self.selector.lost(link.node, now);
        for (asked, sent) in link.connection.close(now) {
            if let Outgoing::Request(request) = asked {
                let outcome = Outcome::Disconnected(format!("{}: {why}", node.name));
                self.selector.failed(link.node, now);
                ended.push(Completion { request, link: at, sent, at: now, outcome });
            }
        }
    }
}
