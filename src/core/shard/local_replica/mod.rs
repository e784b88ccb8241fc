//! The local replica: the rules of causality, applied to the store.
//!
//! The submodules check for free space (`capacity`), wait for the fsync (`durability`), and deal
//! with lost and unreadable data (`recovery`, `unreadable`).
//!
//! Invariant: an entry and its slot's clock change in one step, and so in one batch of the log. On
//! the slow path every delta goes through [`Core::apply`], and every entry that anti-entropy copies
//! goes through [`Core::put_entry`]. The fast path stages the same change directly. Not here: when
//! and why deltas are sent.

pub(super) mod compactor;

#[cfg(any(test, feature = "canaries"))]
mod canary_dedup;
mod capacity;
mod documents;
mod durability;
mod fast_path;
mod headroom;
mod kept_ttl;
mod precaution;
mod recovery;
mod turns;
mod unreadable;
mod versions;
pub(super) mod written;

use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Entry, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::{Decimal, Subkey, TtlRecord};
use ringdove_protocol::wire::WriteAttempt;

use crate::shard::core::Core;
use crate::shard::in_flight::continuations::Ready;
use crate::storage::{Body, Scan, ValuePointer};

/// A stored value with more bytes than this, including its metadata, is not taken for a number.
const NUMBER_RECORD_MAX: u32 = 1024;

/// Whether a stored value is short enough to be a number.
pub(in crate::shard) fn may_be_number(pointer: ValuePointer) -> bool {
    pointer.len <= NUMBER_RECORD_MAX
}

/// Whether a value is a number, to which increments can be added.
pub(in crate::shard) fn is_number(value: &Value) -> bool {
    Decimal::parse(&value.bytes).is_some()
}

/// The live values of a key after a delta was applied.
#[derive(Debug, Clone, Copy)]
pub(in crate::shard) struct LiveValues {
    /// How many values have not expired.
    pub(in crate::shard) values: usize,
    /// Whether the key has a value from another write than this delta.
    pub(in crate::shard) others: bool,
}

impl Core {
    /// Whether the local copy of a slot lacks a dot that this shard's actor has minted.
    #[inline]
    pub(in crate::shard) fn lacks_own_dots(&self, slot: Slot) -> bool {
        let actor = self.next_dot(slot).actor;
        self.store.clock(slot).base(actor) < self.minted(slot)
    }

    /// The local entry of a key, which is empty if the key is not stored.
    pub(in crate::shard) fn local_entry(&self, slot: Slot, key: &Key) -> Entry<ValuePointer> {
        self.store.entry(slot, key).unwrap_or_default()
    }

    /// Whether an overwrite must delete subkeys too. An ended renewal may stay, because it is about
    /// an earlier value.
    pub(in crate::shard) fn has_subkeys_to_overwrite(&mut self, token: Token, key: &Key) -> bool {
        if !self.store.is_typed(token, key.as_bytes()) {
            return false;
        }
        if self.store.collection(token, key).is_some_and(|it| it.is_live()) {
            return true;
        }
        let records = self.local_entry(token.slot(), &Subkey::ttl_record().key(key));
        !records.values().iter().all(|(_, pointer)| {
            let record = self.allow_blocking(|it| it.store.read_now(*pointer));
            record.is_ok_and(|it| TtlRecord::renewal_in(&it).is_some())
        })
    }

    /// Has the scrubber check all values of a key, because one of them could not be read.
    pub(in crate::shard) fn report_corrupt(&mut self, slot: Slot, key: &Key) {
        self.ready.push_back(Ready::Corrupt(slot, key.clone()));
    }

    /// The dot that will be minted next in a slot.
    pub(in crate::shard) fn next_dot(&self, slot: Slot) -> Dot {
        let view = self.view.as_ref().expect("nothing is minted before there is a ring");
        Dot::new(Actor::new(view.me.0, self.actor_nonce), self.counters.last(slot) + 1)
    }

    /// Mints the next dot of this shard's actor in a slot. No dot is ever minted twice.
    pub(in crate::shard) fn mint(&mut self, slot: Slot) -> Dot {
        let dot = self.next_dot(slot);
        self.counters.increment(slot);
        self.recent_dots.note(slot, dot);
        // The dot may never reach the local clock, for example if the write is kept as hints.
        self.counters.mark_possible_gap(slot);
        dot
    }

