//! Runs control state machines (`ringdove_control`) on a simulated network, each with a slow disk.
//!
//! Datagrams are lost, duplicated and delayed. Links are cut in one direction, or the network
//! splits. Processes are paused, and killed while they write. The caller decides which faults
//! happen when, and an [`Observer`] checks what the machines do. The tests in `tests/core/control`
//! include this folder by its path.
//!
//! Invariant: the random stream determines everything.
//!
//! Not here: shards, and the promises about data.

mod network;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use ringdove_control::{
    CLOCK_TOLERANCE_MS, Control, ControlConfig, ControlState, Effect, Event, MachineBoot, Outcome,
    Route,
};
use ringdove_protocol::causality::Actor;
use ringdove_protocol::ring::{MemberNumber, NodeId, View};
use ringdove_protocol::wire::control::ControlMessage;

use crate::random::SimRng;

pub(crate) use network::{Conditions, addr};

/// The shortest time that anything takes.
pub(crate) const LEAST: Duration = Duration::from_micros(50);

/// The true time when a run begins, in milliseconds since 1970.
pub(crate) const WALL_START_MS: u64 = 1_700_000_000_000;

/// The node index of every node ID that ever ran.
pub(crate) type Ids = BTreeMap<NodeId, usize>;

/// Hooks that observe the machines. Some of them may also change or drop what they are given.
pub(crate) trait Observer {
    /// A machine sends a datagram. Returns whether it can arrive.
    fn sends(&mut self, _now: Duration, _from: usize, _to: Option<usize>, _bytes: &[u8]) -> bool {
        true
    }

    /// The bytes of a datagram as they leave a machine, before [`Observer::sends`] sees them.
    fn rewrites(&mut self, _from: usize, bytes: Vec<u8>) -> Vec<u8> {
        bytes
    }

    /// A machine sends a message on a connection. Returns it as it arrives, if it can.
    fn tells(&mut self, message: Box<ControlMessage>) -> Option<Box<ControlMessage>> {
        Some(message)
    }

    /// A machine writes its state. Returns it as its disk will have it.
    fn writes(&mut self, _at: usize, state: Box<ControlState>) -> ControlState {
        *state
    }

    /// A disk has this state now.
    fn wrote(&mut self, _state: &ControlState) {}

    /// A machine publishes a view. `nodes` still has the previous view, and `ids` has all node IDs
    /// that ever ran.
    fn published(&mut self, _nodes: &[Node], _ids: &Ids, _at: usize, _view: &View) {}
}

/// An event at one process of a machine, or in the network.
#[derive(Debug)]
enum Item {
    Datagram { to: SocketAddr, from: SocketAddr, bytes: Vec<u8> },
    Told { to: SocketAddr, from: NodeId, message: Box<ControlMessage> },
    Persisted { at: usize, start: u64, number: u64, fits: bool },
    Resolved { at: usize, start: u64, seed: String },
    Tick { at: usize, start: u64 },
}

/// One control machine with its disk, and the effects that it has produced for its node.
pub(crate) struct Node {
    pub(crate) config: ControlConfig,
    pub(crate) addr: SocketAddr,
    /// The source address that others see, if addresses are translated on the way.
    pub(crate) outside: Option<SocketAddr>,
    /// The addresses of names, where the node's name server differs from the others.
    pub(crate) names: BTreeMap<String, Vec<SocketAddr>>,
    pub(crate) disk: ControlState,
    /// The states that are being written and are not durable yet, with their write numbers.
    writing: Vec<(u64, ControlState)>,
    /// Whether the node's disk is full.
    pub(crate) full: bool,
    pub(crate) machine: Option<Control>,
    start: u64,
    pub(crate) born: Duration,
    /// The ID of the machine's boot, and when it was. Without one the node saves no time.
    booted: Option<(u64, Duration)>,
    /// How far the node's monotonic clock is ahead of its uptime.
    pub(crate) skew: Duration,
    /// How far the node's wall clock is ahead of the true time.
    pub(crate) wall_ahead_ms: i64,
    /// Whether the node is started with `--hold-protocol`.
    pub(crate) holds_protocol: bool,
    /// Whether the node is started with `--replace-by-name`.
    pub(crate) replaces_by_name: bool,
    /// Whether the node is started with `--restored` on its own directory.
    pub(crate) has_own_disk: bool,
    pub(crate) paused: Duration,
    /// The node's side of a network split. Different sides cannot reach each other.
    pub(crate) part: u8,
    pub(crate) view: Option<View>,
    pub(crate) routes: Vec<Route>,
    pub(crate) said: Vec<String>,
    /// Actor IDs that the node's shards were asked to refuse, and have not answered for yet.
    pub(crate) refused: Vec<Actor>,
    /// The checks of lanes that the machine has asked for, each with its member and its number.
    pub(crate) checked_lanes: Vec<(MemberNumber, ringdove_protocol::wire::CheckId)>,
    /// The outcomes of requests, by request number.
    pub(crate) answers: BTreeMap<u64, Outcome>,
}

