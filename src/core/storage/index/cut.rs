//! A cut: the state of the index at one moment, as far as the runs do not have it yet.
//!
//! Each changed entry has the *stamp* of the cut that will save it. A cut copies the slots in short
//! steps between requests. What is about to change is copied first, so the result is that of
//! one moment. Another thread then writes the changed entries as a run.
//!
//! Invariant: a change stays in memory until a run has it. So a cut can be lost at any time, and the
//! next one then has its entries too. Not here: the copying (`saving`), and when cuts are taken and
//! written (`store`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;

use ringdove_protocol::causality::Dot;
use ringdove_protocol::fields::Reader;
use ringdove_protocol::ring::Slot;

use super::entry::IndexEntry;
use super::name_changes::{self, Chunk};
use crate::storage::files::index_files::IndexFiles;
use crate::storage::runs::NAME_FRONT;
use crate::storage::runs::run::{Run, RunPlan, RunWriter};
use crate::storage::{HintId, Position};

/// The changes that no run has yet.
#[derive(Debug)]
pub(in crate::storage) struct Unsaved {
    /// The number of the next cut.
    pub(super) next: u64,
    /// The number of the last cut that is in the runs.
    pub(super) saved: u64,
    /// How many entries have changed since the last cut began, and their memory.
    pub(in crate::storage) entries: u64,
    pub(in crate::storage) bytes: u64,
    /// The memory of the entries in the cuts that are not in the runs.
    pub(in crate::storage) bytes_in_cuts: u64,
    /// The slots with notes of removals, and those in which some of the notes can be dropped.
    pub(super) with_removals: BTreeSet<Slot>,
    pub(super) outdated: Vec<Slot>,
    /// The last note that has been looked at in the last of those slots.
    pub(super) outdated_after: Option<Position>,
}

impl Unsaved {
    /// Nothing has changed since the cut with this number.
    pub(super) fn after(saved: u64) -> Self {
        Unsaved {
            next: saved + 1,
            saved,
            entries: 0,
            bytes: 0,
            bytes_in_cuts: 0,
            with_removals: BTreeSet::new(),
            outdated: Vec::new(),
            outdated_after: None,
        }
    }

    /// Whether any cut has begun.
    pub(in crate::storage) fn has_cuts(&self) -> bool {
        self.next > 1
    }

    /// The stamp of an entry that changes now.
    #[inline]
    pub(super) fn stamp(&self) -> u16 {
        self.next as u16
    }

    /// The stamp of an entry that comes from a run.
    pub(super) fn saved_stamp(&self) -> u16 {
        self.saved as u16
    }

    /// Whether the change with this stamp is in no run. After 65,536 cuts a stamp comes round, and
    /// its entry is merely saved again.
    #[inline]
    pub(super) fn has(&self, stamp: u16) -> bool {
        u64::from(stamp.wrapping_sub(self.saved_stamp()).wrapping_sub(1)) < self.next - self.saved
    }

    /// Counts the change of an entry that then takes this much memory.
    #[inline]
    pub(super) fn count(&mut self, before: Option<&IndexEntry>, bytes: u64) {
        if before.is_none_or(|it| it.stamp() != self.stamp()) {
            self.entries += 1;
            self.bytes += bytes;
        }
    }
}

/// What is copied next of a slot.
#[derive(Debug)]
pub(super) enum CopyStage {
    /// The delete log, after a dot.
    Deletes(Option<Dot>),
    /// The entries, after a position.
    Rows(Option<Position>),
    Done,
}

impl Default for CopyStage {
    fn default() -> Self {
        CopyStage::Deletes(None)
    }
}

