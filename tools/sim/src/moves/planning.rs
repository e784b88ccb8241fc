//! Drives the ring as the real leader does, with `ringdove_protocol::ring::steps`.
//!
//! The leader is the oldest member that runs and knows the newest ring. From time to time it admits
//! nodes that are ready, accepts operators' changes, and advances partitions as members report. An
//! operator makes a member leave, changes its weight or zone, or pauses, resumes or cancels the
//! changes. The leader relies on its own view of which members are up, which may be wrong. A
//! removed node is restarted with an empty disk, and joins with a new node ID.
//!
//! Invariant: goals and steps come from the functions that `control` uses. The simulator only
//! speeds up partitions without keys.
//!
//! Not here: consensus on a ring (`register`), which node succeeds which member
//! (`cluster::members`), the changes in runs with sites (`operator`), and runs with random steps
//! (`moves`).

use std::sync::Arc;
use std::time::Duration;

use ringdove_protocol::ring::steps::{
    Limits, Progress, Report, RingChange, Stage, advance, apply_changes, plan_around,
    plan_for_returned, set_goals,
};
use ringdove_protocol::ring::{Epoch, MemberNumber, Ring};

use crate::checkers::SilentRestore;
use crate::cluster::Cluster;
use crate::cluster::members::leaves;
use crate::event_queue::SimEvent;
use crate::moves::Moves;

/// The mean time between rounds once everything is healed.
const HEALED_EVERY: Duration = Duration::from_millis(100);
/// The probability that an operator requests a change in a round of the leader.
const CHANGE_REQUESTED: f64 = 0.2;
/// How long a member is down before others that can do without it stop waiting for it.
const MISSING: Duration = Duration::from_secs(5);
/// The probability that ready nodes are admitted in a round.
pub(super) const ADMITTED: f64 = 0.5;
/// The probability, per round, that an operator gives up lost copies that a partition waits for.
pub(super) const GIVEN_UP: f64 = 0.1;

/// All that the leader's next step depends on.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Inputs {
    epoch: Epoch,
    reports: Vec<Report>,
    /// For each member, whether it is up and whether it is missing.
    members: Vec<(bool, bool)>,
}

impl Moves {
    /// Plans the next step of the ring, if it takes any in this run.
    pub(crate) fn schedule_next_move(&mut self, cluster: &mut Cluster) {
        if let Some(every) = cluster.mix.moves {
            let wait = self.rng.around(if cluster.healed { HEALED_EVERY } else { every });
            cluster.schedule_in(wait, SimEvent::Move);
        }
    }

    /// Records that a shard has completed a step.
    pub(crate) fn note_report(
        &mut self,
        cluster: &mut Cluster,
        node: usize,
        shard: usize,
        report: Report,
    ) {
        cluster.trace.line(cluster.now, || format!("n{}/{shard} {report:?}", node + 1));
        self.note(report, shard, cluster.nodes[node].disks.len());
        match report.stage {
            Stage::Covered => cluster.counts.covered += 1,
            Stage::Copied => cluster.counts.copied += 1,
            Stage::Settled => cluster.counts.settled += 1,
            Stage::Dropped => cluster.counts.dropped += 1,
            Stage::Delivered => cluster.counts.delivered += 1,
            Stage::Restored(_) | Stage::Prepared(_) => unreachable!("it is no step of a partition"),
        }
    }

    /// The members that the leader considers up, itself included. Notes since when the others are
    /// down.
    pub(crate) fn seen_by(&mut self, cluster: &Cluster, leader: usize) -> Vec<MemberNumber> {
        let peer_is_up = cluster.nodes[leader].peer_is_up.iter().filter(|(_, up)| **up);
        let mut up: Vec<MemberNumber> = peer_is_up.map(|(member, _)| *member).collect();
        up.push(cluster.number(leader));
        self.down.retain(|member, _| !up.contains(member));
        let others = cluster.ring.members.iter().map(|member| member.number);
        for member in others.filter(|member| !up.contains(member)) {
            self.down.entry(member).or_insert(cluster.now);
        }
        up
    }

    /// Admits nodes that are ready, each in place of the member that it was, if any.
    pub(crate) fn admit_ready(
        &mut self,
        cluster: &mut Cluster,
        is_up: impl Fn(MemberNumber) -> bool,
    ) -> Option<Ring> {
        if cluster.mix.sites.is_some() {
            return self.admit_one(cluster, &is_up).or_else(|| self.give_up_lost(cluster, &is_up));
        }
        if cluster.mix.replaces_all {
            return self.admit_one(cluster, is_up);
        }
        let mut next = self.other_members(cluster)?;
        let old = Arc::clone(&cluster.ring);
        if next.members.len() > old.members.len() {
            set_goals(&mut next, |number| is_up(number) || old.member(number).is_none());
        }
        Some(next)
    }

