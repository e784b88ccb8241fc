//! Searches the victim segments for their keys and their tombstones.
//!
//! If the victims name few of the store's keys, looking those up is cheaper than a walk over the index.
//!
//! Tombstones are records that cancel older records, but that the index
//! does not point to. They say that a key was removed, that it lost a sibling, or that a hint was
//! delivered.
//!
//! If a segment is removed before an older one, its tombstones must be rewritten. Otherwise the
//! next recovery would resurrect the older records. (These tombstones are local to the log.
//! Replication needs none.)
//!
//! Invariant: a segment is removed before an older one only if all its tombstones are known. So a
//! damaged segment stays, and so does one with a slot reset, because that record must keep its
//! position in the log. Not here: rewriting the tombstones (`walk`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::Read;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};

use crate::storage::files::names::segment_number;
use crate::storage::log::record::Record;
use crate::storage::log::span::SegmentSpan;
use crate::storage::{Examine, HintId};

/// The most tombstones that a pass keeps in memory. A segment with more waits until it is the oldest.
const TOMBSTONES_MAX: usize = 1 << 17;
/// The approximate memory of a tombstone.
const TOMBSTONE_BYTES: u64 = 128;

/// The key or hint that a tombstone is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::storage) enum Tombstone {
    Key(Slot, Key),
    Hint(HintId),
}

/// A search, which runs on the thread that reads the victim segments ahead.
#[derive(Debug)]
pub(in crate::storage) struct VictimSearch {
    victims: Vec<SegmentSpan>,
    /// How many of them are at the front of the log. They leave no older segment behind, so their
    /// tombstones can be dropped.
    front: usize,
    /// With more tokens than this, a walk over the index is cheaper.
    tokens_max: usize,
    tombstones_max: usize,
    found: Mutex<SearchResult>,
}

/// The result of a search.
#[derive(Debug, Default)]
pub(super) struct SearchResult {
    /// The segments whose tombstones are all known.
    removable: BTreeSet<u32>,
    /// The tombstones, each with the last segment that has a record of it.
    tombstones: BTreeMap<Tombstone, u32>,
    /// The tokens of all keys with a record in the `listed` segments, ascending.
    tokens: Vec<(Slot, Token)>,
    listed: BTreeSet<u32>,
}

/// What a pass must rewrite.
#[derive(Debug)]
pub(in crate::storage) struct Found {
    /// The tombstones, each with the segment of its record.
    pub(super) tombstones: BTreeMap<Tombstone, u32>,
    /// The tokens of all keys that may have data in the victims, unless they are many or not all known.
    pub(super) tokens: Option<VecDeque<(Slot, Token)>>,
}

impl VictimSearch {
    pub(super) fn of(victims: Vec<SegmentSpan>, front: usize, tokens_max: usize) -> Self {
        let tombstones_max = TOMBSTONES_MAX;
        VictimSearch { victims, front, tokens_max, tombstones_max, found: Mutex::default() }
    }

    /// Keeps no more tombstones than fit into `bytes`, if that is given.
    pub(super) fn within(self, bytes: Option<u64>) -> Self {
        let fitting = bytes.map_or(u64::MAX, |bytes| bytes / TOMBSTONE_BYTES);
        VictimSearch { tombstones_max: fitting.min(TOMBSTONES_MAX as u64) as usize, ..self }
    }

    /// Returns the segments that must stay, and what must be rewritten for all others.
    pub(super) fn finish(&self) -> (Vec<u32>, Found) {
        let SearchResult { removable, tombstones, tokens, listed } =
            std::mem::take(&mut *self.found());
        let is_listed = listed.len() == self.victims.len() && tokens.len() <= self.tokens_max;
        let searched = self.victims[self.front..].iter().map(|one| one.segment);
        (
            searched.filter(|segment| !removable.contains(segment)).collect(),
            Found { tombstones, tokens: is_listed.then(|| tokens.into()) },
        )
    }

    fn found(&self) -> MutexGuard<'_, SearchResult> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Examine for VictimSearch {
    fn examine(&self, name: &str, contents: &mut dyn Read) {
        let Some(place) =
            self.victims.iter().position(|span| Some(span.segment) == segment_number(name))
        else {
            return;
        };
        let span = self.victims[place];
        let is_front = place < self.front;
        let is_listing = self.found().tokens.len() <= self.tokens_max;
        if is_front && !is_listing {
            return;
        }
        let mut tokens = Vec::new();
        let note_key =
            |slot, key: &[u8]| tokens.extend(is_listing.then(|| (slot, Token::of_stored(key))));
        let (segment, mut tombstones, mut has_slot_reset) = (span.segment, Vec::new(), false);
        let room = self.tombstones_max.saturating_sub(self.found().tombstones.len());
        let read = span.read(contents, note_key, |met| match met {
            _ if is_front || tombstones.len() > room => {}
            Record::Entry { slot, key, entry, .. } => {
                // A record with a value in this segment needs no extra care: either a later record
                // has replaced it, or the entry is rewritten when the value is moved.
                if entry.values().iter().all(|(_, stored)| stored.pointer().segment < segment) {
                    tombstones.push(Tombstone::Key(slot, key));
                }
            }
            Record::HintDone { id } => tombstones.push(Tombstone::Hint(id)),
            Record::SlotReset { .. } => has_slot_reset = true,
            // The index points to these records, or the checkpoint replaces them.
            Record::Hint { .. }
            | Record::Clock { .. }
            | Record::Mark { .. }
            | Record::RangeContext(_)
            | Record::Recovering { .. }
            | Record::Retired { .. }
            | Record::Refused { .. } => {}
        });
        if is_listing && read.is_ok() {
            let mut found = self.found();
            found.tokens.append(&mut tokens);
            found.tokens.sort_unstable();
            found.tokens.dedup();
            found.listed.insert(segment);
        }
        match read {
            _ if is_front => {}
            // Rewritten at the end of the log, a slot reset would also wipe out all newer records
            // of the slot.
            Ok(()) if has_slot_reset => {}
            Ok(()) if tombstones.len() > room => {}
            Ok(()) => {
                let mut found = self.found();
                found.removable.insert(segment);
                found
                    .tombstones
                    .extend(tombstones.into_iter().map(|tombstone| (tombstone, segment)));
            }
            Err(why) => log::warn!(
                "{name} cannot be read: {why}; it stays until all older segments are gone; if it is damaged, `ringdove verify DATA-DIRECTORY` names its keys"
            ),
        }
    }
}
