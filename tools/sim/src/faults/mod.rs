//! Schedules the faults of a run, and injects those of links and paused processes.
//!
//! Invariant: the promises cover every injected fault. Other faults are never injected (Byzantine
//! members), or are excused (a restore that destroys a write's last copy, see `cluster::restores`).
//!
//! Not here: faults that restart a node or roll back its disks (`world::node_faults`).

pub(crate) mod disks;
pub(crate) mod zones;

use std::collections::VecDeque;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::event_queue::SimEvent;
use crate::random::SimRng;

const FLAP_EVERY: Duration = Duration::from_millis(150);
/// The least and greatest length of a short pause, in microseconds. It outlasts a listing's wait
/// for late members, and a short TTL.
const SHORT_PAUSE: (u64, u64) = (600_000, 1_500_000);

/// The faults of a run.
#[derive(Debug)]
pub(crate) struct Faults {
    pub(crate) rng: SimRng,
}

impl Faults {
    /// Breaks the lanes between two nodes, and notifies both after a delay.
    pub(crate) fn lose_lane(&mut self, cluster: &mut Cluster, a: usize, b: usize) {
        cluster.network.break_lanes(a, b);
        for (node, other) in [(a, b), (b, a)] {
            let Some(process) = &cluster.nodes[node].process else { continue };
            let start = process.start;
            let member = cluster.number(other);
            let wait = self.rng.micros(0, 20_000);
            cluster.schedule_in(wait, SimEvent::LaneLost { node, start, member });
        }
    }

    /// Plans the next fault.
    pub(crate) fn schedule_next_fault(&mut self, cluster: &mut Cluster) {
        let wait = self.rng.around(cluster.mix.fault_every);
        cluster.schedule_in(wait, SimEvent::Fault);
    }

    pub(crate) fn another(&mut self, cluster: &Cluster, node: usize) -> usize {
        (node + 1 + self.rng.index(cluster.nodes.len() - 1)) % cluster.nodes.len()
    }

    pub(crate) fn split(&mut self, cluster: &mut Cluster) {
        let nodes = cluster.nodes.len();
        let mut order: Vec<usize> = (0..nodes).collect();
        self.rng.shuffle(&mut order);
        let size = self.rng.range(1, nodes as u64 - 1) as usize;
        let (one, other) = order.split_at(size);
        for a in one {
            for b in other {
                cut(cluster, *a, *b);
                cut(cluster, *b, *a);
            }
        }
    }

    pub(crate) fn cut_some_ways(&mut self, cluster: &mut Cluster) {
        for _ in 0..self.rng.range(1, 3) {
            let from = self.rng.index(cluster.nodes.len());
            let to = self.another(cluster, from);
            cut(cluster, from, to);
        }
    }

    /// Restores all links. The lanes over links that were cut count as broken.
    pub(crate) fn heal_network(&mut self, cluster: &mut Cluster) {
        cluster.network.between_zones = cluster.mix.between_zones();
        for (a, b) in cluster.network.cut_pairs() {
            cluster.network.set_open(a, b, true);
            cluster.network.set_open(b, a, true);
            self.lose_lane(cluster, a, b);
        }
    }

    /// Toggles a link, and schedules the next toggle until `left` of them are done.
    pub(crate) fn flap(&mut self, cluster: &mut Cluster, a: usize, b: usize, left: u32) {
        if cluster.healed {
            return;
        }
        let open = !cluster.network.is_open(a, b);
        cluster.network.set_open(a, b, open);
        if self.rng.chance(0.5) {
            cluster.network.set_open(b, a, open);
        }
        cluster.counts.flaps += 1;
        let what = if open { "comes" } else { "goes" };
        cluster
            .trace
            .line(cluster.now, || format!("the link from n{} to n{} {what}", a + 1, b + 1));
        if open {
            self.lose_lane(cluster, a, b);
        }
        if left > 1 {
            let wait = self.rng.around(FLAP_EVERY);
            cluster.schedule_in(wait, SimEvent::Flap { a, b, left: left - 1 });
        }
    }

    pub(crate) fn pause(&mut self, cluster: &mut Cluster, node: usize) {
        let Some(start) = stop(cluster, node) else { return };
        let wait = self.rng.around(Duration::from_secs(2));
        cluster.schedule_in(wait, SimEvent::Resume { node, start });
    }

    /// Pauses a node for too short a time for the failure detectors, so the others wait for it.
    pub(crate) fn pause_briefly(&mut self, cluster: &mut Cluster, node: usize) {
        let Some(start) = stop(cluster, node) else { return };
        let wait = self.rng.micros(SHORT_PAUSE.0, SHORT_PAUSE.1);
        cluster.nodes[node].unnoticed_until = cluster.now + wait;
        cluster.counts.short_pauses += 1;
        cluster.schedule_in(wait, SimEvent::Resume { node, start });
    }

    /// Plans the next short pause, if the run has any.
    pub(crate) fn schedule_short_pause(&mut self, cluster: &mut Cluster) {
        if let Some(mean) = cluster.mix.short_pauses {
            let (wait, node) = (self.rng.around(mean), self.rng.index(cluster.nodes.len()));
            cluster.schedule_in(wait, SimEvent::ShortPause { node });
        }
    }
}

/// Stops a node's process, and returns its start number. `None` if it is down or stopped already.
pub(crate) fn stop(cluster: &mut Cluster, node: usize) -> Option<u64> {
    let process = cluster.nodes[node].process.as_mut().filter(|it| it.paused.is_none())?;
    process.paused = Some(VecDeque::new());
    let start = process.start;
    cluster.nodes[node].pauses += 1;
    cluster.counts.pauses += 1;
    cluster.trace.line(cluster.now, || format!("n{} is stopped", node + 1));
    Some(start)
}

fn cut(cluster: &mut Cluster, from: usize, to: usize) {
    if cluster.network.is_open(from, to) {
        cluster.network.set_open(from, to, false);
        cluster.counts.cuts += 1;
        cluster.trace.line(cluster.now, || format!("n{} no longer reaches n{}", from + 1, to + 1));
    }
}

pub(crate) fn isolate(cluster: &mut Cluster, node: usize) {
    for other in (0..cluster.nodes.len()).filter(|other| *other != node) {
        cut(cluster, node, other);
        cut(cluster, other, node);
    }
}
