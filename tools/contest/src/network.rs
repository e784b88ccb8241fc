//! The simulated network: time, delays, losses, and nodes that are slow or gone, from one seed.
//!
//! A datagram takes 0.1 to 1 ms, or is lost. Bytes are counted as a node hands them to UDP, without
//! the headers of UDP and lower layers.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use crate::node::Node;

/// The longest one-way delay.
const DELAY: Duration = Duration::from_millis(1);

/// The nodes and the network between them.
pub struct Network {
    pub now: Duration,
    pub nodes: Vec<Option<Node>>,
    pub starts: Vec<u64>,
    /// The fraction of all datagrams that is lost.
    pub loss: f64,
    /// Nodes below this index and the others cannot reach each other.
    pub split: Option<usize>,
    /// The bytes that each node sent, and the longest datagram.
    pub sent: Vec<u64>,
    pub largest: u64,
    /// Until when a node is stalled: its messages and timers wait.
    stalled_until: Vec<Duration>,
    pub random: ChaCha8Rng,
    queue: BinaryHeap<Reverse<Entry>>,
    order: u64,
}

struct Entry {
    at: Duration,
    order: u64,
    node: usize,
    start: u64,
    what: Option<(usize, Vec<u8>)>,
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        self.order == other.order
    }
}

impl Eq for Entry {}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Entry {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.order).cmp(&(other.at, other.order))
    }
}

impl Network {
    /// All nodes start within a second.
    pub fn new(count: usize, seed: u64) -> Self {
        let mut network = Network {
            now: Duration::ZERO,
            nodes: (0..count).map(|_| None).collect(),
            starts: vec![0; count],
            loss: 0.0,
            split: None,
            sent: vec![0; count],
            largest: 0,
            stalled_until: vec![Duration::ZERO; count],
            random: ChaCha8Rng::seed_from_u64(seed),
            queue: BinaryHeap::new(),
            order: 0,
        };
        for place in 0..count {
            network.run(1.0 / count as f64);
            network.start(place);
        }
        network
    }

    pub fn count(&self) -> usize {
        self.nodes.len()
    }

    /// A random node.
    pub fn any(&mut self) -> usize {
        self.random.random_range(0..self.count())
    }

    /// Stops a node.
    pub fn kill(&mut self, place: usize) {
        self.nodes[place] = None;
    }

    /// Starts a node, for the first time or again.
    pub fn start(&mut self, place: usize) {
        self.starts[place] += 1;
        let seed = self.random.random();
        let node = Node::start(place, self.count(), self.starts[place], seed, self.now);
        self.nodes[place] = Some(node);
        self.settle(place);
    }

    /// Stalls a node for `seconds` seconds; what it missed reaches it then.
    pub fn hold(&mut self, place: usize, seconds: f64) {
        self.stalled_until[place] = self.now + Duration::from_secs_f64(seconds);
    }

    fn put(&mut self, at: Duration, node: usize, what: Option<(usize, Vec<u8>)>) {
        self.order += 1;
        let (order, start) = (self.order, self.starts[node]);
        self.queue.push(Reverse(Entry { at, order, node, start, what }));
    }

    fn settle(&mut self, place: usize) {
        let Some(node) = &mut self.nodes[place] else { return };
        let (out, due) = (node.drain(), node.due());
        if due < Duration::MAX {
            let at = due.max(self.now + Duration::from_nanos(1));
            self.put(at, place, None);
        }
        for (to, datagram) in out {
            self.send(place, to, datagram);
        }
    }

    fn send(&mut self, from: usize, to: usize, datagram: Vec<u8>) {
        if to >= self.count() {
            return;
        }
        self.sent[from] += datagram.len() as u64;
        self.largest = self.largest.max(datagram.len() as u64);
        let delay = DELAY.mul_f64(self.random.random_range(0.1..1.0));
        let cut = self.split.is_some_and(|left| (from < left) != (to < left));
        if !cut && !self.loses() {
            self.put(self.now + delay, to, Some((from, datagram)));
        }
    }

    fn loses(&mut self) -> bool {
        self.loss > 0.0 && self.random.random_bool(self.loss)
    }

    /// Runs for `seconds` seconds.
    pub fn run(&mut self, seconds: f64) {
        self.watch(seconds, |_, _, _| false);
    }

    /// Runs for `seconds` seconds, or until `seen` returns true. `seen` is called with a node after
    /// each event there. Returns whether it returned true.
    pub fn watch(
        &mut self,
        seconds: f64,
        mut seen: impl FnMut(Duration, usize, &Node) -> bool,
    ) -> bool {
        let end = self.now + Duration::from_secs_f64(seconds);
        while let Some(Reverse(next)) = self.queue.peek() {
            if next.at > end {
                break;
            }
            let Some(Reverse(next)) = self.queue.pop() else { break };
            self.now = self.now.max(next.at);
            let place = next.node;
            if self.happen(next)
                && let Some(node) = &self.nodes[place]
                && seen(self.now, place, node)
            {
                return true;
            }
        }
        self.now = end;
        false
    }

    /// Handles an event. Returns whether the node processed it.
    fn happen(&mut self, entry: Entry) -> bool {
        let place = entry.node;
        if self.stalled_until[place] > self.now {
            let at = self.stalled_until[place];
            self.queue.push(Reverse(Entry { at, ..entry }));
            return false;
        }
        let ends = entry.start != self.starts[place];
        let Some(node) = &mut self.nodes[place] else { return false };
        match entry.what {
            Some((from, datagram)) => node.deliver(self.now, from, datagram),
            // Outdated: the node restarted, or an earlier event already planned the next tick.
            None if ends || node.due() > self.now => return false,
            None => node.tick(self.now),
        }
        self.settle(place);
        true
    }
}
