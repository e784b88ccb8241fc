//! Garbage collection of actor IDs in the control plane: finds those that are out of use, and has
//! the ring list them as retired.
//!
//! Without it, clocks and causal contexts would name every actor ID that there ever was. Every
//! member reports the actor IDs that its shards see. The leader treats each as a *candidate*, and
//! asks the members to *fence* it, which means to refuse all further writes under it.
//!
//! ```text
//!   shards ─ actor IDs in clocks ──▶ member ─ Lives ─▶ leader
//!                                                        │ 1. Is the candidate out of use?
//!           its own member, if the ring still has it  ◀──┤ RefuseLives
//!           "in use": it is left alone for a while    ──▶│ LivesRefused
//!                                                        │ 2. Do all members fence it?
//!           every other member                        ◀──┤ RefuseLives
//!           answers once the fence is durable         ──▶│ LivesRefused
//!                                                        ▼ 3. All have confirmed.
//!                                               the next ring lists it
//! ```
//!
//! Reports and requests are repeated until the actor ID is listed, so a message or a leader may be
//! lost at any time. A member's confirmation holds for good, because it is in the member's log.
//! Members that are down are waited for. An operator removes one that is gone for good, and its own
//! actor IDs are then retired, too.
//!
//! Invariant: an actor ID is listed only after all shards of all members of the ring in force have
//! confirmed that it may be.
//!
//! `shard::actor_gc` has what a shard does before it confirms, and after an actor ID is listed.
//! `register` checks that each ring keeps the list of the ring before it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use ringdove_protocol::causality::Actor;
use ringdove_protocol::ring::steps::{Verdict, retire_actors};
use ringdove_protocol::ring::{Away, MemberNumber, NodeId, Ring};
use ringdove_protocol::wire::control::ControlMessage;

use super::leadership::Leadership;
use crate::core::{Core, Phase};
use crate::event::{Effect, Now};
use crate::gossip::Membership;
use crate::problems::{Diagnosis, Found, Problem, RetirementBlocker, Subject};
use crate::register::Output;

/// How often the actor IDs that are not listed yet are reported to the leader again.
const REPORT_INTERVAL: Duration = Duration::from_secs(300);
/// How often members that have not confirmed are asked again.
const REQUEST_INTERVAL: Duration = Duration::from_secs(2);
/// For how long an actor ID that was in use is not asked about again.
const IN_USE_BACKOFF: Duration = Duration::from_secs(600);
/// The most actor IDs in one request.
const MAX_ACTORS_PER_REQUEST: usize = 256;
/// The most candidates that a leader remembers.
const MAX_CANDIDATES: usize = 16_384;
/// From this many actor IDs that are out of use but not listed, `doctor` reports a problem.
const UNLISTED_WARNING: usize = 16;

/// What a node knows of the actor IDs that the ring does not list, as a member and as the leader.
#[derive(Debug, Default)]
pub(crate) struct ActorGc {
    /// The actor IDs that the clocks of each shard name.
    seen: BTreeMap<u16, Vec<Actor>>,
    /// The leader that they were last reported to, with its boot counter.
    reported_to: Option<(MemberNumber, u64)>,
    next_report: Now,
    /// The actor IDs that this node was asked to fence, each with the node that asked and the
    /// shards' verdicts so far.
    fencing: BTreeMap<Actor, (NodeId, BTreeMap<u16, Verdict>)>,
    /// The answers that are ready to be sent, by receiver.
    answers: BTreeMap<NodeId, Answers>,
    /// On the leader: the actor IDs that members have reported.
    candidates: BTreeMap<Actor, Candidate>,
    next_request: Now,
    /// The last candidate that was asked about, if there were too many for one request.
    requested_upto: Option<Actor>,
}

/// A member's answer to a request to fence actor IDs.
#[derive(Debug, Default)]
struct Answers {
    refused: Vec<Actor>,
    in_use: Vec<Actor>,
}

/// What the leader knows of an actor ID that may be retired.
#[derive(Debug, Default)]
struct Candidate {
    /// Until when the actor ID is assumed to be in use.
    in_use_until: Option<Now>,
    /// The members that have durably fenced the actor ID.
    fenced_by: BTreeSet<MemberNumber>,
}

impl Candidate {
    /// Whether the actor ID is known to be out of use: its own member has fenced it, or is gone.
    fn is_out_of_use(&self, actor: Actor, ring: &Ring) -> bool {
        let own = MemberNumber(actor.member());
        is_gone(ring, own) || self.fenced_by.contains(&own)
    }

