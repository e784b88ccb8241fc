//! The records of a segment that cancel older ones, and of which the index does not know: a key is gone or lost a sibling, or a
//! hint was delivered. If a segment goes before an older one, they must be written again, or the older records would count again.
//!
//! Invariant: a segment is left out unless all of these are known. So a damaged one is, and one in which a slot starts over,
//! because that record must keep its place in the log. Not here: writing them (`walk`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::key::Key;
use crate::ring::Slot;
use crate::storage::files::names::segment_number;
use crate::storage::log::key_file::{ScannedRecord, SegmentSpan};
use crate::storage::log::record::Record;
use crate::storage::{Examine, HintId};

/// The subject of such a record.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::storage) enum Tombstone {
    Key(Slot, Key),
    Hint(HintId),
}

/// The search for them, on the thread that reads segments ahead.
#[derive(Debug)]
pub(in crate::storage) struct TombstoneSearch {
    wanted: Vec<SegmentSpan>,
    found: Mutex<SearchResult>,
}

/// The result of a search.
#[derive(Debug, Default)]
pub(super) struct SearchResult {
    /// The segments that can go.
    removable: BTreeSet<u32>,
    /// Each with the last segment that has a record of it.
    tombstones: BTreeMap<Tombstone, u32>,
}

impl TombstoneSearch {
    pub(super) fn of(wanted: Vec<SegmentSpan>) -> Self {
        TombstoneSearch { wanted, found: Mutex::default() }
    }

    /// The segments that must stay, and the cancels of all others.
    pub(super) fn finish(&self) -> (Vec<u32>, BTreeMap<Tombstone, u32>) {
        let SearchResult { removable: whole, tombstones: cancels } =
            std::mem::take(&mut *self.found());
        let wanted = self.wanted.iter().map(|one| one.segment);
        (wanted.filter(|segment| !whole.contains(segment)).collect(), cancels)
    }

    fn found(&self) -> MutexGuard<'_, SearchResult> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Examine for TombstoneSearch {
    fn examine(&self, name: &str, bytes: &[u8]) {
        let is_it = |stretch: &&SegmentSpan| Some(stretch.segment) == segment_number(name);
        let Some(stretch) = self.wanted.iter().find(is_it) else { return };
        let (segment, mut cancels, mut starts_over) = (stretch.segment, Vec::new(), false);
        let read = stretch.read(bytes, |met| match met {
            ScannedRecord::Other(Record::Entry { slot, key, entry, .. }) => {
                // A value in this segment is either replaced by a later record, or will be moved with its entry.
                if entry.values().iter().all(|(_, stored)| stored.place().segment < segment) {
                    cancels.push(Tombstone::Key(slot, key));
                }
            }
            ScannedRecord::Other(Record::HintDone { id }) => cancels.push(Tombstone::Hint(id)),
            ScannedRecord::Other(Record::SlotReset { .. }) => starts_over = true,
            // The index knows of these, or the checkpoint has them.
            ScannedRecord::Short(..)
            | ScannedRecord::Other(
                Record::Hint { .. }
                | Record::Clock { .. }
                | Record::Mark { .. }
                | Record::Recovering { .. }
                | Record::Retired { .. }
                | Record::Refused { .. },
            ) => {}
        });
        match read {
            Ok(_) if starts_over => {}
            Ok(_) => {
                let mut found = self.found();
                found.removable.insert(segment);
                found.tombstones.extend(cancels.into_iter().map(|cancel| (cancel, segment)));
            }
            Err(why) => log::warn!(
                "{name} is damaged: {why}; it stays until all older segments are gone; `ringdove verify DATA-DIRECTORY` names its keys"
            ),
        }
    }
}
