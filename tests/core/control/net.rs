//! A simulated network of control machines, with checks of its own.
//!
//! Every step checks that none of these happens: two rings of one cluster and epoch, a node ID that
//! votes twice, a ring that is used without the saved vote of all its members, a datagram that is
//! too long.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::ChaCha8Rng;
use ringdove_control::{Control, ControlState, Event};
use ringdove_protocol::causality::Secret;
use ringdove_protocol::ring::{
    ClusterId, Epoch, Member, MemberNumber, NodeId, Partition, Ring, Settings, Slot, View, found,
};
use ringdove_protocol::wire::control::ControlMessage;
use ringdove_protocol::wire::datagram::{Datagram, Hello};
use ringdove_protocol::wire::gossip::{GossipHeader, Heartbeat, Protocols};
use ringdove_protocol::wire::{Finding, PROTOCOL_MIN, split_raw};
use siphasher::sip::SipHasher24;

use crate::machines::{Ids, Machines, Observer, new_state};
use crate::random::SimRng;

pub(crate) use crate::machines::{Conditions, LEAST as STEP, Node, addr};

pub fn seconds(seconds: f64) -> Duration {
    Duration::from_secs_f64(seconds)
}

impl Conditions {
    pub fn fine() -> Self {
        Conditions { double: 0.0, bounded: true, ..Conditions::HEALTHY }
    }

    pub fn foul(random: &mut ChaCha8Rng) -> Self {
        Conditions {
            loss: random.random_range(0.0..0.4),
            double: random.random_range(0.0..0.3),
            delay: Duration::from_millis(random.random_range(1..400)),
            disk: Duration::from_millis(random.random_range(1..3000)),
            bounded: true,
        }
    }
}

/// What was seen of the machines so far.
#[derive(Default)]
pub struct Checks {
    /// All votes ever on a disk.
    pub votes: BTreeMap<NodeId, u64>,
    pub rings: BTreeMap<(ClusterId, Epoch), u64>,
    /// The ring that all nodes got, if they did not found one.
    pub given: Option<Ring>,
    /// Further datagrams that never arrive.
    pub lost: Option<fn(&Datagram) -> bool>,
    /// The indexes of nodes that act as the previous release.
    pub old: Vec<usize>,
    /// Those of them that offer no protocol.
    pub offers_nothing: Vec<usize>,
    /// By prober and target: the last probe, and the longest gap.
    pub probed: BTreeMap<(usize, usize), (Duration, Duration)>,
    /// By node and target: how long after its probe it first asked relays.
    pub relayed: BTreeMap<(usize, usize), Duration>,
    /// The last header of each node.
    pub heads: BTreeMap<usize, GossipHeader>,
    /// How often each kind of control message was sent.
    pub told: BTreeMap<&'static str, usize>,
    /// A hash of all datagrams, with sender, receiver and time.
    pub talk: u64,
}

impl Observer for Checks {
    fn rewrites(&mut self, from: usize, bytes: Vec<u8>) -> Vec<u8> {
        if !self.old.contains(&from) {
            return bytes;
        }
        let mut datagram = Datagram::decode(&bytes).expect("own bytes");
        if let Datagram::Hello(Hello { protocols, .. })
        | Datagram::Probe(Heartbeat { protocols, .. })
        | Datagram::Ack(Heartbeat { protocols, .. }) = &mut datagram
        {
            // Without a ring of its own protocol, the previous release offers none if it is held.
            let offers = if self.offers_nothing.contains(&from) { 0 } else { protocols.offers };
            *protocols = Protocols { speaks: PROTOCOL_MIN, offers, ..*protocols };
        }
        datagram.encode()
    }