    /// Whether a member is to be asked to fence the actor ID.
    fn needs_vote_of(&self, actor: Actor, member: MemberNumber, ring: &Ring) -> bool {
        // Its own member is asked first. A fence is permanent, so on another member it would refuse
        // the writes of an actor that is still in use.
        let is_its_turn = member.0 == actor.member() || self.is_out_of_use(actor, ring);
        is_its_turn && !self.fenced_by.contains(&member)
    }
}

// Messages and timers.
impl ActorGc {
    /// Handles a message about actor IDs from a member, which may be this node.
    pub(crate) fn on_message(&mut self, core: &mut Core, from: NodeId, message: ControlMessage) {
        match message {
            ControlMessage::Lives(actors) => self.note_candidates(core, from, actors),
            ControlMessage::RefuseLives(actors) => self.fence_actors(core, from, actors),
            ControlMessage::LivesRefused { refused, in_use } => {
                self.note_votes(core, from, &refused, &in_use);
            }
            other => log::error!("{other:?} says nothing of actor IDs"),
        }
    }

    /// Sends the reports, answers and requests that are due.
    pub(crate) fn tick(&mut self, core: &mut Core, leadership: &Leadership) {
        self.report_actors(core);
        if leadership.is_active_leader(core) {
            self.request_votes(core);
        }
    }

    /// Forgets the actor IDs that a newly adopted ring lists.
    pub(crate) fn on_ring_adopted(&mut self, ring: &Ring) {
        self.candidates.retain(|actor, _| !ring.dead.contains(*actor));
        self.fencing.retain(|actor, _| !ring.dead.contains(*actor));
    }

    /// Sends messages to members, and handles those for this node itself at once.
    fn send_all(&mut self, core: &mut Core, messages: Vec<(NodeId, ControlMessage)>) {
        let me = core.me.state.id;
        let (own, others): (Vec<_>, Vec<_>) = messages.into_iter().partition(|(to, _)| *to == me);
        own.into_iter().for_each(|(_, message)| self.on_message(core, me, message));
        let others = others.into_iter().map(|(to, message)| Output::Tell(to, message));
        core.carry_out(others.collect());
    }
}

// The part of every member.
impl ActorGc {
    /// Records the actor IDs that a shard's clocks name, for the next report to the leader.
    pub(crate) fn on_shard_report(&mut self, core: &Core, shard: u16, actors: Vec<Actor>) {
        self.seen.insert(shard, actors);
        self.next_report = core.me.now;
    }

    /// Passes a leader's request to fence these actor IDs on to the shards.
    fn fence_actors(&mut self, core: &mut Core, from: NodeId, actors: Vec<Actor>) {
        if core.number_of(from).is_none() {
            return;
        }
        // The table must stay bounded. Forgetting requests is safe, because the leader repeats
        // them.
        if self.fencing.len() > MAX_CANDIDATES {
            self.fencing.clear();
        }
        let actors: Vec<Actor> = actors.into_iter().take(MAX_ACTORS_PER_REQUEST).collect();
        for actor in &actors {
            self.fencing.insert(*actor, (from, BTreeMap::new()));
        }
        core.effects.push(Effect::Refuse(actors));
    }

    /// Records a shard's verdicts on whether actor IDs may be listed.
    pub(crate) fn on_verdicts(&mut self, core: &Core, shard: u16, verdicts: &[(Actor, Verdict)]) {
        verdicts.iter().for_each(|(actor, verdict)| self.on_verdict(core, shard, *actor, *verdict));
    }

    fn on_verdict(&mut self, core: &Core, shard: u16, actor: Actor, verdict: Verdict) {
        let Some((from, verdicts)) = self.fencing.get_mut(&actor) else { return };
        verdicts.insert(shard, verdict);
        let shards = usize::from(core.me.config.shards);
        let count = |verdict: Verdict| verdicts.values().filter(|it| **it == verdict).count();
        // One shard that uses the actor ID is enough to keep it. Any shard could accept a late
        // write, so all must have fenced it.
        let (in_use, refused) = (count(Verdict::Mine) > 0, count(Verdict::MayList) == shards);
        if !in_use && !refused {
            // No answer is needed yet, because the leader asks again.
            return;
        }
        let answers = self.answers.entry(*from).or_default();
        if in_use { &mut answers.in_use } else { &mut answers.refused }.push(actor);
        self.fencing.remove(&actor);
    }

