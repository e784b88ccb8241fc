//! Runs a history in which one node is steadily slow, and checks that the others hide it.
//!
//! The checkers:
//!
//! - `unhedged`: from the first moment on, no plain read at a healthy node waits for the slow one.
//! - `verdict`: all nodes call it slow within 10 s and no longer after it has recovered, while they
//!   report a healthy cluster. No other node is ever slow.
//! - `unyielded`: from 10 s on, no call at a healthy node waits for it.
//!
//! Both handovers begin in the middle of a burst of writes, which the checkers `exact` and `refusal` judge.
//! Not here: which slowness a history has (`mix::slow`).

use std::time::Duration;

use ringdove_control::{DelayCause, Event};
use ringdove_protocol::ring::MemberNumber;

use crate::calls::Call;
use crate::event_queue::SimEvent;
use crate::faults::stop;
use crate::history::Outcome;
use crate::machines::LEAST;
use crate::mix::{Change, CommandMix, Mishap, SlowMix, Slowness, Stage, Target};
use crate::node::DiskDelay;
use crate::world::World;

/// The time in which the nodes measure themselves for the first time.
const WARM_UP: Duration = Duration::from_secs(6);
/// From when on no call may wait for the slow node.
const YIELDED_WITHIN: Duration = Duration::from_secs(10);
/// How long it may take until a node that is well again is no longer slow.
const RECOVERED_WITHIN: Duration = Duration::from_secs(55);
/// How long it may take after a mishap until the keys are where they belong. A failed handover is
/// tried again after a backoff, and a node that has restarted must measure itself anew.
const SETTLED_WITHIN: Duration = Duration::from_secs(15);
/// A call that takes longer has waited for the slow node, whose delays are mostly 100 ms or more.
const QUICK: Duration = Duration::from_millis(80);
/// How often a server reports the delay of its disk.
const DISK_REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The weights of reads, increments, writes, removals, deletes and TTLs.
const READS: [f64; 6] = [1.0, 0.0, 0.0, 0.0, 0.0, 0.0];
/// A cell has only a few distinct amounts, which are kept for the handovers.
const FEW_ADDITIONS: [f64; 6] = [3.0, 0.5, 0.5, 3.0, 3.0, 0.0];

/// Some calls, and the mean pause of a session between two of them.
#[derive(Debug, Clone, Copy)]
struct Load {
    calls: usize,
    think: Duration,
    deeds: [f64; 6],
    target: Target,
}

/// The slowness while it lasts.
#[derive(Debug)]
pub(super) struct Slowdown {
    slowness: Slowness,
    node: usize,
    /// When the next pause begins, or the disks are reported next.
    next: Duration,
    /// When the current pause ends, which the node's server then reports.
    pause_ends: Option<Duration>,
}

impl World {
    /// Makes a node slow for a while.
    pub(super) fn live_with_slow_node(&mut self, mix: SlowMix, node: usize) {
        let reads = |calls, think_ms| Load {
            calls,
            think: Duration::from_millis(think_ms),
            deeds: READS,
            target: Target::Others,
        };
        self.run_servers_until(WARM_UP, |_| false);
        self.make_calls(reads(12, 5));
        let began = self.cluster.now;
        self.control_plane().withheld_verdict = Some(node);
        self.begin_slowness(mix.slowness, node);
        // A read may be serial, which is as slow as a write until the node has yielded.
        let serial = std::mem::take(&mut self.commands_mut().serial);
        while !self.calls_itself_slow(node)
            && self.cluster.now < began + YIELDED_WITHIN
            && self.cluster.has_no_violation()
        {
            self.make_calls(reads(6, 60));
        }
        self.commands_mut().serial = serial;
        if matches!(mix.slowness, Slowness::AllDisks(_)) {
            self.check_verdicts(None);
            return self.end_slowness();
        }
        self.check_quick("unhedged", began, |call| call.is_plain);
        self.hand_over(node, mix.at_yield);
        self.run_servers_until((began + YIELDED_WITHIN).saturating_sub(self.cluster.now), |_| {
            false
        });
        self.check_verdicts(Some(node));
        let steady = self.cluster.now;
        self.make_calls(Load { deeds: FEW_ADDITIONS, ..reads(30, 300) });
        self.check_quick("unyielded", steady, |_| true);

        self.control_plane().withheld_verdict = Some(node);
        self.end_slowness();
        self.run_servers_until(RECOVERED_WITHIN, |world| !world.calls_itself_slow(node));
        self.hand_over(node, mix.at_return);
        self.run_servers_until(Duration::from_secs(3), |_| false);
        self.check_verdicts(None);
    }

