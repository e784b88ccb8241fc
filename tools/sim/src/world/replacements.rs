//! An operator who knows only the readiness probe, and wipes all nodes in turn while clients work. The
//! operator also makes mistakes.
//!
//! No write is excused unless most nodes are wiped at once, so the checker `lost` demands every
//! acknowledged one. Two checkers belong to these histories:
//!
//! - `promise`: whenever all nodes are ready, any one may be stopped or wiped (`world::promise`).
//! - `ready`: all nodes become ready and get their shares and zones. That may take one `apply
//!   rebalance`, but only after manual joins or an abort.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ringdove_control::register::{Kept, Register};
use ringdove_control::{NodeFacts, ShardFacts, Standing, readiness};
use ringdove_protocol::ring::planner::plan;
use ringdove_protocol::ring::preview::shares_zone;
use ringdove_protocol::ring::steps::{RingChange, apply_changes};
use ringdove_protocol::ring::{MemberNumber, Ring};

use super::promise;
use crate::checkers::SilentRestore;
use crate::world::World;

/// How long a story may take to end, over the worst network of a mix.
const ENDS_WITHIN: Duration = Duration::from_secs(600);
/// How often the operator asks the probes.
const PROBE_EVERY: Duration = Duration::from_millis(50);
/// The least part of its share that a member must have in the end. Below that, `doctor` reports it.
const SHARE_MIN: f64 = 0.9;

/// What happens to a node whose disk is replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Story {
    /// Each step goes well.
    Plain,
    /// It is wiped again while it copies.
    WipedTwice,
    /// It starts without its volume, and then with it.
    VolumeReturns,
    /// It is down for a while in the middle of its copy.
    Outage,
    /// The operator aborts its copy.
    Aborted,
    /// Most nodes are wiped together with it, and the operator forces an epoch.
    Forced,
}

impl World {
    /// Replaces every node by an empty one, if the mix asks for that.
    pub(super) fn replace_all_nodes(&mut self) {
        if !self.cluster.mix.replaces_all {
            return;
        }
        self.run_for(Duration::from_secs(3));
        if self.faults.rng.chance(0.3) {
            self.request(RingChange::Manual(true));
        }
        let stories = [
            Story::Plain,
            Story::WipedTwice,
            Story::VolumeReturns,
            Story::Outage,
            Story::Aborted,
            Story::Forced,
        ];
        let mut may_need_rebalance = self.cluster.ring.settings.manual;
        let mut waiting = Vec::from_iter(0..self.cluster.nodes.len());
        while !waiting.is_empty() && self.cluster.has_no_violation() {
            let node = waiting.swap_remove(self.faults.rng.index(waiting.len()));
            let story = stories[self.faults.rng.weighted(&[4.0, 2.0, 1.0, 2.0, 1.0, 1.0])];
            self.cluster.trace.line(self.cluster.now, || format!("n{}: {story:?}", node + 1));
            may_need_rebalance |= self.play(story, node);
            // An impatient operator goes on while replicas still move, and the next plan may hide a bad one.
            let awaits_shares = waiting.is_empty() || self.faults.rng.chance(0.5);
            self.await_end(awaits_shares, may_need_rebalance);
        }
        let lost = &self.cluster.ring.lost;
        let fault = (!lost.is_empty()).then(|| format!("the data of {lost:?} were given up"));
        self.report("ready", fault);
    }