    fn sends(&mut self, now: Duration, from: usize, to: Option<usize>, bytes: &[u8]) -> bool {
        let mut hasher = SipHasher24::new();
        hasher.write(bytes);
        hasher.write(format!("{} {now:?} {from} {to:?}", self.talk).as_bytes());
        self.talk = hasher.finish();
        let datagram = Datagram::decode(bytes).expect("own bytes");
        self.heads.extend(datagram.head().map(|head| (from, *head)));
        if self.lost.is_some_and(|lost| lost(&datagram)) {
            return false;
        }
        if let (Datagram::Probe(_), Some(target)) = (&datagram, to) {
            let (last, longest) = self.probed.get(&(from, target)).copied().unwrap_or_default();
            self.probed.insert((from, target), (now, longest.max(now - last)));
        }
        if let Datagram::Ask(errand) = &datagram {
            let pair = (from, usize::from(errand.target.0) - 1);
            let probed = self.probed.get(&pair).map_or(now, |(last, _)| *last);
            self.relayed.entry(pair).or_insert(now - probed);
        }
        true
    }

    fn tells(&mut self, message: Box<ControlMessage>) -> Option<Box<ControlMessage>> {
        *self.told.entry(message.name()).or_default() += 1;
        let mut bytes = Vec::new();
        message.encode(&mut bytes).expect("it fits into a frame");
        let mut bytes = bytes::BytesMut::from(&bytes[..]);
        let (header, body) = split_raw(&mut bytes).expect("own bytes").expect("a frame");
        Some(Box::new(ControlMessage::decode(header, &body).expect("own bytes")))
    }

    /// Keeps only what the file would hold.
    fn writes(&mut self, _at: usize, state: Box<ControlState>) -> ControlState {
        ControlState::decode(&state.encode()).expect("own bytes")
    }

    fn wrote(&mut self, state: &ControlState) {
        if let Some(vote) = &state.vote {
            let before = self.votes.insert(state.id, vote.hash());
            assert!(before.is_none_or(|before| before == vote.hash()), "{} voted twice", state.id);
        }
    }

    fn published(&mut self, nodes: &[Node], _ids: &Ids, at: usize, view: &View) {
        if self.given.is_some() {
            return;
        }
        let (node, ring) = (&nodes[at], &view.ring);
        ring.check().expect("published rings are rings");
        let hash = *self.rings.entry((ring.cluster, ring.epoch)).or_insert(ring.hash());
        assert_eq!(hash, ring.hash(), "two rings of {} epoch {}", ring.cluster, ring.epoch);
        assert_eq!(node.disk.ring.as_ref(), Some(&**ring), "used before it was on the disk");
        if ring.epoch == Epoch(1) {
            let vote = node.disk.vote.as_ref().expect("no founding without a vote").hash();
            for member in &ring.members {
                assert_eq!(self.votes.get(&member.id), Some(&vote), "founded without a vote");
            }
        }
    }
}

/// The problem with this code that a node finds, if it finds one.
pub fn finding(net: &Net, place: usize, code: &str) -> Option<Finding> {
    net.machine(place).doctor().into_iter().find(|finding| finding.code == code)
}

pub type Net = Machines<Checks>;

impl Net {
    /// A net without nodes.
    pub fn empty(seed: u64) -> Self {
        let mut net = Machines::new(SimRng::new(seed, "control"), Checks::default());
        net.conditions = Conditions::fine();
        net
    }

    /// Adds a node that is not started yet. `seeds` are indexes of nodes.
    pub fn add(&mut self, seeds: &[usize]) -> usize {
        self.add_all(1, seeds);
        self.nodes.len() - 1
    }

    /// A net of so many founders, all started.
    pub fn cluster(seed: u64, count: usize) -> Self {
        let mut net = Net::empty(seed);
        let all: Vec<usize> = (0..count).collect();
        net.add_all(count, &all);
        all.iter().for_each(|node| net.start(*node));
        net
    }