    fn begin_load(&mut self, load: Load, node: usize) {
        let Load { calls, think, deeds, target } = load;
        self.commands_mut().think = think;
        let key = self.faults.rng.index(self.cluster.calls.keys.len());
        let change = Change::Nothing;
        let pause = Duration::ZERO;
        let stage = Stage { key, node, change, pause, calls, target, deeds, ttl_ms: (0, 0) };
        self.callers.begin_stage(&mut self.cluster, stage);
    }

    /// Makes calls at the nodes that are or will be healthy, and awaits them.
    fn make_calls(&mut self, load: Load) {
        let node = self.control_plane().sick_node;
        self.begin_load(load, node);
        self.await_calls();
    }

    fn commands_mut(&mut self) -> &mut CommandMix {
        self.cluster.mix.commands.as_mut().expect("the run has commands")
    }

    /// The members that a node's control machine calls slow.
    fn slow_members_at(&mut self, node: usize) -> Vec<MemberNumber> {
        let view = self.control_plane().machines.nodes[node].view.as_ref();
        view.map(|view| view.slow.clone()).unwrap_or_default()
    }

    fn calls_itself_slow(&mut self, node: usize) -> bool {
        self.slow_members_at(node).contains(&self.cluster.number(node))
    }

    /// Lets a node's shards learn its new verdict while clients write through all nodes.
    fn hand_over(&mut self, node: usize, mishap: Option<Mishap>) {
        self.run_servers_until(SETTLED_WITHIN, |world| world.cluster.nodes[node].answers());
        let deeds = self.cluster.command_mix().deeds;
        let think = Duration::from_millis(self.faults.rng.pick(&[1, 5]));
        self.begin_load(Load { calls: 24, think, deeds, target: Target::Any }, node);
        let wait = self.faults.rng.micros(0, 8_000);
        self.run_until(self.cluster.now + wait, |_| false);
        self.control_plane().withheld_verdict = None;
        self.cluster.nodes[node].slow = self.slow_members_at(node);
        self.publish_view(node);
        self.cluster.counts.slow_handovers += 1;
        match mishap {
            Some(mishap) => self.suffer(mishap),
            None => self.await_calls(),
        }
    }

    /// Kills a node or cuts it off soon after a handover has begun, and waits until all is settled.
    fn suffer(&mut self, mishap: Mishap) {
        let latest = self.faults.rng.pick(&[2_000, 20_000, 200_000]);
        let wait = self.faults.rng.micros(0, latest);
        self.run_until(self.cluster.now + wait, |_| false);
        let victim = self.faults.rng.index(self.cluster.nodes.len());
        self.cluster.trace.line(self.cluster.now, || format!("n{} gets {mishap:?}", victim + 1));
        self.cluster.counts.broken_handovers += 1;
        match mishap {
            Mishap::Kill => self.kill_with_control(victim),
            Mishap::Cut => {
                for other in (0..self.cluster.nodes.len()).filter(|it| *it != victim) {
                    self.cut_way(victim, other);
                    self.cut_way(other, victim);
                }
            }
        }
        let absence = self.faults.rng.micros(100_000, 6_000_000);
        self.run_servers_until(absence, |_| false);
        match mishap {
            Mishap::Kill => self.start(victim),
            Mishap::Cut => {
                // The cut has dropped frames, which a connection does only by breaking.
                self.close_lanes_of(victim);
                self.control_plane().machines.cut.clear();
            }
        }
        self.await_calls();
        self.await_health();
        self.run_servers_until(SETTLED_WITHIN, |_| false);
    }

