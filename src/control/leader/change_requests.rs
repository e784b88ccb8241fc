//! Ring changes that clients request: forwarding them to the leader, and returning the outcome.
//!
//! The node that received a request resends it to the leader until it learns the outcome or the
//! client times out. The leader applies requests one at a time, ahead of its own changes, and
//! caches recent outcomes so that a resent request is applied only once. The queue and the cache
//! are lost with the leader. If it had already decided the change, the next leader finds that the
//! request changes nothing or no longer fits the ring. So the receiving node also checks for itself
//! whether each new ring is the requested one.
//!
//! Invariants: every client is answered exactly once. "Decided" means that the ring is fsynced on
//! this node and on a quorum of its members. "Refused" means that no leader can have decided the
//! change. Both queues are bounded.
//!
//! `planning` turns a request into ring changes, and `register` decides the resulting ring.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rand::RngExt;
use ringdove_protocol::ring::steps::{RingChange, SettingChange, apply_changes};
use ringdove_protocol::ring::{Epoch, Member, MemberNumber, NodeId, Ring};
use ringdove_protocol::wire::control::{ChangeRequest, ControlMessage};
use ringdove_protocol::wire::{ChangeOutcome, FailureReason, ProposedChange, RingRequest};

use super::leadership::{Leadership, NoLeader};
use super::planning::{all_changes, basis, by_id, check_preconditions, no_ring};
use crate::core::{Core, Phase};
use crate::event::{Effect, Now, Outcome};
use crate::gossip::{Membership, RemoteMember};
use crate::register::Output;

/// The longest that a client waits. It allows for a leader that has just died: the others must
/// notice, the next leader waits for it to return, and the new ring must reach the members' disks.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(20);
/// The longest that a client waits while no ring can be decided. A leader also drops a request that
/// was not resent for this long, because its client has given up.
const NO_LEADER_TIMEOUT: Duration = Duration::from_secs(4);
/// How often a request is resent to the leader until the outcome arrives.
const RESEND_INTERVAL: Duration = Duration::from_secs(1);
/// The most requests that may be pending on this node, and the most in the leader's queue.
const MAX_PENDING: usize = 64;
/// How many outcomes a leader caches.
const MAX_OUTCOMES: usize = 256;

/// A leader's answer to a change.
type Verdict = Result<ChangeOutcome, FailureReason>;

/// A client that waits for a forced epoch to reach the disk.
#[derive(Debug)]
struct ForcedEpoch {
    /// The ID of the client's question.
    waits: u64,
    epoch: Epoch,
    until: Now,
}

/// A request that the leader has finished.
#[derive(Debug, Clone)]
struct FinishedRequest {
    from: NodeId,
    /// The requesting node's number for it.
    number: u64,
    outcome: Verdict,
}

/// The change requests in flight, both as the node that received them and as the leader.
#[derive(Debug, Default)]
pub(crate) struct ChangeRequests {
    /// Requests from this node's clients, by the random request number that it gave them.
    pending: BTreeMap<u64, PendingChange>,
    /// Requests that this node must have decided as the leader, in order of arrival.
    queue: VecDeque<QueuedChange>,
    /// Clients that wait for a forced epoch to reach the disk.
    forced: Vec<ForcedEpoch>,
    /// The outcomes of recent requests.
    outcomes: VecDeque<FinishedRequest>,
}

#[derive(Debug)]
struct PendingChange {
    /// The number under which the client waits for its answer.
    client: u64,
    wanted: ChangeRequest,
    since: Now,
    next_send: Now,
    /// The leader that the request was last sent to, with its boot counter.
    sent_to: Option<(NodeId, u64)>,
    /// Whether the request was earlier sent to another leader, or to an earlier process of this
    /// one.
    leader_changed: bool,
    /// The outcome once the change is decided. It is held until a quorum has the new ring.
    decided: Option<ChangeOutcome>,
}

