//! The entries under subkeys, with a summary for each key that has some.
//!
//! All subkeys of a key have its token, so in a slot's hash table they would form one long cluster.
//! They are kept in B-trees instead.
//!
//! Invariant: the summaries and the indexes equal the result of a scan of the entries. They need no
//! value, so they are complete as soon as the log is replayed. Not here: what the values mean
//! (`types`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{self, Excluded, Unbounded};

use super::entry::IndexEntry;
use crate::causality::{Actor, Dot, DotSet};
use crate::key::Key;
use crate::ring::Token;
use crate::storage::{Position, ValuePointer};
use crate::types::{DataType, Section, Subkey};

/// The approximate memory of an entry besides its key's bytes, in the two trees that list it.
pub(super) const ENTRY_BYTES: u64 = 260;
/// The approximate memory of a summary besides its key's bytes.
pub(super) const COLLECTION_BYTES: u64 = 260;

/// A key with something to delete from this time on, in milliseconds since 1970.
pub type Due = (u64, Position);

/// A summary of one key's subkeys.
#[derive(Debug, Default)]
pub struct Collection {
    entries: u64,
    /// The number of live cells of each type.
    cells: [u64; DataType::ALL.len()],
    /// The number of live values of members and runs.
    values: u64,
    /// The deadlines that these values carry.
    deadlines: BTreeSet<(u64, Dot)>,
    /// The number of concurrent TTL records.
    ttl_records: usize,
    /// The deadlines of those TTL records that have one.
    ttl_record_ends: Vec<u64>,
}

impl Collection {
    /// The number of entries, of void runs too.
    pub fn entries(&self) -> u64 {
        self.entries
    }

    /// The number of members of a type. For a string it is 1 if there are increments.
    pub fn members(&self, data_type: DataType) -> u64 {
        self.cells[data_type as usize]
    }

    /// The number of live values of members and runs.
    pub fn values(&self) -> u64 {
        self.values
    }

    /// The deadlines that those values carry, each with its value's dot.
    pub fn deadlines(&self) -> &BTreeSet<(u64, Dot)> {
        &self.deadlines
    }

    /// Whether the key has a member or an increment.
    pub fn is_live(&self) -> bool {
        self.values > 0
    }

    /// Whether the key has a TTL record.
    pub fn has_ttl_record(&self) -> bool {
        self.ttl_records > 0
    }

    /// The earliest deadline that a member or a run carries.
    pub fn earliest_deadline(&self) -> Option<u64> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// The latest deadline that a member or a run carries; `None` if one of them has none.
    pub fn latest_deadline(&self) -> Option<u64> {
        self.deadlines.last().filter(|_| self.deadlines.len() as u64 == self.values).map(|it| it.0)
    }

    /// When the key expires, as far as the index can tell.
    pub fn expires_at(&self) -> Option<u64> {
        match self.ttl_records {
            0 => self.latest_deadline(),
            all => self
                .ttl_record_ends
                .iter()
                .copied()
                .max()
                .filter(|_| self.ttl_record_ends.len() == all),
        }
    }

    /// When something must be deleted: expired values, or at once a TTL record without values.
    pub(super) fn due(&self) -> Option<u64> {
        match (self.has_ttl_record(), self.is_live()) {
            (true, false) => Some(0),
            (true, true) => self.expires_at(),
            (false, _) => self.earliest_deadline(),
        }
    }

    /// Records the deadline of a value that was just added.
    pub(super) fn add_deadline(&mut self, subkey: &Subkey<'_>, dot: Dot, at: u64) {
        if subkey.section == Section::TtlRecord {
            self.ttl_record_ends.push(at);
        } else if subkey.is_live(dot) {
            self.deadlines.insert((at, dot));
        }
    }
}

/// The subkeys of one slot.
#[derive(Default)]
pub(in crate::storage) struct Collections {
    entries: BTreeMap<Position, IndexEntry>,
    /// The key of each value, so that the values which a peer lacks are found without a scan.
    by_dot: BTreeMap<Dot, Key>,
    /// The summaries, by the client's key.
    summaries: BTreeMap<Position, Collection>,
}

/// The number of an entry's values that make its member exist.
pub(super) fn live_values(subkey: &Subkey<'_>, entry: &IndexEntry) -> u64 {
    let mut count = 0;
    entry.each_dot(|dot| count += u64::from(subkey.is_live(dot)));
    count
}

impl Collections {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(in crate::storage) fn get(&self, at: &Position) -> Option<&IndexEntry> {
        self.entries.get(at)
    }

