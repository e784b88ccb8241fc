//! Queries about the keys that have subkeys: counters and collections.
//!
//! Not here: what their entries mean (`types`).

use std::borrow::Cow;
use std::ops::Bound::{self, Excluded, Unbounded};

use ringdove_protocol::causality::{DotSet, Entry};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};

use super::Store;
use crate::storage::{Collection, Due, Position, ValuePointer};

impl Store {
    /// Whether any key of a slot has subkeys.
    #[inline]
    pub fn has_collections(&self, slot: Slot) -> bool {
        self.index.counts_of(slot).subkeys > 0
    }

    /// The summary of a key's subkeys, if it has any.
    pub fn collection(&self, token: Token, key: &Key) -> Option<Cow<'_, Collection>> {
        self.index.summary(token, key.as_bytes())
    }

    /// Like [`Store::collection`], for a key that has been [loaded](Store::load) in this step.
    pub fn loaded_collection(&self, token: Token, key: &Key) -> Option<&Collection> {
        self.index.collections(token.slot())?.summary(token, key.parts()).map(|(_, it)| it)
    }

    /// Whether a plain read or overwrite of the key with these [`Key::as_bytes`] would miss
    /// something: a member, an increment or a TTL record. Void subtotals do not matter.
    #[inline]
    pub fn is_typed(&self, token: Token, key: &[u8]) -> bool {
        self.index.summary(token, key).is_some_and(|it| it.is_live() || it.has_ttl_record())
    }

    /// The keys of a slot that have subkeys, in order, from a token on.
    pub fn collections_from(
        &self,
        slot: Slot,
        from: Token,
    ) -> impl Iterator<Item = (Position, Cow<'_, Collection>)> {
        // The marks of the slot belong to no key, and a history is no key of a client.
        let is_key = |key: &Key| !key.parts().0.is_empty() && !key.is_history();
        self.index.summaries(slot, from).filter(move |(at, _)| is_key(&at.1))
    }

    /// The subkeys of one key with their entries, in order, from a subkey or a position on.
    pub fn subkeys(
        &self,
        token: Token,
        from: &Key,
    ) -> impl Iterator<Item = (Cow<'_, Key>, Entry<ValuePointer>)> + use<'_> {
        self.subkeys_before(token, from, &|| None)
    }

    /// The same for a caller that stops at the position which `end` gives. Later subkeys may be left
    /// out, which spares the search among deleted ones.
    pub fn subkeys_before(
        &self,
        token: Token,
        from: &Key,
        end: &dyn Fn() -> Option<Key>,
    ) -> impl Iterator<Item = (Cow<'_, Key>, Entry<ValuePointer>)> + use<'_> {
        self.index.subkeys(token, from, end).map(move |(key, held)| {
            let entry = self.index.with_range_context(token, &key, held.entry());
            (key, entry)
        })
    }

    /// The subkeys in a slot that have a value whose dot `clock` lacks, unless only a walk over the
    /// slot could find them. A subkey may appear several times.
    pub fn subkeys_unknown_to<'a>(
        &'a self,
        slot: Slot,
        clock: &'a DotSet,
    ) -> Option<impl Iterator<Item = &'a Key>> {
        self.index.subkeys_unknown_to(slot, clock)
    }

    /// The keys that are listed as having something to delete, now or later, in the order of that
    /// time. See also [`Store::unlisted_deadlines`].
    pub fn due_collections(&self, after: Option<&Due>) -> impl Iterator<Item = &Due> + use<'_> {
        self.index.deadlines.collections.range((excluded(after), Unbounded))
    }

    /// Takes a key out of [`Store::due_collections`] until a later time, if others need the room.
    pub fn postpone(&mut self, due: &Due, until_ms: u64) {
        self.index.deadlines.postpone(due, until_ms);
    }

    /// Whether so many keys have only a TTL record that other deadlines find no room in the list.
    pub fn has_too_many_ttl_records(&self) -> bool {
        self.index.deadlines.is_clogged()
    }

    /// The subkeys of all void subtotals, in order.
    pub fn void_subtotals(
        &self,
        after: Option<&Position>,
    ) -> impl Iterator<Item = &Position> + use<'_> {
        self.index.void_subtotals().range((excluded(after), Unbounded))
    }
}

fn excluded<T>(after: Option<&T>) -> Bound<&T> {
    after.map_or(Unbounded, Excluded)
}