#[derive(Debug)]
struct QueuedChange {
    from: NodeId,
    wanted: ChangeRequest,
    /// The hash of the resulting ring, once that was proposed.
    proposed: Option<u64>,
    /// When the request is dropped, unless it is resent.
    until: Now,
}

impl ChangeRequests {
    /// Validates a client's request and sends it to the leader.
    pub(crate) fn submit(
        &mut self,
        core: &mut Core,
        leadership: &Leadership,
        waits: u64,
        basis: String,
        changes: Vec<ProposedChange>,
        settings: Vec<SettingChange>,
    ) -> Result<(), FailureReason> {
        let ring = core.register.ring().ok_or_else(|| no_ring(core, RingRequest::Change))?;
        // The leader may know the members under other names, so the request carries their IDs.
        let changes = by_id(core, &changes)?;
        // Refuse here what no leader could grant, so that the client gets a definite answer.
        check_preconditions(core, &all_changes(ring, &changes, &settings, true)?)?;
        if self.pending.len() >= MAX_PENDING {
            return Err(RingRequest::Change.refused("too many changes at once", "try again later"));
        }
        // The leader's cache of outcomes outlives a restart of this node, so a counter that starts
        // again would match old requests.
        let number = core.random.random();
        let (since, next_told) = (core.me.now, core.me.now);
        let wanted = ChangeRequest { number, basis, changes, settings };
        let (told, moved, decided) = (None, false, None);
        let asked = PendingChange {
            client: waits,
            wanted,
            since,
            next_send: next_told,
            sent_to: told,
            leader_changed: moved,
            decided,
        };
        self.pending.insert(number, asked);
        self.tick(core, leadership);
        Ok(())
    }

    /// Resends pending requests to the leader, and tells clients that have timed out that the
    /// outcome is unknown.
    pub(crate) fn tick(&mut self, core: &mut Core, leadership: &Leadership) {
        self.answer_decided(core);
        // Finding the leader takes a walk through all members.
        if self.pending.is_empty() && self.forced.is_empty() {
            return;
        }
        let now = core.me.now;
        // Without a quorum, or after a fork, waiting for the full timeout would not help.
        let hopeless =
            matches!(leadership.leader(core), Err(NoLeader::NoQuorum | NoLeader::Forked));
        let is_over = |asked: &PendingChange| {
            let short = hopeless && asked.decided.is_none();
            let timeout = if short { NO_LEADER_TIMEOUT } else { CLIENT_TIMEOUT };
            now >= asked.since + timeout * core.me.timeout_factor
        };
        let asked = self.pending.iter();
        let over = asked.filter(|(_, asked)| is_over(asked)).map(|(at, _)| *at);
        for number in Vec::from_iter(over) {
            let decided = self.pending.get(&number).and_then(|asked| asked.decided.as_ref());
            let why = match decided {
                Some(changed) => format!(
                    "the change is decided, with epoch {}; most members have not confirmed it yet",
                    changed.epoch
                ),
                None => self.undecided_reason(core, leadership),
            };
            // A timeout is never a refusal: a leader may still decide the change.
            self.answer(core, number, Outcome::Undecided(why));
        }
        for ForcedEpoch { waits, epoch, .. } in self.forced.extract_if(.., |it| now >= it.until) {
            let why = format!(
                "epoch {epoch} is forced, and takes effect once this node's disk has saved it"
            );
            core.effects.push(Effect::Answer(waits, Outcome::Undecided(why)));
        }
        let Phase::Member(members) = &core.phase else { return };
        let leader = members.leader();
        let boot = members.others.get(&leader).map_or(0, |known| known.boot);
        let Some(leader) = members.ring.member(leader).map(|member| member.id) else { return };
        // The next leader would grant a decided change again.
        let due = |asked: &&mut PendingChange| asked.decided.is_none() && now >= asked.next_send;
        let due = self.pending.values_mut().filter(due);
        let told: Vec<ChangeRequest> = due
            .map(|asked| {
                asked.next_send = now + RESEND_INTERVAL;
                // Remember a change of leader: from then on a refusal does not prove that the
                // change was not decided.
                let before = asked.sent_to.replace((leader, boot));
                asked.leader_changed |= before.is_some_and(|before| before != (leader, boot));
                asked.wanted.clone()
            })
            .collect();
        for wanted in told {
            if leader == core.me.state.id {
                self.on_request(core, leader, wanted);
            } else {
                let message = ControlMessage::Change(wanted);
                core.carry_out(vec![Output::Tell(leader, message)]);
            }
        }
    }

