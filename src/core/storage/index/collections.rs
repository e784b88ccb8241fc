//! The cached entries under subkeys, with a summary for each key that has some.
//!
//! All subkeys of a key have its token, so in a slot's hash table they would form one long cluster.
//! They are kept in B-trees instead.
//!
//! Invariant: every cached entry has its key's summary here. Not here: what the values mean
//! (`types`), and which keys are cached (`cache`).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound::{self, Excluded, Unbounded};

use ringdove_protocol::causality::{Actor, Dot, DotSet};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::types::{DataType, Section, Subkey};

use super::entry::{IndexEntry, account_replacement};
use super::space::SpaceUsage;
use super::summaries::Summaries;
use super::summary::{Collection, live_values};
use crate::storage::Position;

/// The approximate memory of an entry besides its key's bytes, in the two trees that list it.
const ENTRY_BYTES: u64 = 270;
/// The approximate memory of a summary besides its key's bytes.
const COLLECTION_BYTES: u64 = 400;

/// The memory of a cached entry under a subkey.
pub(super) fn entry_memory(key: &Key, entry: &IndexEntry) -> u64 {
    ENTRY_BYTES + key.as_bytes().len() as u64 + entry.heap_bytes()
}

/// The memory of a key's summary.
pub(super) fn summary_memory(key: &Key) -> u64 {
    COLLECTION_BYTES + key.as_bytes().len() as u64
}

/// The cached subkeys of one slot.
#[derive(Default)]
pub(in crate::storage) struct Collections {
    pub(super) entries: BTreeMap<Position, IndexEntry>,
    /// The key of each value that was written since its entry was loaded, so that the values which
    /// a peer lacks are found without a scan.
    by_dot: BTreeMap<Dot, Key>,
    pub(super) summaries: Summaries,
}

impl Collections {
    pub(super) fn is_empty(&self) -> bool {
        self.summaries.is_empty()
    }

    pub(in crate::storage) fn get(&self, at: &Position) -> Option<&IndexEntry> {
        if is_beyond_last(&self.entries, at) { None } else { self.entries.get(at) }
    }

    /// The entries from a position on, in order.
    pub(in crate::storage) fn entries_from<'a>(
        &'a self,
        from: Bound<&Position>,
    ) -> impl Iterator<Item = (&'a Position, &'a IndexEntry)> + use<'a> {
        self.entries.range((from, Unbounded))
    }

    /// The summary of the client's key that has this bucket and name.
    pub(in crate::storage) fn summary(
        &self,
        token: Token,
        parts: (&[u8], &[u8]),
    ) -> Option<(&Position, &Collection)> {
        self.summaries.find(token, parts)
    }

    pub(super) fn summary_mut(&mut self, parent: &Position) -> Option<&mut Collection> {
        self.summaries.get_mut(parent)
    }

    /// The keys with a recent value whose dot `clock` lacks. A key may appear several times.
    pub(in crate::storage) fn unknown_to<'a>(
        &'a self,
        clock: &'a DotSet,
    ) -> impl Iterator<Item = &'a Key> {
        unknown_to(&self.by_dot, clock).map(|(_, key)| key)
    }

    /// Replaces the entry at a position by one with a single value, and returns the previous one.
    /// Gives `now` back unless that was a single value which `is_alike`. The summary stays as it is.
    pub(super) fn replace_single(
        &mut self,
        at: &Position,
        now: IndexEntry,
        is_alike: impl Fn(Dot) -> bool,
    ) -> Result<IndexEntry, IndexEntry> {
        if is_beyond_last(&self.entries, at) {
            return Err(now);
        }
        let (Some(held), &IndexEntry::Single { dot, deadline, .. }) =
            (self.entries.get_mut(at), &now)
        else {
            return Err(now);
        };
        match *held {
            IndexEntry::Single { dot: old, deadline: old_deadline, .. }
                if old_deadline == deadline && is_alike(old) && is_alike(dot) =>
            {
                let key = self.by_dot.remove(&old).unwrap_or_else(|| at.1.clone());
                self.by_dot.insert(dot, key);
                Ok(std::mem::replace(held, now))
            }
            _ => Err(now),
        }
    }

    /// Replaces the entry at a position, and returns the previous one. All entries of its cell must
    /// be cached.
    pub(super) fn replace(
        &mut self,
        (parent, at): (&Position, &Position),
        now: Option<IndexEntry>,
        space: &mut SpaceUsage,
    ) -> Option<IndexEntry> {
        let subkey = Subkey::of(&at.1).expect("only subkeys are kept here");
        let is_live =
            |entry: Option<&IndexEntry>| entry.is_some_and(|it| live_values(&subkey, it) > 0);
        let exists = is_live(now.as_ref());
        // In a large collection a search costs more than all the rest, so one serves for everything.
        let place = self.entries.entry(at.clone());
        let held = match &place {
            Entry::Occupied(place) => Some(place.get()),
            Entry::Vacant(_) => None,
        };
        account_replacement(space, at.1.as_bytes(), held, now.as_ref());
        let summary = self.summaries.get_or_add(parent);
        summary.is_used.set(true);
        if let Some(held) = held {
            held.each_dot(|dot| _ = self.by_dot.remove(&dot));
            summary.remove(&subkey, held);
        }
        if let Some(now) = &now {
            // The stored key is shared, so that its bytes are kept once.
            now.each_dot(|dot| _ = self.by_dot.insert(dot, place.key().1.clone()));
            summary.add(&subkey, now);
        }
        let before = match (place, now) {
            (Entry::Occupied(mut place), Some(now)) => Some(place.insert(now)),
            (Entry::Occupied(place), None) => Some(place.remove()),
            (Entry::Vacant(place), Some(now)) => {
                place.insert(now);
                None
            }
            (Entry::Vacant(_), None) => None,
        };
        let cell_changed =
            exists != is_live(before.as_ref()) && !has_live_neighbour(&self.entries, at, &subkey);
        if cell_changed {
            summary.count_cell(subkey.section, exists);
        }
        if summary.entries() == 0 {
            self.summaries.remove(parent);
        }
        before
    }

    /// Takes any entry out of a slot that is being dropped.
    pub(super) fn pop(&mut self) -> Option<(Position, IndexEntry)> {
        self.by_dot.pop_first();
        self.entries.pop_first()
    }

    /// Takes an entry out of the cache, and returns the memory that this frees. `unindexed` gets its
    /// dots.
    pub(super) fn evict(&mut self, at: &Position, unindexed: &mut DotSet) -> u64 {
        let entry = self.entries.remove(at).expect("only what is cached is evicted");
        entry.each_dot(|dot| {
            if self.by_dot.remove(&dot).is_some() {
                unindexed.union(&DotSet::up_to(dot));
            }
        });
        entry_memory(&at.1, &entry)
    }
}

