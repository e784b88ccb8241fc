//! Connects real control machines and watchdogs with the shards of their nodes, as `server` does.
//!
//! The views of the shards come from heartbeats, from checks of the lanes, and from the watchdogs. Lanes
//! behave like TCP connections: they are closed when their member goes down or nothing is acknowledged
//! for a while, and are then dialled again. All lanes between two nodes open and close together.
//!
//! Not here: the machines' own network (`machines`), and faults and checks (`episode`).

use std::collections::BTreeMap;
use std::time::Duration;

use ringdove_control::{Activity, Control, Event, Watchdog};
use ringdove_protocol::ring::{Liveness, Ring, View};
use ringdove_protocol::wire::LaneCheck;

use crate::cluster::Cluster;
use crate::machines::{self, Ids, Machines, Observer};
use crate::random::SimRng;
use crate::world::World;
use crate::world::slowness::Slowdown;

/// How often lanes are dialled, which is the least backoff of a real node.
const DIAL_INTERVAL: Duration = Duration::from_millis(25);
/// A connection ends when its data stay unacknowledged for so long.
const TCP_TIMEOUT: Duration = Duration::from_secs(10);

/// The views that were published and have not reached their shards yet, each with its node.
#[derive(Default)]
pub(super) struct Views(Vec<(usize, View)>);

impl Observer for Views {
    fn published(&mut self, _nodes: &[machines::Node], _ids: &Ids, at: usize, view: &View) {
        self.0.push((at, view.clone()));
    }
}

/// A view that was published while this process of a node was paused.
struct QueuedView {
    node: usize,
    start: u64,
    view: View,
}

/// The control machines of all nodes, and what their servers keep.
pub(super) struct ControlPlane {
    pub(super) machines: Machines<Views>,
    watchdogs: Vec<Watchdog>,
    next_watch: Duration,
    /// When each node's disk gets a test write, unless it has another fsync before.
    next_probes: Vec<Duration>,
    /// The pairs of nodes whose lanes are open, the smaller first, each with the last time at which
    /// frames could pass.
    open_lanes: BTreeMap<(usize, usize), Duration>,
    /// The node that the episode singles out.
    pub(super) sick_node: usize,
    pub(super) slowdown: Option<Slowdown>,
    /// A node whose shards do not learn yet whether it is slow, so that clients can be busy when they do.
    pub(super) withheld_verdict: Option<usize>,
    /// The views that wait for paused shards.
    queued_views: Vec<QueuedView>,
}

impl ControlPlane {
    /// Machines that are members of the cluster's ring, and do not run yet.
    pub(super) fn new(seed: u64, cluster: &Cluster) -> Self {
        let count = cluster.nodes.len();
        let mut machines = Machines::new(SimRng::new(seed, "control"), Views::default());
        machines.add_all(count, &[0]);
        machines.conditions.delay = Duration::from_millis(1);
        for (at, node) in machines.nodes.iter_mut().enumerate() {
            node.config.shards = cluster.mix.shards[at];
            node.disk.id = cluster.ring.members[at].id;
            node.disk.ring = Some(Ring::clone(&cluster.ring));
        }
        ControlPlane {
            machines,
            watchdogs: (0..count).map(|_| Watchdog::new(true)).collect(),
            next_watch: Duration::ZERO,
            next_probes: vec![Watchdog::PROBE_INTERVAL; count],
            open_lanes: BTreeMap::new(),
            sick_node: 0,
            slowdown: None,
            withheld_verdict: None,
            queued_views: Vec::new(),
        }
    }

    /// The machine of a node that runs.
    pub(super) fn machine(&self, node: usize) -> &Control {
        self.machines.nodes[node].machine.as_ref().expect("the node runs")
    }

    fn connects(&self, a: usize, b: usize) -> bool {
        let runs = |node: usize| self.machines.nodes[node].machine.is_some();
        let is_cut = self.machines.cut.contains(&(a, b)) || self.machines.cut.contains(&(b, a));
        runs(a) && runs(b) && !is_cut
    }
}

impl World {
    pub(super) fn control_plane(&mut self) -> &mut ControlPlane {
        let control = self.control.as_mut().expect("the run has whole nodes");
        control.machines.now = self.cluster.now;
        control
    }

