//! Keeps a member's ring up to date: pulls newer rings from other members and, on the leader,
//! proposes the next ring.
//!
//! Invariants: a ring is used only once it is fsynced. A node is admitted only if it has recently
//! said, under that ID, that it is ready. Reads and writes never wait for anything here.
//!
//! `leadership` picks the leader, `register` runs Paxos, and `ring::planner` decides how partitions
//! move.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::register::successor;
use rand::RngExt;
use rand::seq::IndexedRandom;
use ringdove_protocol::ring::steps::{
    self, Limits, Newcomer, Progress, Refused, Report, RingChange, advance, advance_preparation,
    apply_changes, plan_around, plan_for_returned, record_restores, rename,
};
use ringdove_protocol::ring::{MemberNumber, Ring};
use ringdove_protocol::wire::control::ControlMessage;
use ringdove_protocol::wire::datagram::FounderInfo;

use super::actor_gc::ActorGc;
use super::change_requests::ChangeRequests;
use super::leadership::Leadership;
use super::pacing::Pacing;
use super::upgrade;
use crate::core::{Core, JOINER_TIMEOUT, PULL_INTERVAL, Phase, describe_change};
use crate::event::{Effect, Now};
use crate::register::{Output, quorum};
use crate::ring_analysis::zones::final_zone;

/// The range, in seconds, from which the timeout of a Paxos attempt is drawn. Disks may be slow, so
/// the timeout doubles with each attempt, up to `MAX_RETRY_DOUBLINGS` times.
const RETRY_SECONDS: std::ops::Range<f64> = 0.5..2.0;
const MAX_RETRY_DOUBLINGS: u32 = 4;
/// How long the leader waits for more nodes after one became ready, and how long it waits in all.
/// Partitions that are planned for all new nodes at once move only once.
const JOIN_BATCH_DELAY: Duration = Duration::from_secs(1);
const MAX_JOIN_BATCH_DELAY: Duration = Duration::from_secs(4);
/// How long the leader waits for further progress reports after the first. A member finishes many
/// partitions at nearly the same time, and a ring for the first would make the others wait.
const REPORT_BATCH_DELAY: Duration = Duration::from_millis(50);
/// The least time between two messages with new reports. One message for each partition could
/// overflow the link to the leader, and a lost report is repeated only after a second.
const REPORT_SEND_INTERVAL: Duration = Duration::from_millis(10);

/// The timers and progress reports from which the next ring is proposed.
#[derive(Debug, Default)]
pub(crate) struct RingDriver {
    next_attempt: Now,
    /// Attempts since the ring last changed, or there was nothing to change.
    attempts: u32,
    /// Whether the next attempt was already put off for further reports.
    awaits_reports: bool,
    pub(crate) pacing: Pacing,
    next_pull: Now,
    next_report: Now,
    /// What members have reported about changing partitions.
    progress: Progress,
    /// Reports that only some of this node's shards have made so far, with those shards.
    partial_reports: BTreeMap<Report, BTreeSet<u16>>,
}

impl RingDriver {
    /// Resets the attempts after a new ring was adopted.
    pub(crate) fn on_ring_adopted(&mut self, core: &Core, ring: &Ring) {
        self.forget_reports(core, ring);
        // Each ring costs every node several fsyncs, so the steps of a rebalancing are batched.
        // A new member also needs a moment to save its first ring, and cannot vote before that.
        let moves = ring
            .partitions
            .iter()
            .any(|it| it.change.is_some() || it.goal.is_some() || !it.former.is_empty());
        let pause = self.pacing.pause(core.me.now, ring.members.len());
        let pause = if moves { pause } else { Duration::ZERO };
        (self.attempts, self.next_attempt) = (0, core.me.now + pause);
        self.awaits_reports = false;
    }

    /// Whether it is time for the next attempt. If not, the next check of the ring is scheduled for
    /// that time at the latest.
    pub(crate) fn is_attempt_due(&self, core: &mut Core) -> bool {
        let is_due = core.me.now >= self.next_attempt;
        if !is_due {
            core.check_ring_by(self.next_attempt);
        }
        is_due
    }

