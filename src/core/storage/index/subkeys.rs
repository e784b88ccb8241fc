//! Applies the records of subkeys to the index, and keeps the shard's lists of what must be
//! deleted.
//!
//! Invariant: a key counts once, whether it has a plain value, live subkeys, or both. Not here: the
//! entries and summaries of one slot (`collections`).

use std::ops::Bound::Unbounded;

use super::collections::{COLLECTION_BYTES, Collection, Collections, ENTRY_BYTES, live_values};
use super::entry::{IndexEntry, account_replacement};
use super::slots::Index;
use crate::causality::Dot;
use crate::key::{self, Key};
use crate::ring::{Slot, Token};
use crate::storage::Position;
use crate::types::{Section, Subkey};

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
fn parent_of(collections: &Collections, token: Token, subkey: &[u8]) -> Position {
    let (bucket, name, _) = key::split_subkey(subkey).expect("a subkey");
    match collections.summary(token, (bucket, name)) {
        Some((known, _)) => known.clone(),
        None => (token, Key::of_parts(bucket, name)),
    }
}

fn memory_of(key: &Key, fixed: u64) -> u64 {
    fixed + key.as_bytes().len() as u64
}

impl Index {
    /// The subkeys of a slot, if it has any.
    #[inline]
    pub(in crate::storage) fn collections(&self, slot: Slot) -> Option<&Collections> {
        self.slot(slot)?.collections.as_deref()
    }

    /// Like [`Index::replace_entry_at`], for a subkey.
    pub(in crate::storage) fn replace_subkey(
        &mut self,
        at: &Position,
        dots: &[Dot],
        now: Option<IndexEntry>,
    ) {
        let (slot, token, key) = (at.0.slot(), at.0, at.1.as_bytes());
        self.slot_mut(slot);
        let Index { slots, space, fingerprints, expiries, void_runs, .. } = self;
        let index = slots[usize::from(slot.number())].as_deref_mut().expect("it was made just now");
        if !dots.is_empty() {
            fingerprints.changed(slot);
        }
        dots.iter().for_each(|dot| index.clock.insert(*dot));
        let collections = index.collections.get_or_insert_default();
        let subkey = Subkey::parse(key).expect("a stored key is valid");
        // Most writes replace one live value without a TTL by another, which changes no summary.
        let is_member = |dot| subkey.section != Section::TtlRecord && subkey.is_live(dot);
        let is_alike = |old| is_member(old) && expiries.get(token, old).is_none();
        if let Some(now @ IndexEntry::Single(dot, pointer)) = &now
            && is_member(*dot)
            && let Some(before) = collections.replace_single(at, (*dot, *pointer), is_alike)
        {
            account_replacement(space, key, Some(&before), Some(now));
            index.bytes = index.bytes + now.bytes() - before.bytes();
            return;
        }
        let parent = parent_of(collections, token, key);
        let is_void = |it: &IndexEntry| {
            subkey.run.is_some() && it.has_values() && live_values(&subkey, it) == 0
        };
        let size = |it: Option<&IndexEntry>| {
            it.map_or((0, 0), |it| (it.bytes(), memory_of(&at.1, ENTRY_BYTES)))
        };
        let (is_void_now, size_now) = (now.as_ref().is_some_and(is_void), size(now.as_ref()));
        account_replacement(space, key, collections.get(at), now.as_ref());

        let totals_before = Totals::of(collections.summary_mut(&parent));
        let before = collections.replace((&parent, at), now, |dot| expiries.get(token, dot));
        let totals = Totals::of(collections.summary_mut(&parent));
        if collections.is_empty() {
            index.collections = None;
        }

        before.iter().for_each(|before| before.each_dot(|dot| expiries.remove(token, dot)));
        let size_before = size(before.as_ref());
        index.bytes = index.bytes + size_now.0 - size_before.0;
        self.memory = self.memory + size_now.1 - size_before.1;
        if is_void_now {
            void_runs.insert(at.clone());
        } else if before.as_ref().is_some_and(is_void) {
            void_runs.remove(at);
        }
        if let Some(IndexEntry::Full(other)) = &before {
            self.memory -= other.renewal_memory();
        }
        self.update_totals(slot, parent, totals_before, totals);
    }

    /// Like [`Index::expire`], for a subkey. Its values are not listed one by one for removal,
    /// because the key's TTL record may extend them.
    pub(super) fn expire_subkey(&mut self, token: Token, key: &[u8], dot: Dot, at: u64) {
        self.expiries.insert_unlisted(token, dot, at);
        let collections = self.slot_mut(token.slot()).collections.as_deref_mut();
        let Some(collections) = collections else { return };
        let parent = parent_of(collections, token, key);
        let Some(summary) = collections.summary_mut(&parent) else { return };
        let before = Totals::of(Some(summary));
        summary.add_deadline(&Subkey::parse(key).expect("a stored key is valid"), dot, at);
        let after = Totals::of(Some(summary));
        self.update_totals(token.slot(), parent, before, after);
    }

    fn update_totals(&mut self, slot: Slot, parent: Position, before: Totals, now: Totals) {
        let memory =
            |totals: Totals| u64::from(totals.exists) * memory_of(&parent.1, COLLECTION_BYTES);
        self.memory = self.memory + memory(now) - memory(before);
        match (before.exists, now.exists) {
            (false, true) => self.buckets.add(slot, parent.1.as_bytes()),
            (true, false) => self.buckets.remove(slot, parent.1.as_bytes()),
            (false, false) | (true, true) => {}
        }
        if before.is_live != now.is_live {
            let index = self.slot_mut(slot);
            let plain = index.keys.get(parent.0, parent.1.as_bytes());
            if !plain.is_some_and(IndexEntry::has_values) {
                let (added, removed) = (u64::from(now.is_live), u64::from(before.is_live));
                index.key_count = index.key_count + added - removed;
                self.key_count = self.key_count + added - removed;
            }
        }
        if before.due != now.due {
            before.due.map(|at| self.due.remove(&(at, parent.clone())));
            self.due.extend(now.due.map(|at| (at, parent)));
        }
    }

    /// Takes the subkeys of a slot that is being reset out of the shard's totals and lists.
    pub(super) fn forget_collections(&mut self, collections: &Collections) {
        for (at, held) in collections.entries_from(Unbounded) {
            account_replacement(&mut self.space, at.1.as_bytes(), Some(held), None);
            held.each_dot(|dot| self.expiries.remove(at.0, dot));
            self.memory -= memory_of(&at.1, ENTRY_BYTES);
            self.void_runs.remove(at);
        }
        for (parent, summary) in collections.summaries_from(Token(0)) {
            self.memory -= memory_of(&parent.1, COLLECTION_BYTES);
            self.buckets.remove(parent.0.slot(), parent.1.as_bytes());
            summary.due().map(|at| self.due.remove(&(at, parent.clone())));
        }
    }
}
