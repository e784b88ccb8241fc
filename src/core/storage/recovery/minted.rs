//! Recovers the dot counters of the previous process, for a process that keeps its actor ID.
//!
//! Invariant: the counters are at least as high as every dot of that actor in any record of the
//! log. That includes delivered hints, whose dots are in no clock and no longer in the index. For
//! this reason the checkpoint stores the counters, too. Not here: whether a process may keep the
//! actor ID (`restore_guard`).

use std::collections::BTreeMap;

use ringdove_protocol::causality::{Actor, Dot};
use ringdove_protocol::ring::{SLOTS, Slot};

use crate::storage::log::checkpoint::Counters;
use crate::storage::log::record::Record;

/// The highest counters of one actor ID, by slot.
#[derive(Debug)]
pub(in crate::storage) struct MintedCounters {
    actor_nonce: Option<u64>,
    /// The highest counter by slot number, or 0. It is an array because every replayed record
    /// updates it.
    highest: Vec<u64>,
}

impl MintedCounters {
    /// Starts to track the actor with this nonce, with no counters yet.
    pub(in crate::storage) fn of(actor_nonce: Option<u64>) -> Self {
        MintedCounters { actor_nonce, highest: vec![0; usize::from(SLOTS)] }
    }

    /// Updates the counters from a checkpoint.
    pub(in crate::storage) fn join(&mut self, counters: &Counters) {
        if self.actor_nonce == Some(counters.actor_nonce) {
            counters.reached.iter().for_each(|(slot, counter)| self.raise(*slot, *counter));
        }
    }

    /// Updates the counters from a record.
    pub(in crate::storage) fn note(&mut self, record: &Record) {
        if self.actor_nonce.is_none() {
            return;
        }
        match record {
            Record::Entry { slot, dots, .. } => self.dots(*slot, dots.iter().copied()),
            Record::Clock { slot, clock } | Record::Mark { slot, mark: clock } => {
                let highest = |actor: Actor| Dot::new(actor, clock.highest(actor));
                self.dots(*slot, clock.by_actor().map(|(actor, _)| highest(actor)));
            }
            Record::Hint { slot, delta, .. } => self.dots(*slot, delta.dots()),
            Record::HintDone { .. }
            | Record::RangeContext(_)
            | Record::Recovering { .. }
            | Record::Retired { .. }
            | Record::Refused { .. }
            | Record::SlotReset { .. } => {}
        }
    }

    /// Updates the counters from dots.
    pub(in crate::storage) fn dots(&mut self, slot: Slot, dots: impl Iterator<Item = Dot>) {
        let actor_nonce = self.actor_nonce;
        dots.filter(|dot| Some(dot.actor.nonce()) == actor_nonce)
            .for_each(|dot| self.raise(slot, dot.counter));
    }

    fn raise(&mut self, slot: Slot, counter: u64) {
        let highest = &mut self.highest[usize::from(slot.number())];
        *highest = counter.max(*highest);
    }

    /// The counters of the actor with this nonce. Empty unless that is the tracked actor.
    pub(in crate::storage) fn by(&self, actor_nonce: u64) -> BTreeMap<Slot, u64> {
        if self.actor_nonce != Some(actor_nonce) {
            return BTreeMap::new();
        }
        let reached = Slot::all().zip(self.highest.iter().copied());
        reached.filter(|(_, highest)| *highest > 0).collect()
    }
}
