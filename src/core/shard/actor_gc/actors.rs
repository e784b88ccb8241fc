//! The actor ID that this shard writes as, and the fence against actors that are being retired.
//!
//! A shard keeps its counters whatever happens to its copy, because other nodes know its dots. But
//! some dots may be lost for good: with a slot that is reset, with an unreadable hint, or with the
//! disks of the replicas. Every clock would then have a gap there, and every entry a residual
//! context, for as long as the actor ID is in use. So the shard *retires* the ID, and goes on under
//! a new one. The node's other shards do the same, because an ID that is in use cannot be listed.
//!
//! A replica sees such a gap in its own clock. A node that is not a replica of the slot cannot see
//! it. It retires the ID when it discards such data, or when an operator gives up the data of a
//! member.
//!
//! The new ID is not recorded on the disk. After a restart the process draws another one, or
//! resumes the previous process's first ID if the restore-detection file is intact. If a gap, a
//! fence or the list forbids that ID, it is retired again.
//!
//! Invariant: a dot is never minted twice, because a new actor ID is random. Not here: when an
//! actor may be listed as retired (`vote`), and what follows (`fold`).

use std::collections::BTreeSet;

use rand::RngExt;
use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::Subkey;
use ringdove_protocol::wire::StoreReason;

use crate::shard::core::Core;
use crate::shard::event::Effect;

/// The most entries of a slot that are searched for subtotals before it is dropped.
const SEARCHED_ENTRIES_MAX: usize = 64;

impl Core {
    /// The actor that this shard writes as. `None` before the first view.
    pub fn actor(&self) -> Option<Actor> {
        self.view.as_ref().map(|view| Actor::new(view.me.0, self.actor_nonce))
    }

    /// Whether this shard writes as this actor, in ordinary writes or in serial operations.
    pub fn writes_as(&self, actor: Actor) -> bool {
        self.actor().is_some_and(|own| own == actor || own.serial() == actor)
    }

    /// How many dots this shard's actor has minted in a slot, whether or not its copy has them.
    pub fn minted(&self, slot: Slot) -> u64 {
        self.counters.last(slot)
    }

    /// Whether a delta must be refused, because it has a dot of a fenced or listed actor that was
    /// never applied here.
    pub(in crate::shard) fn is_fenced(
        &self,
        slot: Slot,
        key: &Key,
        delta: &Delta<Value>,
        reason: StoreReason,
    ) -> bool {
        let (refused, listed) = match reason {
            StoreReason::Write | StoreReason::Repair => (true, true),
            // Hints must be delivered before the actor can be listed, so they pass until then.
            StoreReason::Hint => (false, true),
            // Anti-entropy always passes, because the replicas must converge before they fold.
            StoreReason::Sync => (false, false),
        };
        let retired = self.store.retired();
        let fenced = |actor: Actor| {
            refused && self.store.refuses(actor) || listed && retired.contains(actor)
        };
        let clock = self.store.clock(slot);
        let joined = |dot: Dot| {
            // A dot that only `closed` covers may be one that no replica ever had. The values that
            // its delta replaced are then still there, and must stay.
            let named = clock.contains(dot) && !clock.covers_all_of(dot.actor);
            named || self.local_entry(slot, key).value(dot).is_some()
        };
        let is_new_and_fenced = |dot: Dot| fenced(dot.actor) && !joined(dot);
        delta.dots().any(is_new_and_fenced) && holds(Rule::LifeFence)
    }

    /// Whether a delta has a dot of a fenced or listed actor, whether or not it was applied here.
    /// No new hint of such a delta is kept.
    pub(in crate::shard) fn has_retired_dot(&self, delta: &Delta<Value>) -> bool {
        delta.dots().any(|dot| self.is_retired(dot.actor)) && holds(Rule::LifeFence)
    }

    /// Whether an actor is fenced here, or listed as retired.
    pub(in crate::shard) fn is_retired(&self, actor: Actor) -> bool {
        self.store.refuses(actor) || self.store.retired().contains(actor)
    }

    /// Changes to a new actor ID if the current one is fenced or listed, or if some of its dots may
    /// be lost for good. A context that names a later dot could then never be stripped while the ID
    /// is in use.
    pub(in crate::shard) fn retire_if_needed(&mut self, view: &View) {
        let own = Actor::new(view.me.0, self.actor_nonce);
        let fenced = self.is_retired(own) || self.is_retired(own.serial());
        self.discard_abandoned_subtotals(view);
        let discarded = self.counters.take_discarded();
        let gaps = self.counters.gaps(|slot| self.store.clock(slot).base(own));
        // In a slot of which this node is not a replica, it normally lacks its own dots, because
        // the replicas have them. That is in doubt once it has discarded data, or an operator has
        // given up the data of a member.
        let lost_here = gaps.iter().any(|slot| !view.is_replica(*slot) && discarded.contains(slot));
        let given_up_before = self.view.as_ref().map_or(0, |before| before.ring.lost.len());
        let lost_elsewhere = view.ring.lost.len() > given_up_before && !gaps.is_empty();
        // A replica applies its own writes at once, so a gap in its own dots means a loss.
        let lost = lost_here || lost_elsewhere || gaps.iter().any(|slot| view.is_replica(*slot));
        let lost = lost && holds(Rule::Retire);
        if !fenced && !lost {
            return;
        }
        if lost_here && !fenced && self.store.poisoned().is_none() {
            // The next process may resume this actor ID, and nothing else in the log would tell it
            // of the loss.
            self.store.stage_refused(own);
            self.staged();
        }
        self.replace_actor(own);
    }