    /// The entries from a position on, in order.
    pub(in crate::storage) fn entries_from<'a>(
        &'a self,
        from: Bound<&Position>,
    ) -> impl Iterator<Item = (&'a Position, &'a IndexEntry)> + use<'a> {
        self.entries.range((from, Unbounded))
    }

    /// The summaries of the keys from a token on, in order.
    pub(in crate::storage) fn summaries_from(
        &self,
        token: Token,
    ) -> impl Iterator<Item = (&Position, &Collection)> {
        self.summaries.range((token, Key::FIRST)..)
    }

    /// The summary of the client's key that has this bucket and name.
    pub(in crate::storage) fn summary(
        &self,
        token: Token,
        parts: (&[u8], &[u8]),
    ) -> Option<(&Position, &Collection)> {
        let mut of_token = self.summaries_from(token).take_while(|(at, _)| at.0 == token);
        of_token.find(|(at, _)| at.1.parts() == parts)
    }

    pub(super) fn summary_mut(&mut self, parent: &Position) -> Option<&mut Collection> {
        self.summaries.get_mut(parent)
    }

    /// The keys that have a value whose dot `clock` lacks. A key may appear several times.
    pub(in crate::storage) fn unknown_to<'a>(
        &'a self,
        clock: &'a DotSet,
    ) -> impl Iterator<Item = &'a Key> {
        unknown_to(&self.by_dot, clock).map(|(_, key)| key)
    }

    /// Whether any entry in the cell of `at` other than `at` itself is live.
    fn has_live_neighbour(&self, at: &Position, subkey: &Subkey<'_>) -> bool {
        let of_cell = |(other, entry): (&Position, &IndexEntry)| {
            let parts = Subkey::of(&other.1).filter(|it| it.is_in_cell_of(subkey))?;
            (other.0 == at.0 && other.1.parts() == at.1.parts()).then(|| live_values(&parts, entry))
        };
        // A set has no runs, so each of its cells is one entry.
        subkey.section != Section::Cells(DataType::Set) && {
            let later = self.entries.range((Excluded(at), Unbounded)).map_while(of_cell);
            let earlier = self.entries.range((Unbounded, Excluded(at))).rev().map_while(of_cell);
            later.chain(earlier).any(|live| live > 0)
        }
    }

    /// Replaces the entry at a position if it is one value that `is_alike`, and returns that entry.
    /// The summary stays as it is.
    pub(super) fn replace_single(
        &mut self,
        at: &Position,
        (dot, pointer): (Dot, ValuePointer),
        is_alike: impl FnOnce(Dot) -> bool,
    ) -> Option<IndexEntry> {
        let held = self.entries.get_mut(at)?;
        let IndexEntry::Single(old, _) = *held else { return None };
        let key = is_alike(old).then(|| self.by_dot.remove(&old))??;
        self.by_dot.insert(dot, key);
        Some(std::mem::replace(held, IndexEntry::Single(dot, pointer)))
    }

    /// Replaces the entry at a position, and returns the previous one. `deadline` gives those of
    /// the previous values. The caller must then add the deadlines of the new ones.
    pub(super) fn replace(
        &mut self,
        (parent, at): (&Position, &Position),
        now: Option<IndexEntry>,
        deadline: impl Fn(Dot) -> Option<u64>,
    ) -> Option<IndexEntry> {
        let subkey = Subkey::of(&at.1).expect("only subkeys are kept here");
        let (mut dots, is_kept) = (Vec::new(), now.is_some());
        now.iter().for_each(|now| now.each_dot(|dot| dots.push(dot)));
        let live = dots.iter().filter(|dot| subkey.is_live(**dot)).count() as u64;
        let before = match now {
            Some(now) => self.entries.insert(at.clone(), now),
            None => self.entries.remove(at),
        };
        let live_before = before.as_ref().map_or(0, |before| live_values(&subkey, before));
        let cell_changed = (live > 0) != (live_before > 0) && !self.has_live_neighbour(at, &subkey);
        let summary = self.summaries.entry(parent.clone()).or_default();
        if let Some(before) = &before {
            before.each_dot(|dot| {
                self.by_dot.remove(&dot);
                deadline(dot).map(|at| summary.deadlines.remove(&(at, dot)));
            });
        }
        summary.entries = summary.entries + u64::from(is_kept) - u64::from(before.is_some());
        summary.values = summary.values + live - live_before;
        match subkey.section {
            Section::TtlRecord => {
                (summary.ttl_records, summary.ttl_record_ends) = (dots.len(), Vec::new())
            }
            Section::Cells(data_type) if cell_changed => {
                let cells = &mut summary.cells[data_type as usize];
                *cells = if live > 0 { *cells + 1 } else { *cells - 1 };
            }
            Section::Cells(_) | Section::Marks => {}
        }
        if summary.entries == 0 {
            self.summaries.remove(parent);
        }
        if !dots.is_empty() {
            // The stored key is shared, so that its bytes are kept once.
            let (stored, _) = self.entries.get_key_value(at).expect("it was inserted just now");
            self.by_dot.extend(dots.into_iter().map(|dot| (dot, stored.1.clone())));
        }
        before
    }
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
