//! Retiring actor IDs: which ones are out of use, and when the ring may list them. The member's
//! part, and the leader's.
//!
//! ```text
//!   shards ─ actor IDs in clocks ────▶ member ─ Lives ─▶ leader
//!                                                          │ for each: is it out of use?
//!      its own member, if the ring still has it  ◀─ RefuseLives
//!             in use: left alone for a while        ─▶ LivesRefused
//!                                                          │ out of use: do all refuse it?
//!                       every other member       ◀─ RefuseLives
//!                       once that is durable        ─▶ LivesRefused
//!                                                          ▼ all have confirmed
//!                                                   the next ring lists it
//! ```
//!
//! Reports and questions are repeated until they are settled, so a message or a leader may be lost
//! at any time. A member's confirmation holds for good, because it is in its log. Members that are
//! down are waited for; an operator removes one that is gone for good, and that retires its actor
//! IDs. A node that left while it did not answer may bring back writes that only it has, under any
//! actor ID: none is listed before it rejoins or an operator gives it up.
//!
//! Invariant: an actor ID is listed only after all shards of all members of the ring in force
//! confirmed that it may be. Not here: what a shard does before it confirms (`shard::listing`), and
//! later (`shard::closing`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use super::core::{Core, Phase};
use super::event::{Effect, Now};
use super::leadership::Leadership;
use super::register::Output;
use crate::causality::Actor;
use crate::ring::steps::{Verdict, list_dead};
use crate::ring::{MemberNumber, NodeId, Ring};
use crate::wire::control::ControlMessage;

/// How often a leader is told again of actor IDs that are not listed yet.
const REPORT_INTERVAL: Duration = Duration::from_secs(300);
/// How often members that have not answered are asked again.
const REQUEST_INTERVAL: Duration = Duration::from_secs(2);
/// For how long an actor ID that was in use is not asked about again.
const IN_USE_BACKOFF: Duration = Duration::from_secs(600);
/// Actor IDs asked about at a time.
const MAX_ACTORS_PER_REQUEST: usize = 256;
/// The most actor IDs that a leader remembers.
const MAX_CANDIDATES: usize = 16_384;

/// What a node knows of actor IDs that the ring does not list.
#[derive(Debug, Default)]
pub(super) struct ActorGc {
    /// Actor IDs that the clocks of each of its shards name.
    seen: BTreeMap<u16, Vec<Actor>>,
    /// The leader that was told of them last, with its boot counter, and when it is told again.
    told: Option<(MemberNumber, u64)>,
    next_told: Now,
    /// Actor IDs that it was asked to refuse, the node that asked, and its shards' verdicts so far.
    asked: BTreeMap<Actor, (NodeId, BTreeMap<u16, Verdict>)>,
    /// Answers to be sent.
    answers: BTreeMap<NodeId, Answers>,
    /// As the leader: the reported actor IDs.
    candidates: BTreeMap<Actor, Candidate>,
    next_ask: Now,
    /// The last one that was asked about, if there were too many for one message.
    asked_upto: Option<Actor>,
}

/// A member's answer about actor IDs to refuse.
#[derive(Debug, Default)]
struct Answers {
    refused: Vec<Actor>,
    in_use: Vec<Actor>,
}

/// What a leader knows of an actor ID.
#[derive(Debug, Default)]
struct Candidate {
    /// Until when it is taken to be in use.
    in_use: Option<Now>,
    /// Members that refuse it for good.
    refused_by: BTreeSet<MemberNumber>,
}

impl ActorGc {
    /// A shard's clocks name these actor IDs.
    pub(super) fn seen_here(&mut self, core: &Core, shard: u16, actors: Vec<Actor>) {
        self.seen.insert(shard, actors);
        self.next_told = core.me.now;
    }

    /// A leader asks this node to refuse these actor IDs.
    fn refuse_actors(&mut self, core: &mut Core, from: NodeId, actors: Vec<Actor>) {
        if core.number_of(from).is_none() {
            return;
        }
        if self.asked.len() > MAX_CANDIDATES {
            self.asked.clear();
        }
        let actors: Vec<Actor> = actors.into_iter().take(MAX_ACTORS_PER_REQUEST).collect();
        for actor in &actors {
            self.asked.insert(*actor, (from, BTreeMap::new()));
        }
        core.effects.push(Effect::Refuse(actors));
    }

    /// A shard of this node says whether actor IDs may be listed.
    pub(super) fn refused_here(&mut self, core: &Core, shard: u16, said: &[(Actor, Verdict)]) {
        said.iter().for_each(|(actor, verdict)| self.verdict_here(core, shard, *actor, *verdict));
    }

    fn verdict_here(&mut self, core: &Core, shard: u16, actor: Actor, verdict: Verdict) {
        let Some((from, said)) = self.asked.get_mut(&actor) else { return };
        said.insert(shard, verdict);
        let shards = usize::from(core.me.config.shards);
        let all = |verdict: Verdict| said.values().filter(|said| **said == verdict).count();
        let (in_use, refused) = (all(Verdict::Mine) > 0, all(Verdict::MayList) == shards);
        if !in_use && !refused {
            // It will be asked again.
            return;
        }
        let answers = self.answers.entry(*from).or_default();
        if in_use { &mut answers.in_use } else { &mut answers.refused }.push(actor);
        self.asked.remove(&actor);
    }