    /// Forgets the reports that this ring does not wait for.
    fn forget_reports(&mut self, core: &Core, ring: &Ring) {
        let next = match &core.phase {
            Phase::Member(members) => ring.epoch.0 <= members.ring.epoch.0 + 1,
            Phase::New | Phase::Booting | Phase::Founding(_) | Phase::Left(_) => false,
        };
        // A leaving member's report that it has delivered its hints is valid only from one ring to
        // the next. In a ring that this node skipped, the member may not have been leaving, and may
        // have taken new hints.
        let holds = |report: &Report| {
            report.is_awaited(ring) && (next || report.stage != steps::Stage::Delivered)
        };
        self.progress.keep(holds);
        self.partial_reports.retain(|report, _| holds(report));
    }

    /// Acts on the ring that each member names in its heartbeats: passes changes on to the
    /// register, and pulls a newer ring.
    pub(crate) fn compare_rings(&mut self, core: &mut Core) {
        let Phase::Member(members) = &mut core.phase else { return };
        let (now, mut out) = (core.me.now, Vec::new());
        // This is how the register detects forks, and learns that a quorum has its ring.
        for (id, epoch, ring) in members.rings_to_compare() {
            core.register.heard_of(id, epoch, ring, &mut out);
        }
        // Rings are large, so pull from one member at a time. Repeat, because the pull may be lost.
        let newer = members.newer_ring().and_then(|number| members.others.get(&number));
        if let Some(known) = newer.filter(|_| now >= self.next_pull) {
            self.next_pull = now + PULL_INTERVAL;
            core.register.heard_of(known.id, known.epoch, known.ring, &mut out);
        }
        if !out.is_empty() {
            core.carry_out(out);
        }
    }

    /// The next ring that the leader wants, by the first of these rules that applies:
    ///
    /// 1. The cluster switches to a newer protocol, or the revoked tokens are confirmed.
    /// 2. The partitions of members that have lost data get a new epoch, or the preparation of a
    ///    history takes a step.
    /// 3. Ready nodes join, and partitions are planned again.
    /// 4. Partitions that were meant for a missing member get other goals, if they cannot wait.
    ///    They are planned again when it is back.
    /// 5. Partitions take the steps that members have reported ready, and leaving members with
    ///    nothing left are removed.
    /// 6. Members get their new names, or actor IDs are retired.
    fn next_ring(
        &self,
        core: &Core,
        actor_gc: &ActorGc,
        ring: &Ring,
    ) -> Result<Option<Ring>, Refused> {
        let Phase::Member(members) = &core.phase else { return Ok(None) };
        let is_trusted = core.me.trusted_lineage == Some(ring.lineage);
        let confirming =
            || (is_trusted && ring.doubts_revocations() == Some(true)).then(|| successor(ring));
        if let Some(mut next) = upgrade::switched(members, ring).or_else(confirming) {
            if is_trusted {
                next.confirm_revocations();
            }
            return Ok(Some(next));
        }
        if let Some(next) = record_restores(ring, &self.progress.all()) {
            return Ok(Some(next));
        }
        let agreed = members
            .time
            .origin_ms()
            .map(|origin| (core.me.now.as_millis() as u64).saturating_add_signed(origin));
        let now_ms = agreed.unwrap_or(members.local.wall_ms);
        if let Some(next) = advance_preparation(ring, &self.progress.all(), now_ms) {
            return Ok(Some(next));
        }
        let up = |number| members.is_up(number);
        let may_own = |number| members.may_own(number, core.me.now);
        let new = core.ready_joiners().filter(|card| ring.member_by_id(card.id).is_none());
        let mut ring_changes: Vec<RingChange> =
            new.filter_map(|card| join_change(core, ring, card, up)).collect();
        // Nodes that start together are admitted together, so that each partition moves only once.
        let come = !ring_changes.is_empty() && join_batch_end(core, ring).is_none();
        if come {
            // A node is often added because a disk is full, and must take over what waits for that disk.
            let full = ring.members.iter().map(|it| it.number).filter(|it| members.lacks_room(*it));
            ring_changes.extend(full.map(RingChange::PassOver));
        }
        let joined = come.then(|| apply_changes(ring, &ring_changes, may_own));
        if let Some(Ok(next)) = joined {
            return Ok(Some(next));
        }
        // Which members are missing is judged anew for each proposal, so it goes into a copy.
        let mut progress = self.progress.clone();
        for (number, known) in &members.others {
            // A leaving member that only others can reach can still report, through them, that it
            // has nothing left.
            let speaks = || ring.member(*number).is_some_and(|it| it.leaving) && known.unreachable;
            if members.is_missing(*number, core.me.now) && !speaks() {
                progress.miss(*number);
            }
        }
        members.read_only().for_each(|(number, _)| progress.note_read_only(number));
        let next = plan_around(ring, |number| progress.misses(number), may_own);
        let next = next.or_else(|| plan_for_returned(ring, up));
        let copies = self.pacing.copies(ring.partitions.len());
        let steps = |departures| advance(ring, &progress, up, Limits { copies, departures });
        let living = core.live_voters();
        let decides = |next: &Ring| quorum(next, |id| living.contains(&id));
        // Remove as many leaving members as possible while the rest can still form a quorum.
        let leaving = ring.members.iter().filter(|member| member.leaving && up(member.number));
        let departures = (1..=leaving.count()).rev();
        let next = next.or_else(|| departures.map_while(steps).find(decides).or_else(|| steps(0)));
        let next = next.or_else(|| rename(ring, members.renamed()));
        match (next.or_else(|| actor_gc.next_ring(ring)), joined) {
            // A node that cannot join holds up no other change.
            (None, Some(Err(why))) => Err(why),
            (next, _) => Ok(next),
        }
    }