    /// The ring after a random change by an operator, if one is requested and accepted.
    pub(crate) fn planned(
        &mut self,
        cluster: &mut Cluster,
        is_up: impl Fn(MemberNumber) -> bool,
    ) -> Option<Ring> {
        let rng = &mut self.rng;
        let ring_changes = if cluster.healed {
            cluster.ring.paused.then_some(RingChange::Resume)?
        } else if cluster.mix.sites.is_some() {
            return self.change_sites(cluster, is_up);
        } else if cluster.mix.replaces_all || !rng.chance(CHANGE_REQUESTED) {
            return None;
        } else {
            let member = cluster.ring.members[rng.index(cluster.ring.members.len())].number;
            let stay = cluster.ring.members.iter().filter(|member| !member.leaving).count();
            match rng.weighted(&[4.0, 2.0, 1.0, 1.0, 1.0, 2.0, 1.0]) {
                // A client that asks for two replicas must find them.
                0 if stay <= 2 => return None,
                0 => RingChange::Leave(member),
                1 => RingChange::Weight(member, rng.pick(&[1, 2, 4])),
                2 => RingChange::Zone(member, rng.pick(&["", "a", "b"]).to_owned()),
                3 => RingChange::Rebalance,
                4 => RingChange::Pause,
                5 => RingChange::Resume,
                _ => RingChange::Abort,
            }
        };
        let next = apply_changes(&cluster.ring, std::slice::from_ref(&ring_changes), is_up).ok()?;
        cluster.trace.line(cluster.now, || format!("planned: {ring_changes:?}"));
        cluster.counts.ring_changes += 1;
        Some(next)
    }

    /// Redirects partitions whose next replica is missing, or else takes the steps that members are
    /// ready for.
    pub(crate) fn stepped(
        &mut self,
        cluster: &Cluster,
        is_up: impl Fn(MemberNumber) -> bool,
    ) -> Option<Ring> {
        let mut progress = Progress::default();
        self.reached().for_each(|report| progress.note(&cluster.ring, *report));
        for (member, since) in &self.down {
            // A leaving member that will be back says by itself that it may go.
            let returns = leaves(&cluster.ring, *member) && !cluster.nodes.is_gone(*member);
            if cluster.now >= *since + MISSING && !returns {
                progress.miss(*member);
            }
        }
        let numbers = cluster.ring.members.iter().map(|member| member.number);
        let members = numbers.map(|number| (is_up(number), progress.misses(number))).collect();
        let inputs = Some(Inputs { epoch: cluster.ring.epoch, reports: progress.all(), members });
        // These functions are pure, and repeating them would take a fifth of a run's time.
        if inputs == self.fruitless {
            return None;
        }
        let next = plan_around(&cluster.ring, |number| progress.misses(number), &is_up)
            .or_else(|| plan_for_returned(&cluster.ring, &is_up))
            .or_else(|| advance(&cluster.ring, &progress, &is_up, Limits::default()));
        self.fruitless = inputs.filter(|_| next.is_none());
        next
    }

    /// The next ring, if it has other members: ready nodes are admitted, members without any data
    /// left are removed, and an operator gives up copies that will never come back, where a
    /// partition waits for them.
    pub(crate) fn other_members(&mut self, cluster: &mut Cluster) -> Option<Ring> {
        if !cluster.mix.takes_new_id {
            return None;
        }
        let ready = |node: &usize| {
            let node = &cluster.nodes[*node];
            node.answers() && !node.joined && cluster.ring.member(node.number).is_none()
        };
        let ready: Vec<usize> = (0..cluster.nodes.len()).filter(ready).collect();
        if !ready.is_empty() && (cluster.healed || self.rng.chance(ADMITTED)) {
            let mut next = Ring::clone(&cluster.ring);
            ready.into_iter().for_each(|node| cluster.admit(&mut next, node));
            return Some(next);
        }
        let lost = cluster.awaited_lost_members();
        if !lost.is_empty() && (cluster.healed || self.rng.chance(GIVEN_UP)) {
            cluster
                .trace
                .line(cluster.now, || format!("the copies of members {lost:?} are given up"));
            cluster.counts.given_up += lost.len() as u64;
            // Reads may miss what only these members had acknowledged, as after a silent restore.
            let (nodes, at) = (&cluster.nodes, cluster.now);
            let silent = |lost: &MemberNumber| SilentRestore {
                node: nodes.index_of(*lost),
                at,
                until: Some(at),
            };
            cluster.silent_restores.extend(lost.iter().map(silent));
            cluster.replica_sets.forgot = true;
            let mut next = Ring::clone(&cluster.ring);
            next.lost.extend(lost);
            return Some(next);
        }
        // A real leader removes them by itself.
        if cluster.mix.led { None } else { cluster.remove_departed() }
    }
}
