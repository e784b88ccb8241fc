//! Loads entries from the runs into the tables, and evicts them by the CLOCK algorithm.
//!
//! A key is loaded and evicted as a whole: its plain entry, its subkeys and their summary. So a
//! cached key needs no run, even to tell that a member is missing. A large key is the exception.
//! Its summary always stays, and once the key is *partial* its subkeys are cached one by one.
//!
//! Invariant: an entry is evicted only when a run has it. If a key's plain entry or one of its
//! subkeys is cached, so is its summary. Not here: writing the runs (`cut`).

use std::collections::{VecDeque, btree_map};
use std::ops::Bound::{Excluded, Included, Unbounded};

use ringdove_protocol::key::{self, Key};
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::Subkey;

use super::collections::{entry_memory, summary_memory};
use super::entry::IndexEntry;
use super::ordered::Lookup;
use super::slots::{Hand, Index, SlotIndex};
use super::stored::{Cold, Span};
use super::subkeys::parent_of;
use super::summary::SummaryBuilder;
use crate::storage::Position;

/// How many subkeys of a large key are looked at in one go.
const SUBKEYS_PER_VISIT: usize = 256;
/// A large key that is in use stays whole while its entries are fewer than the cache's bytes
/// divided by this. That is about a quarter of the cache.
const BYTES_PER_KEPT_ENTRY: u64 = 1_200;
/// After this many rounds without an eviction, all that is left has yet to be saved.
const FUTILE_ROUNDS_MAX: u32 = 3;
/// By how much the cache may exceed its size between two steps of eviction.
const SLACK_BYTES: u64 = 2 << 20;
/// Looking at one entry is taken to free this much.
const BYTES_PER_VISIT: u64 = 64;

/// Some entries from the runs.
type Loaded = VecDeque<(Position, IndexEntry)>;

impl Index {
    /// Brings into the cache what a request for this stored key needs, and marks it as used.
    #[inline]
    pub(in crate::storage) fn load(&mut self, token: Token, key: &[u8]) {
        if self.stored.is_some() {
            self.try_load(token, key, true).expect("it has waited");
        }
    }

    /// Like [`Index::load`]. Returns whether the runs had to be read.
    #[inline]
    pub(in crate::storage) fn try_load(
        &mut self,
        token: Token,
        key: &[u8],
        may_wait: bool,
    ) -> Result<bool, Cold> {
        let Some(slot) = self.slot(token.slot()).filter(|it| !it.is_whole) else {
            return Ok(false);
        };
        if let Some(summary) = slot.summary_of(token, key) {
            summary.is_used.set(true);
            return if summary.is_partial {
                self.load_part(token, key, may_wait)
            } else {
                Ok(false)
            };
        }
        if let Some(plain) = slot.plain_of(token, key) {
            plain.is_used().set(true);
            return Ok(false);
        }
        if !self.stored.as_ref().is_some_and(|it| it.may_have(token)) {
            return Ok(false);
        }
        // One batch of commands could load hundreds of collections before anything is evicted. Its
        // commands become requests instead, between which the cache is tended.
        if !may_wait && self.overflow() > 0 && self.counts_of(token.slot()).subkeys > 0 {
            return Err(Cold);
        }
        self.load_whole(token, key, may_wait).map(|()| true)
    }

    fn partial_slot(&self, token: Token) -> &SlotIndex {
        self.slot(token.slot()).expect("it has rows")
    }

    fn load_whole(&mut self, token: Token, key: &[u8], may_wait: bool) -> Result<(), Cold> {
        let slot = self.partial_slot(token);
        let (bucket, name) = key::parts(key);
        let parent = Key::of_parts(bucket, name);
        let mut rows = self.stored_entries_of(slot, (token, &parent), true);
        let mut entries = rows.all(may_wait)?;
        if entries.is_empty()
            && !rows.has_stopped()
            && !parent.is_history()
            && let Some(stored) = &self.stored
        {
            // A removal hides rows only until the next run, which ends this note too.
            stored.note_absent(token);
        }
        entries.retain(|(at, _)| at.1.parts() == key::parts(key));
        let mut builder = SummaryBuilder::default();
        let subkeys = entries.iter().filter(|(at, _)| at.1.is_subkey());
        subkeys.for_each(|(at, entry)| builder.add(&at.1, entry));
        let slot =
            self.slots[usize::from(token.slot().number())].as_deref_mut().expect("it has rows");
        if let Some(summary) = builder.finish() {
            self.memory += summary_memory(&parent);
            summary.is_used.set(true);
            let summaries = &mut slot.collections.get_or_insert_default().summaries;
            *summaries.get_or_add(&(token, parent)) = summary;
        }
        self.insert_loaded(token.slot(), entries);
        Ok(())
    }