    /// Handles the report of one of this node's shards on the progress of a partition.
    pub(crate) fn on_shard_report(&mut self, core: &mut Core, shard: u16, report: Report) {
        if !core.register.ring().is_some_and(|ring| report.is_awaited(ring)) {
            return;
        }
        let said = self.partial_reports.entry(report).or_default();
        said.insert(shard);
        // A partition's slots are spread over the shards, so the node is done only when all are.
        // A restore is the matter of one shard.
        let is_restore = matches!(report.stage, steps::Stage::Restored(_));
        if is_restore || said.len() == usize::from(core.me.config.shards) {
            self.partial_reports.remove(&report);
            self.next_report = self.next_report.min(core.me.now + REPORT_SEND_INTERVAL);
            self.on_reports(core, &[report]);
        }
    }

    /// Records reports on the progress of partitions, from this node or another member. They are
    /// resent to the leader until the partition has taken its step.
    pub(crate) fn on_reports(&mut self, core: &mut Core, reports: &[Report]) {
        let Some(ring) = core.register.ring() else { return };
        reports.iter().for_each(|report| self.progress.note(ring, *report));
        if !self.awaits_reports && core.me.now + REPORT_BATCH_DELAY > self.next_attempt {
            (self.awaits_reports, self.next_attempt) = (true, core.me.now + REPORT_BATCH_DELAY);
        }
        core.next_ring_check = core.me.now;
    }

    /// Sends the leader the reports that the ring does not reflect yet. They include those of other
    /// members, which may not reach the leader themselves.
    pub(crate) fn forward_reports(&mut self, core: &mut Core) {
        let Phase::Member(members) = &core.phase else { return };
        let (leader, reports) = (members.leader(), self.progress.all());
        if leader == members.me || reports.is_empty() {
            return;
        }
        if core.me.now < self.next_report {
            return core.check_ring_by(self.next_report);
        }
        self.next_report = core.me.now + PULL_INTERVAL;
        let up: Vec<_> = members.others.values().filter(|known| known.up).collect();
        // If the leader is unreachable from here, any other member passes the reports on.
        let leader = members.others.get(&leader).filter(|known| known.up);
        let Some(to) = leader.or_else(|| up.choose(&mut core.random).copied()) else { return };
        let told = Output::Tell(to.id, ControlMessage::Reports(reports));
        core.carry_out(vec![told]);
    }

