//! The phases of a run, and the conditions at the end of each.
//!
//! In the safety phase, clients work while faults are injected. Then everything is healed and
//! restarted, and the liveness phase requires that the cluster becomes quiet within a bounded
//! virtual time. Finally every key is read at level `all` through every node, the disks are dumped,
//! and the checkers run. A run with sites has one more phase before it becomes quiet, in which its
//! zones are cut off from each other (`zone_cut`).
//!
//! Invariant: a phase begins only if no promise was broken before.
//!
//! Not here: the events of a phase (`world`), and the checkers (`checkers`, `idle`).

use std::time::Duration;

use crate::mix::Mix;

use ringdove_core::storage::{DiskCall, MemoryDisk};

use crate::Options;
use crate::checkers::{Violation, difference, unequal};
use crate::counts::Counts;
use crate::event_queue::SimEvent;
use crate::history::{OpId, Outcome};
use crate::idle::{Idle, residue};
use crate::mix::Conditions;
use crate::world::World;
use crate::world::actor_gc::unfolded_actor;

/// How long the cluster may take to become quiet once everything is healed.
const QUIET_WITHIN: Duration = Duration::from_secs(180);
/// How often to check whether the cluster is quiet.
const QUIET_EVERY: Duration = Duration::from_millis(500);
/// How often a final read is retried when it is refused.
const FINAL_TRIES: u32 = 5;
/// How long cleaning up may take.
const TIDY_WITHIN: Duration = Duration::from_secs(180);
/// How often to check whether cleaning up is done.
const TIDY_EVERY: Duration = Duration::from_millis(500);

/// How long the faults last at most, whatever the clients have left to do.
const SAFETY_MAX: Duration = Duration::from_secs(60);

/// The result of a run.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// Broken promises.
    pub violations: Vec<Violation>,
    /// What was exercised.
    pub counts: Counts,
    /// The trace, if it was asked for.
    pub trace: String,
    /// The history as JSON lines, if it was asked for.
    pub history: String,
    /// Virtual time that passed.
    pub virtual_time: Duration,
    /// Virtual time from healing to quiet.
    pub quiet_after: Duration,
}

/// Runs a seed to the end.
pub(crate) fn run(seed: u64, options: Options) -> Report {
    let mut world = World::new(seed, options);
    world.begin();
    world.run_stages();
    world.run_episode();
    world.replace_all_nodes();
    world.run_until(SAFETY_MAX, |world| {
        (world.clients.done() || world.is_time_to_cut_zones())
            && world.callers.done(&world.cluster)
            && world.bank.is_done()
    });
    world.heal_everything();
    if world.cluster.mix.sites.is_some() {
        world.cut_zones_and_probe();
    }
    let healed_at = world.cluster.now;
    world.settle();
    let quiet_after = world.cluster.now - healed_at;
    // Replicas are compared before the final reads, whose read repair would hide differences.
    if world.cluster.has_no_violation() {
        world.cluster.violations = unequal(&world.cluster.history, &world.cluster.dumps());
    }
    world.report("convergence", world.cluster.unequal_collections());
    world.finish_followers();
    if world.cluster.has_no_violation() {
        world.tidy();
    }
    // A cluster with history is idle only when it has nothing left to prune.
    if world.cluster.has_no_violation() && world.cluster.mix.history.is_none() {
        world.listen();
    }
    let final_reads =
        if world.cluster.has_no_violation() { world.read_everything() } else { Vec::new() };
    if world.cluster.has_no_violation() && world.cluster.mix.commands.is_some() {
        world.finish_collections();
    }
    world.check_calls();
    world.finish_bank();
    if world.cluster.has_no_violation() && world.cluster.mix.history.is_some() {
        world.finish_history();
    }
    for node in 0..world.cluster.nodes.len() {
        world.cluster.check_hint_accounting(node);
        world.cluster.check_index(node);
        world.cluster.count_index(node);
    }
    world.cluster.check_final_state(&final_reads);
    world.cluster.counts.site_runs += u64::from(world.cluster.mix.sites.is_some());
    world.cluster.counts.moving_runs += u64::from(world.cluster.counts.settled > 0);
    for disk in world.cluster.nodes.iter().flat_map(|node| &node.disks) {
        world.cluster.counts.failed_appends += disk.failed_calls(DiskCall::Write);
        world.cluster.counts.failed_reads += disk.failed_calls(DiskCall::Read);
    }
    Report {
        history: if options.export { world.export(seed) } else { String::new() },
        violations: world.cluster.violations,
        counts: world.cluster.counts,
        virtual_time: world.cluster.now,
        quiet_after,
        trace: world.cluster.trace.into_text(),
    }
}