    /// Starts the machine of a node whose shards have just started.
    pub(super) fn start_control(&mut self, node: usize) {
        let it = &mut self.cluster.nodes[node];
        it.slow.clear();
        if it.starts > 1 {
            let shards = it.process.iter_mut().flat_map(|process| &mut process.shards);
            shards.for_each(|running| running.shard.begin_return());
        }
        self.control_plane().machines.start(node);
    }

    /// Ends the process of a node after its machine has said goodbye.
    pub(super) fn stop_with_control(&mut self, node: usize) {
        self.tell_control(node, Event::Stop);
        self.kill_with_control(node);
    }

    /// Lets nothing pass from one node to another.
    pub(super) fn cut_way(&mut self, from: usize, to: usize) {
        self.control_plane().machines.cut.insert((from, to));
        self.cluster.network.set_open(from, to, false);
    }

    /// Ends the process of a node without warning.
    pub(super) fn kill_with_control(&mut self, node: usize) {
        self.control_plane().machines.kill(node);
        self.kill(node);
        self.close_lanes_of(node);
    }

    pub(super) fn close_lanes_of(&mut self, node: usize) {
        (0..self.cluster.nodes.len()).for_each(|other| self.close_lanes(node, other));
    }

    /// Handles the next events of the machines, if they are due by `until`. Returns whether they were.
    pub(super) fn run_control(&mut self, until: Duration) -> bool {
        let now = self.cluster.now;
        let machines = &mut self.control_plane().machines;
        let Some(at) = machines.next_at().filter(|at| *at <= until) else { return false };
        machines.run_until(at.saturating_sub(now), |_| false);
        self.cluster.now = now.max(at);
        self.carry_out_control();
        true
    }

    /// Passes an event to the machine of a node, if the run still has one.
    pub(super) fn tell_control(&mut self, node: usize, event: Event) {
        if self.control.is_some() {
            self.control_plane().machines.step(node, event);
            self.carry_out_control();
        }
    }

    fn carry_out_control(&mut self) {
        for node in 0..self.cluster.nodes.len() {
            let machine = &mut self.control_plane().machines.nodes[node];
            let routes = std::mem::take(&mut machine.routes);
            let checks = std::mem::take(&mut machine.checked_lanes);
            for sentence in std::mem::take(&mut machine.said) {
                self.cluster.trace.line(self.cluster.now, || format!("n{}: {sentence}", node + 1));
            }
            for route in routes {
                let other = self.cluster.nodes.index_of(route.member);
                let control = self.control_plane();
                if !control.open_lanes.contains_key(&(node.min(other), node.max(other))) {
                    control.machines.step(node, Event::Lane(route.member, false));
                }
            }
            // It is the thread of a shard that sends a check.
            let is_sent = self.cluster.nodes[node].answers();
            for (member, number) in checks.into_iter().filter(|_| is_sent) {
                let frames = LaneCheck::new(number).frames(self.cluster.ring.epoch);
                frames.for_each(|frame| self.cluster.send(node, member, frame));
            }
        }
        // Closing a lane publishes more views, which must not overtake these.
        while let Some((node, view)) = {
            let Views(views) = &mut self.control_plane().machines.observer;
            (!views.is_empty()).then(|| views.remove(0))
        } {
            self.give_view(node, &view);
        }
    }

    fn give_view(&mut self, node: usize, view: &View) {
        if view.ring.epoch != self.cluster.ring.epoch {
            return self.cluster.violate("ring", "it has changed without a reason".to_owned());
        }
        let process = self.cluster.nodes[node].process.as_ref();
        if let Some(start) = process.filter(|it| it.paused.is_some()).map(|it| it.start) {
            let queued = QueuedView { node, start, view: view.clone() };
            return self.control_plane().queued_views.push(queued);
        }
        let is_withheld = self.control_plane().withheld_verdict == Some(node);
        let it = &mut self.cluster.nodes[node];
        if !is_withheld {
            it.slow.clone_from(&view.slow);
        }
        let mut newly_down = Vec::new();
        for (member, was_up) in &mut it.peer_is_up {
            let is_up = view.is_up(*member);
            newly_down.extend((std::mem::replace(was_up, is_up) && !is_up).then_some(*member));
        }
        let cut_off = view.peers.iter().filter(|(_, peer)| peer.liveness == Liveness::CutOff);
        it.cut_off = cut_off.map(|(member, _)| *member).collect();
        it.is_avoided = view.is_avoided;
        it.silent.clone_from(&view.silent);
        if it.answers() {
            self.publish_view(node);
            for member in newly_down {
                self.close_lanes(node, self.cluster.nodes.index_of(member));
            }
        }
    }