    /// Loads the plain entry of a partial key, and for a subkey the entries of its cell.
    fn load_part(&mut self, token: Token, key: &[u8], may_wait: bool) -> Result<bool, Cold> {
        let slot = self.partial_slot(token);
        let collections = slot.collections.as_deref().expect("it has the summary");
        let (parent, summary) = collections.summary(token, key::parts(key)).expect("it is partial");
        let parent = parent.clone();
        let has_shrunk = summary.entries() <= self.options.small_entries / 2;
        let mut entries = Loaded::new();
        let needs_plain = !summary.has_loaded_plain && slot.plain_of(token, key).is_none();
        if has_shrunk || needs_plain {
            entries = self.stored_entries_of(slot, (token, &parent.1), has_shrunk).all(may_wait)?;
            entries.retain(|(at, _)| at.1.parts() == parent.1.parts());
        }
        let subkey = Subkey::parse(key).filter(|_| !has_shrunk);
        if let Some(subkey) = subkey {
            let first = Subkey { subtotal: None, ..subkey }.key(&parent.1);
            let mut of_cell = self
                .stored_entries(slot, Span::of_token(token, first.as_bytes()), true)
                .before(Some(Subkey::end_of_cell(&first)));
            of_cell.read_more(may_wait)?;
            entries.extend(
                of_cell.take_while(|(at, _)| at.1.as_bytes().starts_with(first.as_bytes())),
            );
        }
        self.insert_loaded(token.slot(), entries);
        let slot =
            self.slots[usize::from(token.slot().number())].as_deref_mut().expect("it has rows");
        let summary = slot.collections.as_mut().and_then(|it| it.summary_mut(&parent));
        let summary = summary.expect("it is partial");
        // From now on the plain entry is cached if there is one, because the summary keeps it there.
        summary.has_loaded_plain = true;
        summary.is_partial = !has_shrunk;
        Ok(has_shrunk || needs_plain || subkey.is_some())
    }

    /// Adds those of these entries to the cache that it does not have a newer version of.
    fn insert_loaded(&mut self, slot: Slot, entries: Loaded) {
        let slot = self.slots[usize::from(slot.number())].as_deref_mut().expect("it has rows");
        let table_before = slot.keys.needed_memory() as u64;
        for (at, entry) in entries {
            let entry = entry.stamped(self.unsaved.saved_stamp());
            if at.1.is_subkey() {
                let cached = &mut slot.collections.as_mut().expect("it has the summary").entries;
                if let btree_map::Entry::Vacant(place) = cached.entry(at) {
                    self.memory += entry_memory(&place.key().1, &entry);
                    place.insert(entry);
                }
            } else if let Lookup::Free(spot) = slot.keys.find(at.0, at.1.as_bytes()) {
                self.memory += entry.heap_bytes();
                slot.keys.insert(spot, at.0, at.1.as_bytes(), entry);
            }
            self.hand.futile_rounds = 0;
        }
        self.memory += slot.keys.needed_memory() as u64 - table_before;
    }

    /// Whether a key has subkeys that loading the key does not bring into the cache.
    pub(in crate::storage) fn is_partial(&self, token: Token, key: &[u8]) -> bool {
        self.slot(token.slot())
            .filter(|it| !it.is_whole)
            .and_then(|it| it.summary_of(token, key))
            .is_some_and(|it| it.is_partial)
    }

    /// Whether a walk over a slot reads the runs.
    pub(in crate::storage) fn has_evicted(&self, slot: Slot) -> bool {
        self.slot(slot).is_some_and(|it| !it.is_whole)
    }

    /// Whether the cache is too large, and something can probably be evicted.
    #[inline]
    pub(in crate::storage) fn must_evict(&self) -> bool {
        self.memory() > self.options.memory
            && self.stored.as_ref().is_some_and(|it| it.cut > 0)
            && self.hand.futile_rounds < FUTILE_ROUNDS_MAX
    }

    /// The bytes by which the cache exceeds its size and the slack for the loads of one round.
    fn overflow(&self) -> u64 {
        let most = self.options.memory.saturating_add(SLACK_BYTES);
        if self.must_evict() { self.memory().saturating_sub(most) } else { 0 }
    }

    /// Evicts entries until the cache is small enough, or about this many have been looked at. It
    /// looks at more if entries are loaded faster than that evicts them.
    pub(in crate::storage) fn evict(&mut self, visits: usize) {
        let mut left = visits.saturating_add((self.overflow() / BYTES_PER_VISIT) as usize);
        while left > 0 && self.must_evict() {
            let next = Slot::new(self.hand.slot).and_then(|from| self.touched.range(from..).next());
            let Some(&slot) = next else {
                self.hand = Hand { futile_rounds: self.hand.futile_rounds + 1, ..Hand::default() };
                continue;
            };
            let after = self.hand.after.take().filter(|_| slot.number() == self.hand.slot);
            let visit = self.visit_subkeys(slot, after);
            let visit = visit.unwrap_or_else(|| self.visit_plain_keys(slot));
            self.hand.slot = slot.number() + u16::from(visit.last.is_none());
            self.hand.after = visit.last;
            left = left.saturating_sub(1 + visit.visited);
            if visit.evicted > 0 {
                self.hand.futile_rounds = 0;
                self.stored.iter().for_each(|it| it.stats.borrow_mut().evictions += visit.evicted);
            }
        }
    }

