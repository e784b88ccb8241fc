//! Resets stale slots, so that they are copied again, and discards unreadable hints. Both may lose
//! dots of this shard's actor.
//!
//! A slot is stale if it was restored from a backup that is older than the ring's list of retired
//! actors. It may have dots that no replica had when their actor was folded. These dots cover the
//! values that they replaced, and the other replicas' `closed` covers these dots. Joining the two
//! would lose both the old values and the new ones.
//!
//! A stale slot can be told from one that merely has not folded yet. Every member's log records the
//! fence before an actor is listed, so a log that learns of the listing and has no fence is older.
//!
//! A backup from between the fence and the folding cannot be told in this way. It may be stale too,
//! because the node may have reported its dots after it had lost that copy. So a slot that lost
//! data is rebuilt if a peer has folded an actor whose dots it still names.
//!
//! Writes that arrived since this process began are applied again after the reset, because perhaps
//! no other replica has them. That is as safe as a late delta, because it is the same delta. Their
//! values are read from the log, which takes a moment. Deletes leave no value, but the shard
//! remembers the recent writes that it coordinated (`put::dedup_cache`). Older data that only the
//! stale slot had is lost.
//!
//! Invariant: the counters of this shard's actor survive a reset, because other nodes know its
//! dots. Answers to requests from before the reset do not count. A node that has left resets nothing.

use std::collections::BTreeSet;

use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Entry, Renewal, Renewals, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::StoreReason;

use crate::shard::Shard;
use crate::shard::core::Core;
use crate::shard::in_flight::continuations::AfterRead;
use crate::shard::in_flight::loads::Values;
use crate::shard::local_replica::written::as_written;
use crate::storage::{HintHead, HintId, ValuePointer};

/// Values of a key, and where they are stored.
type KeyValues = (Slot, Key, Vec<(Dot, ValuePointer)>);

/// How many bytes of values a rebuild writes between two fsyncs.
const REBUILD_BATCH_BYTES: u64 = 16 << 20;

/// The writes that are applied again after slots were reset.
#[derive(Debug, Default)]
pub(in crate::shard) struct Replay {
    written: Vec<(Key, Delta<Value>)>,
    values: Vec<KeyValues>,
}

/// The values of a slot that are wanted, by key.
fn values_of(
    core: &Core,
    slot: Slot,
    wanted: impl Fn(Dot, ValuePointer) -> bool,
) -> Vec<KeyValues> {
    let of_key = |((_, key), entry): ((Token, Key), Entry<ValuePointer>)| {
        let mut values = entry.values().to_vec();
        values.retain(|(dot, pointer)| wanted(*dot, *pointer));
        (!values.is_empty()).then_some((slot, key, values))
    };
    core.store.walk(slot, None).filter_map(of_key).collect()
}

/// The renewals of a slot as deltas, except those in which the renewal or its value is left out.
fn renewals_of(
    core: &mut Core,
    slot: Slot,
    is_left_out: impl Fn(Dot) -> bool,
) -> Vec<(Key, Delta<Value>)> {
    let is_left =
        |(dot, renewal): &&(Dot, Renewal)| !is_left_out(*dot) && !is_left_out(renewal.value);
    let of_key = |((_, key), entry): ((Token, Key), Entry<ValuePointer>)| {
        let left: Renewals = entry.renewals().all().iter().filter(is_left).cloned().collect();
        (!left.is_empty()).then(|| (key, Delta::renew(left)))
    };
    core.allow_blocking(|core| core.store.walk(slot, None).filter_map(of_key).collect())
}

/// Applies an original delta again, as if it had been in flight all the time.
fn reapply(core: &mut Core, slot: Slot, key: &Key, delta: Delta<Value>) {
    // Like a hint, it is an old write. It passes the fence until its actor is listed.
    if !core.is_fenced(slot, key, &delta, StoreReason::Hint) {
        core.apply(slot, key, delta);
    }
}

/// Whether a slot has come back with dots that a peer with this clock may have folded without
/// having had them.
pub(in crate::shard) fn is_stale_beside(core: &Core, slot: Slot, theirs: &DotSet) -> bool {
    // A slot that has caught up has seen its peers' clocks before they folded.
    core.is_recovering_slot(slot)
        && core.recovery.with_retired_dots.contains(&slot)
        && core.store.clock(slot).by_actor().any(|(actor, _)| theirs.covers_all_of(actor))
        && holds(Rule::StartOver)
}

