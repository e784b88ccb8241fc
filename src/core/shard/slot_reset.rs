//! Slots that start over: copies that are older than the ring's list of retired actors (`closing` says why), and
//! dropped ones. Also hints that are discarded, because they can take dots of the own actor with them in the same way.
//!
//! Invariant: the counters of the own actor stay, because its dots are known elsewhere. Answers to requests of the old
//! copy do not count. Data that came since this process began are applied again, because perhaps no other copy has
//! them. That is as safe as a late delta: it is the same delta. Their values are read from the log, which takes a
//! moment. Deletes leave none, but recent writes that this shard coordinated are remembered (`operations`). Older data
//! that only the old copy had are lost.

use std::collections::BTreeSet;

use super::Shard;
use super::core::Core;
use super::in_flight::continuations::AfterRead;
use super::in_flight::loads::Values;
use super::local_replica::written::as_written;
use crate::causality::{Actor, Delta, Dot, Entry, Renewal, Renewals, Value};
use crate::key::Key;
use crate::ring::{Slot, Token, View};
use crate::rules::{Rule, holds};
use crate::storage::{Disk, HintHead, HintId, ValuePointer};
use crate::wire::StoreReason;

/// Values of a key, and where they are stored.
type KeyValues = (Slot, Key, Vec<(Dot, ValuePointer)>);

/// Bytes of values that are written again before they are made durable.
const REBUILD_BATCH_BYTES: u64 = 16 << 20;

/// The data that are applied again once slots have started over.
#[derive(Debug, Default)]
pub(super) struct Replay {
    written: Vec<(Key, Delta<Value>)>,
    values: Vec<KeyValues>,
}

/// The values of a slot that are stored in such places, by key, without those of retired actors.
fn values_of<D: Disk>(
    core: &Core<D>,
    slot: Slot,
    dead: &[Actor],
    lies: impl Fn(ValuePointer) -> bool,
) -> Vec<KeyValues> {
    let of_key = |((_, key), entry): ((Token, Key), Entry<ValuePointer>)| {
        let mut values = entry.values().to_vec();
        values.retain(|(dot, place)| lies(*place) && !dead.contains(&dot.actor));
        (!values.is_empty()).then_some((slot, key, values))
    };
    core.store.walk(slot, None).filter_map(of_key).collect()
}

/// The renewals of a slot as deltas, without those of retired actors and of their values.
fn renewals_of<D: Disk>(core: &Core<D>, slot: Slot, dead: &[Actor]) -> Vec<(Key, Delta<Value>)> {
    let is_left = |(dot, renewal): &&(Dot, Renewal)| {
        !dead.contains(&dot.actor) && !dead.contains(&renewal.value.actor)
    };
    let of_key = |(key, entry): (Key, Entry<ValuePointer>)| {
        let left: Renewals = entry.renewals().all().iter().filter(is_left).cloned().collect();
        (!left.is_empty()).then(|| (key, Delta::renew(left)))
    };
    core.store.complex_entries(slot).filter_map(of_key).collect()
}

/// Applies a delta again, as it was written: as if it had been on its way all the time.
fn reapply<D: Disk>(core: &mut Core<D>, slot: Slot, key: &Key, delta: Delta<Value>) {
    if !core.is_fenced(slot, key, &delta, StoreReason::Hint) {
        core.apply(slot, key, delta);
    }
}