    /// Proposes the next ring, if there is something to change.
    pub(crate) fn drive(
        &mut self,
        core: &mut Core,
        leadership: &mut Leadership,
        requests: &mut ChangeRequests,
        actor_gc: &ActorGc,
    ) {
        let Some(ring) = core.register.ring().cloned() else { return };
        self.awaits_reports = false;
        if let Some(end) = join_batch_end(core, &ring) {
            core.check_ring_by(end);
        }
        // Clients wait for their requests, so those go before the leader's own changes.
        let wanted = requests.requested_ring(core, &ring);
        let next = match wanted
            .map_or_else(|| self.next_ring(core, actor_gc, &ring), |wanted| Ok(Some(wanted)))
        {
            Ok(Some(next)) => next,
            Ok(None) => {
                self.attempts = 0;
                return;
            }
            Err(why) => {
                // A node was refused admission. Wait, so that the error is not logged at every
                // check.
                self.next_attempt = core.me.now + JOINER_TIMEOUT;
                return core.effects.push(Effect::Log(log::Level::Error, why.to_string()));
            }
        };
        // A random, growing timeout keeps two leaders from preempting each other's ballots for
        // ever.
        let wait = core.random.random_range(RETRY_SECONDS);
        let wait = wait * f64::from(1 << self.attempts.min(MAX_RETRY_DOUBLINGS));
        leadership.note_failed_attempts(core, self.attempts);
        self.attempts += 1;
        self.next_attempt = core.me.now
            + Duration::from_secs_f64(wait).max(super::pacing::spreading_time(ring.members.len()));
        let sentence = format!("proposing epoch {}: {}", next.epoch, describe_change(&ring, &next));
        core.effects.push(Effect::Log(log::Level::Info, sentence));
        let (living, mut out) = (core.live_voters(), Vec::new());
        if let Err(why) = core.register.propose(next, |id| living.contains(&id), &mut out) {
            core.effects
                .push(Effect::Log(log::Level::Warn, format!("the ring stays as it is: {why}")));
        }
        core.carry_out(out);
    }
}

/// The message of a node that has left the cluster, with what the operator should do.
pub(crate) fn left_message(core: &Core, ring: &Ring) -> String {
    let (epoch, cluster) = (ring.epoch, ring.cluster);
    let is_away = ring.away.iter().any(|away| away.id == core.me.state.id);
    if core.register.may_go() && is_away {
        format!(
            "this node has left cluster {cluster} in epoch {epoch} while it was down; it may have \
             data that no other node has: start it with --restored to rejoin"
        )
    } else if core.register.may_go() {
        format!(
            "this node has left cluster {cluster} in epoch {epoch}: stop it for good, or start it with \
             --restored to rejoin. If it was declared lost, rejoining may discard the writes that \
             only it has, so stop it and copy its data directory first. `ringdove import DIR \
             --skip-existing --endpoint MEMBER` then brings the keys that the cluster \
             lacks, but no changes of keys that it has"
        )
    } else {
        format!(
            "this node has left cluster {cluster} in epoch {epoch}; it must stay up until most members \
             have saved that epoch"
        )
    }
}

/// Until when the leader waits for more nodes, if one has just become ready to join.
fn join_batch_end(core: &Core, ring: &Ring) -> Option<Now> {
    let new = core.ready_joiners().filter(|card| ring.member_by_id(card.id).is_none());
    let since: Vec<Now> = new.map(|card| core.joiners[&card.id].since).collect();
    let (first, last) = (*since.iter().min()?, *since.iter().max()?);
    let end = (last + JOIN_BATCH_DELAY).min(first + MAX_JOIN_BATCH_DELAY);
    (core.me.now < end).then_some(end)
}

/// The ring change that admits a ready node. `None` while the member that it would replace is still
/// up, may only be restarting, or is down for too few members.
fn join_change(
    core: &Core,
    ring: &Ring,
    card: &FounderInfo,
    up: impl Fn(MemberNumber) -> bool,
) -> Option<RingChange> {
    let mut new = newcomer(card);
    let old = core.replaced_by(ring, card);
    if old.is_none_or(|old| ring.member(old).is_none())
        && let Some(removed) = core.removed_predecessor(ring, card)
    {
        new.weight = removed.weight.unwrap_or(new.weight);
        if new.zone.is_empty() {
            new.zone.clone_from(&removed.zone);
        }
    }
    match old {
        None => Some(RingChange::Admit(new)),
        Some(old) if up(old) || core.waits_for_namesake(card) => None,
        Some(old) => {
            // As after a restart, the ring's zone counts, because `apply zone` changes only that.
            let zone = ring.member(old).map(|member| final_zone(ring, member));
            if let Some(zone) = zone.filter(|zone| !zone.is_empty()) {
                zone.clone_into(&mut new.zone);
            }
            if core.leaves_disk_behind(ring, card, old) {
                Some(RingChange::ReplaceByName { old, new })
            } else {
                Some(RingChange::Succeed { old, new })
            }
        }
    }
}

fn newcomer(card: &FounderInfo) -> Newcomer {
    Newcomer {
        id: card.id,
        name: card.name.clone(),
        addr: card.addr,
        zone: card.zone.clone(),
        weight: 1,
    }
}
