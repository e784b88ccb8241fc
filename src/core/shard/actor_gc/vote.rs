//! Reports the actor IDs that this shard still sees, and votes on listing them as retired.
//!
//! A clock names the actors whose dots it holds, and residual contexts may name others. From time
//! to time a shard reports those that the ring does not list ([`Effect::Seen`]). Only an actor's
//! own member can tell that the ID is out of use, and no node can once that member is gone. Before
//! the ring lists an actor, each shard is asked repeatedly
//! ([`Event::Refuse`](crate::shard::Event::Refuse)), until it agrees. It answers only once
//! everything that its vote rests on is durable: the fence, and the removal of the last hint.
//!
//! - `Mine`: the shard writes as that actor.
//! - `NotYet`: it holds dots of the actor that the replicas may still need: in an undelivered hint,
//!   in the proposal of an open serial turn, or in a stray copy. A stray copy is one that the ring
//!   does not know of.
//! - `MayList`: it holds none of these, and accepts no write of the actor from now on.
//!
//! Invariant: a shard that voted `MayList` accepts no new write of the actor, neither as a replica
//! nor as a hint, however often it restarts, unless its disk is rolled back. Data that other nodes
//! held already still arrives by their hints and proposals until the actor is listed, and by
//! anti-entropy for ever. Not here: what follows the listing (`fold`), and the leader's requests
//! (`control::leader::actor_gc`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringdove_protocol::causality::{Actor, DotSet};
use ringdove_protocol::ring::Slot;
use ringdove_protocol::ring::steps::Verdict;
use ringdove_protocol::rules::{Rule, holds};

use crate::shard::core::Core;
use crate::shard::event::Effect;
use crate::shard::hints::Hints;
use crate::shard::in_flight::continuations::AfterFsync;
use crate::shard::replica_sets::classes::leading_slot;
use crate::storage::Scan;

/// The most clocks and contexts that one step of the scan checks. It always finishes its last slot.
const SETS_PER_SCAN: usize = 1_024;
/// The most actors in one report. Once some of them are listed, there is room for more.
const MAX_REPORTED_ACTORS: usize = 4_096;

/// The scan of all clocks for unlisted actors, and the votes that wait for an fsync.
#[derive(Debug, Default)]
pub(in crate::shard) struct ActorVotes {
    /// When the scan takes its next step. `None` before the first view.
    next: Option<Duration>,
    /// The slot at which the scan continues.
    at: Option<Slot>,
    /// The actors that this scan has seen so far.
    seen: BTreeSet<Actor>,
    /// The actors that the previous scan reported.
    reported: BTreeSet<Actor>,
    /// The votes that wait for an fsync.
    answers: BTreeMap<u64, Vec<(Actor, Verdict)>>,
    next_answer: u64,
}

impl ActorVotes {
    /// When the scan takes its next step.
    pub(in crate::shard) fn next_deadline(&self) -> Option<Duration> {
        self.next
    }

    /// Fences actors that are proposed for retirement, except this shard's own, and votes on each.
    pub(in crate::shard) fn on_refuse(
        &mut self,
        core: &mut Core,
        hints: &Hints,
        strays: &BTreeSet<Actor>,
        actors: Vec<Actor>,
    ) {
        if core.store.poisoned().is_some() {
            // The disk has failed, so no fence can become durable in this process.
            let not_yet = actors.into_iter().map(|actor| (actor, Verdict::NotYet));
            return core.effects.push(Effect::Refused(not_yet.collect()));
        }
        // The ID in use is not fenced: once it was listed, its new writes would count as replaced.
        let spared = |actor: Actor| core.writes_as(actor) && holds(Rule::OwnLifeSpared);
        let known = |actor| core.store.refuses(actor) || core.store.retired().contains(actor);
        let new = actors.iter().copied().filter(|actor| !known(*actor) && !spared(*actor));
        for actor in new.collect::<Vec<_>>() {
            core.store.stage_refused(actor);
            core.staged();
        }
        // Anti-entropy may have copied a part of a decision, and only its proposal has the rest.
        let proposed = core.actors_of_open_proposals();
        let is_proposed = |actor| proposed.as_ref().is_none_or(|it| it.contains(&actor));
        let verdict = |actor| match verdict(core, hints, actor, strays.contains(&actor)) {
            Verdict::MayList if is_proposed(actor) && holds(Rule::NoProposalsListed) => {
                (actor, Verdict::NotYet)
            }
            verdict => (actor, verdict),
        };
        let verdicts = actors.into_iter().map(verdict).collect();
        self.next_answer += 1;
        let id = self.next_answer;
        self.answers.insert(id, verdicts);
        // The vote is a promise that must survive a crash. The fsync also covers the removal of
        // hints, which a crash could otherwise bring back.
        core.when_synced(AfterFsync::FenceVerdict(id));
    }
}