    /// Applies a delta to the local replica, and stages the change if there is one.
    pub(in crate::shard) fn apply(
        &mut self,
        slot: Slot,
        key: &Key,
        mut delta: Delta<Value>,
    ) -> LiveValues {
        // A hint carries the dots of the hints that it superseded. No new dot of a fenced actor may
        // enter a clock, and folding closes those gaps anyway.
        delta.replaced.retain(|dot| !self.is_retired(dot.actor));
        let written = delta.dots().next();
        let token = Token::of(key);
        self.store.load(token, key.as_bytes());
        let before = self.store.entry_to_change(token, key);
        let count = before.values().len();
        let mut clock = before.clock_for(self.store.clock(slot), &delta);
        // A value that its replacement has overtaken is not stored, but it is acknowledged.
        for (dot, value) in delta.values.iter().filter(|_| !key.is_subkey()) {
            let operation = value.meta.operation;
            if operation != 0 && self.attempts.get(operation, token).is_none() {
                self.note_attempt(operation, token, || WriteAttempt::new(*dot, Some(&value.bytes)));
            }
        }
        let mut entry = before.map(|_, pointer| Body::Kept(pointer));
        let mut emptied: Vec<Dot> = delta.emptied().collect();
        let received = delta.renewals.only(|dot| !clock.contains(dot));
        let applied = entry.apply(&mut clock, delta.map(|_, value| Body::New(value)));
        if count > 0 {
            self.note_missed_renewals(slot, key, &entry, &received);
        }
        #[cfg(any(test, feature = "canaries"))]
        let entry = self.canary_dedup(entry);
        let others = entry.dots().any(|dot| Some(dot) != written);
        let gone = |dot: &Dot| {
            let at = self.store.expires(token, key, *dot);
            at.is_some_and(|at| at <= self.now.wall_ms)
        };
        let live = LiveValues { values: entry.dots().filter(|dot| !gone(dot)).count(), others };
        // A duplicate changes nothing, and so costs no record in the log.
        if applied.changed() {
            // Only deletes that are new here go into the delete log.
            emptied.retain(|dot| applied.dots.contains(dot));
            self.put_entry(slot, key, count, &applied.dots, &emptied, entry);
        }
        live
    }

    /// Replaces an entry that had `before` values, and adds `dots` to the slot's clock. Those in
    /// `deletes` also go into the delete log.
    pub(in crate::shard) fn put_entry(
        &mut self,
        slot: Slot,
        key: &Key,
        before: usize,
        dots: &[Dot],
        deletes: &[Dot],
        entry: Entry<Body>,
    ) {
        self.recent_writes.note(slot, key, dots);
        self.put_old_entry(slot, key, before, dots, deletes, entry);
    }

    /// Like [`Core::put_entry`], but the dots do not count as [recent](super::core::recent_writes).
    pub(in crate::shard) fn put_old_entry(
        &mut self,
        slot: Slot,
        key: &Key,
        before: usize,
        dots: &[Dot],
        deletes: &[Dot],
        mut entry: Entry<Body>,
    ) {
        let (after, is_marks) = (entry.values().len(), Subkey::is_marks(key));
        for (dot, body) in entry.values() {
            if let Body::New(value) = body {
                self.observe_value(key, value.meta.stamp);
                // In a subkey the field has other uses.
                if value.meta.operation != 0 && !key.is_subkey() {
                    let attempt = || WriteAttempt::new(*dot, Some(&value.bytes));
                    self.note_attempt(value.meta.operation, Token::of(key), attempt);
                }
            }
        }
        // Contexts get the turns of serial operations from the clock. Only the marks need them, and
        // turns that a majority has lost would keep the entry of a deleted key alive.
        let is_of_transactions = Subkey::is_of_transactions(key);
        if !is_marks || is_of_transactions {
            entry.forget_actor(Actor::TURNS);
        }
        if is_of_transactions {
            self.in_transactions.insert(slot);
        } else if is_marks {
            match after {
                0 => self.marked.remove(&slot),
                _ => self.marked.insert(slot, self.now.elapsed),
            };
        } else if !key.is_subkey()
            && !key.is_document()
            && is_worth_a_warning(self.config.siblings_warn, before, after)
        {
            log::warn!(
                "key {key} has {after} conflicting values, and at most {} are allowed; `ringdove siblings show KEY` \
                 lists them",
                self.config.siblings_max
            );
        }
        self.entry_counts.changed(slot, key, before, &entry);
        // A deleted key leaves no entry. The delete log lets anti-entropy tell a replica which key
        // a missing dot deleted.
        let deletes = if holds(Rule::DeleteLog) { deletes } else { &[] };
        self.store.stage_entry(slot, key, dots, deletes, entry);
        self.entry_counts.note_stored_change(slot, key, &self.store);
        self.orders.note_stored_change(key, &self.store);
        self.staged_in(slot);
        // Without a new dot or a removed value, the entry was only written again.
        if (!dots.is_empty() || after != before) && self.listeners.exist() && !is_marks {
            self.key_changed(Token::of(key), key.as_bytes(), dots.last().copied());
        }
    }