    /// Looks at the next key with cached subkeys in a slot, if there is one.
    fn visit_subkeys(&mut self, slot: Slot, after: Option<Position>) -> Option<Visit> {
        let index = self.slots[usize::from(slot.number())].as_deref_mut()?;
        let collections = index.collections.as_deref_mut()?;
        let (next, _) =
            collections.entries_from(after.as_ref().map_or(Unbounded, Excluded)).next()?;
        let parent = parent_of(collections, next.0, next.1.as_bytes());
        let (_, summary) = collections
            .summary(parent.0, parent.1.parts())
            .expect("a cached entry has its summary");
        let is_saved =
            |entry: &IndexEntry| !self.unsaved.has(entry.stamp()) || !holds(Rule::EvictSaved);
        let of_key =
            |(at, _): &(&Position, _)| at.0 == parent.0 && at.1.parts() == parent.1.parts();
        let end = (parent.0, Subkey::last_position(&parent.1));
        let passed = Visit { last: Some(end.clone()), visited: 1, evicted: 0 };
        let is_small = !summary.is_partial && summary.entries() <= self.options.small_entries;
        let may_stay = is_small || summary.entries() < self.options.memory / BYTES_PER_KEPT_ENTRY;
        if !summary.is_partial && may_stay && summary.is_used.replace(false) {
            return Some(passed);
        }
        let plain = index.keys.find(parent.0, parent.1.as_bytes());
        let (victims, last) = if is_small {
            let first = (parent.0, Subkey::first_position(&parent.1));
            let entries = || collections.entries_from(Included(&first)).take_while(of_key);
            if !entries().map(|(_, entry)| entry).chain(index.keys.at(plain)).all(is_saved) {
                return Some(Visit { visited: summary.entries() as usize, ..passed });
            }
            (Vec::from_iter(entries().map(|(at, _)| at.clone())), end)
        } else {
            let entries = collections.entries_from(Included(next)).take_while(of_key);
            let entries = Vec::from_iter(entries.take(SUBKEYS_PER_VISIT));
            let is_cold = |entry: &IndexEntry| !entry.is_used().replace(false) && is_saved(entry);
            let cold = entries.iter().filter(|(_, entry)| is_cold(entry));
            (cold.map(|(at, _)| (*at).clone()).collect(), entries.last()?.0.clone())
        };
        for at in &victims {
            self.memory -= collections.evict(at, &mut index.unindexed);
        }
        if is_small {
            collections.summaries.remove(&parent);
            self.memory -= summary_memory(&parent.1);
            if let Lookup::Taken(spot) = plain {
                let table_before = index.keys.needed_memory() as u64;
                self.memory -= index.keys.remove(spot).heap_bytes();
                self.memory -= table_before - index.keys.needed_memory() as u64;
            }
        } else if let Some(summary) =
            collections.summary_mut(&parent).filter(|_| !victims.is_empty())
        {
            summary.has_loaded_plain |= !summary.is_partial;
            summary.is_partial = true;
        }
        if collections.is_empty() {
            index.collections = None;
        }
        index.is_whole &= victims.is_empty();
        let visited = if is_small { victims.len() } else { SUBKEYS_PER_VISIT };
        Some(Visit { last: Some(last), visited, evicted: victims.len() as u64 })
    }

    /// Looks at the keys of a slot that have no subkeys.
    fn visit_plain_keys(&mut self, slot: Slot) -> Visit {
        let index = self.slots[usize::from(slot.number())].as_deref_mut().expect("it was touched");
        let mut visit = Visit { last: None, visited: 0, evicted: 0 };
        let table_before = index.keys.needed_memory() as u64;
        let collections = index.collections.as_deref();
        index.keys.retain(|token, key, entry| {
            let has_summary = || {
                collections
                    .is_some_and(|it| it.summary(token, key::parts(&key.to_bytes())).is_some())
            };
            let is_unsaved = self.unsaved.has(entry.stamp()) && holds(Rule::EvictSaved);
            let stays = entry.is_used().replace(false) || is_unsaved || has_summary();
            visit.visited += 1;
            if !stays {
                visit.evicted += 1;
                self.memory -= entry.heap_bytes();
            }
            stays
        });
        self.memory -= table_before - index.keys.needed_memory() as u64;
        index.is_whole &= visit.evicted == 0;
        visit
    }
}

/// What one move of the hand has done.
struct Visit {
    /// The position that it has reached, unless it is done with the slot.
    last: Option<Position>,
    visited: usize,
    evicted: u64,
}
