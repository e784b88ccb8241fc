//! Runs the stages of a directed history, one after the other.
//!
//! Invariant: the cluster is changed only while no client waits for a call.
//!
//! Not here: which stages a history has (`mix::stages`).

use std::time::Duration;

use crate::faults::isolate;
use crate::mix::{Change, Stage};
use crate::random::SimRng;
use crate::world::World;

/// Within this time the nodes have noticed that a lane is broken.
const LANES_NOTICED: Duration = Duration::from_millis(25);
/// The probability that a reboot includes a node.
const REBOOTED: f64 = 0.9;
/// How many times as long a node that falls behind takes for everything.
const SLOWDOWN: u32 = 20;

impl World {
    /// Runs the stages of the mix, if it has any.
    pub(super) fn run_stages(&mut self) {
        let commands = self.cluster.mix.commands.as_ref();
        for stage in commands.map(|it| it.stages.clone()).unwrap_or_default() {
            if !self.cluster.has_no_violation() {
                return;
            }
            self.cluster.trace.line(self.cluster.now, || format!("{stage:?}"));
            self.cluster.counts.stages += 1;
            self.make_change(stage);
            self.run_until(self.cluster.now + LANES_NOTICED + stage.pause, |_| false);
            self.callers.begin_stage(&mut self.cluster, stage);
            // Every call is abandoned in the end, so this needs no limit of time.
            self.run_until(Duration::MAX, |world| world.callers.rest(&world.cluster));
        }
    }

    fn make_change(&mut self, Stage { change, node, .. }: Stage) {
        let nodes = 0..self.cluster.nodes.len();
        let missing = &mut self.cluster.network.missing_writes;
        match change {
            Change::Nothing => {}
            Change::Heal => {
                missing.clear();
                self.cluster.nodes[node].slowdown = 1;
                self.faults.heal_network(&mut self.cluster);
            }
            Change::Isolate => isolate(&mut self.cluster, node),
            Change::LoseWritesTo => missing.extend(nodes.map(|from| (from, node))),
            Change::LoseWritesFrom => missing.extend(nodes.map(|to| (node, to))),
            Change::FallBehind => {
                missing.extend(nodes.map(|from| (from, node)));
                self.cluster.nodes[node].slowdown = SLOWDOWN;
            }
            Change::Pause => self.faults.pause_briefly(&mut self.cluster, node),
            Change::Reconnect => {
                self.faults.heal_network(&mut self.cluster);
                self.suspect_for(node, |rng| rng.micros(0, 400_000));
            }
            Change::Suspect => {
                self.suspect_for(node, |rng| Duration::from_secs(rng.chance(0.6).into()))
            }
            Change::TakeSnapshot => self.cluster.nodes[node].take_snapshot(),
            Change::RollBack => self.roll_back(node),
            Change::Reboot => {
                for node in nodes {
                    if self.faults.rng.chance(REBOOTED) {
                        self.lose_power(node);
                        self.start(node);
                        self.actor_gc.ask_again_about(self.cluster.number(node));
                    }
                }
            }
        }
    }

    /// Lets a node take each other member for down, for a time of its own.
    fn suspect_for(&mut self, node: usize, time: impl Fn(&mut SimRng) -> Duration) {
        let now = self.cluster.now;
        let it = &mut self.cluster.nodes[node];
        it.false_down = it
            .peer_is_up
            .keys()
            .map(|member| (*member, now + time(&mut self.faults.rng)))
            .collect();
    }
}