    /// Tells the leader which actor IDs the shards here see, and answers its questions.
    fn report_actors(&mut self, core: &mut Core) {
        let Phase::Member(members) = &core.phase else { return };
        let (leader, ring) = (members.leader(), &members.ring);
        let mut told = Vec::new();
        for (to, Answers { refused, in_use }) in std::mem::take(&mut self.answers) {
            told.push((to, ControlMessage::LivesRefused { refused, in_use }));
        }
        let again = core.me.now >= self.next_told;
        let boot = members.others.get(&leader).map_or(0, |known| known.boot);
        if again || self.told != Some((leader, boot)) {
            self.told = Some((leader, boot));
            self.next_told = core.me.now + REPORT_INTERVAL;
            let seen: BTreeSet<Actor> = self.seen.values().flatten().copied().collect();
            let seen: Vec<Actor> =
                seen.into_iter().filter(|actor| !ring.dead.contains(*actor)).collect();
            let to = ring.member(leader).map(|member| member.id);
            if let Some(to) = to.filter(|_| !seen.is_empty()) {
                told.push((to, ControlMessage::Lives(seen)));
            }
        }
        self.send_all(core, told);
    }

    /// A member, perhaps this one, speaks of actor IDs.
    pub(super) fn on_message(&mut self, core: &mut Core, from: NodeId, message: ControlMessage) {
        match message {
            ControlMessage::Lives(actors) => self.note_candidates(core, from, actors),
            ControlMessage::RefuseLives(actors) => self.refuse_actors(core, from, actors),
            ControlMessage::LivesRefused { refused, in_use } => {
                self.note_refused(core, from, &refused, &in_use);
            }
            other => log::error!("{other:?} says nothing of actor IDs"),
        }
    }

    /// Sends messages to members, perhaps to this node itself.
    fn send_all(&mut self, core: &mut Core, told: Vec<(NodeId, ControlMessage)>) {
        let me = core.me.state.id;
        let (own, others): (Vec<_>, Vec<_>) = told.into_iter().partition(|(to, _)| *to == me);
        own.into_iter().for_each(|(_, message)| self.on_message(core, me, message));
        let others = others.into_iter().map(|(to, message)| Output::Tell(to, message));
        core.carry_out(others.collect());
    }

    /// A member's clocks name these actor IDs.
    fn note_candidates(&mut self, core: &Core, from: NodeId, actors: Vec<Actor>) {
        if core.number_of(from).is_none() {
            return;
        }
        let Phase::Member(members) = &core.phase else { return };
        let listed = &members.ring.dead;
        for actor in actors {
            let candidates = &mut self.candidates;
            if listed.contains(actor)
                || candidates.contains_key(&actor)
                || candidates.len() == MAX_CANDIDATES
            {
                continue;
            }
            // If a member has a new actor ID, an older one may be out of use.
            let same = |other: &Actor| other.member() == actor.member();
            let others = candidates.iter_mut().filter(|(other, _)| same(other));
            others.for_each(|(_, run_id)| run_id.in_use = None);
            candidates.insert(actor, Candidate::default());
            self.next_ask = core.me.now;
        }
    }

    /// A member refuses some actor IDs, and still uses others.
    fn note_refused(&mut self, core: &Core, from: NodeId, refused: &[Actor], in_use: &[Actor]) {
        let Some(by) = core.number_of(from) else { return };
        for actor in refused {
            let Some(run_id) = self.candidates.get_mut(actor) else { continue };
            if run_id.refused_by.insert(by) && by.0 == actor.member() {
                // Its own member refuses it: now the others are asked.
                run_id.in_use = None;
                self.next_ask = core.me.now;
            }
        }
        for actor in in_use {
            if let Some(run_id) = self.candidates.get_mut(actor) {
                run_id.in_use = Some(core.me.now + IN_USE_BACKOFF);
            }
        }
    }

    /// Asks members to refuse actor IDs that may be out of use, if all are up: while one is down,
    /// nothing can be listed.
    fn request_votes(&mut self, core: &mut Core) {
        let Phase::Member(members) = &core.phase else { return };
        if core.me.now < self.next_ask {
            return;
        }
        self.next_ask = core.me.now + REQUEST_INTERVAL;
        let (ring, now) = (&members.ring, core.me.now);
        let open: Vec<(Actor, &Candidate)> = self.next_candidates(ring, now).collect();
        if open.is_empty() || !ring.members.iter().all(|member| members.is_up(member.number)) {
            return;
        }
        let (mut asked, mut upto) = (Vec::new(), None);
        for member in &ring.members {
            let asks =
                |(actor, run_id): &&(Actor, &Candidate)| run_id.asks(*actor, member.number, ring);
            let some = open.iter().filter(asks).map(|(actor, _)| *actor);
            let some: Vec<Actor> = some.take(MAX_ACTORS_PER_REQUEST).collect();
            if some.len() == MAX_ACTORS_PER_REQUEST {
                upto = some.last().copied();
            }
            if !some.is_empty() {
                asked.push((member.id, ControlMessage::RefuseLives(some)));
            }
        }
        self.asked_upto = upto;
        self.send_all(core, asked);
    }