    /// Why a change is not decided yet. It may still be.
    fn undecided_reason(&self, core: &Core, leadership: &Leadership) -> String {
        let why = match leadership.leader(core) {
            Ok(_) => "it was not decided in time".to_owned(),
            Err(why) => format!("there is no leader: {}", why.sentence()),
        };
        format!("the outcome is not known yet, because {why}")
    }

    /// Handles a request from a member, which may be this node, as the leader.
    pub(crate) fn on_request(&mut self, core: &mut Core, from: NodeId, wanted: ChangeRequest) {
        let ended = self.outcomes.iter().find(|it| (it.from, it.number) == (from, wanted.number));
        // The outcome may have been lost on its way. Repeat it, and do not apply the change twice.
        if let Some(FinishedRequest { number, outcome, .. }) = ended.cloned() {
            return self.send_outcome(core, from, number, outcome);
        }
        let until = core.me.now + NO_LEADER_TIMEOUT * core.me.timeout_factor;
        // A resent request keeps its place in the queue. One that finds the queue full is dropped,
        // and its sender tries again.
        let same = |one: &&mut QueuedChange| (one.from, one.wanted.number) == (from, wanted.number);
        if let Some(waits) = self.queue.iter_mut().find(same) {
            waits.until = until;
        } else if self.queue.len() < MAX_PENDING {
            self.queue.push_back(QueuedChange { from, wanted, proposed: None, until });
            core.check_ring_now();
        }
    }

    /// Handles the leader's outcome for a request of this node.
    pub(crate) fn on_outcome(&mut self, core: &mut Core, number: u64, outcome: Verdict) {
        let outcome = match outcome {
            Ok(changed) => {
                // The client is answered only once this node and a quorum have the ring on disk.
                if let Some(asked) = self.pending.get_mut(&number) {
                    asked.decided.get_or_insert(changed);
                }
                return self.answer_decided(core);
            }
            // The refusal comes from a later leader, which cannot know that the current ring
            // resulted from this request.
            Err(_) if self.pending.get(&number).is_some_and(|asked| asked.decided.is_some()) => {
                return;
            }
            Err(why) if self.may_be_decided(core, number) => Outcome::Undecided(format!(
                "the first leader went down before it named the outcome, and the next one refuses: {why}"
            )),
            Err(why) => Outcome::Refused(why),
        };
        self.answer(core, number, outcome);
    }

    /// Answers the clients whose change is in force now.
    pub(crate) fn answer_decided(&mut self, core: &mut Core) {
        let in_force = |asked: &PendingChange| {
            let changed = asked.decided.as_ref()?;
            core.is_in_force(changed.epoch).then(|| changed.clone())
        };
        let asked = self.pending.iter();
        let decided = asked.filter_map(|(number, asked)| Some((*number, in_force(asked)?)));
        for (number, changed) in Vec::from_iter(decided) {
            self.answer(core, number, Outcome::Decided(changed));
        }
    }

    /// Whether the request also went to a leader that has since been replaced or restarted. That
    /// leader may have decided the change before the refusal was sent.
    fn may_be_decided(&self, core: &Core, number: u64) -> bool {
        let (Some(asked), Phase::Member(members)) = (self.pending.get(&number), &core.phase) else {
            return false;
        };
        let over = |known: &RemoteMember| {
            asked.sent_to.is_some_and(|(id, boot)| known.id == id && known.boot != boot)
        };
        asked.leader_changed || members.others.values().any(over)
    }