impl Shard {
    /// Resets the slots that hold dots of newly listed actors which this shard never fenced.
    /// Returns the writes that arrived since this process began, which must be applied again.
    pub(in crate::shard) fn reset_stale_slots(&mut self, listed: &[Actor]) -> Replay {
        // Every shard fenced these actors before they were listed. A log without that record was
        // restored from an older backup.
        let never_fenced: Vec<Actor> =
            listed.iter().copied().filter(|actor| !self.core.store.refuses(*actor)).collect();
        if never_fenced.is_empty() || !holds(Rule::StartOver) {
            return Replay::default();
        }
        let holds_some = |slot: &Slot| {
            let clock = self.core.store.clock(*slot);
            never_fenced.iter().any(|actor| clock.highest(*actor) > 0)
        };
        let slots: BTreeSet<Slot> = self.core.store.slots().filter(holds_some).collect();
        if slots.is_empty() {
            return Replay::default();
        }
        log::warn!(
            "shard {}: this copy is older than the ring's list of retired actor IDs; {} slots start over and \
             catch up from other replicas",
            self.core.config.shard,
            slots.len()
        );
        // This is recorded before the reset, so that the emptied slots count for no read even after
        // a restart.
        if !self.core.store.recovering() {
            self.core.store.stage_recovering(true);
            self.core.staged();
        }
        // Deletes leave no value in the log, so they come from the recently coordinated writes.
        let mut written = self.puts.dedup_cache.writes_in(&slots, self.core.store.retired());
        let is_listed = |dot: Dot| listed.contains(&dot.actor);
        // The index does not tell which renewals are new. Old ones do no harm: they are like late
        // deltas.
        written.extend(slots.iter().flat_map(|slot| renewals_of(&mut self.core, *slot, is_listed)));
        // Perhaps no other replica has the values that arrived since this process began.
        let new = |dot, pointer| self.core.store.is_new(pointer) && !is_listed(dot);
        let values = slots.iter().flat_map(|slot| values_of(&self.core, *slot, new)).collect();
        for slot in slots {
            self.anti_entropy.reset_slot(&mut self.core, &mut self.gets, slot);
        }
        Replay { written, values }
    }

    /// Rebuilds a slot without the dots of retired actors. It is then copied from the beginning.
    pub(in crate::shard) fn rebuild_stale_slot(&mut self, slot: Slot) {
        let Some(view) = self.core.view.clone().filter(View::is_member) else { return };
        log::debug!("slot {} is older than a peer's folded clock, and is rebuilt", slot.number());
        // Deletes leave no value in the log, so they come from the recently coordinated writes.
        let written = self.puts.dedup_cache.writes_in(&[slot].into(), self.core.store.retired());
        self.rebuild(slot, &view);
        self.replay(Replay { written, values: Vec::new() });
        self.core.retire_if_dots_are_lost();
    }

    /// Applies writes again after a reset: remembered deltas at once, and values as they are read
    /// from the log.
    pub(in crate::shard) fn replay(&mut self, replay: Replay) {
        for (key, delta) in replay.written {
            reapply(&mut self.core, Token::of(&key).slot(), &key, delta);
        }
        for (slot, key, values) in replay.values {
            self.core.load(values, AfterRead::Reapply(slot, key));
            // Each key is finished at once, or the values of all keys would be in memory together.
            self.run_ready();
        }
    }

    /// Applies values again that were read from the log.
    pub(in crate::shard) fn replay_values(&mut self, slot: Slot, key: &Key, values: Values) {
        for (dot, value) in values {
            reapply(&mut self.core, slot, key, as_written(dot, value));
        }
        // If this node is not a replica of the slot, the rebuilt copy must be handed off.
        self.mark_outgoing_again(slot);
    }

