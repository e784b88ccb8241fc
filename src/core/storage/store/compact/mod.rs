//! Compaction: copies the live data of the segments with the most garbage to the end of the log,
//! then removes those segments.
//!
//! One *pass* has these stages:
//!
//! 1. The log has too much garbage (`pacing`), and victim segments are chosen (`victims`).
//! 2. Another thread reads the victims into the page cache, and finds their keys, and the tombstones
//!    that older segments still need (`search`).
//! 3. In short *steps* between requests, the shard rewrites these tombstones and all keys, deletes
//!    and hints with data in the victims, and then copies the clocks for the checkpoint (`walk`).
//! 4. The pass waits until the rewritten data are durable, no request reads from the victims, and
//!    the manifest of the index is past them.
//! 5. Another thread saves the checkpoint, then removes the victims.
//!
//! Invariant: a crash at any moment leaves a log with the same contents. A moved value keeps its
//! bytes, even if they are corrupt. Not here: the format of the checkpoint (`checkpoint`).

mod pacing;
mod search;
mod victims;
mod walk;

pub(in crate::storage) use victims::PassStart;
pub(in crate::storage) use walk::Unreadable;

use std::collections::VecDeque;
use std::sync::Arc;

use ringdove_protocol::causality::Dot;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::rules::{Rule, holds};

use self::search::{Found, VictimSearch};
use super::read_ahead::Scan;
use crate::storage::files::names::file_name;
use crate::storage::log::checkpoint::{Checkpoint, Counters};
use crate::storage::log::record::RecordWriter;
use crate::storage::{FileName, HintId, Position, Store, VictimSegments};

/// A walk passes this many entries in the time that it takes to look one up.
const ENTRIES_PER_LOOKUP: u64 = 16;

/// This many are looked up in a store of any size.
const TOKENS_MIN: u64 = 4;

/// The stage of the current compaction pass.
#[derive(Debug, Default)]
pub(in crate::storage) enum Compaction {
    /// No pass is running.
    #[default]
    Idle,
    /// The victims are being read into the page cache, so that moving their values does not block
    /// the shard's thread.
    Reading(VictimSegments, Arc<VictimSearch>),
    /// The victims' live data are being moved.
    Moving(VictimSegments, Cursor),
    /// The victims have no live data left. They can be removed once they are `released` and
    /// everything up to the checkpoint is durable.
    Moved { victims: VictimSegments, checkpoint: Box<Checkpoint>, released: bool },
}

/// The position at which the next step continues.
#[derive(Debug)]
pub(in crate::storage) enum Cursor {
    /// The tombstones that remain to be rewritten.
    Tombstones(Found),
    /// The keys with these tokens, after a position. The rows of the first `warmed` were read ahead.
    Tokens {
        tokens: VecDeque<(Slot, Token)>,
        after: Option<Position>,
        warmed: usize,
    },
    /// All keys, from a slot on.
    Keys(Slot, Option<Position>),
    /// A slot's delete log, after this dot.
    Deletes(Slot, Option<Dot>),
    Hints(HintId),
    /// All data are moved. The checkpoint has these records for the slots before `next`.
    Clocks {
        next: Option<Slot>,
        records: Vec<u8>,
    },
}

/// The outcome of a compaction step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompactionProgress {
    /// The step made progress, and there is more to do.
    More,
    /// There is no room to move anything.
    NoRoom,
    /// The victims have no live data left: see [`Store::release`].
    Emptied,
}

/// A value that compaction cannot move because it cannot be read.
#[derive(Debug)]
pub struct UnmovableValue {
    /// The slot of the value's key.
    pub slot: Slot,
    /// The value's key.
    pub key: Key,
    /// The hint that the value belongs to, if the value is corrupt. No other node can repair a
    /// hint.
    pub corrupt_hint: Option<HintId>,
    /// The reason.
    pub why: std::io::Error,
}

impl Store {
    /// Whether [`Store::compact`] has work to do now.
    pub fn compacts(&self) -> bool {
        let writes = self.poisoned().is_none()
            && self.append_blocked().is_none()
            && !self.needs_tail_repair();
        writes
            && match &self.compaction {
                // The garbage of a dropped slot shows only when it has been counted.
                Compaction::Idle => self.needs_compaction() && !self.index.is_dropping(),
                Compaction::Moving(..) => {
                    !self.awaits_reads(Scan::Compaction) && !self.awaits_reads(Scan::Moves)
                }
                Compaction::Reading(..) | Compaction::Moved { .. } => false,
            }
    }