    fn answer(&mut self, core: &mut Core, number: u64, outcome: Outcome) {
        if let Some(asked) = self.pending.remove(&number) {
            core.effects.push(Effect::Answer(asked.client, outcome));
        }
    }

    fn send_outcome(&mut self, core: &mut Core, to: NodeId, number: u64, outcome: Verdict) {
        if to == core.me.state.id {
            self.on_outcome(core, number, outcome);
        } else {
            let message = ControlMessage::Changed(number, outcome.map_err(|why| why.to_string()));
            core.carry_out(vec![Output::Tell(to, message)]);
        }
    }

    /// The ring that results from the first queued request, for the leader to propose. Requests
    /// that cannot be granted or change nothing are finished here.
    pub(super) fn requested_ring(&mut self, core: &mut Core, ring: &Ring) -> Option<Ring> {
        while let Some(first) = self.queue.front() {
            // The request is no longer resent, so the client has given up.
            if core.me.now >= first.until {
                self.queue.pop_front();
                continue;
            }
            let Phase::Member(_) = &core.phase else { return None };
            match grant(core, ring, &first.wanted) {
                Ok(Some(next)) => {
                    // The request stays queued until this very ring is adopted, because Paxos may
                    // choose another proposal.
                    let hash = next.hash();
                    self.queue[0].proposed = Some(hash);
                    return Some(next);
                }
                Ok(None) => self.finish_first(core, Ok(changed(ring, false))),
                Err(why) => self.finish_first(core, Err(why)),
            }
        }
        None
    }

    /// Finishes the requests that a newly adopted ring fulfils. `before` is the previous ring, if
    /// there was one.
    pub(crate) fn on_ring_adopted(&mut self, core: &mut Core, before: Option<&Ring>, ring: &Ring) {
        let here = |it: &mut ForcedEpoch| it.epoch <= ring.epoch;
        for ForcedEpoch { waits, .. } in self.forced.extract_if(.., here) {
            core.effects.push(Effect::Answer(waits, Outcome::Decided(changed(ring, true))));
        }
        let hash = ring.hash();
        // The leader may die before it sends the outcome, so recognise the requested ring here,
        // too.
        let is_it = |asked: &PendingChange| {
            let Some(before) = before else { return false };
            let granted = grant(core, before, &asked.wanted).ok().flatten();
            granted.is_some_and(|granted| is_result_of(before, &granted, ring))
        };
        let asked = self.pending.values_mut();
        asked.filter(|asked| asked.decided.is_none() && is_it(asked)).for_each(|asked| {
            asked.decided = Some(changed(ring, true));
        });
        self.answer_decided(core);
        let first = self.queue.front();
        if first.is_some_and(|first| first.proposed == Some(hash)) {
            self.finish_first(core, Ok(changed(ring, true)));
        }
    }

    fn finish_first(&mut self, core: &mut Core, outcome: Verdict) {
        let Some(first) = self.queue.pop_front() else { return };
        if self.outcomes.len() == MAX_OUTCOMES {
            self.outcomes.pop_front();
        }
        self.outcomes.push_back(FinishedRequest {
            from: first.from,
            number: first.wanted.number,
            outcome: outcome.clone(),
        });
        self.send_outcome(core, first.from, first.wanted.number, outcome);
    }

    /// Forces a ring of only some members, without a quorum.
    pub(crate) fn force(
        &mut self,
        core: &mut Core,
        waits: u64,
        left: &[String],
    ) -> Result<(), FailureReason> {
        let Phase::Member(members) = &core.phase else {
            return Err(no_ring(core, RingRequest::Force));
        };
        let ring = members.ring_with_current_names();
        let find = |called: &String| super::planning::find(&ring, called);
        let left = left.iter().map(find).collect::<Result<Vec<_>, _>>()?;
        // Two running sides would each go on with a ring of their own.
        check_others_are_down(members, &left, core.me.now)?;
        let left = ring.members.iter().filter(|member| left.contains(&member.number));
        let left = left.map(|member| member.id).collect();
        let mut out = Vec::new();
        let forced = core.register.force(&left, &mut out);
        core.carry_out(out);
        let epoch = forced
            .map_err(|why| RingRequest::Force.refused(why.to_string(), "run `ringdove members`"))?;
        self.wait_for(waits, epoch, core.me.now + NO_LEADER_TIMEOUT * core.me.timeout_factor);
        Ok(())
    }

