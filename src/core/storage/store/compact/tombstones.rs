//! Finds the tombstones in a victim segment: records that cancel older records, but that the index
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

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::key::Key;
use crate::ring::Slot;
use crate::storage::files::names::segment_number;
use crate::storage::log::record::Record;
use crate::storage::log::span::SegmentSpan;
use crate::storage::{Examine, HintId};

/// The most tombstones that a pass keeps in memory. A segment with more waits until it is the oldest.
const TOMBSTONES_MAX: usize = 1 << 17;

/// The key or hint that a tombstone is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::storage) enum Tombstone {
    Key(Slot, Key),
    Hint(HintId),
}

/// A search for tombstones, which runs on the thread that reads the victim segments ahead.
#[derive(Debug)]
pub(in crate::storage) struct TombstoneSearch {
    wanted: Vec<SegmentSpan>,
    found: Mutex<SearchResult>,
}

/// The result of a search.
#[derive(Debug, Default)]
pub(super) struct SearchResult {
    /// The segments whose tombstones are all known.
    removable: BTreeSet<u32>,
    /// The tombstones, each with the last segment that has a record of it.
    tombstones: BTreeMap<Tombstone, u32>,
}

impl TombstoneSearch {
    pub(super) fn of(wanted: Vec<SegmentSpan>) -> Self {
        TombstoneSearch { wanted, found: Mutex::default() }
    }

    /// Returns the segments that must stay, and the tombstones of all others.
    pub(super) fn finish(&self) -> (Vec<u32>, BTreeMap<Tombstone, u32>) {
        let SearchResult { removable: whole, tombstones } = std::mem::take(&mut *self.found());
        let wanted = self.wanted.iter().map(|one| one.segment);
        (wanted.filter(|segment| !whole.contains(segment)).collect(), tombstones)
    }

    fn found(&self) -> MutexGuard<'_, SearchResult> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Examine for TombstoneSearch {
    fn examine(&self, name: &str, contents: &mut dyn Read) {
        let is_it = |span: &&SegmentSpan| Some(span.segment) == segment_number(name);
        let Some(span) = self.wanted.iter().find(is_it) else { return };
        let (segment, mut tombstones, mut has_slot_reset) = (span.segment, Vec::new(), false);
        let room = TOMBSTONES_MAX.saturating_sub(self.found().tombstones.len());
        let read = span.read(contents, |met| match met {
            _ if tombstones.len() > room => {}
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
        match read {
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
                "{name} is damaged: {why}; it stays until all older segments are gone; `ringdove verify DATA-DIRECTORY` names its keys"
            ),
        }
    }
}
