//! A scratch copy of a key, or of a serial bucket: changes that later commands see, and the store does not.
//!
//! It holds only the entries that have changed, so it costs the same for a key of any size.
//!
//! Invariant: commands give the same results on a scratch copy as on the store.

use std::borrow::Cow;
use std::collections::BTreeMap;

use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Entry, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::types::{DataType, Section, Subkey};

use super::Execution;
use crate::storage::{Collection, ValuePointer};

/// The segment in the pointers to the values of a scratch copy. No log gets that far.
const NO_SEGMENT: u32 = u32::MAX;

/// The differences between a scratch copy and the store.
#[derive(Debug)]
pub(super) struct Scratch {
    /// The next dot.
    next: Dot,
    pub(super) clock: DotSet,
    entries: BTreeMap<Key, Entry<ValuePointer>>,
    /// The new values. A pointer's offset is the index here.
    values: Vec<Value>,
    deadlines: BTreeMap<Dot, Option<u64>>,
    changes: BTreeMap<Key, SummaryChanges>,
}

/// How the summary of the key's subkeys differs from that of the store.
#[derive(Debug, Default)]
pub(super) struct SummaryChanges {
    entries: i64,
    cells: [i64; DataType::ALL.len()],
    values: i64,
    has_ttl_record: Option<bool>,
    /// How many more values carry each deadline, and any.
    deadlines: BTreeMap<u64, i64>,
    expiring: i64,
}

/// The summary of a key's subkeys, as commands see it. [`Collection`] describes its methods.
#[derive(Clone, Copy)]
pub(super) struct Summary<'a> {
    stored: Option<&'a Collection>,
    changes: Option<&'a SummaryChanges>,
}

impl Summary<'_> {
    fn count(
        self,
        stored: impl Fn(&Collection) -> u64,
        by: impl Fn(&SummaryChanges) -> i64,
    ) -> u64 {
        self.stored.map_or(0, stored).saturating_add_signed(self.changes.map_or(0, by))
    }

    pub(super) fn entries(self) -> u64 {
        self.count(Collection::entries, |it| it.entries)
    }

    pub(super) fn members(self, data_type: DataType) -> u64 {
        self.count(|it| it.members(data_type), |it| it.cells[data_type as usize])
    }

    pub(super) fn is_live(self) -> bool {
        self.count(Collection::values, |it| it.values) > 0
    }

    pub(super) fn has_ttl_record(self) -> bool {
        let changed = self.changes.and_then(|it| it.has_ttl_record);
        changed.unwrap_or_else(|| self.stored.is_some_and(Collection::has_ttl_record))
    }

    /// Whether any value carries this deadline.
    fn is_carried(self, at: u64) -> bool {
        let stored = |it: &Collection| it.deadlines().get(&at).copied().unwrap_or(0);
        self.count(stored, |it| it.deadlines.get(&at).copied().unwrap_or(0)) > 0
    }

    pub(super) fn earliest_deadline(self) -> Option<u64> {
        let is_carried = |at: &&u64| self.is_carried(**at);
        let stored = self.stored.and_then(|it| it.deadlines().keys().find(is_carried));
        let added = self.changes.and_then(|it| it.deadlines.keys().find(is_carried));
        stored.into_iter().chain(added).min().copied()
    }

    pub(super) fn latest_deadline(self) -> Option<u64> {
        let is_carried = |at: &&u64| self.is_carried(**at);
        let stored = self.stored.and_then(|it| it.deadlines().keys().rfind(is_carried));
        let added = self.changes.and_then(|it| it.deadlines.keys().rfind(is_carried));
        let expiring = self.count(Collection::expiring, |it| it.expiring);
        stored
            .max(added)
            .filter(|_| expiring == self.count(Collection::values, |it| it.values))
            .copied()
    }
}

impl Scratch {
    /// An unchanged copy, whose writes get the dots of `actor` that follow those in `clock`.
    pub(super) fn new(actor: Actor, clock: DotSet) -> Self {
        Scratch {
            next: Dot::new(actor, clock.highest(actor) + 1),
            clock,
            entries: BTreeMap::new(),
            values: Vec::new(),
            deadlines: BTreeMap::new(),
            changes: BTreeMap::new(),
        }
    }

