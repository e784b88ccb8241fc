//! Queries about the keys that have subkeys: counters and collections.
//!
//! Not here: what their entries mean (`types`).

use std::ops::Bound::{self, Excluded, Included, Unbounded};

use super::Store;
use crate::causality::{DotSet, Entry};
use crate::key::Key;
use crate::ring::{Slot, Token};
use crate::storage::{Collection, Disk, Due, Position, ValuePointer};

impl<D: Disk> Store<D> {
    /// Whether any key of a slot has subkeys.
    #[inline]
    pub fn has_collections(&self, slot: Slot) -> bool {
        self.index.collections(slot).is_some()
    }

    /// The summary of a key's subkeys, if it has any.
    pub fn collection(&self, token: Token, key: &Key) -> Option<&Collection> {
        self.index.collections(token.slot())?.summary(token, key.parts()).map(|(_, it)| it)
    }

    /// Whether a plain read or overwrite of the key with these [`Key::as_bytes`] would miss
    /// something: a member, an increment or a TTL record. Void runs do not matter.
    #[inline]
    pub fn is_typed(&self, token: Token, key: &[u8]) -> bool {
        let Some(collections) = self.index.collections(token.slot()) else { return false };
        let summary = collections.summary(token, crate::key::parts(key));
        summary.is_some_and(|(_, it)| it.is_live() || it.has_ttl_record())
    }

    /// The keys of a slot that have subkeys, in order, from a token on.
    pub fn collections_from(
        &self,
        slot: Slot,
        from: Token,
    ) -> impl Iterator<Item = (&Position, &Collection)> {
        let all = self.index.collections(slot).into_iter();
        // The marks of the slot belong to no key.
        all.flat_map(move |it| it.summaries_from(from)).filter(|(at, _)| !at.1.parts().0.is_empty())
    }

    /// The subkeys of one key with their entries, in order, from a subkey or a position on.
    pub fn subkeys(
        &self,
        token: Token,
        from: &Key,
    ) -> impl Iterator<Item = (&Key, Entry<ValuePointer>)> + use<'_, D> {
        let from = (token, from.clone());
        let entries =
            self.index.collections(token.slot()).map(|it| it.entries_from(Included(&from)));
        let entries = entries.into_iter().flatten();
        let of_key =
            entries.take_while(move |(at, _)| at.0 == token && at.1.parts() == from.1.parts());
        of_key.map(|(at, held)| (&at.1, held.entry()))
    }

    /// The subkeys in a slot that have a value whose dot `clock` lacks. A subkey may appear several
    /// times.
    pub fn subkeys_unknown_to<'a>(
        &'a self,
        slot: Slot,
        clock: &'a DotSet,
    ) -> impl Iterator<Item = &'a Key> {
        self.index.collections(slot).into_iter().flat_map(|it| it.unknown_to(clock))
    }

    /// The keys that have something to delete, now or later, in the order of that time.
    pub fn due_collections(&self, after: Option<&Due>) -> impl Iterator<Item = &Due> + use<'_, D> {
        self.index.due().range((excluded(after), Unbounded))
    }

    /// The subkeys of all void runs, in order.
    pub fn void_runs(
        &self,
        after: Option<&Position>,
    ) -> impl Iterator<Item = &Position> + use<'_, D> {
        self.index.void_runs().range((excluded(after), Unbounded))
    }
}

fn excluded<T>(after: Option<&T>) -> Bound<&T> {
    after.map_or(Unbounded, Excluded)
}