    /// Plays a story up to its last mistake. Returns whether the operator has aborted a change.
    fn play(&mut self, story: Story, node: usize) -> bool {
        self.kill(node);
        let volume = self.cluster.nodes[node].copy(0);
        if story == Story::Forced {
            self.wipe_most_and_force_epoch(node);
        } else {
            self.wipe(node);
        }
        let is_aborted =
            story == Story::Aborted || story == Story::Forced && self.faults.rng.chance(0.3);
        if story != Story::Plain {
            self.watch_until(|world| world.cluster.nodes.iter().all(|it| it.joined));
            self.run_for(Duration::from_millis(500));
        }
        match story {
            Story::Plain | Story::Aborted | Story::Forced => {}
            Story::WipedTwice => self.wipe(node),
            Story::VolumeReturns => {
                self.kill(node);
                // As a real node does once it has learnt that it was replaced, it rejoins with its data.
                self.cluster.nodes[node].replace_disks(Some(&volume));
                self.cluster.nodes[node].restored = true;
                self.start(node);
            }
            Story::Outage => {
                self.kill(node);
                let seconds = self.faults.rng.pick(&[3, 10, 10, 10, 20, 20, 150]);
                // The limit of steps is to find work that never ends, and an outage ends by the clock. Two
                // long ones would use it up with the summaries of idle nodes.
                let steps = std::mem::take(&mut self.steps);
                self.run_until(self.cluster.now + Duration::from_secs(seconds), |_| false);
                self.steps = steps;
                self.start(node);
                self.cluster.counts.interrupted_copies += 1;
            }
        }
        if is_aborted {
            self.request(RingChange::Abort);
        }
        is_aborted
    }

    fn wipe(&mut self, node: usize) {
        self.destroy(node);
        // A single hint meets level one. No
        // replica has confirmed such a write, so readiness promises nothing for it.
        let ops = self.cluster.history.ops.iter();
        let in_one_hint = ops.filter(|op| op.needed == 1 && op.replicas == 0);
        let keys = &self.cluster.history.keys;
        let dots = in_one_hint.flat_map(|op| op.dots.iter().map(|dot| (keys[op.key].slot, *dot)));
        let dots = BTreeSet::from_iter(dots);
        if !dots.is_empty() {
            self.cluster.excuse_among(|slot, dot| dots.contains(&(slot, dot)));
        }
        self.run_for(Duration::from_secs(1));
        self.start(node);
    }

    /// Wipes so many nodes that the others have no quorum, and goes on with those.
    fn wipe_most_and_force_epoch(&mut self, first: usize) {
        let count = self.cluster.nodes.len();
        let wiped = Vec::from_iter((first..=first + count / 2).map(|node| node % count));
        for node in wiped.iter().copied() {
            self.destroy(node);
            // Reads may miss what only these nodes had acknowledged.
            let at = self.cluster.now;
            self.cluster.silent_restores.push(SilentRestore { node, at, until: Some(at) });
        }
        self.cluster.replica_sets.forgot = true;
        self.cluster.excuse();
        wiped.iter().for_each(|node| self.start(*node));
        self.run_for(Duration::from_secs(3));

        let ring = Arc::clone(&self.cluster.ring);
        let runs = |number: &MemberNumber| !self.cluster.nodes.is_gone(*number);
        let left = ring.members.iter().filter(|member| runs(&member.number));
        let left = BTreeSet::from_iter(left.map(|member| member.id));
        let asked = *left.first().expect("a minority is left");
        let mut register = Register::new(asked, 0, Kept { ring: Some(ring), ..Kept::default() });
        register.force(&left, &mut Vec::new()).expect("all are members");
        self.cluster.trace.line(self.cluster.now, || format!("an epoch is forced with {left:?}"));
        self.announce(Ring::clone(register.ring().expect("it was just forced")));
        self.moves.forget(&self.cluster.ring);
        self.cluster.counts.forced_epochs += 1;
    }

    /// Waits until all nodes are ready, and also have their shares if `awaits_shares`.
    fn await_end(&mut self, awaits_shares: bool, may_need_rebalance: bool) {
        let has_ended = |world: &World| world.unfinished(awaits_shares).is_none();
        if may_need_rebalance {
            self.watch_until(|world| has_ended(world) || world.is_at_rest());
            if !has_ended(self) {
                self.request(RingChange::Rebalance);
            }
        }
        self.watch_until(has_ended);
        let fault =
            self.unfinished(awaits_shares).map(|why| format!("after {ENDS_WITHIN:?} {why}"));
        self.report("ready", fault);
    }