    fn begin_slowness(&mut self, slowness: Slowness, node: usize) {
        let count = self.cluster.nodes.len();
        let delay = |each| Some(DiskDelay { each, until: Duration::MAX });
        match slowness {
            Slowness::Pauses { .. } => {}
            Slowness::Disk(each) => self.cluster.nodes[node].disk_delay = delay(each),
            Slowness::AllDisks(each) => {
                self.cluster.nodes.iter_mut().for_each(|it| it.disk_delay = delay(each));
            }
            Slowness::Link(each) => {
                self.cluster.network.slow_link = Some((node, each));
                let others = (0..count).filter(|other| *other != node);
                let ways = others.flat_map(|other| [(node, other), (other, node)]);
                self.control_plane().machines.slow.extend(ways.map(|way| (way, each)));
            }
        }
        let next = self.cluster.now;
        self.control_plane().slowdown = Some(Slowdown { slowness, node, next, pause_ends: None });
    }

    fn end_slowness(&mut self) {
        self.cluster.trace.line(self.cluster.now, || "the slowness ends".to_owned());
        self.control_plane().slowdown = None;
        self.control_plane().machines.slow.clear();
        self.cluster.network.slow_link = None;
        self.cluster.nodes.iter_mut().for_each(|it| it.disk_delay = None);
    }

    /// Begins the pauses that are due, and reports delays as the servers' watchdogs do.
    pub(super) fn continue_slowness(&mut self) {
        let Some(mut slowdown) = self.control_plane().slowdown.take() else { return };
        let Slowdown { slowness, node, .. } = slowdown;
        let now = self.cluster.now;
        match slowness {
            Slowness::Pauses { length, period } => {
                if slowdown.pause_ends.take_if(|end| *end <= now).is_some() {
                    self.tell_control(node, Event::Delayed(DelayCause::Pause, length));
                }
                if now >= slowdown.next
                    && let Some(start) = stop(&mut self.cluster, node)
                {
                    slowdown.next = now + period;
                    slowdown.pause_ends = Some(now + length);
                    // The machine goes on after the shards, which send the checks that it asks for.
                    self.control_plane().machines.nodes[node].paused = now + length + LEAST;
                    self.cluster.schedule_in(length, SimEvent::Resume { node, start });
                }
            }
            Slowness::Disk(each) | Slowness::AllDisks(each) if now >= slowdown.next => {
                slowdown.next = now + DISK_REPORT_INTERVAL;
                for at in 0..self.cluster.nodes.len() {
                    if self.cluster.nodes[at].disk_delay.is_some() {
                        self.tell_control(at, Event::Delayed(DelayCause::Fsync, each));
                    }
                }
            }
            Slowness::Disk(_) | Slowness::AllDisks(_) | Slowness::Link(_) => {}
        }
        self.control_plane().slowdown = Some(slowdown);
    }

    /// Checks that all nodes call exactly this one slow, and that it alone has yielded.
    fn check_verdicts(&mut self, slow: Option<usize>) {
        let expected = Vec::from_iter(slow.map(|it| self.cluster.number(it)));
        for at in 0..self.cluster.nodes.len() {
            let found = self.slow_members_at(at);
            let health = self.control_plane().machine(at).status_part().health;
            let what = || format!("n{} is {health}, and calls {found:?} slow", at + 1);
            self.report("verdict", (found != expected || health != "healthy").then(what));
            let shards = self.cluster.nodes[at].process.iter().flat_map(|it| &it.shards);
            let keeps_yield = { shards }.any(|it| it.shard.has_yielded()) && slow != Some(at);
            let what = || format!("n{} is well, and has not taken its keys back", at + 1);
            self.report("verdict", keeps_yield.then(what));
        }
    }

    /// Checks that these calls have succeeded quickly, of those that were made since a time.
    fn check_quick(&mut self, checker: &'static str, since: Duration, counts: fn(&Call) -> bool) {
        let calls = self.cluster.calls.all.iter().filter(|it| it.invoked >= since && counts(it));
        self.cluster.counts.calls_beside_slow += calls.clone().count() as u64;
        let is_hurt = |it: &&Call| it.outcome != Outcome::Ok || it.ended > it.invoked + QUICK;
        let what = { calls }.find(is_hurt).map(|call| format!("{call} fails or is slow"));
        self.report(checker, what);
    }
}
