//! One node: Ringdove's control machine, whose disk is written at once.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use ringdove_control::{Control, ControlConfig, ControlState, Effect, Event};
use ringdove_protocol::causality::Secret;
use ringdove_protocol::ring::{
    ClusterId, Epoch, Member, MemberNumber, NodeId, Partition, Ring, Settings, Slot, found,
};
use ringdove_protocol::wire::gossip::MemberState;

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

/// A control machine and its outgoing datagrams.
pub struct Node {
    control: Control,
    out: Vec<(usize, Vec<u8>)>,
    born: Duration,
    me: usize,
    start: u64,
}

/// Where a node listens.
fn addr(place: usize) -> SocketAddr {
    ([10, 0, (place >> 8) as u8, place as u8], 7400).into()
}

/// The index of the node that listens at this address.
fn place(addr: SocketAddr) -> usize {
    match addr {
        SocketAddr::V4(addr) => {
            let [_, _, high, low] = addr.ip().octets();
            usize::from(high) << 8 | usize::from(low)
        }
        SocketAddr::V6(_) => usize::MAX,
    }
}

fn id(place: usize) -> NodeId {
    NodeId((place as u128 + 1) << 96)
}

fn ring(count: usize) -> Ring {
    let member = |place: usize| Member {
        number: MemberNumber(place as u16 + 1),
        id: id(place),
        name: format!("node-{place:04}"),
        addr: addr(place),
        zone: String::new(),
        weight: 1,
        since: Epoch(1),
        leaving: false,
    };
    let members: Vec<Member> = (0..count).map(member).collect();
    let first = members[..1].to_vec();
    let ring = found(ClusterId(1), Secret([7; 16]), first, Settings::default());
    // Partitions play no part here: one is enough.
    let row = members.iter().take(3).map(|member| member.number).collect();
    let partitions = Slot::new(0).map(|slot| Partition::settled(slot, row)).into_iter().collect();
    Ring { members, partitions, ..ring }
}

impl Node {
    fn step(&mut self, now: Duration, event: Event) {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            let mut effects = Vec::new();
            // Answers to probes carry the time, which costs bytes.
            self.control.set_wall_clock(1_700_000_000_000 + now.as_millis() as u64);
            self.control.step(now.saturating_sub(self.born), event, &mut effects);
            for effect in effects {
                match effect {
                    Effect::Datagram(to, bytes) => self.out.push((place(to), bytes)),
                    Effect::Persist(number, _) => events.push_back(Event::Persisted(number)),
                    // Lanes, name lookups, answers and logs play no part here.
                    _ => {}
                }
            }
        }
    }

    /// Starts node `place` of `count`. `start` counts its starts from 1. The node knows all other
    /// nodes and their addresses.
    pub fn start(place: usize, count: usize, start: u64, seed: u64, now: Duration) -> Self {
        let config = ControlConfig {
            name: format!("node-{place:04}"),
            advertise: addr(place),
            zone: String::new(),
            seeds: Vec::new(),
            expect: None,
            cluster: None,
            copies: 3,
            shards: 2,
        };
        let mut state = ControlState::new(&mut ChaCha8Rng::seed_from_u64(seed));
        (state.id, state.boot, state.ring) = (id(place), start - 1, Some(ring(count)));
        let control = Control::new(config, state, seed).expect("a fine configuration");
        let mut node = Node { control, out: Vec::new(), born: now, me: place, start };
        node.step(now, Event::Tick);
        node.step(now, Event::LogPosition(vec![1_000_000, 1_000_000]));
        node
    }

    /// Handles a datagram from another node.
    pub fn deliver(&mut self, now: Duration, from: usize, datagram: Vec<u8>) {
        self.step(now, Event::Datagram(addr(from), datagram));
    }

    /// Handles the timers that are due.
    pub fn tick(&mut self, now: Duration) {
        self.step(now, Event::Tick);
    }

    /// When [`Node::tick`] is due.
    pub fn due(&self) -> Duration {
        self.born + self.control.next_deadline()
    }

    /// Takes the datagrams to send, each with its receiver.
    pub fn drain(&mut self) -> Vec<(usize, Vec<u8>)> {
        std::mem::take(&mut self.out)
    }

    /// The node's opinion of a node, and the latest `start` that it knows of it, or 0.
    pub fn look(&self, other: usize) -> (Seen, u64) {
        if other == self.me {
            return (Seen::Alive, self.start);
        }
        match self.control.claim(MemberNumber(other as u16 + 1)) {
            // No message from that node has arrived since this start.
            None => (Seen::Alive, 0),
            Some(claim) => {
                let seen = match claim.state {
                    MemberState::Alive => Seen::Alive,
                    MemberState::Suspect => Seen::Suspect,
                    MemberState::Down | MemberState::Left => Seen::Down,
                };
                (seen, claim.boot)
            }
        }
    }
}
