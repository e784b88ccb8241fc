//! Histories in which real control machines find each other through one name, with `--expect`.
//!
//! Fewer than twice the expected number of nodes start at different times. Each has its own records
//! for the name, which are late, stale or incomplete, and keep changing. Nodes restart, move to
//! addresses that others had, and lose their disks. The network loses datagrams and splits, also just
//! as the first node has founded the cluster. Some histories have a node that advertises a dead
//! address, or a stale record that leads to a cluster of another name.
//!
//! Then everything heals. Last, as many members as could found a cluster lose their disks, and see
//! only each other. The checkers:
//!
//! - `second`: there is no second cluster, unless lost disks have made twice the expected number of
//!   nodes and no member could call them.
//! - `foreign`: no ring mixes nodes of two cluster names.
//! - `address`: no ring has the dead address.
//! - `stuck`: after healing all nodes are in one cluster, unless a disk was lost. Every node outside a
//!   cluster names its seed and says what helps.
//! - `unreported`: if there are two clusters, no member of either is healthy.
//!
//! Invariant: the seed determines everything.
//!
//! Not here: seed lists (`register::founding`), and the transport of datagrams.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use ringdove_control::ControlState;
use ringdove_protocol::ring::{ClusterId, View};
use ringdove_protocol::rules::Rule;

use crate::machines::{Conditions, Ids, Machines, Node, Observer, addr, new_state};
use crate::random::SimRng;
use crate::{Violation, guarded};

/// The rules that these histories are about.
pub const RULES: &[Rule] = &[
    Rule::ExpectedVotes,
    Rule::WithdrawUnfounded,
    Rule::CallersFirst,
    Rule::ClusterNames,
    Rule::AddressWorks,
    Rule::KeepCalling,
];

/// The only seed of all nodes.
const SEED: &str = "peers:7400";
/// The name of the cluster that a stale record may lead to.
const FOREIGN: &str = "other";
/// How many addresses there are for the nodes to move between.
const ADDRESSES: usize = 10;
/// The index of an address at which nothing ever listens.
const DEAD: usize = 99;
/// How long the faults last, and how long the nodes then have to find each other.
const STORM_TIME: Duration = Duration::from_secs(30);
const HEALING_TIME: Duration = Duration::from_secs(120);
/// How long nodes have to notice a second cluster, or to found one.
const NOTICE_TIME: Duration = Duration::from_secs(12);

/// What happened in a history, or in many.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Seen {
    /// Histories.
    pub histories: u64,
    /// Histories that ended with all nodes in one cluster.
    pub united: u64,
    /// Histories that ended with a node that waits, after a disk was lost.
    pub waiting: u64,
    /// Histories that ended with two clusters, which both said so.
    pub reported: u64,
    /// Nodes that withdrew a vote.
    pub withdrawn: u64,
    /// Histories in which wiped members saw only each other, and were called.
    pub called: u64,
}

impl Seen {
    fn add(&mut self, other: &Seen) {
        self.histories += other.histories;
        self.united += other.united;
        self.waiting += other.waiting;
        self.reported += other.reported;
        self.withdrawn += other.withdrawn;
        self.called += other.called;
    }

    /// Whether every kind of event occurred at least once.
    pub fn is_whole(&self) -> bool {
        [self.united, self.waiting, self.reported, self.withdrawn, self.called]
            .iter()
            .all(|it| *it > 0)
    }
}

impl fmt::Display for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} histories: {} ended with one cluster; after lost disks, {} with nodes that wait and say why, and {} \
             with two clusters that both said so; {} votes withdrawn; wiped members were called back in {}",
            self.histories, self.united, self.waiting, self.reported, self.withdrawn, self.called
        )
    }
}

#[derive(Default)]
struct Checks {
    /// The clusters that exist, without the foreign one.
    clusters: BTreeSet<ClusterId>,
    /// How many clusters there may be by now.
    allowed: usize,
    /// The node that was the first to know all votes, until it is cut off or left alone.
    first_founder: Option<usize>,
    has_founder: bool,
    bad: Vec<Violation>,
}

