//! Staging: each change goes into the open batch and into the index at the same time.
//!
//! Invariant: replaying the staged record would change the index in the same way. Not here: writes
//! on the fast path (`fast_path`), and appending the batch (`append`).

use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Entry, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};

use super::Store;
use crate::storage::index::entry::IndexEntry;
use crate::storage::log::record::EntryDots;
use crate::storage::{Body, HintHead, HintId, RangeContext};

impl Store {
    /// Makes the next staged records, up to `bytes` in total, share one batch, so that they survive
    /// a crash together or not at all. Otherwise a record that does not fit into the rest of a
    /// segment opens another batch. Returns `false`, and has no effect, if `bytes` exceed a segment.
    pub fn keep_together(&mut self, bytes: u64) -> bool {
        self.staging.keep_together(&self.segments, bytes)
    }

    /// Replaces the key's entry and adds `dots` to the slot's clock, in one record. An empty entry
    /// removes the key. `deletes` are those of the dots that go into the delete log, where they
    /// stay until the low-water mark covers them.
    pub fn stage_entry(
        &mut self,
        slot: Slot,
        key: &Key,
        dots: &[Dot],
        deletes: &[Dot],
        entry: Entry<Body>,
    ) {
        // Only in tests: the check is quadratic, and a key that was deleted very often has long
        // lists.
        #[cfg(test)]
        assert!(deletes.iter().all(|dot| dots.contains(dot)), "a delete is a new dot");
        let token = Token::of(key);
        self.index.load(token, key.as_bytes());
        let expiries = self.expiries_of(slot, (token, key), &entry);
        let named = EntryDots { added: dots, deletes, expiries: &expiries };
        let pointers = self.staging.add(&self.segments, |writer| {
            writer.entry(slot, (token, key), named, &entry);
        });
        let mut new = pointers.iter().copied();
        let entry = entry.map(|_, body| match body {
            Body::New(_) | Body::Moved(_) => new.next().expect("every new value was given a place"),
            Body::Kept(pointer) => pointer,
        });
        // Ask for the segment only after staging, which may have moved on to the next one.
        self.index.record_in(self.staging.end().segment);
        self.index.put_entry(slot, (token, key.as_bytes()), named, entry);
    }

    /// The expiry of each value in an entry that has a TTL. The index need not remember the
    /// original deadline of a renewed value, because a live value never loses its last renewal.
    fn expiries_of(
        &self,
        slot: Slot,
        (token, key): (Token, &Key),
        entry: &Entry<Body>,
    ) -> Vec<(Dot, u64)> {
        let at = |(dot, body): &(Dot, Body)| {
            let at = match body {
                Body::New(value) => value.meta.expires_at(),
                Body::Kept(_) | Body::Moved(_) => {
                    self.index.get(slot, token, key).and_then(|held| held.deadline(*dot))
                }
            };
            entry.renewals().deadline(*dot, at).map(|at| (*dot, at))
        };
        entry.values().iter().filter_map(at).collect()
    }

    /// Registers an expiry that was found in a value's own bytes. Records of format 1 have
    /// no expiry field; the key's next record will have it.
    pub fn note_expiry(&mut self, key: &Key, dot: Dot, at: u64) {
        let token = Token::of(key);
        let Some(held) = self.index.get(token.slot(), token, key) else { return };
        let mut expiries = vec![(dot, at)];
        held.each_deadline(|other, at| expiries.extend((other != dot).then_some((other, at))));
        let entry = IndexEntry::new(held.entry(), held.record_segment(), &expiries);
        self.index.replace_entry(token.slot(), token, key.as_bytes(), &[], Some(entry));
    }

    /// Joins a clock into the slot's.
    pub fn stage_clock(&mut self, slot: Slot, clock: &DotSet) {
        self.staging.add(&self.segments, |writer| writer.clock(slot, clock));
        self.index.record_in(self.staging.end().segment);
        self.index.join_clock(slot, clock);
    }

    /// Joins a dot set into the slot's low-water mark, which trims those dots from the delete log.
    pub fn stage_mark(&mut self, slot: Slot, mark: &DotSet) {
        self.staging.add(&self.segments, |writer| writer.mark(slot, mark));
        self.index.record_in(self.staging.end().segment);
        self.index.raise_mark(slot, mark);
    }

    /// Gives a range of keys a residual context. It must begin after the slot's [`Store::range_contexts`],
    /// and be in one batch with the entries that rely on it.
    pub fn stage_range_context(&mut self, range: RangeContext) {
        self.staging.add(&self.segments, |writer| writer.range_context(&range));
        self.index.record_in(self.staging.end().segment);
        self.index.add_range_context(range);
    }

    /// Forgets the range contexts that single writes have brought into their slots' clocks.
    pub fn drop_covered_ranges(&mut self) {
        self.index.drop_all_covered_ranges();
    }

    /// Records that this log lacks synced data, or that it has caught up with the other replicas.
    pub fn stage_recovering(&mut self, recovering: bool) {
        self.staging.add(&self.segments, |writer| writer.recovering(recovering));
        self.index.set_recovering(recovering);
    }

    /// Appends these actors to the ring's list of retired actors. This must come before any record
    /// with a dot set that covers them as retired.
    ///
    /// # Panics
    /// When one of them is already listed.
    pub fn stage_retired(&mut self, actors: &[Actor]) {
        let before = self.index.retired();
        let longer = before.and(actors.iter().copied()).expect("an actor is listed once");
        let before = before.count();
        self.staging.add(&self.segments, |writer| writer.retired(before, actors));
        self.index.set_retired(longer);
    }

    /// Refuses all dots of this actor from now on.
    pub fn stage_refused(&mut self, actor: Actor) {
        self.staging.add(&self.segments, |writer| writer.refused(actor));
        self.index.refuse(actor);
    }

    /// Drops all state of a slot: its clock, entries, delete log and low-water mark.
    pub fn stage_slot_reset(&mut self, slot: Slot) {
        self.staging.add(&self.segments, |writer| writer.slot_reset(slot));
        // Only an index on the disk is tended between requests.
        match self.has_index_on_disk() {
            true => self.index.begin_drop(slot),
            false => self.index.reset_slot(slot),
        }
    }

    /// How many entries the slots have that were reset, and whose memory and space are not freed yet.
    pub fn dropping_entries(&self) -> u64 {
        self.index.dropping_entries
    }

    /// Stores a delta for hinted handoff to an unreachable replica.
    pub fn stage_hint(
        &mut self,
        owed_to: u16,
        slot: Slot,
        key: &Key,
        delta: Delta<Value>,
    ) -> HintId {
        let id = self.index.next_hint();
        let delta = delta.map(|_, value| Body::New(value));
        self.record_hint(id, HintHead { owed_to, slot, key: key.clone(), delta });
        id
    }

    /// Stages a new hint, or one that compaction is moving.
    pub(in crate::storage) fn record_hint(&mut self, id: HintId, head: HintHead<Body>) {
        let HintHead { owed_to, slot, key, delta } = head;
        let pointers =
            self.staging.add(&self.segments, |writer| writer.hint(id, owed_to, slot, &key, &delta));
        let mut new = pointers.iter().copied();
        let delta = delta.map(|_, _| new.next().expect("every value was given a place"));
        self.index.record_in(self.staging.end().segment);
        self.index.put_hint(id, HintHead { owed_to, slot, key, delta });
    }

    /// Removes a hint that was delivered.
    pub fn stage_hint_done(&mut self, id: HintId) {
        self.staging.add(&self.segments, |writer| writer.hint_done(id));
        self.index.record_in(self.staging.end().segment);
        self.index.remove_hint(id);
    }
}
