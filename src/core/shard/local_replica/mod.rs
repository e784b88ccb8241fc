//! The node's own copy of its slots: causality on top of the store.
//!
//! Invariant: an entry and its slot's clock change in one step, so in one batch. Everything that
//! reaches the own copy comes through [`Core::apply`], or, when a whole slot is adopted, through
//! [`Core::put_entry`].
//! Not here: when and why deltas are sent.

#[cfg(any(test, feature = "canaries"))]
mod canary_dedup;
mod capacity;
mod durability;
mod recovery;
mod unreadable;
pub(super) mod written;

use crate::causality::{Actor, Delta, Dot, DotSet, Entry, Value};
use crate::key::Key;
use crate::ring::{Slot, Token};
use crate::rules::{Rule, holds};
use crate::shard::core::Core;
use crate::shard::in_flight::continuations::Ready;
use crate::storage::{Body, Disk, ValuePointer};

/// The live values of a key once a delta is joined.
#[derive(Debug, Clone, Copy)]
pub(in crate::shard) struct LiveValues {
    /// How many values that have not expired.
    pub(in crate::shard) values: usize,
    /// Whether another write than the delta's brought any of them.
    pub(in crate::shard) others: bool,
}

impl<D: Disk> Core<D> {
    /// The own entry of a key, empty when there is none.
    pub(in crate::shard) fn local_entry(&self, slot: Slot, key: &Key) -> Entry<ValuePointer> {
        self.store.entry(slot, key).unwrap_or_default()
    }

    /// A value of a key could not be read just now: all of them will be checked.
    pub(in crate::shard) fn report_corrupt(&mut self, slot: Slot, key: &Key) {
        self.ready.push_back(Ready::Corrupt(slot, key.clone()));
    }

    /// The dot that will be minted next in a slot.
    pub(in crate::shard) fn next_dot(&self, slot: Slot) -> Dot {
        let view = self.view.as_ref().expect("nothing is minted before there is a ring");
        Dot::new(Actor::new(view.me.0, self.actor_nonce), self.counters.last(slot) + 1)
    }

    /// The next dot of this shard's actor in a slot. Never the same twice.
    pub(in crate::shard) fn mint(&mut self, slot: Slot) -> Dot {
        let dot = self.next_dot(slot);
        self.counters.increment(slot);
        self.counters.mark_possible_gap(slot);
        dot
    }

    /// Joins a delta into the own copy, and stages the change if there is one.
    pub(in crate::shard) fn apply(
        &mut self,
        slot: Slot,
        key: &Key,
        mut delta: Delta<Value>,
    ) -> LiveValues {
        delta.replaced.retain(|dot| !self.is_retired(dot.actor));
        let written = delta.dots().next();
        let before = self.local_entry(slot, key);
        let count = before.values().len();
        let mut clock = self.store.clock(slot).clone();
        let mut entry = before.map(|_, place| Body::Kept(place));
        let mut emptied: Vec<Dot> = delta.emptied().collect();
        let applied = entry.apply(&mut clock, delta.map(|_, value| Body::New(value)));
        #[cfg(any(test, feature = "canaries"))]
        let entry = self.canary_dedup(entry);
        let others = entry.dots().any(|dot| Some(dot) != written);
        let gone = |dot: &Dot| {
            let at = self.store.expires(Token::of(key), *dot);
            at.is_some_and(|at| at <= self.now.wall_ms)
        };
        let live = LiveValues { values: entry.dots().filter(|dot| !gone(dot)).count(), others };
        if applied.changed() {
            emptied.retain(|dot| applied.dots.contains(dot));
            self.put_entry(slot, key, count, &applied.dots, &emptied, entry);
        }
        live
    }

    /// Puts an entry in the place of one that had `before` values, and adds `dots` to the clock, of
    /// which `deletes` go into the delete log.
    pub(in crate::shard) fn put_entry(
        &mut self,
        slot: Slot,
        key: &Key,
        before: usize,
        dots: &[Dot],
        deletes: &[Dot],
        entry: Entry<Body>,
    ) {
        let after = entry.values().len();
        if is_worth_a_warning(self.config.siblings_warn, before, after) {
            log::warn!(
                "key {key} has {after} conflicting values, and at most {} are allowed; `ringdove siblings show KEY` \
                 lists them",
                self.config.siblings_max
            );
        }
        self.entry_counts.changed(slot, key, before, &entry);
        let deletes = if holds(Rule::DeleteLog) { deletes } else { &[] };
        self.store.stage_entry(slot, key, dots, deletes, entry);
        self.staged();
    }

    /// Joins a peer's clock into the own one, once all its entries are applied.
    pub(in crate::shard) fn merge_clock(&mut self, slot: Slot, clock: &DotSet) {
        self.store.stage_clock(slot, clock);
        self.staged();
    }

    /// Writes the record of a key's entry again, without a change.
    pub(in crate::shard) fn rewrite_entry(
        &mut self,
        slot: Slot,
        key: &Key,
        entry: Entry<ValuePointer>,
    ) {
        let count = entry.values().len();
        self.put_entry(slot, key, count, &[], &[], entry.map(|_, place| Body::Kept(place)));
    }

    /// Drops what the clock now covers of a key's residual context and waiting renewals. Returns whether there was any.
    pub(in crate::shard) fn strip_residual(&mut self, slot: Slot, key: &Key) -> bool {
        let before = self.local_entry(slot, key);
        let count = before.values().len();
        let mut entry = before.map(|_, place| Body::Kept(place));
        let strips = holds(Rule::StripResidual) && entry.strip(self.store.clock(slot));
        if strips {
            self.put_entry(slot, key, count, &[], &[], entry);
        }
        strips
    }

    /// The first of these values: as many as are read and sent for one request.
    pub(in crate::shard) fn limit_to_one_request(
        &self,
        lacking: Vec<(Dot, ValuePointer)>,
    ) -> Vec<(Dot, ValuePointer)> {
        let mut room = 2 * self.config.frame_values_max;
        let fits = lacking.into_iter().enumerate().take_while(|(index, (_, place))| {
            let fits = *index == 0 || u64::from(place.len) <= room;
            room = room.saturating_sub(place.len.into());
            fits
        });
        fits.map(|(_, value)| value).collect()
    }
}

/// Whether a key that got more values has just passed `most` of them, or twice as many, and so on.
fn is_worth_a_warning(most: usize, before: usize, after: usize) -> bool {
    let passed =
        |count: usize| count.saturating_sub(1).checked_div(most).and_then(usize::checked_ilog2);
    passed(after) > passed(before)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_gathers_values_is_logged_at_each_doubling() {
        let logged = |count: &usize| is_worth_a_warning(16, count - 1, *count);
        assert_eq!(Vec::from_iter((1..=300).filter(logged)), [17, 33, 65, 129, 257]);
        assert!(is_worth_a_warning(16, 3, 40) && !is_worth_a_warning(16, 40, 3));
        assert!(!is_worth_a_warning(16, 17, 17) && !is_worth_a_warning(16, 33, 20));
    }
}