    /// Changes to a new actor ID, and makes sure that no later process resumes the current one.
    pub(in crate::shard) fn give_up_actor(&mut self) {
        let own = self.actor().expect("nothing is written before there is a ring");
        if self.store.poisoned().is_none() {
            self.store.stage_refused(own);
            self.staged();
        }
        self.replace_actor(own);
    }

    fn replace_actor(&mut self, own: Actor) {
        let new = Actor::new(own.member(), self.rng.random());
        self.retire(own, new);
        // The node passes this on to its other shards, which use the same ID.
        self.effects.push(Effect::Retired(own, new));
    }

    /// Checks for lost dots after data was discarded, without waiting for the next view.
    pub(in crate::shard) fn retire_if_dots_are_lost(&mut self) {
        if let Some(view) = self.view.clone() {
            self.retire_if_needed(&view);
        }
    }

    /// Notes whether a slot that is about to be dropped has subtotals of this shard's actor.
    pub(in crate::shard) fn note_abandoned_subtotals(&mut self, slot: Slot) {
        let is_own = |key: &Key| {
            Subkey::of(key)
                .and_then(|it| it.subtotal)
                .is_some_and(|subtotal| self.writes_as(subtotal.actor))
        };
        // A slot that is large or not cached is not searched, because that would hold up the shard. An
        // actor that has written there may then be retired without need.
        let has_own = self.store.has_collections(slot)
            && self.store.clock(slot).by_actor().any(|(actor, _)| self.writes_as(actor))
            && (self.store.stored_entries_of(slot).is_some()
                || (self.store.walk(slot, None).enumerate())
                    .any(|(count, ((_, key), _))| count == SEARCHED_ENTRIES_MAX || is_own(&key)));
        // A subtotal that was deleted here comes back as a void one if a floor arrives late.
        if self.slots_with_subtotals.remove(&slot) || has_own {
            self.abandoned_subtotals.insert(slot);
        }
    }

    /// Gives up the dots of the slots in which this actor has abandoned subtotals, so that it is
    /// retired. Other replicas can delete such subtotals only once their actor is folded. This
    /// waits for the end of the rebalancing, so that it happens once and not for each partition.
    fn discard_abandoned_subtotals(&mut self, view: &View) {
        // An earlier process with this actor ID may have dropped slots, and has left no record of
        // their subtotals. A shard without counters and collections is unlikely to have had any.
        if self.view.is_none() && self.store.occupied().any(|it| self.store.has_collections(it)) {
            let written = self.counters.reached().map(|(slot, _)| slot);
            self.abandoned_subtotals
                .extend(written.filter(|slot| self.store.clock(*slot).is_empty()));
        }
        let is_at_rest =
            || view.ring.partitions.iter().all(|it| it.change.is_none() && it.goal.is_none());
        if !self.abandoned_subtotals.is_empty() && is_at_rest() {
            for slot in std::mem::take(&mut self.abandoned_subtotals) {
                self.counters.note_discarded(slot);
            }
        }
    }

    /// Follows another shard of this node, which has retired the actor ID. The ID will be listed,
    /// so no shard may go on using it.
    pub(in crate::shard) fn on_retire(&mut self, old: Actor, new: Actor) {
        // This shard may have retired the ID by itself already.
        if old.nonce() == self.actor_nonce && holds(Rule::RetireTogether) {
            self.retire(old, new);
        }
    }

    /// Changes to a new actor ID.
    fn retire(&mut self, old: Actor, new: Actor) {
        let before = std::mem::take(&mut self.counters);
        // The next process may resume this process's first ID, so checkpoints must go on recording
        // how far that ID had counted.
        if self.actor_nonce == self.config.actor_nonce {
            self.retired_counters = Some(before);
        }
        self.slots_with_subtotals.clear();
        self.abandoned_subtotals.clear();
        self.decided.clear();
        self.actor_nonce = new.nonce();
        self.metrics.retired += 1;
        log::info!("shard {}: actor ID {old} is retired; new writes use {new}", self.config.shard);
    }

    /// The actors that are named by a slot's clock, by the residual contexts of its keys, and by
    /// renewals that wait for their values.
    pub(in crate::shard) fn actors_in(&self, slot: Slot) -> BTreeSet<Actor> {
        let residues = self.entry_counts.residues_of(slot);
        let entries = residues.iter().filter_map(|key| self.store.entry(slot, key));
        let actors_of = |set: &DotSet| set.by_actor().map(|(actor, _)| actor).collect::<Vec<_>>();
        let mut actors: BTreeSet<Actor> = actors_of(self.store.clock(slot)).into_iter().collect();
        actors.extend(self.store.range_contexts(slot).flat_map(|range| actors_of(&range.context)));
        for entry in entries {
            actors.extend(actors_of(entry.residual()));
            actors.extend(entry.awaited().map(|dot| dot.actor));
        }
        actors
    }
}
