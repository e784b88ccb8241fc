//! Reads and deletes the marks of a slot, and finishes the turns that their coordinators have left.
//!
//! Invariant: the marks of a turn are deleted only after a majority has that turn, and by a delete
//! whose context names the turn. So a copy that lacks a proposal because of this delete can tell.

use std::collections::BTreeSet;
use std::time::Duration;

use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Meta, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Slot;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::Subkey;
use ringdove_protocol::wire::{FailureReason, Level, Mark, Options, WriteBatch, literal};

use crate::shard::commands::{Coordinator, State};
use crate::shard::core::Core;
use crate::shard::flow_control::room::RETRY_INTERVAL;
use crate::shard::in_flight::typed::{ReplyForm, TypedRequest};
use crate::shard::put::BatchPlan;
use crate::shard::replies::ReplyTo;
use crate::storage::Scan;

/// Marks that have not changed for this long have been left by their coordinator.
const LEFT_AFTER: Duration = Duration::from_secs(2);
/// The interval at which such marks are looked for.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The most slots whose turns one sweep begins to finish.
const SWEPT_SLOTS_MAX: usize = 32;

impl Core {
    /// The last turn that the local copy of a slot has, or 0.
    pub(super) fn last_turn(&self, slot: Slot) -> u64 {
        self.store.clock(slot).highest(Actor::TURNS)
    }

    /// All dots that the local entry of a slot's marks covers.
    pub(super) fn covered_by_marks(&self, slot: Slot) -> DotSet {
        self.local_entry(slot, &Subkey::marks_of(slot)).covered(self.store.clock(slot))
    }

    /// The local marks of a slot. A mark that no replica can read is `None`.
    pub(super) fn marks(&mut self, slot: Slot) -> Result<Vec<(Dot, Option<Mark>)>, FailureReason> {
        let key = Subkey::marks_of(slot);
        let mut marks = Vec::new();
        for &(dot, pointer) in self.local_entry(slot, &key).values() {
            let bytes = self.read_mark(&key, (dot, pointer));
            let bytes = bytes.map_err(|dot| literal::CorruptValue { dot }.build())?;
            marks.push((dot, bytes.and_then(|it| Mark::decode(&it).ok())));
        }
        Ok(marks)
    }

    /// The actors whose dots are in a local proposal for a turn that the local copy lacks. `None` if that
    /// cannot be told without the disk. Such marks are old, and a sweep will soon have removed them.
    pub(in crate::shard) fn actors_of_open_proposals(&mut self) -> Option<BTreeSet<Actor>> {
        let keys = Vec::from_iter(self.marked.keys().map(|slot| Subkey::marks_of(*slot)));
        if keys.iter().any(|key| !self.store.warm_entry(key).is_empty()) {
            return None;
        }
        let mut actors = BTreeSet::new();
        for slot in Vec::from_iter(self.marked.keys().copied()) {
            let last = self.last_turn(slot);
            // A proposal that cannot be read here cannot be committed from here either.
            let marks = self.marks(slot).into_iter().flatten().filter_map(|(_, mark)| mark);
            let dots = marks.filter(|mark| mark.turn > last).filter_map(|mark| mark.first_dot());
            actors.extend(dots.map(|dot| dot.actor));
        }
        Some(actors)
    }

    /// Adds a mark to the local copy, and returns its delta.
    pub(super) fn add_mark(&mut self, slot: Slot, mark: &Mark) -> (Key, Delta<Value>) {
        let meta = Meta { stamp: self.now.wall_ms, ..Meta::default() };
        let value = Value { meta, bytes: mark.encode() };
        let (key, delta) =
            (Subkey::marks_of(slot), Delta::put(self.mint(slot), value, DotSet::EMPTY));
        self.apply(slot, &key, delta.clone());
        (key, delta)
    }
}

impl State {
    /// When marks that have been left are next looked for, if there are any marks.
    pub(in crate::shard::commands) fn next_sweep_of_marks(&self, core: &Core) -> Option<Duration> {
        let has_work = !core.marked.is_empty() && core.store.poisoned().is_none();
        (has_work && holds(Rule::SweepMarks)).then_some(self.next_sweep_of_marks)
    }
}

impl Coordinator<'_> {
    /// Deletes the marks up to a turn that a majority has, and these `orphans`. No request waits
    /// for that.
    pub(super) fn tidy(&mut self, key: &Key, slot: Slot, turn: u64, orphans: &[Dot]) {
        // Marks that stay are found by a later sweep.
        let Ok(marks) = self.core.marks(slot) else { return };
        let is_over = |(dot, mark): &(Dot, Option<Mark>)| {
            orphans.contains(dot) || mark.as_ref().is_none_or(|mark| mark.turn <= turn)
        };
        let mut context = DotSet::from_iter(marks.into_iter().filter(is_over).map(|(dot, _)| dot));
        let is_replica = self.core.view.as_ref().is_some_and(|view| view.is_replica(slot));
        if context.is_empty() || !is_replica {
            return;
        }
        let terms = (Level::One, true);
        let Ok(plan) = BatchPlan::of(self.core, self.hints, key, terms, Options::NONE, 0) else {
            return;
        };
        context.union(&DotSet::up_to(Dot::new(Actor::TURNS, turn)));
        let (marks, delta) = (Subkey::marks_of(slot), Delta::delete(self.core.mint(slot), context));
        self.core.apply(slot, &marks, delta.clone());
        let batch = WriteBatch::serial(key.clone(), DotSet::EMPTY, vec![(marks, delta)], 0);
        self.puts.write_batch(self.core, self.hints, ReplyTo::Sweeper, plan, batch);
    }

    /// Reads the keys of marks that have been left, serially. That finishes or deletes the marks.
    pub(in crate::shard) fn sweep_marks(&mut self) {
        let now = self.core.now.elapsed;
        if self.state.next_sweep_of_marks(self.core).is_none_or(|due| due > now) {
            return;
        }
        self.state.next_sweep_of_marks = now + SWEEP_INTERVAL;
        let left_after = LEFT_AFTER * self.core.config.timeout_factor;
        let is_left = |(slot, changed): &(&Slot, &Duration)| {
            **changed + left_after <= now && !self.state.queues.contains_key(*slot)
        };
        let left = self.core.marked.iter().filter(is_left).map(|(slot, _)| *slot);
        let left = Vec::from_iter(left.take(SWEPT_SLOTS_MAX));
        let keys = Vec::from_iter(left.iter().map(|slot| Subkey::marks_of(*slot)));
        if self.core.store.defers_values(Scan::Marks, &keys) {
            self.state.next_sweep_of_marks = now + RETRY_INTERVAL;
            return;
        }
        for slot in left {
            // The other slots come first the next time.
            self.core.marked.insert(slot, now);
            let marks = self.core.marks(slot);
            if marks.as_ref().is_ok_and(Vec::is_empty) {
                self.core.marked.remove(&slot);
            }
            let key = marks.into_iter().flatten().find_map(|(_, mark)| Some(mark?.key));
            let is_replica = self.core.view.as_ref().is_some_and(|view| view.is_replica(slot));
            if let Some(key) = key.filter(|_| is_replica) {
                let (to, terms) = (
                    (ReplyTo::Sweeper, ReplyForm::Sweep(Vec::new())),
                    (Level::Quorum, Options::NONE),
                );
                let deadline = now + self.core.config.timeout_default;
                let read = TypedRequest::reading(to, key, Vec::new(), terms, deadline);
                self.begin_serial(read, slot, 0);
            }
        }
    }
}