    /// Resumes a paused node, whose shards then get the views that have been published meanwhile.
    pub(super) fn resume(&mut self, node: usize, start: u64) {
        self.cluster.resume(node, start);
        let Some(control) = &mut self.control else { return };
        let is_due = |it: &mut QueuedView| it.node == node && it.start == start;
        let views = Vec::from_iter(control.queued_views.extract_if(.., is_due));
        if self.cluster.nodes[node].runs(start) {
            views.iter().for_each(|it| self.give_view(node, &it.view));
            self.carry_out_control();
        }
    }

    fn close_lanes(&mut self, a: usize, b: usize) {
        if self.control_plane().open_lanes.remove(&(a.min(b), a.max(b))).is_some() {
            self.faults.lose_lane(&mut self.cluster, a, b);
            self.set_lanes(a, b, false);
        }
    }

    fn set_lanes(&mut self, a: usize, b: usize, is_open: bool) {
        self.cluster.network.set_open(a, b, is_open);
        self.cluster.network.set_open(b, a, is_open);
        self.tell_control(a, Event::Lane(self.cluster.number(b), is_open));
        self.tell_control(b, Event::Lane(self.cluster.number(a), is_open));
    }

    /// Lets a moment pass, and then does the periodic work of all servers.
    pub(super) fn run_servers(&mut self) {
        self.run_until(self.cluster.now + DIAL_INTERVAL, |_| false);
        self.continue_slowness();
        let count = self.cluster.nodes.len();
        for a in 0..count {
            (a + 1..count).for_each(|b| self.tend_lanes(a, b));
        }
        let now = self.cluster.now;
        if now >= self.control_plane().next_watch {
            self.control_plane().next_watch += Watchdog::TICK;
            (0..count).for_each(|node| self.watch(node));
        }
    }

    fn tend_lanes(&mut self, a: usize, b: usize) {
        let now = self.cluster.now;
        let passes = self.cluster.network.connects(a, b);
        let control = self.control_plane();
        let can_dial = control.connects(a, b);
        match control.open_lanes.get(&(a, b)).copied() {
            Some(_) if passes => _ = control.open_lanes.insert((a, b), now),
            Some(last) if now >= last + TCP_TIMEOUT => self.close_lanes(a, b),
            // The lanes of different nodes must not always open at the same moment.
            None if can_dial && self.faults.rng.chance(0.5) => {
                self.control_plane().open_lanes.insert((a, b), now);
                self.set_lanes(a, b, true);
            }
            Some(_) | None => {}
        }
    }

    fn watch(&mut self, node: usize) {
        let now = self.cluster.now;
        let last_fsync = self.cluster.nodes[node].fsync_ends.last().copied().unwrap_or_default();
        if now >= self.control_plane().next_probes[node] {
            self.control_plane().next_probes[node] = now + Watchdog::PROBE_INTERVAL;
            if last_fsync + Watchdog::PROBE_INTERVAL <= now {
                self.cluster.begin_fsync(node);
            }
        }
        let it = &self.cluster.nodes[node];
        let activity = Activity {
            operations_begun: it.fsync_ends.len() as u64,
            oldest_operation: it.fsync_ends.iter().position(|end| *end > now).map(|it| it as u64),
            rounds: vec![(!it.answers() && it.process.is_some()).then_some(it.pauses)],
            is_probe_failing: false,
        };
        let watchdog = &mut self.control_plane().watchdogs[node];
        let stall = watchdog.tick(&activity);
        if watchdog.was_disk_slow() {
            self.tell_control(node, Event::DiskWasSlow);
        }
        if let Some(cause) = stall {
            self.tell_control(node, Event::Stalled(cause));
        }
    }
}
