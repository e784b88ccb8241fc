//! Actor IDs: the one that this shard writes as, and those of which it accepts no write any more.
//!
//! Invariant: a dot is never minted twice, because a new actor ID is random. Not here: when an actor may be listed as
//! retired (`listing`), and what follows (`closing`).

use std::collections::BTreeSet;

use rand::RngExt;

use crate::causality::{Actor, Delta, Dot, DotSet, Value};
use crate::key::Key;
use crate::ring::{Slot, View};
use crate::rules::{Rule, holds};
use crate::shard::core::Core;
use crate::shard::event::Effect;
use crate::storage::Disk;
use crate::wire::StoreReason;

impl<D: Disk> Core<D> {
    /// The actor that this shard writes as. `None` before the first view.
    pub fn actor(&self) -> Option<Actor> {
        self.view.as_ref().map(|view| Actor::new(view.me.0, self.actor_nonce))
    }

    /// How many dots this shard's actor has minted in a slot, whether or not its copy has them.
    pub fn minted(&self, slot: Slot) -> u64 {
        self.counters.last(slot)
    }

    /// Whether a delta has a dot of a refused or listed actor that was not joined here before. (A dot that only
    /// `closed` covers may be one that no replica had: the values that its delta replaced are still there.) Hints are
    /// accepted until the actor is listed, because they must be delivered before that. Slot sync goes on, because it
    /// makes copies equal.
    pub(in crate::shard) fn is_fenced(
        &self,
        slot: Slot,
        key: &Key,
        delta: &Delta<Value>,
        reason: StoreReason,
    ) -> bool {
        let (refused, listed) = match reason {
            StoreReason::Write | StoreReason::Repair => (true, true),
            StoreReason::Hint => (false, true),
            StoreReason::Sync => (false, false),
        };
        let dead = self.store.retired();
        let over =
            |actor: Actor| refused && self.store.refuses(actor) || listed && dead.contains(actor);
        let clock = self.store.clock(slot);
        let joined = |dot: Dot| {
            let named = clock.contains(dot) && !clock.covers_all_of(dot.actor);
            named || self.local_entry(slot, key).value(dot).is_some()
        };
        let stray = |dot: Dot| over(dot.actor) && !joined(dot);
        delta.dots().any(stray) && holds(Rule::LifeFence)
    }

    /// Whether a delta has a dot of a refused or listed actor, known here or not: no hint of it is kept any more.
    pub(in crate::shard) fn has_retired_dot(&self, delta: &Delta<Value>) -> bool {
        delta.dots().any(|dot| self.is_retired(dot.actor)) && holds(Rule::LifeFence)
    }

    /// Whether an actor is refused or listed.
    pub(in crate::shard) fn is_retired(&self, actor: Actor) -> bool {
        self.store.refuses(actor) || self.store.retired().contains(actor)
    }

    /// Changes to a new actor ID if the current one is refused or listed, or if some of its dots may be lost for good.
    /// A context that names a later dot could then never be stripped while the ID is in use.
    pub(in crate::shard) fn retire_if_needed(&mut self, view: &View) {
        let own = Actor::new(view.me.0, self.actor_nonce);
        let over = self.store.refuses(own) || self.store.retired().contains(own);
        let discarded = self.counters.take_discarded();
        let gaps = self.counters.gaps(|slot| self.store.clock(slot).base(own));
        // Where this node is no replica, it normally lacks its own dots because the replicas have them. That is in
        // doubt once it has discarded data, or an operator has given up the copies of a member.
        let lost_here = gaps.iter().any(|slot| !view.is_replica(*slot) && discarded.contains(slot));
        let given_up_before = self.view.as_ref().map_or(0, |before| before.ring.lost.len());
        let lost_elsewhere = view.ring.lost.len() > given_up_before && !gaps.is_empty();
        let lost = lost_here || lost_elsewhere || gaps.iter().any(|slot| view.is_replica(*slot));
        let lost = lost && holds(Rule::Retire);
        if !over && !lost {
            return;
        }
        if lost_here && !over && self.store.poisoned().is_none() {
            // The next process may resume this actor ID, and nothing else in the log would tell it of the loss.
            self.store.stage_refused(own);
            self.staged();
        }
        let new = Actor::new(view.me.0, self.rng.random::<u64>() & ((1 << Actor::NONCE_BITS) - 1));
        self.retire(own, new);
        self.effects.push(Effect::Retired(own, new));
    }

    /// Checks for lost dots between two views, after data were discarded.
    pub(in crate::shard) fn retire_if_dots_are_lost(&mut self) {
        if let Some(view) = self.view.clone() {
            self.retire_if_needed(&view);
        }
    }

    /// Another shard of this node retired its actor ID. It will be listed, so no shard may go on under it.
    pub(in crate::shard) fn on_retire(&mut self, old: Actor, new: Actor) {
        if old.nonce() == self.actor_nonce && holds(Rule::RetireTogether) {
            self.retire(old, new);
        }
    }

    /// Changes to a new actor ID.
    fn retire(&mut self, old: Actor, new: Actor) {
        let before = std::mem::take(&mut self.counters);
        if self.actor_nonce == self.config.actor_nonce {
            self.retired_counters = Some(before);
        }
        self.actor_nonce = new.nonce();
        self.metrics.retired += 1;
        log::info!("shard {}: actor ID {old} is retired; new writes use {new}", self.config.shard);
    }

    /// The actors that a slot's clock, the residual contexts of its keys and their waiting renewals name.
    pub(in crate::shard) fn actors_in(&self, slot: Slot) -> BTreeSet<Actor> {
        let residues = self.entry_counts.residues_of(slot);
        let entries = residues.iter().filter_map(|key| self.store.entry(slot, key));
        let replica_sets =
            |set: &DotSet| set.by_actor().map(|(actor, _)| actor).collect::<Vec<_>>();
        let mut actors: BTreeSet<Actor> =
            replica_sets(self.store.clock(slot)).into_iter().collect();
        for entry in entries {
            actors.extend(replica_sets(entry.residual()));
            actors.extend(entry.awaited().map(|dot| dot.actor));
        }
        actors
    }
}