    /// Merges a peer's clock into the local one. All entries that it covers must have been applied
    /// before.
    pub(in crate::shard) fn merge_clock(&mut self, slot: Slot, clock: &DotSet) {
        self.store.stage_clock(slot, clock);
        self.staged_in(slot);
    }

    /// Writes a key's entry to the log again, unchanged.
    pub(in crate::shard) fn rewrite_entry(
        &mut self,
        slot: Slot,
        key: &Key,
        entry: Entry<ValuePointer>,
    ) {
        let count = entry.values().len();
        self.put_entry(slot, key, count, &[], &[], entry.map(|_, pointer| Body::Kept(pointer)));
    }

    /// Drops the part of a key's residual context, and the waiting renewals, that the clock now
    /// covers. Returns whether anything was dropped.
    pub(in crate::shard) fn strip_residual(&mut self, slot: Slot, key: &Key) -> bool {
        let before = self.local_entry(slot, key);
        let count = before.values().len();
        let mut entry = before.map(|_, pointer| Body::Kept(pointer));
        let strips = holds(Rule::StripResidual) && entry.strip(self.store.clock(slot));
        if strips {
            self.put_entry(slot, key, count, &[], &[], entry);
        }
        strips
    }

    /// Strips the residual contexts of all keys in a slot. If there are many, that happens in
    /// steps.
    pub(in crate::shard) fn strip_residuals_of(&mut self, slot: Slot) {
        let limit = if self.store.has_collections(slot) {
            self.config.members_per_step
        } else {
            usize::MAX
        };
        match self.entry_counts.few_residues_of(slot, limit) {
            Some(keys) => keys.iter().for_each(|key| _ = self.strip_residual(slot, key)),
            None => self.entry_counts.strip_later(slot),
        }
    }

    /// Strips the next residual contexts that wait for it, at most `limit`. Returns how many.
    pub(in crate::shard) fn strip_waiting(&mut self, limit: usize) -> usize {
        let keys = self.entry_counts.take_unstripped(limit);
        let is_cold = self.store.defers_keys(Scan::Residues, keys.iter().map(|(_, key)| key));
        for (slot, key) in &keys {
            // A full disk must keep its reserve. The rounds of anti-entropy strip the rest.
            if self.disk_has_room() && !is_cold {
                self.strip_residual(*slot, key);
            }
        }
        keys.len()
    }

    /// Keeps as many of these values as one request may read and send, and at least the first.
    pub(in crate::shard) fn limit_to_one_request(
        &self,
        lacking: Vec<(Dot, ValuePointer)>,
    ) -> Vec<(Dot, ValuePointer)> {
        let mut room = 2 * self.config.frame_values_max;
        let fits = lacking.into_iter().enumerate().take_while(|(index, (_, pointer))| {
            let fits = *index == 0 || u64::from(pointer.len) <= room;
            room = room.saturating_sub(pointer.len.into());
            fits
        });
        fits.map(|(_, value)| value).collect()
    }
}

/// Whether a key's number of values has just passed `most`, or twice that, four times that, and so
/// on.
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