impl World {
    fn begin(&mut self) {
        self.schedule_index_fault();
        for node in 0..self.cluster.nodes.len() {
            self.start(node);
            self.cluster.schedule_in(Duration::ZERO, SimEvent::Detect { node });
        }
        for session in 0..self.clients.sessions.len() {
            let wait = Duration::from_millis(50) + self.clients.think();
            self.cluster.schedule_in(wait, SimEvent::Act { session });
        }
        for session in 0..self.cluster.mix.commands.as_ref().map_or(0, |it| it.sessions) {
            self.callers.wake_in(&mut self.cluster, session, Duration::from_millis(50));
        }
        self.followers.begin(&mut self.cluster);
        self.holders.begin(&mut self.cluster);
        self.bank.begin(&mut self.cluster);
        self.lister.think(&mut self.cluster);
        self.historian.think(&mut self.cluster);
        self.faults.schedule_short_pause(&mut self.cluster);
        if self.cluster.mix.faults.iter().any(|weight| *weight > 0.0) {
            self.faults.schedule_next_fault(&mut self.cluster);
        }
        self.actor_gc.schedule_next_round(&mut self.cluster);
        self.moves.schedule_next_move(&mut self.cluster);
    }

    /// Ends all faults, and starts every node.
    fn heal_everything(&mut self) {
        self.cluster.trace.line(self.cluster.now, || "everything is healed".to_owned());
        self.cluster.healed = true;
        self.faults.heal_network(&mut self.cluster);
        self.cluster.network.conditions = Conditions::HEALTHY;
        self.cluster.network.missing_writes.clear();
        self.cluster.set_clocks();
        for node in 0..self.cluster.nodes.len() {
            self.cluster.nodes[node].false_down.clear();
            self.cluster.nodes[node].slowdown = 1;
            self.cluster.nodes[node].full = false;
            self.cluster.nodes[node].disks.iter().for_each(MemoryDisk::heal);
            let start = self.cluster.nodes[node].process.as_ref().map(|process| process.start);
            if let Some(start) = start {
                self.cluster.resume(node, start);
            }
            if self.cluster.has_corrupt_value(node) {
                self.kill(node);
                self.cluster.expose_damage(node);
            }
            // Only a restart makes a poisoned store writable, or finds a flipped bit.
            if self.cluster.mix.restart_all
                || self.cluster.is_poisoned(node)
                || self.cluster.nodes[node].corrupt
            {
                self.kill(node);
            }
            if self.cluster.nodes[node].process.is_none() {
                self.start(node);
            }
            // Compaction may have moved the damage to where no start finds it, and a backup may have
            // brought some back. Without another copy of the value, only an operator can give it up.
            if self.cluster.has_corrupt_value(node) {
                self.restart_with_empty_disks(node);
            }
        }
    }

    pub(super) fn settle(&mut self) {
        // A renewal can end as a TTL record. One whose writer had seen a dot that is lost stays
        // until that actor is retired, as it always is in a real cluster.
        let Mix { workload, retirement, .. } = &self.cluster.mix;
        if workload.renewals > 0.0 && retirement.is_none() && !self.cluster.disks_kept() {
            self.cluster.mix.retirement = Some(Duration::from_secs(1));
            self.actor_gc.schedule_next_round(&mut self.cluster);
        }
        let deadline = self.cluster.now + QUIET_WITHIN;
        let (mut checker, mut why) = ("convergence", String::new());
        while self.cluster.now < deadline && self.cluster.has_no_violation() {
            let until = self.cluster.now + QUIET_EVERY;
            self.run_until(until, |_| false);
            match self.unsettled() {
                None => return,
                Some(found) => (checker, why) = found,
            }
        }
        if self.cluster.has_no_violation() {
            self.cluster.violate(checker, format!("not quiet after {QUIET_WITHIN:?}: {why}"));
        }
    }