impl<D: Disk> Shard<D> {
    /// Starts over the slots that hold dots of listed actors that this copy never refused. Returns the data that came
    /// since this process began: perhaps no other copy has them.
    pub(super) fn reset_stale_slots(&mut self, listed: &[Actor]) -> Replay {
        let never: Vec<Actor> =
            listed.iter().copied().filter(|actor| !self.core.store.refuses(*actor)).collect();
        if never.is_empty() || !holds(Rule::StartOver) {
            return Replay::default();
        }
        let holds_some = |slot: &Slot| {
            let clock = self.core.store.clock(*slot);
            never.iter().any(|actor| clock.highest(*actor) > 0)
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
        if !self.core.store.recovering() {
            self.core.store.stage_recovering(true);
            self.core.staged();
        }
        let mut written = self.puts.dedup_cache.writes_in(&slots, self.core.store.retired());
        // The index does not tell which renewals are new. Old ones do no harm: they are like late deltas.
        written.extend(slots.iter().flat_map(|slot| renewals_of(&self.core, *slot, listed)));
        // Perhaps no other copy has the data that came since this process began.
        let new = |place| self.core.store.is_new(place);
        let values =
            slots.iter().flat_map(|slot| values_of(&self.core, *slot, listed, new)).collect();
        for slot in slots {
            self.anti_entropy.reset_slot(&mut self.core, &mut self.gets, slot);
        }
        Replay { written, values }
    }

    /// Applies the data again that came since this process began: remembered writes at once, the rest when it is read.
    pub(super) fn replay(&mut self, again: Replay) {
        for (key, delta) in again.written {
            reapply(&mut self.core, Token::of(&key).slot(), &key, delta);
        }
        for (slot, key, values) in again.values {
            self.core.load(values, AfterRead::Reapply(slot, key));
            // At once, or the values of all keys would be in memory together.
            self.run_ready();
        }
    }

    /// Values that must be applied again were read.
    pub(super) fn replay_values(&mut self, slot: Slot, key: &Key, values: Values) {
        for (dot, value) in values {
            reapply(&mut self.core, slot, key, as_written(dot, value));
        }
        self.mark_outgoing_again(slot);
    }

    /// Drops a hint that cannot be read. If this node coordinated its write, or one that it replaced, no other node may
    /// have that dot.
    pub(super) fn discard_hint(&mut self, hint: HintId) {
        if let Some(HintHead { slot, delta, .. }) = self.core.store.hint(hint) {
            let mut dots = delta.dots().chain(delta.replaced.iter().copied());
            if dots.any(|dot| Some(dot.actor) == self.core.actor()) {
                self.core.counters.note_discarded(*slot);
            }
        }
        self.hints.give_up(&mut self.core, hint);
        self.core.retire_if_dots_are_lost();
    }

    /// For a node that starts anew with another member's disk, when it gets its first ring. Where that member's copy
    /// counted, replicas may have folded retired actors without its dots, so such copies must not name these actors any
    /// more. Blocks: no request is served yet, and there may be much to do.
    pub(super) fn rebuild_inherited_slots(&mut self, view: &View) {
        let nobodys = |slot: &Slot| {
            let partition = view.ring.partition(*slot);
            !partition.row.contains(&view.me) && !partition.former.contains(&view.me)
        };
        let dead = |slot: &Slot| {
            self.core.actors_in(*slot).into_iter().any(|actor| view.ring.dead.contains(actor))
        };
        let slots = self.core.store.occupied().filter(|slot| nobodys(slot) && dead(slot));
        let mut staged = 0;
        for slot in slots.collect::<Vec<_>>() {
            staged += self.rebuild(slot, view);
            if staged >= REBUILD_BATCH_BYTES {
                staged = 0;
                if let Err(why) = self.core.store.make_durable() {
                    return log::error!("shard {}: {why}", self.core.config.shard);
                }
            }
        }
    }

    /// Rebuilds a copy as if its values had just been written, each by its own writer: it claims nothing else. Values
    /// of retired actors and unreadable ones are left out. Returns how many bytes the kept values have.
    pub(super) fn rebuild(&mut self, slot: Slot, view: &View) -> u64 {
        let values = values_of(&self.core, slot, view.ring.dead.actors(), |_| true);
        let places = values.iter().flat_map(|(_, _, values)| values);
        let bytes = places.map(|(_, place)| u64::from(place.len)).sum();
        let written = renewals_of(&self.core, slot, view.ring.dead.actors());
        self.anti_entropy.reset_slot(&mut self.core, &mut self.gets, slot);
        self.replay(Replay { written, values });
        bytes
    }
}