/// All machines, and the network between them.
pub(crate) struct Machines<W> {
    pub(crate) observer: W,
    pub(crate) rng: SimRng,
    pub(crate) now: Duration,
    pub(crate) nodes: Vec<Node>,
    pub(crate) conditions: Conditions,
    /// Links that are cut in one direction, by index in `nodes`.
    pub(crate) cut: BTreeSet<(usize, usize)>,
    /// The extra delay of slow links, by index in `nodes`.
    pub(crate) slow: BTreeMap<(usize, usize), Duration>,
    /// The addresses of seeds that are names.
    pub(crate) names: BTreeMap<String, Vec<SocketAddr>>,
    /// How many bytes were sent, and in how many datagrams.
    pub(crate) sent: (u64, u64),
    /// How many writes were lost by kills.
    pub(crate) writes_lost: u64,
    /// Where nodes listen.
    indexes: BTreeMap<SocketAddr, usize>,
    ids: Ids,
    /// How many events there were.
    pub(crate) order: u64,
    queue: BTreeMap<(Duration, u64), Item>,
}

/// The state of a new machine.
pub(crate) fn new_state(rng: &mut SimRng) -> ControlState {
    ControlState::new(&mut ChaCha8Rng::seed_from_u64(rng.bits()))
}

impl<W: Observer> Machines<W> {
    pub(crate) fn new(rng: SimRng, observer: W) -> Self {
        Machines {
            observer,
            rng,
            now: Duration::ZERO,
            nodes: Vec::new(),
            conditions: Conditions::HEALTHY,
            cut: BTreeSet::new(),
            slow: BTreeMap::new(),
            names: BTreeMap::new(),
            sent: (0, 0),
            writes_lost: 0,
            indexes: BTreeMap::new(),
            ids: BTreeMap::new(),
            order: 0,
            queue: BTreeMap::new(),
        }
    }

    /// Adds machines without starting them. `seeds` are node indexes.
    pub(crate) fn add_all(&mut self, count: usize, seeds: &[usize]) {
        for index in self.nodes.len()..self.nodes.len() + count {
            let config = ControlConfig {
                name: format!("n{}", index + 1),
                advertise: addr(index),
                zone: String::new(),
                seeds: seeds.iter().map(|seed| addr(*seed).to_string()).collect(),
                expect: None,
                cluster: None,
                copies: 3,
                shards: 2,
            };
            self.nodes.push(Node {
                config,
                addr: addr(index),
                outside: None,
                names: BTreeMap::new(),
                disk: new_state(&mut self.rng),
                writing: Vec::new(),
                full: false,
                machine: None,
                start: 0,
                born: Duration::ZERO,
                booted: None,
                skew: Duration::ZERO,
                wall_ahead_ms: 0,
                holds_protocol: false,
                replaces_by_name: false,
                has_own_disk: false,
                paused: Duration::ZERO,
                part: 0,
                view: None,
                routes: Vec::new(),
                said: Vec::new(),
                refused: Vec::new(),
                checked_lanes: Vec::new(),
                answers: BTreeMap::new(),
            });
        }
    }

    fn later(&mut self, after: Duration, item: Item) {
        self.order += 1;
        self.queue.insert((self.now + after.max(LEAST), self.order), item);
    }

    /// Boots a machine, and starts its process.
    pub(crate) fn boot(&mut self, at: usize) {
        self.nodes[at].booted = Some((self.rng.bits(), self.now));
        self.start(at);
    }

    pub(crate) fn start(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        assert!(node.machine.is_none(), "started twice");
        let machine = Control::new(node.config.clone(), node.disk.clone(), self.rng.bits());
        let machine = node.machine.insert(machine.expect("a fine configuration"));
        machine.set_hold_protocol(node.holds_protocol);
        machine.set_replace_by_name(node.replaces_by_name);
        if let Some((id, booted)) = node.booted {
            let uptime_ms = (self.now - booted).as_millis() as u64;
            machine.set_machine_boot(MachineBoot { id, uptime_ms });
        }
        machine.set_own_disk(node.has_own_disk);
        (node.start, node.born, node.paused) = (node.start + 1, self.now, Duration::ZERO);
        node.view = None;
        self.step(at, Event::Tick);
    }

    /// Kills a process. A random prefix of its writes in flight reaches the disk.
    pub(crate) fn kill(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        node.machine = None;
        let written = self.rng.index(node.writing.len() + 1);
        self.writes_lost += (node.writing.len() - written) as u64;
        let writing = std::mem::take(&mut node.writing);
        if let Some((_, state)) = writing.into_iter().take(written).next_back() {
            node.disk = state;
        }
        self.observer.wrote(&node.disk);
    }

    /// The time of the next event.
    pub(crate) fn next_at(&self) -> Option<Duration> {
        self.queue.first_key_value().map(|((at, _), _)| *at)
    }

    /// Runs for `length`, or until `done` is true. Returns the last value of `done`.
    pub(crate) fn run_until(
        &mut self,
        length: Duration,
        mut done: impl FnMut(&Self) -> bool,
    ) -> bool {
        let end = self.now + length;
        while !done(self) {
            if self.next_at().is_none_or(|at| at > end) {
                self.now = end;
                return done(self);
            }
            let ((at, _), item) = self.queue.pop_first().expect("an event is due");
            self.now = self.now.max(at);
            self.dispatch(item);
        }
        true
    }