    /// Whether a pass is running or should start.
    pub fn is_compacting(&self) -> bool {
        !self.begins_pass() || self.needs_compaction() || self.index.is_dropping()
    }

    /// Whether no pass is running, so that the next step would start one.
    pub fn begins_pass(&self) -> bool {
        matches!(self.compaction, Compaction::Idle)
    }

    /// The victims, if they have no live data left and wait for [`Store::release`].
    pub fn emptied(&self) -> Option<&VictimSegments> {
        match &self.compaction {
            Compaction::Moved { victims, released: false, .. } => Some(victims),
            Compaction::Idle
            | Compaction::Reading(..)
            | Compaction::Moving(..)
            | Compaction::Moved { .. } => None,
        }
    }

    /// Whether the emptied victims cannot be removed, or a cut cannot be written, before the next
    /// fsync.
    pub fn waits_for_sync(&self) -> bool {
        let synced = self.synced();
        matches!(&self.compaction, Compaction::Moved { checkpoint, .. } if checkpoint.made_after > synced)
            || self.cut_waits_for_sync()
    }

    /// Declares that no request holds a pointer into the emptied victims any more, so that they may
    /// be removed.
    pub fn release(&mut self) {
        if let Compaction::Moved { released, .. } = &mut self.compaction {
            *released = true;
        }
    }

    /// Runs one step of compaction. `counters` returns the dot counters that this process's actor
    /// has reached, for the checkpoint.
    pub fn compact(
        &mut self,
        counters: impl FnOnce() -> Counters,
    ) -> Result<CompactionProgress, Box<UnmovableValue>> {
        let (next, result) = match std::mem::take(&mut self.compaction) {
            Compaction::Idle if self.needs_compaction() => {
                (self.begin_pass(), Ok(CompactionProgress::More))
            }
            Compaction::Moving(victims, mut cursor) => {
                let added = self.staging.added;
                let moved = self.move_some(&victims, &mut cursor);
                self.moved_bytes += self.staging.added - added;
                // Its own writes must not count, or compaction would speed itself up.
                self.written_at_step = self.staging.added_with_values();
                if let (Ok(CompactionProgress::Emptied), Cursor::Clocks { records, .. }) =
                    (&moved, &cursor)
                {
                    // The checkpoint is taken after the last move, so waiting until it is durable
                    // also covers all moved data.
                    let checkpoint = Box::new(self.checkpoint(&victims, records, counters()));
                    (Compaction::Moved { victims, checkpoint, released: false }, moved)
                } else {
                    (Compaction::Moving(victims, cursor), moved)
                }
            }
            same @ Compaction::Moved { .. } => (same, Ok(CompactionProgress::Emptied)),
            same @ (Compaction::Idle | Compaction::Reading(..)) => {
                (same, Ok(CompactionProgress::More))
            }
        };
        self.compaction = next;
        result
    }

    fn begin_pass(&mut self) -> Compaction {
        let victims = self.choose_victims();
        self.last_pass = Some(self.pass_start());
        let front = self.sealed().iter().take_while(|file| victims.has(file.number)).count();
        let spans = victims.0.iter().map(|one| self.segments.span(*one)).collect();
        let tokens_max = (self.index.counts.entries / ENTRIES_PER_LOOKUP).max(TOKENS_MIN) as usize;
        let search = VictimSearch::of(spans, front, tokens_max).within(self.cuts.memory_max);
        Compaction::Reading(victims, Arc::new(search))
    }

