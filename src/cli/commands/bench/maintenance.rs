//! Keeps the connections of a benchmark open while nodes stop, restart, join and leave.
//!
//! A closed connection is retried every second, requests that have timed out are ended, and the
//! ring is polled so that new members get their share of the requests.

use std::io;
use std::time::{Duration, Instant};

use mio::Token;

use super::completion::{Completion, Outcome};
use super::connection::{Connection, Outgoing, Readiness};
use super::links::{Link, Links, RECONNECT_INTERVAL};
use crate::ring::{Epoch, Slot, Token as KeyToken};
use crate::wire::{self, Answer, Frame, Message, Question};

/// The interval at which requests are checked for timeouts.
const TIMEOUT_SWEEP_INTERVAL: Duration = Duration::from_millis(50);

impl Links {
    /// Adds connections to new nodes.
    pub(super) fn add_missing_links(&mut self, now: Instant) {
        let nodes = self.routes.nodes.len();
        for node in self.by_node.len()..nodes {
            let share = self.connections / nodes + usize::from(node < self.connections % nodes);
            let first = self.links.len();
            for _ in 0..share.max(1) {
                let connection = Connection::closed(now);
                self.links.push(Link {
                    connection,
                    node,
                    tries: 0,
                    dial_at: now,
                    why: String::new(),
                });
            }
            self.by_node.push((first..self.links.len()).collect());
            self.selector.add();
        }
    }

    /// Opens the connections. Waits for the nodes that are reported as up, at most for the connect
    /// timeout.
    pub(super) fn open(&mut self) -> io::Result<()> {
        let end = Instant::now() + self.connect_timeout.0;
        let mut none = Vec::new();
        self.dial(Instant::now());
        while Instant::now() < end && self.links.iter().any(|link| self.is_awaited(link)) {
            self.wait(None, &mut none)?;
            self.write(&mut none);
            self.dial(Instant::now());
        }
        Ok(())
    }

    fn is_awaited(&self, link: &Link) -> bool {
        let node = &self.routes.nodes[link.node];
        let has_failed = link.connection.is_closed() && link.tries >= node.addrs.len();
        node.up && !link.connection.is_open() && !has_failed
    }

    /// Returns the name, address and last error of each member without an open connection, and the
    /// number of members that have one.
    pub(super) fn unreachable(&self) -> (Vec<(String, String, String)>, usize) {
        let is_open = |link: &usize| self.links[*link].connection.is_open();
        let (open, closed): (Vec<usize>, Vec<usize>) =
            self.routes.members.iter().partition(|node| self.by_node[**node].iter().any(is_open));
        let told = |place: usize| {
            let (node, link) = (&self.routes.nodes[place], &self.links[self.by_node[place][0]]);
            let why = if link.why.is_empty() { "no answer" } else { &link.why };
            let addr = node.addrs.first().map(ToString::to_string).unwrap_or_default();
            (node.name.clone(), addr, why.to_owned())
        };
        (closed.into_iter().map(told).collect(), open.len())
    }

    /// Does the periodic work: ends requests that have timed out, reopens closed connections, and
    /// asks for the ring.
    pub(super) fn maintain(&mut self, now: Instant, ended: &mut Vec<Completion>) {
        if now < self.swept + TIMEOUT_SWEEP_INTERVAL {
            return;
        }
        self.swept = now;
        for at in 0..self.links.len() {
            self.expire_requests(at, now, ended);
        }
        self.dial(now);
        if self.routes.epoch().is_some() && now >= self.asked + RECONNECT_INTERVAL {
            self.asked = now;
            self.ask_for_ring(now);
        }
    }

    fn expire_requests(&mut self, at: usize, now: Instant, ended: &mut Vec<Completion>) {
        let Some(limit) = now.checked_sub(self.connect_timeout.1) else { return };
        while let Some((asked, sent)) = self.links[at].connection.take_timed_out(limit) {
            if let Outgoing::Request(request) = asked {
                self.selector.failed(self.links[at].node, now);
                ended.push(Completion {
                    request,
                    link: at,
                    sent,
                    at: now,
                    outcome: Outcome::TimedOut,
                });
            }
            if !self.links[at].connection.has_received_since(sent) {
                return self.close(at, "the node is silent", ended);
            }
        }
    }

    /// Starts the connection attempts that are due, and gives up those whose handshake has timed
    /// out.
    fn dial(&mut self, now: Instant) {
        for at in 0..self.links.len() {
            let link = &mut self.links[at];
            let is_member = self.routes.members.contains(&link.node);
            if link.connection.is_open() || now < link.dial_at || !is_member {
                continue;
            }
            if !link.connection.is_closed() {
                self.close(at, "no answer", &mut Vec::new());
                continue;
            }
            let addrs = &self.routes.nodes[link.node].addrs;
            let addr = addrs[link.tries % addrs.len()];
            link.tries += 1;
            link.dial_at = now + self.connect_timeout.0;
            let dialled = link.connection.dial(
                addr,
                (&self.hello, self.credentials.as_ref()),
                self.poll.registry(),
                Token(at),
            );
            if let Err(error) = dialled {
                self.close(at, &error.to_string(), &mut Vec::new());
            }
        }
    }

    /// Asks a node for the ring and the members. The members are asked for second, so that the
    /// answer has the addresses of all nodes in that ring.
    fn ask_for_ring(&mut self, now: Instant) {
        let Some(at) =
            self.links.iter().position(|link| link.connection.readiness(now) == Readiness::Yes)
        else {
            return;
        };
        for question in [Question::Ring, Question::Members] {
            let message = Message::Question(question);
            let encode = |request, out: &mut Vec<u8>| {
                let (slot, token) = (Slot::FIRST, KeyToken(0));
                wire::encode(&Frame { slot, epoch: Epoch(0), request, token, message }, out)
            };
            let asked = self.links[at].connection.enqueue(Outgoing::Question, now, encode);
            asked.expect("a question fits into a frame");
        }
        self.dirty.push(at);
    }

    /// Handles an answer to `ask_for_ring`, and updates the routes once both answers have arrived.
    pub(super) fn update_from_ring(&mut self, answer: Message) {
        match answer {
            Message::Answer(Answer::Ring(ring)) => self.ring = Some(ring),
            Message::Answer(Answer::Members(members)) => {
                if let Some(ring) = self.ring.take() {
                    self.routes.update_from_ring(&ring, &members);
                    self.add_missing_links(Instant::now());
                }
            }
            // A node that is not ready refuses; another one is asked next time.
            _ => {}
        }
    }
}
