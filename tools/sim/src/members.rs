//! Membership at scale: up to thousands of control machines join, and agree again after faults.
//!
//! Three machines found a cluster, and all others join with these three as seeds: most within two
//! seconds, the rest during the faults. Machines are killed, restarted and paused, the network
//! splits, and datagrams are lost. Then everything is healed. After that, some machines lose their
//! links to the leader and to a few others, and are killed or wiped. The ring is in manual mode, so
//! that no partition moves; `world` tests rebalancing.
//!
//! The checkers:
//!
//! - `fork`: each epoch has only one ring.
//! - `epochs`: no machine ever goes back to an older ring.
//! - `strangers`: a ring names only machines that have run.
//! - `members`: all machines join, and after healing they have the same ring and see each other.
//!   The ring has no other members.
//! - `false down`: for half a minute after that, no machine is considered down.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use ringdove_control::{Ask, Control, Event};
use ringdove_protocol::ring::{ClusterId, Epoch, View};
use ringdove_protocol::wire::ProposedChange;

use crate::Violation;
use crate::machines::{Ids, Machines, Node, Observer, new_state};
use crate::random::SimRng;

/// How many machines found the cluster.
const FOUNDERS: usize = 3;
/// The time in which all must join, and must agree once all is healed.
const AGREE: Duration = Duration::from_secs(180);
/// How long faults happen.
const FAULT_PERIOD: Duration = Duration::from_secs(40);
/// Half of the final idle period. Bytes are counted during its second half.
const QUIET: Duration = Duration::from_secs(15);
/// The mean time between two faults.
const FAULT_INTERVAL: Duration = Duration::from_secs(2);
/// How many machines are killed or wiped after a partial cut.
const PARTIAL_CUTS: u64 = 3;

/// What happened in a history.
#[derive(Debug, Clone, Copy, Default)]
pub struct Seen {
    /// The number of machines.
    pub nodes: usize,
    /// The machines that were members before the faults began.
    pub first: usize,
    /// How long those first members took to know each other.
    pub joined: Duration,
    /// How often a machine was killed.
    pub kills: u64,
    /// How often a machine was paused.
    pub pauses: u64,
    /// How often the network split.
    pub splits: u64,
    /// How long all machines took to agree once everything was healed.
    pub agreed: Duration,
    /// The last epoch.
    pub epoch: u32,
    /// Bytes per second that a machine sent afterwards, when nothing happened.
    pub idle: u64,
}

impl fmt::Display for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Seen { nodes, first, joined, kills, pauses, splits, agreed, epoch, idle } = self;
        write!(
            f,
            "{nodes} machines: {first} knew each other after {:.1} s; {kills} kills, {pauses} pauses, {splits} splits; \
             all agreed {:.1} s later, on epoch {epoch}; {idle} B/s each at rest",
            joined.as_secs_f64(),
            agreed.as_secs_f64()
        )
    }
}

/// Checks every view that a machine publishes.
#[derive(Default)]
struct Checks {
    rings: BTreeMap<(ClusterId, Epoch), u64>,
    /// The last epoch of each machine.
    epochs: BTreeMap<usize, Epoch>,
    /// Whether all machines have agreed, and no fault has happened since.
    is_quiet: bool,
    bad: Vec<Violation>,
    seen: Seen,
}

type Fleet = Machines<Checks>;

/// One history of this many machines.
pub fn run(seed: u64, nodes: usize) -> (Seen, Vec<Violation>) {
    let checks = Checks { seen: Seen { nodes, ..Seen::default() }, ..Checks::default() };
    let mut fleet = Machines::new(SimRng::new(seed, "members"), checks);
    fleet.add_all(nodes, &Vec::from_iter(0..FOUNDERS));
    fleet.play();
    (fleet.observer.seen, fleet.observer.bad)
}

impl Observer for Checks {
    fn published(&mut self, _nodes: &[Node], ids: &Ids, at: usize, view: &View) {
        let ring = &view.ring;
        let before = self.epochs.insert(at, ring.epoch);
        if before != Some(ring.epoch) {
            let hash = *self.rings.entry((ring.cluster, ring.epoch)).or_insert(ring.hash());
            if hash != ring.hash() || self.rings.keys().any(|(other, _)| *other != ring.cluster) {
                self.bad.push(Violation::new("fork", format!("there are two of {}", ring.epoch)));
            }
            if before.is_some_and(|before| before > ring.epoch) {
                let what = format!("n{} went back to epoch {}", at + 1, ring.epoch);
                self.bad.push(Violation::new("epochs", what));
            }
            if let Some(member) = ring.members.iter().find(|it| !ids.contains_key(&it.id)) {
                let what = format!("a ring names {}, which never ran", member.id);
                self.bad.push(Violation::new("strangers", what));
            }
        }
        let down = ring.members.iter().find(|member| !view.is_up(member.number));
        if let Some(member) = down.filter(|_| self.is_quiet) {
            let what = format!("n{} considers {} down", at + 1, member.name);
            self.bad.push(Violation::new("false down", what));
        }
        self.seen.epoch = self.seen.epoch.max(ring.epoch.0);
    }
}

