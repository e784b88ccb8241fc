//! Applies the records of subkeys to the index, and keeps the shard's lists of what must be
//! deleted.
//!
//! Invariant: a key counts once, whether it has a plain value, live subkeys, or both. Not here: the
//! entries and summaries of one slot (`collections`).

use ringdove_protocol::causality::Dot;
use ringdove_protocol::key::{self, Key};
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::{Section, Subkey, VersionName};

use super::collections::{Collections, entry_memory, summary_memory};
use super::entry::{IndexEntry, account_replacement};
use super::slots::{Counts, Index};
use super::summary::{Collection, live_values};
use crate::storage::Position;

/// What the index's totals depend on in a summary.
#[derive(Clone, Copy, Default)]
struct Totals {
    exists: bool,
    is_live: bool,
    due: Option<u64>,
}

impl Totals {
    fn of(summary: Option<&mut Collection>) -> Self {
        let of =
            |it: &mut Collection| Totals { exists: true, is_live: it.is_live(), due: it.due() };
        summary.map(of).unwrap_or_default()
    }
}

/// The position of the client's key to which a subkey belongs.
pub(super) fn parent_of(collections: &Collections, token: Token, subkey: &[u8]) -> Position {
    let (bucket, name, _) = key::split_subkey(subkey).expect("a subkey");
    match collections.summary(token, (bucket, name)) {
        Some((known, _)) => known.clone(),
        None => (token, Key::of_parts(bucket, name)),
    }
}

impl Index {
    /// The cached subkeys of a slot, if it has any.
    #[inline]
    pub(in crate::storage) fn collections(&self, slot: Slot) -> Option<&Collections> {
        self.slot(slot)?.collections.as_deref()
    }

    /// Like [`Index::replace_entry_at`], for a subkey that has been loaded.
    pub(in crate::storage) fn replace_subkey(
        &mut self,
        at: &Position,
        dots: &[Dot],
        now: Option<IndexEntry>,
    ) {
        let (slot, token, key) = (at.0.slot(), at.0, at.1.as_bytes());
        if let Some(version) = key::is_history(key).then(|| VersionName::of(&at.1)).flatten() {
            self.latest_stamp = self.latest_stamp.max(version.stamp);
        }
        self.slot_mut(slot);
        self.save_entry_before_change(slot, token, key);
        let Index { slots, space, fingerprints, void_subtotals, unsaved, .. } = self;
        let index = slots[usize::from(slot.number())].as_deref_mut().expect("it was made just now");
        if !dots.is_empty() {
            fingerprints.changed(slot);
        }
        dots.iter().for_each(|dot| index.clock.insert(*dot));
        index.stamp = unsaved.stamp();
        let collections = index.collections.get_or_insert_default();
        let subkey = Subkey::parse(key).expect("a stored key is valid");
        let mut now = now.map(|it| it.stamped(unsaved.stamp()));
        // Most writes replace one live value by another with the same deadline, which changes no
        // summary.
        let is_counted_as_value = subkey.section != Section::Versions;
        if let Some(single) =
            now.take_if(|it| is_counted_as_value && matches!(it, IndexEntry::Single { .. }))
        {
            let is_member = |dot| subkey.section != Section::TtlRecord && subkey.is_live(dot);
            match collections.replace_single(at, single.clone(), is_member) {
                Ok(before) => {
                    account_replacement(space, key, Some(&before), Some(&single));
                    for counts in [&mut index.counts, &mut self.counts] {
                        counts.bytes = counts.bytes + single.bytes() - before.bytes();
                    }
                    return unsaved.count(Some(&before), entry_memory(&at.1, &single));
                }
                Err(single) => now = Some(single),
            }
        }
        let parent = parent_of(collections, token, key);
        let is_void = |it: &IndexEntry| {
            subkey.subtotal.is_some() && it.has_values() && live_values(&subkey, it) == 0
        };
        let is_void_now = now.as_ref().is_some_and(is_void);
        let memory_of =
            |entry: &Option<IndexEntry>| entry.as_ref().map_or(0, |it| entry_memory(&at.1, it));
        let memory_now = memory_of(&now);
        let counts_now = Counts::of_subkey(key, now.as_ref());

        let totals_before = Totals::of(collections.summary_mut(&parent));
        let before = collections.replace((&parent, at), now, space);
        let totals = Totals::of(collections.summary_mut(&parent));
        if collections.is_empty() {
            index.collections = None;
        }

        if is_void_now {
            void_subtotals.insert(at.clone());
        } else if before.as_ref().is_some_and(is_void) {
            void_subtotals.remove(at);
        }
        // The key's summary stays in memory as long as the entry does.
        let summary_bytes =
            u64::from(totals.exists && !totals_before.exists) * summary_memory(&parent.1);
        unsaved.count(before.as_ref(), memory_now + summary_bytes);
        self.memory = self.memory + memory_now - memory_of(&before);
        self.recount(slot, Counts::of_subkey(key, before.as_ref()), counts_now);
        if before.is_some() && counts_now.entries == 0 {
            self.note_removal(slot, || at.clone());
        }
        self.update_totals(slot, parent, totals_before, totals);
    }

    fn update_totals(&mut self, slot: Slot, parent: Position, before: Totals, now: Totals) {
        let memory = |totals: Totals| u64::from(totals.exists) * summary_memory(&parent.1);
        self.memory = self.memory + memory(now) - memory(before);
        match (before.exists, now.exists) {
            (false, true) => self.buckets.add(slot, parent.1.as_bytes()),
            (true, false) => self.buckets.remove(slot, parent.1.as_bytes()),
            (false, false) | (true, true) => {}
        }
        if before.exists != now.exists {
            let key = parent.1.as_bytes();
            let has_plain = self.slot(slot).is_some_and(|it| it.keys.get(parent.0, key).is_some());
            self.note_name(key, now.exists || has_plain && holds(Rule::NameOfAnyEntry));
        }
        if before.is_live != now.is_live {
            let index = self.slot_mut(slot);
            let plain = index.keys.get(parent.0, parent.1.as_bytes());
            if !plain.is_some_and(IndexEntry::has_values) {
                let keys =
                    |totals: Totals| Counts { keys: totals.is_live.into(), ..Counts::default() };
                self.recount(slot, keys(before), keys(now));
            }
        }
        if before.due != now.due {
            if let Some(at) = before.due {
                self.deadlines.remove_collection(&(at, parent.clone()));
            }
            if let Some(at) = now.due {
                self.deadlines.add_collection((at, parent));
            }
        }
    }
}