    fn dispatch(&mut self, item: Item) {
        let at = match &item {
            Item::Datagram { to, .. } | Item::Told { to, .. } => self.index_at(*to),
            Item::Persisted { at, start, .. }
            | Item::Resolved { at, start, .. }
            | Item::Tick { at, start } => (self.nodes[*at].start == *start).then_some(*at),
        };
        let Some(at) = at else { return };
        let now = self.clock(at);
        let node = &mut self.nodes[at];
        let Some(machine) = &node.machine else { return };
        if node.paused > self.now {
            let wait = node.paused - self.now;
            return self.later(wait, item);
        }
        let event = match item {
            Item::Datagram { from, bytes, .. } => Event::Datagram(from, bytes),
            Item::Told { from, message, .. } => Event::Told(from, message),
            Item::Persisted { number, fits: false, .. } => {
                Event::PersistFailed(number, "no space".to_owned())
            }
            Item::Persisted { number, .. } => {
                let last = node.writing.iter().rposition(|(written, _)| *written <= number);
                if let Some(last) = last {
                    node.disk = node.writing.drain(..=last).next_back().expect("the last").1;
                }
                self.observer.wrote(&node.disk);
                Event::Persisted(number)
            }
            Item::Resolved { seed, .. } => {
                let addrs =
                    node.names.get(&seed).or(self.names.get(&seed)).cloned().unwrap_or_default();
                Event::Resolved(seed, addrs)
            }
            // An earlier event has moved the deadline, and scheduled a tick of its own.
            Item::Tick { .. } if machine.next_deadline() > now => return,
            Item::Tick { .. } => Event::Tick,
        };
        self.step(at, event);
    }

    /// The clock time at a node.
    fn clock(&self, at: usize) -> Duration {
        self.now - self.nodes[at].born + self.nodes[at].skew
    }

    /// How far the time that a node's shards would use is ahead of the true time; `None` if it does
    /// not run.
    pub(crate) fn time_error_ms(&self, at: usize) -> Option<i64> {
        let node = &self.nodes[at];
        let machine = node.machine.as_ref()?;
        let true_ms = WALL_START_MS + self.now.as_millis() as u64;
        let wall_ms = true_ms.saturating_add_signed(node.wall_ahead_ms);
        let unchecked = || machine.unchecked_time_origin_ms(self.clock(at), wall_ms);
        let origin_ms = machine.time_origin_ms().unwrap_or_else(unchecked);
        let error_ms = origin_ms + self.clock(at).as_millis() as i64 - true_ms as i64;
        let uses_own_clock = error_ms.abs_diff(node.wall_ahead_ms) <= CLOCK_TOLERANCE_MS;
        Some(if uses_own_clock { node.wall_ahead_ms } else { error_ms })
    }

    /// Passes an event to a machine, and carries out its effects.
    pub(crate) fn step(&mut self, at: usize, event: Event) {
        let now = self.clock(at);
        let node = &mut self.nodes[at];
        let Some(machine) = &mut node.machine else { return };
        let (mut effects, start) = (Vec::new(), node.start);
        let wall_ms = WALL_START_MS + self.now.as_millis() as u64;
        machine.set_wall_clock(wall_ms.saturating_add_signed(node.wall_ahead_ms));
        machine.step(now, event, &mut effects);
        let due = machine.next_deadline();
        assert!(due > now, "a machine that is always due");
        self.ids.insert(machine.id(), at);
        self.later(due - now, Item::Tick { at, start });
        effects.into_iter().for_each(|effect| self.carry_out(at, start, effect));
    }

    fn carry_out(&mut self, at: usize, start: u64, effect: Effect) {
        let node = &mut self.nodes[at];
        match effect {
            Effect::Datagram(to, bytes) => {
                let bytes = self.observer.rewrites(at, bytes);
                self.send(at, to, bytes);
            }
            Effect::Tell { to, at: known, message } => self.tell(at, to, known, message),
            Effect::Persist(number, _) if node.full => {
                self.later(LEAST, Item::Persisted { at, start, number, fits: false });
            }
            Effect::Persist(number, state) => {
                node.writing.push((number, self.observer.writes(at, state)));
                let after = self.conditions.late(&mut self.rng, self.conditions.disk);
                self.later(after, Item::Persisted { at, start, number, fits: true });
            }
            Effect::Publish(view) => {
                self.observer.published(&self.nodes, &self.ids, at, &view);
                self.nodes[at].view = Some(view);
            }
            Effect::Resolve(seed) => self.later(LEAST, Item::Resolved { at, start, seed }),
            Effect::Dial(routes) => node.routes = routes,
            Effect::CheckLane(member, number) => node.checked_lanes.push((member, number)),
            Effect::Refuse(actors) => node.refused.extend(actors),
            Effect::Answer(waits, outcome) => {
                let before = node.answers.insert(waits, outcome);
                assert_eq!(before, None, "answered twice");
            }
            Effect::Log(_, sentence) => node.said.push(sentence),
        }
    }
}