impl Fleet {
    fn play(&mut self) {
        let count = self.nodes.len();
        (0..FOUNDERS).for_each(|at| self.start(at));
        if !self.agree("the founders", AGREE) {
            return;
        }
        let manual =
            Ask::Change { basis: String::new(), changes: vec![ProposedChange::Manual(true)] };
        self.step(0, Event::Asked(1, manual));
        self.run_for(Duration::from_secs(2));
        // One in ten comes later.
        let first = count - count / 10;
        let begun = self.now;
        for at in FOUNDERS..first {
            self.start(at);
            self.run_for(Duration::from_secs(2) / count as u32);
        }
        if !self.agree("the new members", AGREE) {
            return;
        }
        (self.observer.seen.first, self.observer.seen.joined) = (first, self.now - begun);
        let end = self.now + FAULT_PERIOD;
        let mut next = FAULT_INTERVAL;
        while self.run_for(next.min(end - self.now)) && self.now < end {
            self.inject_fault();
            next = self.rng.around(FAULT_INTERVAL);
        }
        self.heal();
        let healed = self.now;
        if !self.agree("all", AGREE) {
            return;
        }
        self.observer.seen.agreed = self.now - healed;
        self.observer.is_quiet = true;
        self.run_for(QUIET);
        let sent = self.sent.0;
        self.run_for(QUIET);
        self.observer.seen.idle = (self.sent.0 - sent) / count as u64 / QUIET.as_secs();
        self.observer.is_quiet = false;
        // Partitions cannot move without shards. So the founders, which hold them, are spared, and
        // the rebalancing that each successor would start is paused.
        let pause = Ask::Change { basis: String::new(), changes: vec![ProposedChange::Pause] };
        self.step(0, Event::Asked(2, pause));
        let rounds = if count > FOUNDERS { PARTIAL_CUTS } else { 0 };
        for _ in 0..rounds {
            let victim = FOUNDERS + self.rng.index(count - FOUNDERS);
            self.cut_and_kill(victim);
            self.heal();
            if !self.agree("the machines after a partial cut", AGREE) {
                return;
            }
        }
    }

    /// Cuts some links of a machine, kills it a while later, and often wipes its disk.
    fn cut_and_kill(&mut self, victim: usize) {
        let leader = self.nodes[victim].machine.as_ref().and_then(Control::leader);
        for other in (0..self.nodes.len()).filter(|other| *other != victim) {
            let leads = self.nodes[other].view.as_ref().map(|view| view.me) == leader;
            if leads || self.rng.chance(0.1) {
                let links = [(other, victim), (victim, other)];
                self.cut.extend(self.rng.pick(&[&links[..1], &links[1..], &links]));
            }
        }
        let length = self.rng.micros(2_000_000, 30_000_000);
        self.run_for(length);
        self.kill(victim);
        if self.rng.chance(0.7) {
            self.nodes[victim].disk = new_state(&mut self.rng);
        }
    }

    /// Runs until all running machines have one ring and see each other. Returns whether they do in
    /// time.
    fn agree(&mut self, who: &str, within: Duration) -> bool {
        let end = self.now + within;
        let mut why = self.disagreement();
        while why.is_some() && self.observer.bad.is_empty() && self.now < end {
            self.run_for(Duration::from_millis(100));
            why = self.disagreement();
        }
        if let Some(why) = why.filter(|_| self.observer.bad.is_empty()) {
            let what = format!("{who} do not agree after {} s: {why}", within.as_secs());
            self.observer.bad.push(Violation::new("members", what));
        }
        self.observer.bad.is_empty()
    }

    /// What keeps the running machines from agreeing, if anything does.
    fn disagreement(&self) -> Option<String> {
        let running = || (0..self.nodes.len()).filter(|at| self.runs(*at));
        let Some(first) = running().find_map(|at| self.nodes[at].view.as_ref()) else {
            return Some("nobody is a member".to_owned());
        };
        let count = running().count();
        running().find_map(|at| {
            let Some(view) = &self.nodes[at].view else {
                return Some(format!("n{} is no member", at + 1));
            };
            let up = view.ring.members.iter().filter(|member| view.is_up(member.number)).count();
            // The checker `fork` ensures that equal epochs mean equal rings.
            if view.ring.epoch != first.ring.epoch {
                Some(format!("n{} has epoch {}", at + 1, view.ring.epoch))
            } else if view.ring.members.len() != count {
                Some(format!("the ring has {} members, not {count}", view.ring.members.len()))
            } else {
                (up != count).then(|| format!("n{} sees {up} of {count}", at + 1))
            }
        })
    }

    fn runs(&self, at: usize) -> bool {
        self.nodes[at].machine.is_some()
    }

    /// Runs for so long, or until a checker objects. Returns whether none does.
    fn run_for(&mut self, time: Duration) -> bool {
        !self.run_until(time, |fleet| !fleet.observer.bad.is_empty())
    }

    /// Injects or repairs a fault. A fault of single machines hits one machine in fifty.
    fn inject_fault(&mut self) {
        let count = self.nodes.len();
        let some: Vec<usize> = (0..count.div_ceil(50)).map(|_| self.rng.index(count)).collect();
        match self.rng.range(0, 9) {
            0..=2 => {
                for at in some {
                    self.observer.seen.kills += u64::from(self.runs(at));
                    self.kill(at);
                }
            }
            3..=5 => {
                for at in some {
                    if !self.runs(at) {
                        self.start(at);
                    }
                }
            }
            6 => {
                let until = self.now + self.rng.micros(100_000, 8_000_000);
                self.observer.seen.pauses += some.len() as u64;
                some.into_iter().for_each(|at| self.nodes[at].paused = until);
            }
            7 => {
                self.observer.seen.splits += 1;
                let rng = &mut self.rng;
                self.nodes.iter_mut().for_each(|node| node.part = u8::from(rng.chance(0.3)));
            }
            8 => self.nodes.iter_mut().for_each(|node| node.part = 0),
            _ => self.conditions.loss = self.rng.pick(&[0.0, 0.05, 0.2]),
        }
    }

    /// Ends all faults, and starts every machine.
    fn heal(&mut self) {
        self.conditions.loss = 0.0;
        self.cut.clear();
        for at in 0..self.nodes.len() {
            (self.nodes[at].paused, self.nodes[at].part) = (Duration::ZERO, 0);
            if !self.runs(at) {
                self.start(at);
            }
        }
    }
}
