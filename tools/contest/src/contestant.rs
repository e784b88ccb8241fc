//! A contestant: one node of a membership protocol, without clock, sockets or randomness of its
//! own.
//!
//! Invariant: all contestants see the same network, faults and seeds, and are asked the same
//! questions.

use std::time::Duration;

/// One node's opinion of another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Seen {
    /// Up, or nothing says otherwise.
    Alive,
    /// Perhaps down.
    Suspect,
    /// Down.
    Down,
}

/// The opinion of a node of which nothing is known, unless the contestant sets another.
pub const NOTHING: (Seen, u64) = (Seen::Down, 0);

/// A message between two nodes.
#[derive(Debug, Clone)]
pub enum Packet {
    /// A datagram, which may be lost.
    Datagram(Vec<u8>),
    /// An event on a connection, which the opener numbered.
    Stream {
        /// The node that opened the connection.
        opener: usize,
        /// The number that the opener gave the connection.
        conn: u64,
        /// The event.
        what: Stream,
    },
}

/// An event on a connection.
#[derive(Debug, Clone)]
pub enum Stream {
    /// Whole frames, with their lengths.
    Frames(Vec<u8>),
    /// The other side closed the connection.
    Close,
    /// The connection broke, or could not be opened.
    Failed,
}

impl Packet {
    /// The size of the payload in bytes, without the headers of UDP, TCP and lower layers.
    pub fn bytes(&self) -> u64 {
        match self {
            Packet::Datagram(bytes) | Packet::Stream { what: Stream::Frames(bytes), .. } => {
                bytes.len() as u64
            }
            Packet::Stream { what: Stream::Close | Stream::Failed, .. } => 0,
        }
    }
}

/// One node.
pub trait Contestant {
    /// Starts node `place` of `count`. `run_id` counts its starts from 1. The node knows all other
    /// nodes and their addresses.
    fn start(place: usize, count: usize, run_id: u64, seed: u64, now: Duration) -> Self;
    /// Handles a packet from another node.
    fn deliver(&mut self, now: Duration, from: usize, packet: Packet);
    /// Handles the timers that are due.
    fn tick(&mut self, now: Duration);
    /// When [`Contestant::tick`] is due.
    fn due(&self) -> Duration;
    /// Moves the messages to send into `out`.
    fn drain(&mut self, out: &mut Vec<(usize, Packet)>);
    /// Fills in the node's opinion of each node, itself included, and the latest `run_id` that it
    /// knows of each, or 0.
    fn survey(&self, all: &mut [(Seen, u64)]);
    /// Like [`Contestant::survey`], for one node.
    fn look(&self, other: usize, count: usize) -> (Seen, u64) {
        let mut all = vec![NOTHING; count];
        self.survey(&mut all);
        all[other]
    }
}

/// The nodes to which a restarted node announces itself, where its protocol requires that.
pub fn calls(place: usize, count: usize) -> impl Iterator<Item = usize> {
    (1..=3.min(count - 1)).map(move |step| (place + step * (count / 4).max(1)) % count)
}