    /// Drops a hint that cannot be read.
    pub(in crate::shard) fn discard_hint(&mut self, hint: HintId) {
        if let Some(HintHead { slot, delta, .. }) = self.core.store.hint(hint) {
            let mut dots = delta.dots().chain(delta.replaced.iter().copied());
            // If this node coordinated the write, or one that it replaced, perhaps no other node
            // has that dot.
            if dots.any(|dot| Some(dot.actor) == self.core.actor()) {
                self.core.counters.note_discarded(slot);
            }
        }
        self.hints.give_up(&mut self.core, hint);
        self.core.retire_if_dots_are_lost();
    }

    /// Rebuilds the slots that a new member inherited with another member's disk, if they name
    /// retired actors. Replicas may have folded these actors without the dots of that copy.
    ///
    /// Runs when the node gets its first ring, and blocks, because no request is served yet and
    /// there may be much to do.
    pub(in crate::shard) fn rebuild_inherited_slots(&mut self, view: &View) {
        let is_inherited = |slot: &Slot| {
            let partition = view.ring.partition(*slot);
            !partition.row.contains(&view.me) && !partition.former.contains(&view.me)
        };
        let names_retired = |slot: &Slot| {
            self.core.actors_in(*slot).into_iter().any(|actor| view.ring.dead.contains(actor))
        };
        let slots =
            self.core.store.occupied().filter(|slot| is_inherited(slot) && names_retired(slot));
        let mut staged = 0;
        for slot in slots.collect::<Vec<_>>() {
            staged += self.rebuild(slot, view);
            // Staged values are held in memory until they are written.
            if staged >= REBUILD_BATCH_BYTES {
                staged = 0;
                if let Err(why) = self.core.store.make_durable() {
                    return log::error!("shard {}: {why}", self.core.config.shard);
                }
            }
        }
    }

    /// Rebuilds a slot by applying the original delta of each of its values, so that its clock
    /// claims nothing else. Unreadable values and those of retired actors are left out. Returns the
    /// bytes of the values that are read again.
    pub(in crate::shard) fn rebuild(&mut self, slot: Slot, view: &View) -> u64 {
        self.rebuild_without(slot, |dot| view.ring.dead.contains(dot.actor))
    }

    fn rebuild_without(&mut self, slot: Slot, is_left_out: impl Fn(Dot) -> bool) -> u64 {
        let values = values_of(&self.core, slot, |dot, _| !is_left_out(dot));
        let pointers = values.iter().flat_map(|(_, _, values)| values);
        let bytes = pointers.map(|(_, pointer)| u64::from(pointer.len)).sum();
        let written = renewals_of(&mut self.core, slot, is_left_out);
        self.anti_entropy.reset_slot(&mut self.core, &mut self.gets, slot);
        self.replay(Replay { written, values });
        bytes
    }

    /// Discards the writes that this shard may have made between a rollback of its memory and the
    /// report of it. Other nodes may know their dots as other writes. Those from before the snapshot
    /// come back from the other replicas.
    pub(in crate::shard) fn discard_recent_dots(&mut self, view: &View) {
        let mut recent = self.core.recent_dots.take();
        recent.retain(|(slot, _)| view.ring.replica_set(*slot) != [view.me]);
        let is_recent = |slot: Slot, dot: Dot| {
            let at = recent.partition_point(|first| *first <= (slot, dot));
            recent[..at].last().is_some_and(|(of, first)| *of == slot && first.actor == dot.actor)
        };
        self.puts.abandon_all(&mut self.core);
        let hints = self
            .core
            .store
            .hints()
            .filter(|(_, hint)| hint.delta.dots().any(|dot| is_recent(hint.slot, dot)));
        for hint in Vec::from_iter(hints.map(|(id, _)| id)) {
            self.hints.give_up(&mut self.core, hint);
        }
        let slots =
            BTreeSet::from_iter(recent.iter().map(|(slot, _)| *slot).filter(|it| view.takes(*it)));
        if !slots.is_empty() {
            log::warn!(
                "shard {}: the last writes before the rollback was noticed are discarded in {} slots, unless other \
                 replicas have them",
                self.core.config.shard,
                slots.len()
            );
        }
        for slot in slots {
            self.rebuild_without(slot, |dot| {
                is_recent(slot, dot) || view.ring.dead.contains(dot.actor)
            });
        }
    }
}