    /// Sends the answers that are ready, and reports to the leader which actor IDs the shards see.
    fn report_actors(&mut self, core: &mut Core) {
        let Phase::Member(members) = &core.phase else { return };
        let (leader, ring) = (members.leader(), &members.ring);
        let mut messages = Vec::new();
        for (to, Answers { refused, in_use }) in std::mem::take(&mut self.answers) {
            messages.push((to, ControlMessage::LivesRefused { refused, in_use }));
        }
        let boot = members.others.get(&leader).map_or(0, |known| known.boot);
        // A leader keeps its candidates only in memory, so a new or restarted one is told at once.
        if core.me.now >= self.next_report || self.reported_to != Some((leader, boot)) {
            self.reported_to = Some((leader, boot));
            self.next_report = core.me.now + REPORT_INTERVAL;
            let seen: BTreeSet<Actor> = self.seen.values().flatten().copied().collect();
            let seen: Vec<Actor> =
                seen.into_iter().filter(|actor| !ring.dead.contains(*actor)).collect();
            let to = ring.member(leader).map(|member| member.id);
            if let Some(to) = to.filter(|_| !seen.is_empty()) {
                messages.push((to, ControlMessage::Lives(seen)));
            }
        }
        self.send_all(core, messages);
    }
}

// The part of the leader.
impl ActorGc {
    /// Adds the actor IDs that a member has reported to the candidates.
    fn note_candidates(&mut self, core: &Core, from: NodeId, actors: Vec<Actor>) {
        if core.number_of(from).is_none() {
            return;
        }
        let Phase::Member(members) = &core.phase else { return };
        let listed = &members.ring.dead;
        for actor in actors {
            let candidates = &mut self.candidates;
            // An actor ID that finds the table full is not lost, because reports are repeated.
            if listed.contains(actor)
                || candidates.contains_key(&actor)
                || candidates.len() == MAX_CANDIDATES
            {
                continue;
            }
            // If a member has a new actor ID, its older ones may have gone out of use.
            let others = candidates.iter_mut().filter(|(it, _)| it.member() == actor.member());
            others.for_each(|(_, candidate)| candidate.in_use_until = None);
            candidates.insert(actor, Candidate::default());
            self.next_request = core.me.now;
        }
    }

    /// Records which actor IDs a member has fenced, and which it still uses.
    fn note_votes(&mut self, core: &Core, from: NodeId, fenced: &[Actor], in_use: &[Actor]) {
        let Some(by) = core.number_of(from) else { return };
        for actor in fenced {
            let Some(candidate) = self.candidates.get_mut(actor) else { continue };
            if candidate.fenced_by.insert(by) && by.0 == actor.member() {
                // The actor ID's own member has fenced it, so the others can be asked at once.
                candidate.in_use_until = None;
                self.next_request = core.me.now;
            }
        }
        for actor in in_use {
            // Every running member has an actor ID in use. Without a backoff, an idle cluster would
            // ask about those all the time.
            if let Some(candidate) = self.candidates.get_mut(actor) {
                candidate.in_use_until = Some(core.me.now + IN_USE_BACKOFF);
            }
        }
    }

    /// Asks members to fence the actor IDs that may be out of use.
    fn request_votes(&mut self, core: &mut Core) {
        let Phase::Member(members) = &core.phase else { return };
        if core.me.now < self.next_request {
            return;
        }
        self.next_request = core.me.now + REQUEST_INTERVAL;
        let (ring, now) = (&members.ring, core.me.now);
        let open: Vec<(Actor, &Candidate)> = self.next_candidates(ring, now).collect();
        // Nothing can be listed while a member is down, so asking would be useless.
        if open.is_empty() || !ring.members.iter().all(|member| members.is_up(member.number)) {
            return;
        }
        let (mut requests, mut upto) = (Vec::new(), None);
        for member in &ring.members {
            let open =
                open.iter().filter(|(actor, it)| it.needs_vote_of(*actor, member.number, ring));
            let actors = Vec::from_iter(open.map(|(actor, _)| *actor).take(MAX_ACTORS_PER_REQUEST));
            // The next request starts after this one, so that candidates that cannot be fenced yet
            // do not starve the rest.
            if actors.len() == MAX_ACTORS_PER_REQUEST {
                upto = actors.last().copied();
            }
            if !actors.is_empty() {
                requests.push((member.id, ControlMessage::RefuseLives(actors)));
            }
        }
        self.requested_upto = upto;
        self.send_all(core, requests);
    }

