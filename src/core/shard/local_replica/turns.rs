//! Commits the decisions of serial operations to the local replica, and keeps track of the dots
//! that this shard has used for them.
//!
//! Invariant: a turn enters the clock after all of its deltas. Not here: how a turn is decided
//! (`types::serial`).

use crate::causality::{Actor, Delta, Dot, DotSet, Value};
use crate::key::Key;
use crate::ring::Slot;
use crate::shard::core::Core;
use crate::storage::Disk;
use crate::types::Subkey;
use crate::wire::{Mark, WriteBatch};

impl<D: Disk> Core<D> {
    /// Applies the deltas of a serial batch. `turn` is the turn that they decide, or 0.
    pub(in crate::shard) fn commit(
        &mut self,
        slot: Slot,
        deltas: Vec<(Key, Delta<Value>)>,
        turn: u64,
    ) {
        self.store.keep_together(WriteBatch::log_bytes(&deltas));
        deltas.into_iter().for_each(|(key, delta)| _ = self.apply(slot, &key, delta));
        // The earlier turns are included, because a majority had them before this one was decided.
        let last = Dot::new(Actor::TURNS, turn);
        if turn > 0 && !self.store.clock(slot).contains(last) {
            self.merge_clock(slot, &DotSet::up_to(last));
        }
    }

    /// Notes that a proposal of this shard has won.
    pub(in crate::shard) fn note_decided(&mut self, slot: Slot, own: &Mark) {
        let dots = own.decision.iter().flatten().flat_map(|(_, delta)| delta.dots());
        if let Some(last) = dots.max() {
            self.decided.insert(slot, last);
        }
    }

    /// Changes to a new actor ID if the local copy of a slot lacks dots of this shard's decisions,
    /// although it has caught up with a majority. They are lost then, and must not be used again.
    pub(in crate::shard) fn retire_if_decisions_are_lost(&mut self, slot: Slot) {
        let (actor, clock) = (self.next_dot(slot).actor.serial(), self.store.clock(slot));
        let decided = self.decided.get(&slot).filter(|dot| dot.actor == actor);
        let used = clock.highest(actor).max(decided.map_or(0, |dot| dot.counter));
        if clock.base(actor) < used {
            self.give_up_actor();
        }
    }

    /// Whether this shard knows of all that will ever be added to the runs of an actor. That holds
    /// for its own, except that an open proposal may still add to those of its serial operations.
    pub(in crate::shard) fn can_end_runs_of(&self, actor: Actor, slot: Slot) -> bool {
        self.actor() == Some(actor)
            || self.writes_as(actor) && self.local_entry(slot, &Subkey::marks_of(slot)).is_empty()
    }
}