/// The copy of one slot. Each step adds a buffer of its own, because growing one would copy all of it.
#[derive(Debug, Default)]
pub(super) struct SlotCopy {
    pub(super) stage: CopyStage,
    /// Whether any entry had changed when the cut began.
    pub(super) has_rows: bool,
    /// The slot's part of the manifest. The deletes are in any order, so `head` ends with those that were
    /// copied out of turn.
    pub(super) head: Vec<u8>,
    pub(super) deletes: Vec<Vec<u8>>,
    pub(super) tail: Vec<u8>,
    /// The dots of the delete log that the steps must skip, because they have changed since the cut began.
    pub(super) changed_deletes: BTreeSet<Dot>,
    /// For each changed entry the key and the value of its row, as two byte strings. An empty value
    /// is a tombstone.
    pub(super) rows: Vec<Vec<u8>>,
    /// The rows that were copied out of turn.
    pub(super) early_rows: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl SlotCopy {
    pub(super) fn end_deletes(&mut self) {
        self.stage = if self.has_rows { CopyStage::Rows(None) } else { CopyStage::Done };
    }

    /// Its part of the manifest, in pieces.
    pub(super) fn state(&self) -> impl Iterator<Item = &Vec<u8>> {
        [&self.head].into_iter().chain(&self.deletes).chain([&self.tail])
    }

    fn write_rows(&self, writer: &mut RunWriter<'_>) -> io::Result<()> {
        let mut add =
            |key: &[u8], value: &[u8]| writer.add(key, Some(value).filter(|it| !it.is_empty()));
        let mut early = self.early_rows.iter().peekable();
        for rows in &self.rows {
            let mut reader = Reader::new(rows);
            while let (Ok(key), Ok(value)) = (reader.byte_string(), reader.byte_string()) {
                while let Some((key, value)) = early.next_if(|(other, _)| &other[..] < key) {
                    add(key, value)?;
                }
                // A change that had no effect has left the entry for the steps to find, too.
                early.next_if(|(other, _)| &other[..] == key);
                add(key, value)?;
            }
        }
        early.try_for_each(|(key, value)| add(key, value))
    }
}

/// The part of a manifest that belongs to no slot.
#[derive(Debug)]
pub(super) struct ShardCopy {
    /// What comes before the hints, and what comes after them.
    pub(super) head: Vec<u8>,
    pub(super) tail: Vec<u8>,
    /// The hints that have been copied, in pieces and in any order.
    pub(super) hints: Vec<Vec<u8>>,
    /// The IDs that the steps have yet to pass.
    pub(super) uncopied: Range<HintId>,
    /// Those of them that were copied early, because they were about to change.
    pub(super) changed_hints: BTreeSet<HintId>,
}

impl ShardCopy {
    /// Its bytes, in order.
    pub(super) fn pieces(&self) -> impl Iterator<Item = &Vec<u8>> {
        [&self.head].into_iter().chain(&self.hints).chain([&self.tail])
    }
}

/// The state of the index at one moment.
#[derive(Debug)]
pub(in crate::storage) struct Cut {
    pub(in crate::storage) number: u64,
    /// The part of the manifest that belongs to no slot; `None` if the cut gets no manifest.
    pub(super) state: Option<ShardCopy>,
    /// The records of all range contexts, with which the manifest ends.
    pub(super) range_contexts: Vec<u8>,
    /// The slots whose copies are not complete.
    pub(super) waiting: BTreeSet<Slot>,
    pub(super) slots: BTreeMap<Slot, SlotCopy>,
    /// The changes of names, from old to new.
    pub(super) names: Vec<Arc<Chunk>>,
    /// The number of changed entries.
    pub(in crate::storage) rows: u64,
}

impl Cut {
    /// About the size of its run and its manifest.
    pub(in crate::storage) fn bytes(&self) -> u64 {
        let slots = self.slots.values().flat_map(|slot| {
            let early = slot.early_rows.iter().flat_map(|(key, value)| [key, value]);
            slot.state().chain(&slot.rows).chain(early).map(Vec::len)
        });
        let names = self.names.iter().map(|chunk| chunk.byte_len());
        slots
            .chain(names)
            .chain(self.state.iter().flat_map(ShardCopy::pieces).map(Vec::len))
            .sum::<usize>() as u64
    }

    /// Frees the memory of a cut that has been written.
    pub(in crate::storage) fn free_copies(&mut self) {
        self.slots.clear();
        self.state = None;
    }

    /// Writes the changes as a run, if there are any. Blocks.
    pub(in crate::storage) fn write_run(
        &self,
        files: &dyn IndexFiles,
        plan: RunPlan,
    ) -> io::Result<Option<Run>> {
        if self.rows == 0 && self.names.is_empty() {
            return Ok(None);
        }
        let run = Run::create(files, plan, &mut |writer| {
            let mut row = NAME_FRONT.to_vec();
            for (name, exists) in
                name_changes::merged(self.names.iter().map(|it| &**it).collect(), &[])
            {
                row.truncate(NAME_FRONT.len());
                row.extend_from_slice(name);
                writer.add(&row, exists.then_some(&[]))?;
            }
            self.slots.values().try_for_each(|slot| slot.write_rows(writer))
        });
        run.map(Some)
    }
}