impl ActorVotes {
    /// Takes the next step of the scan for actors that the ring does not list. Returns `true` when
    /// the scan is complete.
    pub(in crate::shard) fn look_for_actors_to_retire(&mut self, core: &mut Core) -> bool {
        let now = core.now.elapsed;
        if self.next.is_some_and(|next| next > now) {
            return false;
        }
        self.next = Some(now + core.config.actor_gc_interval);
        let (Some(own), retired) = (core.actor(), core.store.retired().clone()) else {
            return false;
        };
        let from = self.at.take().unwrap_or(leading_slot(0));
        let others = |set: &DotSet| -> Vec<Actor> {
            let actors = set.by_actor().map(|(actor, _)| actor);
            let in_use = [own, own.serial(), Actor::TURNS];
            actors.filter(|actor| !in_use.contains(actor) && !retired.contains(*actor)).collect()
        };
        let mut looked = 0;
        let slots = core.store.slots().skip_while(|slot| *slot < from);
        for slot in Vec::from_iter(slots.take(SETS_PER_SCAN + 1)) {
            // The scan goes in steps, so that it does not hold up requests.
            if looked >= SETS_PER_SCAN {
                self.at = Some(slot);
                return false;
            }
            let residues = core.entry_counts.residues_of(slot);
            if core.store.defers_keys(Scan::Actors, residues.iter()) {
                self.at = Some(slot);
                return false;
            }
            looked += 1;
            self.seen.extend(others(core.store.clock(slot)));
            self.seen
                .extend(core.store.range_contexts(slot).flat_map(|range| others(&range.context)));
            // The residual context of a deleted key may name dots that no clock will ever have.
            for key in residues {
                looked += 1;
                let entry = core.store.entry(slot, &key);
                self.seen.extend(entry.iter().flat_map(|entry| others(entry.residual())));
                // So may a renewal whose value was lost everywhere. It is removed when that value's
                // actor is folded.
                self.seen.extend(entry.iter().flat_map(|entry| others(&entry.awaited().collect())));
            }
        }
        let mut seen = std::mem::take(&mut self.seen);
        while seen.len() > MAX_REPORTED_ACTORS {
            seen.pop_last();
        }
        if seen != self.reported {
            core.effects.push(Effect::Seen(seen.iter().copied().collect()));
            self.reported = seen;
        }
        true
    }

    /// Sends votes whose basis is durable now, or drops them if the fsync failed.
    pub(in crate::shard) fn send_verdicts(&mut self, core: &mut Core, id: u64, durable: bool) {
        if let Some(verdicts) = self.answers.remove(&id)
            && durable
        {
            core.effects.push(Effect::Refused(verdicts));
        }
    }
}

/// This shard's vote on listing an actor as retired. It holds once everything staged is durable.
fn verdict(core: &Core, hints: &Hints, actor: Actor, strays: bool) -> Verdict {
    let own = core.actor();
    if core.writes_as(actor) && holds(Rule::OwnLifeSpared) {
        return Verdict::Mine;
    }
    let refused = core.store.refuses(actor) || core.store.retired().contains(actor);
    // A hint may be the only copy of a write, and replicas refuse it after the listing.
    let hinted = hints.has_dot_of(actor) && holds(Rule::NoHintsListed);
    // Replicas fold without asking a stray copy, so they must have pulled its dots first.
    let strays = strays && holds(Rule::NoStraysListed);
    let may = own.is_some() && refused && !hinted && !strays;
    if may { Verdict::MayList } else { Verdict::NotYet }
}