    /// The value at a pointer, unless it is in the store.
    pub(super) fn value(&self, pointer: ValuePointer) -> Option<&Value> {
        (pointer.segment == NO_SEGMENT).then(|| &self.values[pointer.offset as usize])
    }
}

impl Execution<'_> {
    pub(super) fn scratch(&self) -> Option<&Scratch> {
        self.draft.scratch.as_deref()
    }

    pub(super) fn clock(&self) -> &DotSet {
        self.scratch().map_or_else(|| self.core.store.clock(self.token.slot()), |it| &it.clock)
    }

    /// The summary of the key's subkeys, if it has any.
    pub(super) fn collection(&self) -> Option<Summary<'_>> {
        let stored = self.core.store.loaded_collection(self.token, self.key);
        let summary =
            Summary { stored, changes: self.scratch().and_then(|it| it.changes.get(self.key)) };
        (summary.entries() > 0).then_some(summary)
    }

    pub(super) fn entry(&self, key: &Key) -> Entry<ValuePointer> {
        let changed = self.scratch().and_then(|it| it.entries.get(key)).cloned();
        changed.or_else(|| self.stored_entry(key)).unwrap_or_default()
    }

    fn stored_entry(&self, key: &Key) -> Option<Entry<ValuePointer>> {
        let token =
            if Subkey::is_marks(key) { self.token.slot().first_token() } else { self.token };
        self.core.store.entry_at(token, key)
    }

    /// The key's subkeys with their entries, in order, from a subkey or a position on.
    pub(super) fn subkeys<'s>(
        &'s self,
        from: &Key,
    ) -> impl Iterator<Item = (Cow<'s, Key>, Entry<ValuePointer>)> + use<'s> {
        self.subkeys_before(from, &|| None)
    }

    /// The subkeys of the cell that begins with this key, and perhaps some later ones.
    pub(super) fn subkeys_of_cell<'s>(
        &'s self,
        first: &Key,
    ) -> impl Iterator<Item = (Cow<'s, Key>, Entry<ValuePointer>)> + use<'s> {
        self.subkeys_before(first, &|| Some(Subkey::end_of_cell(first)))
    }

    fn subkeys_before<'s>(
        &'s self,
        from: &Key,
        end: &dyn Fn() -> Option<Key>,
    ) -> impl Iterator<Item = (Cow<'s, Key>, Entry<ValuePointer>)> + use<'s> {
        let mut stored = self.core.store.subkeys_before(self.token, from, end).peekable();
        // The plain key sorts before all subkeys.
        let changed = self.scratch().map(|it| it.entries.range(from.clone()..));
        let is_own = |(key, _): &(&Key, _)| key.parts() == self.key.parts();
        let mut changed = changed.into_iter().flatten().take_while(is_own).peekable();
        std::iter::from_fn(move || {
            loop {
                let Some(&(next, entry)) = changed.peek() else { return stored.next() };
                if let Some(before) = stored.next_if(|(key, _)| **key < *next) {
                    return Some(before);
                }
                stored.next_if(|(key, _)| **key == *next);
                changed.next();
                if !entry.is_empty() {
                    return Some((Cow::Borrowed(next), entry.clone()));
                }
            }
        })
    }

    /// When a value under a stored key expires. For a plain value that includes its renewals.
    pub(super) fn expires(&self, key: &Key, dot: Dot) -> Option<u64> {
        let stored = || self.core.store.expires(self.token, key, dot);
        let Some(scratch) = self.scratch() else { return stored() };
        let own = scratch.deadlines.get(&dot).copied().unwrap_or_else(stored);
        scratch.entries.get(self.key).map_or(own, |plain| plain.renewals().deadline(dot, own))
    }

    /// The dot of the next write.
    pub(super) fn next_dot(&self) -> Dot {
        let next =
            self.scratch().map_or_else(|| self.core.next_dot(self.token.slot()), |it| it.next);
        Dot::new(next.actor, next.counter + u64::from(self.version_stamp.is_some()))
    }

    /// Mints the dot of a write. In a bucket with history the one before it is for its version.
    pub(super) fn mint(&mut self) -> Dot {
        if self.version_stamp.is_some() {
            self.mint_one();
        }
        self.mint_one()
    }

    pub(super) fn mint_one(&mut self) -> Dot {
        let Some(scratch) = &mut self.draft.scratch else {
            return self.core.mint(self.token.slot());
        };
        scratch.next.counter += 1;
        Dot::new(scratch.next.actor, scratch.next.counter - 1)
    }

    /// Makes changes again that an earlier scratch copy had, with any versions among them.
    pub(in crate::shard) fn replay(&mut self, deltas: Vec<(Key, Delta<Value>)>) {
        for (key, delta) in deltas {
            delta.dots().for_each(|_| _ = self.mint_one());
            let owner = if Subkey::is_marks(&key) { self.key.clone() } else { key.owner() };
            self.with_key(&owner, |it| it.apply_one(key, delta));
        }
    }

    /// Applies a delta to the scratch copy.
    pub(super) fn apply_to_scratch(&mut self, key: &Key, delta: Delta<Value>) {
        // No later command reads a version.
        if let Some(scratch) = self.draft.scratch.as_mut().filter(|_| key.is_history()) {
            return delta.dots().for_each(|dot| scratch.clock.insert(dot));
        }
        let before = self.entry(key);
        let subkey = Subkey::of(key).filter(|it| it.section != Section::Marks);
        let was_live = subkey.is_some_and(|it| self.has_live_cell(&it));
        let deadlines = |it: &Self, entry: &Entry<ValuePointer>| {
            let live = entry.dots().filter(|dot| subkey.is_some_and(|it| it.is_live(*dot)));
            Vec::from_iter(live.map(|dot| it.expires(key, dot)))
        };
        let live_before = deadlines(self, &before);
        let is_stored = self.stored_entry(key).is_some();

        let scratch = self.draft.scratch.as_mut().expect("the commands run on a scratch copy");
        let delta = delta.map(|dot, value| {
            let (offset, len) = (scratch.values.len() as u32, value.bytes.len() as u32);
            scratch.deadlines.insert(dot, value.meta.expires_at());
            scratch.values.push(value);
            ValuePointer { segment: NO_SEGMENT, offset, len }
        });
        let mut entry = before.clone();
        entry.apply(&mut scratch.clock, delta);
        // An empty entry only hides a stored one. Others would slow down every later pass.
        if entry.is_empty() && !is_stored {
            scratch.entries.remove(key);
        } else {
            scratch.entries.insert(key.clone(), entry.clone());
        }

        let Some(subkey) = subkey else { return };
        self.core.orders.note_change(key);
        let (is_live, live) = (self.has_live_cell(&subkey), deadlines(self, &entry));
        let scratch = self.draft.scratch.as_mut().expect("it was there above");
        let changes = scratch.changes.entry(self.key.clone()).or_default();
        changes.entries += i64::from(before.is_empty()) - i64::from(entry.is_empty());
        changes.values += live.len() as i64 - live_before.len() as i64;
        match subkey.section {
            Section::Cells(data_type) => {
                changes.cells[data_type as usize] += i64::from(is_live) - i64::from(was_live);
            }
            Section::TtlRecord => changes.has_ttl_record = Some(!entry.values().is_empty()),
            Section::Marks | Section::Versions => unreachable!("they are no part of a key"),
        }
        for (deadlines, change) in [(live_before, -1), (live, 1)] {
            for at in deadlines.into_iter().flatten() {
                *changes.deadlines.entry(at).or_default() += change;
                changes.expiring += change;
            }
        }
    }

    /// Whether any entry in the cell of a subkey makes its member exist.
    fn has_live_cell(&self, subkey: &Subkey<'_>) -> bool {
        let first = Subkey { subtotal: None, ..*subkey }.key(self.key);
        let has_live = |(key, entry): (Cow<'_, Key>, Entry<ValuePointer>)| {
            let other = Subkey::of(&key).filter(|it| it.is_in_cell_of(subkey))?;
            Some(entry.dots().any(|dot| other.is_live(dot)))
        };
        self.subkeys_of_cell(&first).map_while(has_live).any(|is_live| is_live)
    }
}