impl Observer for Checks {
    fn writes(&mut self, at: usize, state: Box<ControlState>) -> ControlState {
        let has_others = state.ring.as_ref().is_some_and(|ring| ring.members.len() > 1);
        if has_others && !std::mem::replace(&mut self.has_founder, true) {
            self.first_founder = Some(at);
        }
        *state
    }

    fn published(&mut self, nodes: &[Node], ids: &Ids, at: usize, view: &View) {
        let ring = &view.ring;
        let name = &nodes[at].config.cluster;
        if ring.members.iter().any(|member| nodes[ids[&member.id]].config.cluster != *name) {
            let what = format!("cluster {} has nodes of two cluster names", ring.cluster);
            self.bad.push(Violation::new("foreign", what));
        }
        if ring.members.iter().any(|member| member.addr == addr(DEAD)) {
            let what = format!("cluster {} has a member at a dead address", ring.cluster);
            self.bad.push(Violation::new("address", what));
        }
        let is_new = name.as_deref() != Some(FOREIGN) && self.clusters.insert(ring.cluster);
        if is_new && self.clusters.len() > self.allowed {
            let what = format!("n{} is in a further cluster, {}", at + 1, ring.cluster);
            self.bad.push(Violation::new("second", what));
        }
    }
}

struct World {
    machines: Machines<Checks>,
    expect: usize,
    /// The nodes that should end in one cluster have the indexes below this.
    count: usize,
    /// How many disks were lost, and how many may be.
    wipes: usize,
    max_wipes: usize,
    seen: Seen,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = SimRng::new(seed, "discovery");
        let expect = rng.pick(&[1, 2, 2, 3, 3, 3, 4]);
        // Nodes that expect only themselves show what happens when there are too many.
        let count = if expect == 1 { 2 } else { expect + rng.index(expect) };
        let max_wipes = rng.pick(&[0, 0, 1, 4]);
        let name = rng.chance(0.5).then(|| "shop".to_owned());
        let mut machines = Machines::new(rng, Checks::default());
        machines.add_all(count + 2, &[]);
        for node in &mut machines.nodes[..=count] {
            node.config.seeds = vec![SEED.to_owned()];
            node.config.expect = Some(expect as u16);
            node.config.cluster.clone_from(&name);
        }
        machines.observer.allowed = count / expect;
        machines.nodes[count].config.advertise = addr(DEAD);
        machines.nodes[count + 1].config.cluster = Some(FOREIGN.to_owned());
        let seen = Seen { histories: 1, ..Seen::default() };
        let mut world = World { machines, expect, count, wipes: 0, max_wipes, seen };
        (0..=count).for_each(|at| world.draw_records(at));
        for (extra, chance) in [(count, if expect > 1 { 0.25 } else { 0.0 }), (count + 1, 0.3)] {
            if world.machines.rng.chance(chance) {
                world.machines.start(extra);
            }
        }
        world
    }

    fn set_records(&mut self, at: usize, records: Vec<SocketAddr>) {
        self.machines.nodes[at].names.insert(SEED.to_owned(), records);
    }

    fn draw_records(&mut self, at: usize) {
        let rng = &mut self.machines.rng;
        let share = rng.pick(&[0.0, 0.2, 0.5, 1.0]);
        let records = (0..ADDRESSES).map(addr).filter(|_| rng.chance(share)).collect();
        self.set_records(at, records);
    }

    fn run(&mut self, length: Duration, done: impl Fn(&Machines<Checks>) -> bool) {
        self.machines.run_until(length, |it| !it.observer.bad.is_empty() || done(it));
    }

    fn storm(&mut self) {
        self.draw_conditions();
        for at in 0..self.count {
            if self.machines.rng.chance(0.8) {
                self.machines.start(at);
            }
        }
        while self.machines.now < STORM_TIME && self.machines.observer.bad.is_empty() {
            let calm = self.machines.rng.around(Duration::from_millis(1500));
            self.run(calm, |it| it.observer.first_founder.is_some());
            match self.machines.observer.first_founder.take() {
                // The other founders cannot tell that the cluster exists.
                Some(founder) if self.machines.rng.chance(0.6) => {
                    self.machines.nodes[founder].part = 2;
                    let length = self.machines.rng.micros(0, 20_000_000);
                    self.run(length, |_| false);
                }
                _ => self.inject_fault(),
            }
        }
    }

    fn draw_conditions(&mut self) {
        let Machines { conditions, rng, .. } = &mut self.machines;
        conditions.loss = rng.pick(&[0.0, 0.0, 0.1, 0.3]);
        conditions.delay = Duration::from_millis(rng.pick(&[2, 2, 50, 400]));
        conditions.disk = Duration::from_millis(rng.pick(&[3, 100, 1000]));
    }

    fn inject_fault(&mut self) {
        let rng = &mut self.machines.rng;
        let at = rng.index(self.count);
        let other = rng.index(self.count);
        match rng.range(0, 13) {
            _ if self.machines.nodes[at].machine.is_none() => self.machines.start(at),
            0..=3 => self.draw_records(at),
            4 => self.machines.kill(at),
            5 => {
                self.machines.kill(at);
                self.move_to_free_address(at);
                self.machines.start(at);
            }
            6..=7 if self.wipes < self.max_wipes => {
                self.wipe(at);
                // A node with an empty disk is one more node.
                self.machines.observer.allowed = (self.count + self.wipes) / self.expect;
            }
            8 => {
                self.machines.nodes[at].paused = self.machines.now + rng.micros(100_000, 6_000_000)
            }
            9 => self.machines.nodes.iter_mut().for_each(|node| node.part = rng.index(2) as u8),
            10 if at != other => drop(self.machines.cut.insert((at, other))),
            11..=12 => self.heal_network(),
            _ => self.draw_conditions(),
        }
    }

    fn move_to_free_address(&mut self, at: usize) {
        let is_free = |addr: &SocketAddr| self.machines.nodes.iter().all(|node| node.addr != *addr);
        let free = Vec::from_iter((0..ADDRESSES).map(addr).filter(is_free));
        let new = self.machines.rng.pick(&free);
        self.machines.nodes[at].addr = new;
        self.machines.nodes[at].config.advertise = new;
    }

    fn wipe(&mut self, at: usize) {
        self.machines.kill(at);
        self.machines.nodes[at].disk = new_state(&mut self.machines.rng);
        // A cluster that was only on this disk no longer exists, so the next one is not a second one.
        let rings = self.machines.nodes.iter().filter_map(|node| node.disk.ring.as_ref());
        let stored = BTreeSet::from_iter(rings.map(|ring| ring.cluster));
        self.machines.observer.clusters.retain(|cluster| stored.contains(cluster));
        self.machines.start(at);
        self.wipes += 1;
    }

    fn heal_network(&mut self) {
        self.machines.cut.clear();
        self.machines.nodes.iter_mut().for_each(|node| node.part = 0);
    }

    /// The clusters that the nodes are in now.
    fn clusters(&self) -> BTreeSet<ClusterId> {
        let views = self.machines.nodes[..self.count].iter().filter_map(|node| node.view.as_ref());
        views.map(|view| view.ring.cluster).collect()
    }

    /// Ends all faults, and checks how the nodes end up. Returns whether they are one cluster.
    fn heal(&mut self) -> bool {
        self.heal_network();
        self.machines.conditions = Conditions::HEALTHY;
        let count = self.count;
        let all = Vec::from_iter(self.machines.nodes[..count].iter().map(|node| node.addr));
        for at in 0..count {
            self.set_records(at, all.clone());
            if self.machines.nodes[at].machine.is_none() {
                self.machines.start(at);
            }
        }
        let is_whole = |node: &Node| {
            let up =
                |view: &View| view.ring.members.iter().filter(|it| view.is_up(it.number)).count();
            node.view.as_ref().is_some_and(|view| up(view) == count)
        };
        self.run(HEALING_TIME, |it| it.nodes[..count].iter().all(is_whole));
        if self.machines.nodes[..count].iter().all(is_whole) {
            self.seen.united += 1;
            return true;
        }
        let is_split = self.clusters().len() > 1;
        *(if is_split { &mut self.seen.reported } else { &mut self.seen.waiting }) += 1;
        let faults = (0..count).filter_map(|at| self.fault_of(at, is_split));
        let faults = Vec::from_iter(faults);
        self.machines.observer.bad.extend(faults);
        false
    }

    /// What is wrong with a node, given that the nodes are not all in one cluster.
    fn fault_of(&self, at: usize, is_split: bool) -> Option<Violation> {
        let node = &self.machines.nodes[at];
        let machine = node.machine.as_ref()?;
        let status = machine.status_part();
        let findings = machine.doctor();
        let has = |code: &str| findings.iter().find(|finding| finding.code == code);
        let what = format!("n{}: {:?}", at + 1, status.sentences);
        if is_split && node.view.is_some() {
            let is_reported = status.health != "healthy" && has("other-cluster").is_some();
            return (!is_reported).then(|| Violation::new("unreported", what));
        }
        let says_why = status.waiting.contains(SEED)
            && has("no-cluster").is_some_and(|it| !it.next.starts_with("Ask again"));
        let is_excused = self.wipes > 0 && (node.view.is_some() || says_why);
        (!is_excused).then(|| Violation::new("stuck", what))
    }

    /// Wipes as many members as could found a cluster, and lets their records name only each other.
    fn wipe_founders(&mut self) {
        if self.count == self.expect {
            return;
        }
        // The others must have heard of every member's address.
        self.run(Duration::from_secs(3), |_| false);
        self.machines.observer.allowed = self.machines.observer.clusters.len();
        let wiped = Vec::from_iter(self.machines.nodes[..self.expect].iter().map(|node| node.addr));
        for at in 0..self.expect {
            self.set_records(at, wiped.clone());
            self.wipe(at);
        }
        self.run(NOTICE_TIME, |_| false);
        self.seen.called += 1;
    }
}

