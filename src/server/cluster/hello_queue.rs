//! The hellos to addresses that have not answered, while they wait for room in the UDP socket.
//!
//! Linux keeps a datagram to a machine that does not answer ARP for 3 s, and charges it to the socket
//! (arp(7)). A hundred dead seed records would so fill the buffer that the heartbeats need.
//!
//! Invariant: each address has one place in the queue, so all get their turn however often they are
//! called. Not here: when the socket has room (`datagrams`).

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// For how long after its last datagram an address counts as alive. It is called every 5 s at least.
const ALIVE_TIME: Duration = Duration::from_secs(6);
/// The most addresses that are remembered as alive.
const ALIVE_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct HelloQueue {
    order: VecDeque<SocketAddr>,
    latest: BTreeMap<SocketAddr, Vec<u8>>,
    heard: BTreeMap<SocketAddr, Instant>,
}

impl HelloQueue {
    pub(super) fn on_heard(&mut self, from: SocketAddr, now: Instant) {
        if self.heard.len() >= ALIVE_MAX {
            self.heard.retain(|_, at| now < *at + ALIVE_TIME);
        }
        if self.heard.len() < ALIVE_MAX {
            self.heard.insert(from, now);
        }
    }

    /// Whether a hello to this address must take the queue.
    pub(super) fn is_silent(&self, addr: SocketAddr, now: Instant) -> bool {
        self.heard.get(&addr).is_none_or(|at| now >= *at + ALIVE_TIME)
    }

    /// Adds a hello, in place of one that still waits for the same address.
    pub(super) fn push(&mut self, to: SocketAddr, hello: Vec<u8>) {
        if self.latest.insert(to, hello).is_none() {
            self.order.push_back(to);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    pub(super) fn pop(&mut self) -> Option<(SocketAddr, Vec<u8>)> {
        self.latest.remove_entry(&self.order.pop_front()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_address_gets_its_latest_hello_although_rounds_outrun_the_socket() {
        let mut queue = HelloQueue::default();
        let mut sent = Vec::new();
        for round in 0..3 {
            (1..=3).for_each(|port| queue.push(([127, 0, 0, 1], port).into(), vec![round]));
            sent.extend(queue.pop().map(|(to, hello)| (to.port(), hello[0])));
        }
        assert_eq!(sent, [(1, 0), (2, 1), (3, 2)]);
    }
}