    /// Actor IDs that may be out of use, beginning after those that were asked about last, so that
    /// each gets its turn.
    fn next_candidates<'a>(
        &'a self,
        ring: &'a Ring,
        now: Now,
    ) -> impl Iterator<Item = (Actor, &'a Candidate)> {
        let candidates = &self.candidates;
        let upto = self.asked_upto.map_or(Bound::Unbounded, Bound::Excluded);
        let rest = self.asked_upto.into_iter().flat_map(|upto| candidates.range(..=upto));
        let all = candidates.range((upto, Bound::Unbounded)).chain(rest);
        let open = move |(actor, run_id): &(&Actor, &Candidate)| {
            is_gone(ring, MemberNumber(actor.member()))
                || run_id.in_use.is_none_or(|until| until <= now)
        };
        all.filter(open).map(|(actor, run_id)| (*actor, run_id))
    }

    /// Does what is due to retire actor IDs.
    pub(super) fn tick(&mut self, core: &mut Core, leadership: &Leadership) {
        self.report_actors(core);
        if leadership.is_active_leader(core) {
            self.request_votes(core);
        }
    }

    /// The next ring, if it can list more retired actor IDs.
    pub(super) fn list_more(&self, ring: &Ring) -> Option<Ring> {
        if !ring.away.is_empty() {
            return None;
        }
        let all = |run_id: &Candidate| {
            ring.members.iter().all(|member| run_id.refused_by.contains(&member.number))
        };
        let over = self.candidates.iter().filter(|(_, run_id)| all(run_id));
        let over: Vec<Actor> = over.map(|(actor, _)| *actor).collect();
        if over.is_empty() { None } else { list_dead(ring, &over) }
    }

    /// Forgets newly listed actor IDs.
    pub(super) fn listed(&mut self, ring: &Ring) {
        self.candidates.retain(|actor, _| !ring.dead.contains(*actor));
        self.asked.retain(|actor, _| !ring.dead.contains(*actor));
    }

    /// At least how many retired actor IDs this node's clocks name that the ring does not list yet.
    pub(super) fn unlisted(&self, core: &Core) -> usize {
        let Phase::Member(members) = &core.phase else { return 0 };
        let mut by_member: BTreeMap<MemberNumber, BTreeSet<Actor>> = BTreeMap::new();
        for actor in self.seen.values().flatten() {
            if !members.ring.dead.contains(*actor) {
                by_member.entry(MemberNumber(actor.member())).or_default().insert(*actor);
            }
        }
        // Each of a member's shards may have its own actor ID, and leaves only that out of its
        // report.
        let shards = |number: &MemberNumber| {
            let known = members.others.get(number).and_then(|known| known.essentials);
            known.map_or(1, |essentials| usize::from(essentials.shards))
        };
        let over = |(number, candidates): (&MemberNumber, &BTreeSet<Actor>)| {
            let in_use = if is_away(&members.ring, *number) {
                candidates.len()
            } else if *number == members.me {
                usize::from(core.me.config.shards) - 1
            } else if is_gone(&members.ring, *number) {
                0
            } else {
                shards(number)
            };
            candidates.len().saturating_sub(in_use)
        };
        by_member.iter().map(over).sum()
    }

    /// Members that have not confirmed some retired actor ID, as far as this node was told: only a
    /// leader is.
    pub(super) fn unconfirmed(&self, core: &Core) -> BTreeSet<MemberNumber> {
        let Phase::Member(members) = &core.phase else { return BTreeSet::new() };
        let ring = &members.ring;
        let over = |(actor, run_id): &(&Actor, &Candidate)| {
            let own = MemberNumber(actor.member());
            is_gone(ring, own) || run_id.refused_by.contains(&own)
        };
        let all = ring.members.iter().map(|member| member.number);
        let over: Vec<&Candidate> =
            self.candidates.iter().filter(over).map(|(_, run_id)| run_id).collect();
        all.filter(|number| over.iter().any(|run_id| !run_id.refused_by.contains(number))).collect()
    }
}

/// Whether a member has left the ring for good. A number above all that were given so far may
/// belong to a member of a ring that is not known here yet.
fn is_gone(ring: &Ring, number: MemberNumber) -> bool {
    let given = ring.members.last().map_or(0, |last| last.number.0).max(ring.highest);
    ring.member(number).is_none() && number.0 <= given && !is_away(ring, number)
}

/// Whether a member left while it did not answer, and may bring back writes that only it has.
fn is_away(ring: &Ring, number: MemberNumber) -> bool {
    ring.away.iter().any(|away| away.number == number)
}

impl Candidate {
    /// Whether to ask a member to refuse it: its own member comes first.
    fn asks(&self, actor: Actor, member: MemberNumber, ring: &Ring) -> bool {
        let own = MemberNumber(actor.member());
        let over = own == member || is_gone(ring, own) || self.refused_by.contains(&own);
        over && !self.refused_by.contains(&member)
    }
}