/// One history, with one rule switched off or none.
pub fn run(seed: u64, broken: Option<Rule>) -> (Seen, Vec<Violation>) {
    let history = || {
        let mut world = World::new(seed);
        world.storm();
        if world.machines.observer.bad.is_empty() && world.heal() {
            world.wipe_founders();
        }
        let said = world.machines.nodes.iter().flat_map(|node| &node.said);
        let withdrawn = said.filter(|line| line.contains("continuing with node ID")).count() as u64;
        (Seen { withdrawn, ..world.seen }, world.machines.observer.bad)
    };
    guarded(broken, history).unwrap_or_else(|panic| (Seen::default(), vec![panic]))
}

/// Histories of these seeds, up to the first that breaks a promise.
pub fn run_seeds(seeds: Range<u64>, broken: Option<Rule>) -> (Seen, Option<(u64, Violation)>) {
    let mut sum = Seen::default();
    for seed in seeds {
        let (seen, violations) = run(seed, broken);
        sum.add(&seen);
        if let Some(first) = violations.into_iter().next() {
            return (sum, Some((seed, first)));
        }
    }
    (sum, None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringdove_protocol::testing::histories;

    #[test]
    fn nodes_behind_one_name_end_in_one_cluster_or_say_why_not() {
        let (seen, failed) = run_seeds(histories::some_of(0..1000), None);
        assert_eq!(failed, None);
        assert!(!histories::all() || seen.is_whole(), "vacuous: {seen}");
    }
}