    /// The candidates that may be out of use, beginning after the one that was last asked about.
    fn next_candidates<'a>(
        &'a self,
        ring: &'a Ring,
        now: Now,
    ) -> impl Iterator<Item = (Actor, &'a Candidate)> {
        let candidates = &self.candidates;
        let upto = self.requested_upto.map_or(Bound::Unbounded, Bound::Excluded);
        let rest = self.requested_upto.into_iter().flat_map(|upto| candidates.range(..=upto));
        let all = candidates.range((upto, Bound::Unbounded)).chain(rest);
        // A member that is gone uses no actor ID any more, whatever it answered before.
        let open = move |(actor, candidate): &(&Actor, &Candidate)| {
            is_gone(ring, MemberNumber(actor.member()))
                || candidate.in_use_until.is_none_or(|until| until <= now)
        };
        all.filter(open).map(|(actor, candidate)| (*actor, candidate))
    }

    /// The next ring, with the candidates that all members have fenced listed as retired. `None` if
    /// there are none.
    pub(super) fn next_ring(&self, ring: &Ring) -> Option<Ring> {
        // A node that was removed while it was down may bring back writes that only it has, under
        // any actor ID. So none is listed before it rejoins or an operator gives it up.
        if !ring.away.is_empty() {
            return None;
        }
        // The votes are checked against this ring, so a member that joined meanwhile must vote,
        // too.
        let is_confirmed = |candidate: &Candidate| {
            ring.members.iter().all(|member| candidate.fenced_by.contains(&member.number))
        };
        let confirmed = self.candidates.iter().filter(|(_, candidate)| is_confirmed(candidate));
        let confirmed: Vec<Actor> = confirmed.map(|(actor, _)| *actor).collect();
        if confirmed.is_empty() { None } else { retire_actors(ring, &confirmed) }
    }
}

// What `doctor` reports.
impl ActorGc {
    /// Reports that many actor IDs are out of use but not listed, with the members that hold that
    /// up.
    pub(crate) fn problem(&self, core: &Core, diagnosis: &Diagnosis<'_>) -> Option<Found> {
        let count = self.count_unlisted(core, diagnosis.members);
        if count < UNLISTED_WARNING {
            return None;
        }
        let (ring, down) = (&diagnosis.members.ring, diagnosis.all_down());
        let (kept, members) = if let Some(Away { name, number, .. }) = ring.away.first() {
            (RetirementBlocker::Away(name.clone()), vec![*number])
        } else if down.is_empty() {
            let unconfirmed = self.unconfirmed(ring);
            (RetirementBlocker::Unconfirmed(diagnosis.names(&unconfirmed)), unconfirmed)
        } else {
            (RetirementBlocker::Down(diagnosis.recovery_advice(&down, false)), down)
        };
        Some(Problem::RetiredActors { count, kept }.of(Subject::Members(members)))
    }

    /// A lower bound on how many actor IDs in this node's clocks are out of use but not listed.
    fn count_unlisted(&self, core: &Core, members: &Membership) -> usize {
        let mut by_member: BTreeMap<MemberNumber, BTreeSet<Actor>> = BTreeMap::new();
        for actor in self.seen.values().flatten() {
            if !members.ring.dead.contains(*actor) {
                by_member.entry(MemberNumber(actor.member())).or_default().insert(*actor);
            }
        }
        let shards = |number: &MemberNumber| {
            let known = members.others.get(number).and_then(|known| known.essentials);
            known.map_or(1, |essentials| usize::from(essentials.shards))
        };
        // Each shard of a member may use an actor ID of its own. A shard of this node omits its own
        // ID from its report, but not those of the node's other shards.
        let unused = |(number, actors): (&MemberNumber, &BTreeSet<Actor>)| {
            // An actor ID and that of its serial operations are in use together, and count as one.
            let pairs = BTreeSet::from_iter(actors.iter().map(|it| it.serial().min(*it))).len();
            let in_use = if is_away(&members.ring, *number) {
                pairs
            } else if *number == members.me {
                usize::from(core.me.config.shards) - 1
            } else if is_gone(&members.ring, *number) {
                0
            } else {
                shards(number)
            };
            pairs.saturating_sub(in_use)
        };
        by_member.iter().map(unused).sum()
    }

    /// The members that have not fenced some actor ID that is out of use. Only a leader knows any.
    fn unconfirmed(&self, ring: &Ring) -> Vec<MemberNumber> {
        let unused = self.candidates.iter().filter(|(actor, it)| it.is_out_of_use(**actor, ring));
        let unused: Vec<&Candidate> = unused.map(|(_, candidate)| candidate).collect();
        let all = ring.members.iter().map(|member| member.number);
        all.filter(|number| unused.iter().any(|it| !it.fenced_by.contains(number))).collect()
    }
}

/// Whether a member has left the ring for good.
fn is_gone(ring: &Ring, number: MemberNumber) -> bool {
    // A number above all that were assigned so far may belong to a member of a ring that is not
    // known here yet.
    let given = ring.members.last().map_or(0, |last| last.number.0).max(ring.highest);
    ring.member(number).is_none() && number.0 <= given && !is_away(ring, number)
}

/// Whether a member was removed while it was down, and may bring back writes that only it has.
fn is_away(ring: &Ring, number: MemberNumber) -> bool {
    ring.away.iter().any(|away| away.number == number)
}