    /// Runs until `done`, and checks the promise in each epoch in which all nodes are ready.
    fn watch_until(&mut self, done: impl Fn(&World) -> bool) {
        let deadline = self.cluster.now + ENDS_WITHIN;
        let mut checked = None;
        while self.cluster.has_no_violation() && self.cluster.now < deadline {
            let epoch = Some(self.cluster.ring.epoch);
            if checked != epoch && self.unready().is_none() {
                checked = epoch;
                self.cluster.counts.promises_checked += 1;
                self.report("promise", promise::broken(&self.cluster));
            }
            if done(self) {
                return;
            }
            self.run_until(self.cluster.now + PROBE_EVERY, |_| false);
        }
    }

    /// Has the leader make a change, at a moment when it sees all running nodes.
    fn request(&mut self, change: RingChange) {
        let is_up = |number| !self.cluster.nodes.is_gone(number);
        let next = apply_changes(&self.cluster.ring, std::slice::from_ref(&change), is_up);
        self.cluster.trace.line(self.cluster.now, || format!("planned: {change:?}"));
        self.cluster.counts.ring_changes += 1;
        self.lead_to(next.expect("such a change is never refused"));
    }

    /// Lets a random time pass, up to this long.
    fn run_for(&mut self, most: Duration) {
        let length = most.mul_f64(self.faults.rng.fraction());
        self.run_until(self.cluster.now + length, |_| false);
    }

    /// Whether all nodes are members that know the ring, and the ring has nothing left to do.
    fn is_at_rest(&self) -> bool {
        self.cluster.pending_ring_change().is_none()
    }

    /// Why a story has not ended yet, if it has not.
    fn unfinished(&self, awaits_shares: bool) -> Option<String> {
        let unshared = || self.cluster.pending_ring_change().or_else(|| uneven(&self.cluster.ring));
        self.unready().or_else(|| awaits_shares.then(unshared)?)
    }

    /// The first node that does not run or is not ready, with the reason.
    fn unready(&self) -> Option<String> {
        (0..self.cluster.nodes.len()).find_map(|index| {
            let node = &self.cluster.nodes[index];
            let Some(process) = &node.process else {
                return Some(format!("n{} does not run", index + 1));
            };
            let shards = Vec::from_iter(process.shards.iter().map(|running| {
                Some(ShardFacts {
                    is_returning: running.shard.is_returning(),
                    recovering_slots: running.shard.recovering_slots(),
                    ..ShardFacts::default()
                })
            }));
            let view =
                node.joined.then(|| self.cluster.nodes.view(index, &self.cluster.mix.shards));
            let checks = readiness(&NodeFacts {
                view: view.as_ref(),
                standing: &Standing { is_filling: node.is_filling, ..Standing::default() },
                shards: &shards,
                is_disk_hung: false,
                is_stopping: false,
            });
            (!checks.is_ready()).then(|| format!("n{} is not ready: {checks:?}", index + 1))
        })
    }
}

/// Describes a member with too small a share, or replicas that share a zone although they need not.
fn uneven(ring: &Ring) -> Option<String> {
    let target = plan(ring, |_| true)?;
    for (member, fair) in ring.members.iter().zip(&target.ideal) {
        let held = (0..ring.partitions.len())
            .filter(|index| ring.partitions[*index].row.contains(&member.number));
        let slots: usize = held.map(|index| ring.slots_of(index).count()).sum();
        if (slots as f64) < SHARE_MIN * fair {
            return Some(format!("member {} has {slots} of {fair} slots", member.number));
        }
    }
    let crowded = target.partitions.iter().find(|planned| {
        shares_zone(ring, ring.replica_set(planned.first))
            && !shares_zone(ring, &planned.replica_set)
    });
    crowded.map(|planned| format!("the replicas of slot {} share a zone", planned.first))
}
