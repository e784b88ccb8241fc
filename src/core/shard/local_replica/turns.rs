//! The local replica's part in serial operations: it commits their decisions, keeps track of the
//! dots that this shard has used for them, and knows whether it may vote.
//!
//! Invariant: a turn enters the clock after all of its deltas. Not here: how a turn is decided
//! (`commands::paxos`).

use bytes::Bytes;
use rand::RngExt;
use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::steps::{Report, Stage};
use ringdove_protocol::ring::{Epoch, Scope, Slot, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::Subkey;
use ringdove_protocol::wire::{Mark, WriteBatch};

use crate::shard::core::Core;
use crate::shard::core::recovery::NewEpoch;
use crate::shard::event::Effect;
use crate::storage::ValuePointer;

impl Core {
    /// Reads a value in the section of a slot's marks. It is `None` if no replica can read it, and an
    /// error while it is being repaired.
    pub(in crate::shard) fn read_mark(
        &mut self,
        key: &Key,
        (dot, pointer): (Dot, ValuePointer),
    ) -> Result<Option<Bytes>, Dot> {
        match self.store.read_now(pointer) {
            Ok(value) => Ok(Some(value.bytes)),
            Err(_) if self.unreadable.get(key).is_some_and(|lost| lost.contains(&dot)) => Ok(None),
            Err(_) => {
                self.report_corrupt(Token::of(key).slot(), key);
                Err(dot)
            }
        }
    }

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

    /// Whether the local copy of a slot has no vote in serial operations. A vote is also a read, so
    /// a copy that may lack earlier votes must not give one.
    pub(in crate::shard) fn abstains(&self, slot: Slot) -> bool {
        self.has_no_vote(slot, Scope::Cluster)
            || self.is_catching_up(slot, Scope::Cluster)
            || self.awaits_new_epoch()
    }

    /// Whether the shard has asked for a new epoch, which the ring has not given yet.
    pub(super) fn awaits_new_epoch(&self) -> bool {
        matches!(self.recovery.new_epoch, NewEpoch::Awaited(_))
    }

    /// Notes that turns may be lost for good. They will be counted again, so fencing numbers would
    /// repeat under the present epoch.
    pub(super) fn need_new_epoch(&mut self) {
        if self.recovery.new_epoch == NewEpoch::NotNeeded && holds(Rule::SerialNewEpoch) {
            self.recovery.new_epoch = NewEpoch::Needed;
            self.ask_for_new_epoch();
        }
    }

    /// Asks for a new epoch if one is needed, or notes that the current ring has given it.
    pub(in crate::shard) fn ask_for_new_epoch(&mut self) {
        let Some(view) = self.view.clone() else {
            return;
        };
        let nonce = match self.recovery.new_epoch {
            NewEpoch::NotNeeded | NewEpoch::Given => return,
            // A ring with a number that was drawn after the loss is newer than all lost turns. The
            // ring that this node has may be from a backup, so a higher epoch alone proves nothing.
            NewEpoch::Needed => self.rng.random(),
            NewEpoch::Awaited(nonce) => nonce,
        };
        if view.ring.restores.contains(&nonce) {
            self.recovery.new_epoch = NewEpoch::Given;
        } else {
            self.recovery.new_epoch = NewEpoch::Awaited(nonce);
            let (first, stage) = (view.ring.partitions[0].first, Stage::Restored(nonce));
            let report = Report { first, since: Epoch(0), by: view.me, stage };
            self.effects.push(Effect::Report(report));
        }
        self.mark_recovery();
    }

    /// Whether this shard knows of all that will ever be added to the subtotals of an actor. That
    /// holds for its own, except that an open proposal may still add to those of its serial
    /// operations.
    pub(in crate::shard) fn can_end_subtotals_of(&self, actor: Actor, slot: Slot) -> bool {
        let has_all_turns = || {
            // The delete of a turn's marks may arrive before that turn does.
            let marks = self.local_entry(slot, &Subkey::marks_of(slot));
            marks.values().is_empty() && marks.residual().highest(Actor::TURNS) == 0
        };
        self.actor() == Some(actor) || self.writes_as(actor) && has_all_turns()
    }
}