    /// Why the cluster has not settled yet, with the name of the checker that reports it.
    fn unsettled(&self) -> Option<(&'static str, String)> {
        if let Some(why) = self.activity() {
            return Some(("convergence", why));
        }
        let dumps = self.cluster.dumps();
        if let Some(why) = difference(&dumps) {
            return Some(("convergence", why));
        }
        let cluster = &self.cluster;
        if cluster.mix.retirement.is_some()
            && let Some(why) =
                unfolded_actor(&cluster.ring, &cluster.nodes, &cluster.history, &dumps)
        {
            return Some(("unclosed", why));
        }
        let unmoved = cluster.pending_ring_change().map(|why| ("unmoved", why));
        unmoved.or_else(|| {
            cluster.unswept().or_else(|| self.remains_of_transactions()).map(|why| ("residue", why))
        })
    }

    /// Work that a client or a node has not finished yet, if there is any.
    fn activity(&self) -> Option<String> {
        if !self.clients.idle() || !self.lister.is_idle() || !self.cluster.calls.open.is_empty() {
            return Some("a client waits".to_owned());
        }
        let writes = self.cluster.queue.writes_in_flight;
        if writes > 0 {
            return Some(format!("{writes} writes are in flight"));
        }
        for node in self.cluster.nodes.iter() {
            for running in node.process.iter().flat_map(|process| &process.shards) {
                let requests = running.shard.metrics().requests;
                if requests > 0 {
                    return Some(format!("{requests} requests wait at n{}", node.number));
                }
                if running.shard.store().recovering() {
                    return Some(format!("n{} catches up", node.number));
                }
                if running.shard.store().has_deadlines() {
                    return Some(format!("n{} has a value that will expire", node.number));
                }
                // A routed renewal can leave one. Runs with commands have `unswept` for theirs.
                let has_ttl_record = running.shard.store().due_collections(None).next().is_some();
                if has_ttl_record
                    && self.cluster.mix.commands.is_none()
                    && self.cluster.mix.bank.is_none()
                {
                    return Some(format!("n{} has a TTL record that will end", node.number));
                }
                if running.syncing || running.unsynced.is_some() {
                    return Some(format!("n{} has an fsync in flight", node.number));
                }
            }
        }
        None
    }

    /// Lets the cluster clean up.
    pub(super) fn tidy(&mut self) {
        // Requests that were in flight when everything was healed may still be answered.
        let stragglers = self.cluster.queue.last_in_flight().unwrap_or_default();
        let deadline = self.cluster.now.max(stragglers) + TIDY_WITHIN;
        while self.cluster.has_no_violation() {
            self.run_until(self.cluster.now + TIDY_EVERY, |_| false);
            match residue(&self.cluster.ring, &self.cluster.nodes) {
                None if self.will_ask_about_an_actor() && self.cluster.now <= deadline => {}
                None if self.cluster.now > stragglers + TIDY_EVERY => return,
                Some(why) if self.cluster.now > deadline && self.cluster.has_no_violation() => {
                    return self.cluster.violate("residue", format!("after {TIDY_WITHIN:?} {why}"));
                }
                None | Some(_) => {}
            }
        }
    }

    /// Observes an idle cluster's traffic for long enough for a round with every peer.
    pub(super) fn listen(&mut self) {
        self.cluster.idle = Some(Idle::new(&self.cluster.nodes));
        let cycle =
            self.cluster.mix.config.anti_entropy_interval * 3 / 2 * self.cluster.nodes.len() as u32;
        self.run_until(self.cluster.now + cycle, |_| false);
        let found = self
            .cluster
            .idle
            .take()
            .and_then(|idle| idle.check(&self.cluster.nodes, &mut self.cluster.counts));
        self.cluster.violations.extend(found);
    }

    /// Reads every key at all replicas from every node, one read after the other. A node with small
    /// limits may be busy with its own repairs, so a refused read is retried.
    fn read_everything(&mut self) -> Vec<OpId> {
        let mut reads = Vec::new();
        for key in 0..self.cluster.history.keys.len() {
            for node in 0..self.cluster.nodes.len() {
                let mut read = self.final_read(key, node);
                for _ in 0..FINAL_TRIES {
                    if self.cluster.history.op(read).outcome == Outcome::Ok {
                        break;
                    }
                    // Whole seconds would keep meeting the same background work.
                    self.run_until(self.cluster.now + Duration::from_millis(1_270), |_| false);
                    read = self.final_read(key, node);
                }
                reads.push(read);
            }
        }
        reads
    }

    /// Reads a key through a node, and waits for the outcome.
    fn final_read(&mut self, key: usize, node: usize) -> OpId {
        let read = self.clients.start_final_read(&mut self.cluster, key, node);
        self.run_until(self.cluster.now + Duration::from_secs(20), |world| world.clients.idle());
        read
    }
}