    /// Appends a slot's records for the checkpoint. The slots need not be from the same moment,
    /// because all their later changes are in the log, which is replayed on top of the checkpoint.
    fn add_to_checkpoint(&self, slot: Slot, records: &mut Vec<u8>) {
        let mut spots = Vec::new();
        let mut put =
            |write: &dyn Fn(RecordWriter<'_>)| write(RecordWriter::new(records, &mut spots));
        let clock = self.index.clock(slot);
        if !clock.is_empty() {
            put(&|writer| writer.clock(slot, clock));
        }
        let mark = self.index.mark(slot);
        if !mark.is_empty() {
            put(&|writer| writer.mark(slot, mark));
        }
        self.index
            .range_contexts(slot)
            .for_each(|range| put(&|writer| writer.range_context(range)));
    }

    /// Builds the checkpoint for the log without these victims, from the records of all slots.
    fn checkpoint(
        &self,
        victims: &VictimSegments,
        of_slots: &[u8],
        counters: Counters,
    ) -> Checkpoint {
        let (mut records, mut spots) = (Vec::new(), Vec::new());
        let mut put =
            |write: &dyn Fn(RecordWriter<'_>)| write(RecordWriter::new(&mut records, &mut spots));
        let index = &self.index;
        // The retired actors come first, because the dot sets below refer to that list.
        if !index.retired().is_empty() {
            put(&|writer| writer.retired(0, index.retired().actors()));
        }
        index.refused().for_each(|actor| put(&|writer| writer.refused(actor)));
        put(&|writer| writer.recovering(index.recovering()));
        records.extend_from_slice(of_slots);
        // Preserve the highest hint ID, so that no ID is used twice. If that hint is undelivered,
        // its own record does so, and a "hint done" record would delete it.
        let last = HintId(index.next_hint().0 - 1);
        if index.hint(last).is_none() {
            RecordWriter::new(&mut records, &mut spots).hint_done(last);
        }
        let (removed, made_after) =
            (self.segments.removed_with(victims), self.staging.last_staged());
        Checkpoint { removed, made_after, counters, records }
    }

    /// The files to save and to remove, once the victims may be removed.
    pub(in crate::storage) fn removal(&self) -> Option<Removal> {
        match &self.compaction {
            // Wait for the fsync: until then the victims hold the only durable copy of the moved
            // data.
            Compaction::Moved { victims, checkpoint, released: true }
                if (checkpoint.made_after <= self.synced() || !holds(Rule::RemoveDurably))
                    && !self.must_cut_before(victims)
                    && !self.index.is_dropping() =>
            {
                let gone = victims.0.iter().map(|one| file_name(*one)).collect();
                Some(Removal { saved: checkpoint.files(), gone })
            }
            Compaction::Idle
            | Compaction::Reading(..)
            | Compaction::Moving(..)
            | Compaction::Moved { .. } => None,
        }
    }

    /// The victims that must be read ahead, and the search for their tombstones.
    pub(in crate::storage) fn read_ahead(&self) -> Option<(Vec<FileName>, Arc<VictimSearch>)> {
        let Compaction::Reading(victims, search) = &self.compaction else { return None };
        Some((victims.0.iter().copied().map(file_name).collect(), Arc::clone(search)))
    }

    /// Continues the pass after the victims were read ahead, successfully or not.
    pub(in crate::storage) fn on_victims_read(&mut self) {
        let Compaction::Reading(mut victims, search) = std::mem::take(&mut self.compaction) else {
            unreachable!("a pass waits for its job")
        };
        let (staying, found) = search.finish();
        victims.0.retain(|segment| !staying.contains(segment));
        // Pin the victims whose tombstones are not all known, or the next pass would choose them
        // again.
        staying.into_iter().for_each(|segment| self.segments.pin(segment));
        // The first step must not make up for all that was written since the previous pass.
        self.written_at_step = self.staging.added_with_values();
        if !victims.0.is_empty() {
            self.compaction = Compaction::Moving(victims, Cursor::Tombstones(found));
        }
    }

    /// Ends the pass after the victims' files were removed.
    pub(in crate::storage) fn on_victims_removed(&mut self) {
        let Compaction::Moved { victims, checkpoint, .. } = std::mem::take(&mut self.compaction)
        else {
            unreachable!("a pass waits for its job")
        };
        self.index.on_segments_removed(&checkpoint.removed);
        self.moved.removed(&victims);
        self.note_removed(&victims);
        self.segments.remove(checkpoint.removed);
        if self.index.space().garbage() <= self.reclaiming_allowance() && !self.index.is_dropping()
        {
            self.reclaims_up_to = None;
        }
    }
}

/// The removal of emptied segments.
pub(in crate::storage) struct Removal {
    /// The checkpoint files, which must be durable before anything is removed.
    pub(in crate::storage) saved: Vec<(FileName, Vec<u8>)>,
    /// The files of the victims, including their key files.
    pub(in crate::storage) gone: Vec<FileName>,
}
