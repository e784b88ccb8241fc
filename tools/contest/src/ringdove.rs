//! Ringdove's control machine as a contestant. Its disk is written at once.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use ringdove::causality::Secret;
use ringdove::control::{Control, ControlConfig, ControlState, Effect, Event};
use ringdove::ring::{
    ClusterId, Epoch, Member, MemberNumber, NodeId, Partition, Ring, Settings, Slot, found,
};
use ringdove::wire::gossip::MemberState;

use crate::contestant::{Contestant, Packet, Seen};

/// A control machine and its outgoing messages.
pub struct Ringdove {
    control: Control,
    out: Vec<(usize, Packet)>,
    born: Duration,
    me: usize,
    run_id: u64,
}

/// Where a node listens.
pub fn addr(place: usize) -> SocketAddr {
    ([10, 0, (place >> 8) as u8, place as u8], 7400).into()
}

/// The index of the node that listens at this address.
pub fn place(addr: SocketAddr) -> usize {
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
    Ring { members, partitions, ..ring }.with_all_features()
}

impl Ringdove {
    fn step(&mut self, now: Duration, event: Event) {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            let mut effects = Vec::new();
            // Answers to probes carry the time, which costs bytes.
            self.control.set_wall_clock(1_700_000_000_000 + now.as_millis() as u64);
            self.control.step(now.saturating_sub(self.born), event, &mut effects);
            for effect in effects {
                match effect {
                    Effect::Datagram(to, bytes) => {
                        self.out.push((place(to), Packet::Datagram(bytes)));
                    }
                    Effect::Persist(number, _) => events.push_back(Event::Persisted(number)),
                    // Lanes, name lookups, answers and logs play no part here.
                    _ => {}
                }
            }
        }
    }
}

impl Contestant for Ringdove {
    fn start(place: usize, count: usize, run_id: u64, seed: u64, now: Duration) -> Self {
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
        (state.id, state.boot, state.ring) = (id(place), run_id - 1, Some(ring(count)));
        let control = Control::new(config, state, seed).expect("a fine configuration");
        let mut node = Ringdove { control, out: Vec::new(), born: now, me: place, run_id };
        node.step(now, Event::Tick);
        node.step(now, Event::LogPosition(vec![1_000_000, 1_000_000]));
        node
    }

    fn deliver(&mut self, now: Duration, from: usize, packet: Packet) {
        if let Packet::Datagram(bytes) = packet {
            self.step(now, Event::Datagram(addr(from), bytes));
        }
    }

    fn tick(&mut self, now: Duration) {
        self.step(now, Event::Tick);
    }

    fn due(&self) -> Duration {
        self.born + self.control.next_deadline()
    }

    fn drain(&mut self, out: &mut Vec<(usize, Packet)>) {
        out.append(&mut self.out);
    }

    fn survey(&self, all: &mut [(Seen, u64)]) {
        for (other, seen) in all.iter_mut().enumerate() {
            *seen = self.look(other, 0);
        }
    }

    fn look(&self, other: usize, _count: usize) -> (Seen, u64) {
        if other == self.me {
            return (Seen::Alive, self.run_id);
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