/// Whether a position comes after all entries. A collection is copied in the order of its members, and
/// a search for the last position is the slowest one: it compares all keys of each node on its way.
fn is_beyond_last(entries: &BTreeMap<Position, IndexEntry>, at: &Position) -> bool {
    entries.last_key_value().is_none_or(|(last, _)| last < at)
}

/// Whether any entry in the cell of `at` other than `at` itself is live.
fn has_live_neighbour(
    entries: &BTreeMap<Position, IndexEntry>,
    at: &Position,
    subkey: &Subkey<'_>,
) -> bool {
    let of_cell = |(other, entry): (&Position, &IndexEntry)| {
        let parts = Subkey::of(&other.1).filter(|it| it.is_in_cell_of(subkey))?;
        (other.0 == at.0 && other.1.parts() == at.1.parts()).then(|| live_values(&parts, entry))
    };
    let later = || entries.range((Excluded(at), Unbounded)).map_while(of_cell);
    let earlier = || entries.range((Unbounded, Excluded(at))).rev().map_while(of_cell);
    let is_last = entries.last_key_value().is_some_and(|(last, _)| last == at);
    // A set has no subtotals, so each of its cells is one entry. In other cells only subtotals
    // follow another.
    subkey.section != Section::Cells(DataType::Set)
        && (!is_last && later().any(|live| live > 0)
            || subkey.subtotal.is_some() && earlier().any(|live| live > 0))
}

/// The actors of a map's dots.
fn actors_in<V>(map: &BTreeMap<Dot, V>) -> impl Iterator<Item = Actor> {
    let first_after = |actor: &Actor| {
        let last = Dot::new(*actor, u64::MAX);
        map.range((Excluded(last), Unbounded)).next().map(|(dot, _)| dot.actor)
    };
    std::iter::successors(map.keys().next().map(|dot| dot.actor), first_after)
}

/// The dots of a map that `set` has. It skips those above each actor's highest counter without
/// visiting them.
pub(super) fn known_to<'a, V>(
    map: &'a BTreeMap<Dot, V>,
    set: &'a DotSet,
) -> impl Iterator<Item = Dot> {
    let up_to_highest = move |actor| {
        let highest = if set.covers_all_of(actor) { u64::MAX } else { set.highest(actor) };
        map.range(Dot::new(actor, 0)..=Dot::new(actor, highest)).map(|(dot, _)| *dot)
    };
    actors_in(map).flat_map(up_to_highest).filter(|dot| set.contains(*dot))
}

/// The items of a map whose dots `clock` lacks. It skips the dots up to each actor's base without
/// visiting them.
pub(super) fn unknown_to<'a, V>(
    map: &'a BTreeMap<Dot, V>,
    clock: &'a DotSet,
) -> impl Iterator<Item = (&'a Dot, &'a V)> {
    let above_base =
        move |actor| map.range(Dot::new(actor, clock.base(actor))..=Dot::new(actor, u64::MAX));
    let open = actors_in(map).filter(|actor| !clock.covers_all_of(*actor));
    open.flat_map(above_base).filter(|(dot, _)| !clock.names(**dot))
}