    /// A net of `count` members with a given ring, which they did not found. Only the first
    /// `running` of them exist, and are started.
    pub fn members(seed: u64, count: usize, running: usize) -> Self {
        let mut net = Net::empty(seed);
        net.add_all(running, &[]);
        let member = |place: usize| {
            let id = net.nodes.get(place).map_or(NodeId(1 << 100 | place as u128), |it| it.disk.id);
            let (number, name) = (MemberNumber(place as u16 + 1), format!("n{}", place + 1));
            let (addr, zone, since) = (addr(place), String::new(), Epoch(1));
            Member { number, id, name, addr, zone, weight: 1, since, leaving: false }
        };
        // One partition is enough for these tests.
        let replica_set = (1..=count.min(3)).map(|n| MemberNumber(n as u16)).collect();
        let members: Vec<Member> = (0..count).map(member).collect();
        let settings = Settings::default();
        let ring = Ring {
            partitions: vec![Partition::settled(Slot::all().next().expect("slot 0"), replica_set)],
            ..found(ClusterId(7), Secret([1; 16]), members[..1].to_vec(), settings)
        };
        let ring = Ring { members, ..ring };
        ring.check().expect("a ring");
        net.nodes.iter_mut().for_each(|node| node.disk.ring = Some(ring.clone()));
        net.observer.given = Some(ring);
        (0..running).for_each(|place| net.start(place));
        net
    }

    pub fn run(&mut self, length: f64) {
        self.run_until(seconds(length), |_| false);
    }

    /// Runs for this many seconds, or until `done`, which is checked every 50 ms.
    pub fn run_slices(&mut self, length: f64, done: impl Fn(&Net) -> bool) -> bool {
        let end = self.now + seconds(length);
        while !done(self) {
            if self.now >= end {
                return false;
            }
            self.run(0.05);
        }
        true
    }

    /// Stops a node cleanly.
    pub fn stop(&mut self, place: usize) {
        self.step(place, Event::Stop);
        self.kill(place);
    }

    /// Kills a node and takes its directory away.
    pub fn wipe(&mut self, place: usize) {
        self.kill(place);
        self.nodes[place].disk = new_state(&mut self.rng);
    }

    pub fn machine(&self, place: usize) -> &Control {
        self.nodes[place].machine.as_ref().expect("a running node")
    }

    pub fn waiting(&self, place: usize) -> String {
        self.machine(place).status_part().waiting
    }

    /// The members that are up in a node's view, including the node itself.
    pub fn seen(&self, place: usize) -> BTreeSet<MemberNumber> {
        let Some(view) = self.nodes[place].view.as_ref() else { return BTreeSet::new() };
        let numbers = view.ring.members.iter().map(|member| member.number);
        numbers.filter(|number| view.is_up(*number)).collect()
    }

    pub fn ring_of(&self, place: usize) -> Option<(ClusterId, u64)> {
        let view = self.nodes[place].view.as_ref()?;
        Some((view.ring.cluster, view.ring.hash()))
    }

    /// Whether all running members see each other as up, and the rest as down.
    pub fn settled_members(&self) -> bool {
        let running = || self.nodes.iter().filter(|node| node.machine.is_some());
        let ids: BTreeSet<NodeId> =
            running().filter_map(|node| node.machine.as_ref()).map(Control::id).collect();
        running().filter_map(|node| node.view.as_ref()).all(|view| {
            let right = |member: &Member| view.is_up(member.number) == ids.contains(&member.id);
            view.ring.members.iter().all(right)
        })
    }

    /// Whether all running nodes are members and see each other as up, and the rest as down.
    pub fn settled(&self) -> bool {
        let mut running = self.nodes.iter().filter(|node| node.machine.is_some());
        running.all(|node| node.view.is_some()) && self.settled_members()
    }

    /// Whether all nodes have the one ring, or wait to join.
    pub fn decided(&self) -> bool {
        let rings: BTreeSet<_> =
            (0..self.nodes.len()).filter_map(|place| self.ring_of(place)).collect();
        let waits = |place| {
            let waiting = self.waiting(place);
            waiting.contains("already belongs") || waiting.contains("ready to join")
        };
        rings.len() == 1
            && (0..self.nodes.len()).all(|place| self.ring_of(place).is_some() || waits(place))
    }

    pub fn assert_one_cluster(&self) {
        let rings: BTreeSet<_> = (0..self.nodes.len()).map(|place| self.ring_of(place)).collect();
        assert!(rings.len() == 1 && !rings.contains(&None), "rings {rings:?}");
    }
}