    /// Makes a client wait until a forced epoch is on the disk, or until the deadline.
    pub(crate) fn wait_for(&mut self, waits: u64, epoch: Epoch, until: Now) {
        self.forced.push(ForcedEpoch { waits, epoch, until });
    }
}

/// Fails if a member that is not among those `left` still answers.
fn check_others_are_down(
    members: &Membership,
    left: &[MemberNumber],
    now: Now,
) -> Result<(), FailureReason> {
    let answer = |member: &&Member| {
        let number = member.number;
        let known = members.others.get(&number);
        known.is_some_and(|it| it.up || it.is_heard_while_down(now)) && !left.contains(&number)
    };
    let answer = members.ring.members.iter().filter(answer).map(|member| member.name.as_str());
    match Vec::from_iter(answer).join(", ") {
        names if names.is_empty() => Ok(()),
        names => Err(RingRequest::Force.refused(
            format!("these members still answer: {names}"),
            "name them in --left, or stop them and wait a few seconds",
        )),
    }
}

/// The ring that results from a request, or `None` if the request changes nothing.
fn grant(core: &Core, ring: &Ring, wanted: &ChangeRequest) -> Result<Option<Ring>, FailureReason> {
    let now = basis(ring);
    // The operator approved a plan for a certain ring. On another ring it could move other data.
    if !wanted.basis.is_empty() && wanted.basis != now {
        return Err(RingRequest::Change
            .refused(format!("plan {} no longer holds", wanted.basis), "plan the change again"));
    }
    let mut changes = all_changes(ring, &wanted.changes, &wanted.settings, true)?;
    let members = if let Phase::Member(members) = &core.phase { Some(members) } else { None };
    if changes == [RingChange::Abort] {
        // Cancelling only the remaining steps would leave these disks as full as they are.
        let numbers = ring.members.iter().map(|member| member.number);
        let full = numbers.filter(|number| members.is_some_and(|it| it.lacks_room(*number)));
        changes.extend(full.map(RingChange::GiveBack));
    }
    let may_own = |number| members.is_some_and(|it| it.may_own(number, core.me.now));
    let next = apply_changes(ring, &changes, may_own)?;
    // These three fields advance with every ring, so they do not count as a change.
    let same =
        Ring { epoch: ring.epoch, previous: ring.previous, highest: ring.highest, ..next.clone() }
            == *ring;
    Ok((!same).then_some(next))
}

/// Whether `ring` is the result of the request that gave `granted` on this node.
///
/// The two may differ in their goals, because goals depend on which members the leader saw as up,
/// and that leader may have died since. So if the request changes members or settings, only those
/// are compared.
fn is_result_of(before: &Ring, granted: &Ring, ring: &Ring) -> bool {
    let planned = |it: &Ring| {
        let settings = (it.settings.clone(), it.policies.clone(), it.placement.clone());
        (it.members.clone(), settings, it.paused, it.lost.clone())
    };
    let told = planned(granted) != planned(before) && planned(granted) == planned(ring);
    granted.hash() == ring.hash() || (told && granted.previous == ring.previous)
}

/// The outcome of a change, in figures.
fn changed(ring: &Ring, changed: bool) -> ChangeOutcome {
    let moves =
        ring.partitions.iter().filter(|at| at.change.is_some() || at.goal.is_some()).count();
    ChangeOutcome { epoch: ring.epoch.0, changed, partitions: moves as u32, paused: ring.paused }
}
