//! Retiring actor IDs: which of them this shard still sees, and whether the ring may list one.
//!
//! Every clock names the actors whose dots it holds, and residual contexts of keys name others. From time to time a
//! shard tells its node which of them the ring does not list ([`Effect::Seen`]). Only an actor's own member can say
//! that it is out of use, and no node can once that member is gone. Before the ring lists an actor, each shard is asked
//! twice or more ([`Event::Refuse`](crate::shard::Event::Refuse)), until it says that the actor may be listed. It says so once
//! everything that the answer rests on is durable: the refusal, and the end of the last hint.
//!
//! ```text
//!   Refuse actors ─▶ it writes as that actor itself                          Mine
//!                    it holds a hint of it that is not delivered yet,         NotYet
//!                    or a copy with its dots that no ring knows of
//!                    neither: from now on it accepts no write of it           MayList
//! ```
//!
//! Invariant: a shard that said `MayList` says so for ever, whatever arrives and however often it starts, as long as
//! its disk does not go back: it accepts no write of the actor any more, as a copy or as a hint. (Data that others held
//! already still come by their hints until the actor is listed, and by slot sync for ever.) Not here: what follows once
//! it is listed (`closing`), and the requests (`control::closing`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::causality::{Actor, DotSet};
use crate::ring::Slot;
use crate::ring::steps::Verdict;
use crate::rules::{Rule, holds};
use crate::shard::core::Core;
use crate::shard::event::Effect;
use crate::shard::hints::Hints;
use crate::shard::in_flight::continuations::AfterFsync;
use crate::shard::replica_sets::classes::leading_slot;
use crate::storage::Disk;

/// Clocks and contexts checked at a time. The last slot is always finished.
const SETS_PER_SCAN: usize = 1_024;
/// Actors reported at a time. Once some of them are listed there is room for more.
const MAX_REPORTED_ACTORS: usize = 4_096;

/// The walk over all clocks.
#[derive(Debug, Default)]
pub(in crate::shard) struct ActorVotes {
    /// When it goes on. `None` before the first view.
    next: Option<Duration>,
    /// The slot where it goes on.
    at: Option<Slot>,
    /// The actors that this walk has seen so far.
    seen: BTreeSet<Actor>,
    /// The actors that the previous walk reported.
    reported: BTreeSet<Actor>,
    /// Answers that wait until they are durable.
    answers: BTreeMap<u64, Vec<(Actor, Verdict)>>,
    next_answer: u64,
}

impl ActorVotes {
    /// When the walk goes on.
    pub(in crate::shard) fn next_deadline(&self) -> Option<Duration> {
        self.next
    }

    /// The ring will list these actors as retired: accepts no write of them any more, except of this shard's own actor.
    pub(in crate::shard) fn on_refuse<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        hints: &Hints,
        strays: &BTreeSet<Actor>,
        actors: Vec<Actor>,
    ) {
        if core.store.poisoned().is_some() {
            // Nothing will be durable any more in this process.
            let not_yet = actors.into_iter().map(|actor| (actor, Verdict::NotYet));
            return core.effects.push(Effect::Refused(not_yet.collect()));
        }
        let spared = |actor: Actor| core.actor() == Some(actor) && holds(Rule::OwnLifeSpared);
        let known = |actor| core.store.refuses(actor) || core.store.retired().contains(actor);
        let new = actors.iter().copied().filter(|actor| !known(*actor) && !spared(*actor));
        for actor in new.collect::<Vec<_>>() {
            core.store.stage_refused(actor);
            core.staged();
        }
        let verdict = |actor| (actor, verdict(core, hints, actor, strays.contains(&actor)));
        let verdicts = actors.into_iter().map(verdict).collect();
        self.next_answer += 1;
        let id = self.next_answer;
        self.answers.insert(id, verdicts);
        core.when_synced(AfterFsync::FenceVerdict(id));
    }
}

impl ActorVotes {
    /// Checks some more clocks for actors that the ring does not list. `true` when all have been.
    pub(in crate::shard) fn look_for_retired_actors<D: Disk>(
        &mut self,
        core: &mut Core<D>,
    ) -> bool {
        let now = core.now.elapsed;
        if self.next.is_some_and(|next| next > now) {
            return false;
        }
        self.next = Some(now + core.config.actor_gc_interval);
        let (Some(own), dead) = (core.actor(), core.store.retired().clone()) else { return false };
        let from = self.at.take().unwrap_or(leading_slot(0));
        let others = |set: &DotSet| -> Vec<Actor> {
            let actors = set.by_actor().map(|(actor, _)| actor);
            actors.filter(|actor| *actor != own && !dead.contains(*actor)).collect()
        };
        let mut looked = 0;
        for slot in core.store.slots().skip_while(|slot| *slot < from) {
            if looked >= SETS_PER_SCAN {
                self.at = Some(slot);
                return false;
            }
            looked += 1;
            self.seen.extend(others(core.store.clock(slot)));
            // The residual context of a deleted key may name dots that no clock will ever have.
            for key in core.entry_counts.residues_of(slot) {
                looked += 1;
                let entry = core.store.entry(slot, &key);
                self.seen.extend(entry.iter().flat_map(|entry| others(entry.residual())));
                // So may a renewal whose value was lost everywhere. It goes when that actor ID is retired.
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

    /// The contents of an answer are durable, or never will be.
    pub(in crate::shard) fn send_verdicts<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
        durable: bool,
    ) {
        if let Some(verdicts) = self.answers.remove(&id)
            && durable
        {
            core.effects.push(Effect::Refused(verdicts));
        }
    }
}

/// Whether the ring may list an actor as retired, as far as this shard is concerned, once all that is staged is
/// durable.
fn verdict<D: Disk>(core: &Core<D>, hints: &Hints, actor: Actor, strays: bool) -> Verdict {
    let own = core.actor();
    if own == Some(actor) && holds(Rule::OwnLifeSpared) {
        return Verdict::Mine;
    }
    let refused = core.store.refuses(actor) || core.store.retired().contains(actor);
    let hinted = hints.has_dot_of(actor) && holds(Rule::NoHintsListed);
    let strays = strays && holds(Rule::NoStraysListed);
    let may = own.is_some() && refused && !hinted && !strays;
    if may { Verdict::MayList } else { Verdict::NotYet }
}
