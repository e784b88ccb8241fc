//! Compaction: the deadest segments are emptied by moving their live data to the end of the log, and then removed.
//!
//! ```text
//! much of the log is dead (`due`)
//!   ▼ segments are chosen (`choice`)
//!   ▼ on another thread: they are read ahead, and searched for records that older segments need (`cancels`)
//!   ▼ a few at a time: these, and the keys, deletes and hints with data in the segments, are written again (`walk`)
//! all of it is durable, and nobody reads from these segments any more
//!   ▼ on another thread: the checkpoint is saved, the segments are removed
//! ```
//!
//! Invariant: a crash at any moment leaves a log with the same contents. A moved value keeps its bytes, damaged or not.
//! Not here: the form of the checkpoint (`checkpoint`).

mod pacing;
mod tombstones;
mod victims;
mod walk;

pub(in crate::storage) use walk::Unreadable;

use std::collections::BTreeMap;
use std::sync::Arc;

use self::tombstones::{Tombstone, TombstoneSearch};
use crate::key::Key;
use crate::ring::Slot;
use crate::rules::{Rule, holds};
use crate::storage::files::names::{file_name, key_file};
use crate::storage::log::checkpoint::{Checkpoint, Counters};
use crate::storage::log::record::RecordWriter;
use crate::storage::{Disk, FileName, HintId, Position, Store, VictimSegments};

/// How far a compaction is.
#[derive(Debug, Default)]
pub(in crate::storage) enum Compaction {
    /// There is none.
    #[default]
    Idle,
    /// The segments are read ahead, because values are moved on the shard's thread.
    Reading(VictimSegments, Arc<TombstoneSearch>),
    /// They are being emptied.
    Moving(VictimSegments, Cursor),
    /// They are empty, and can go once everything up to the checkpoint is durable.
    Moved { victims: VictimSegments, checkpoint: Box<Checkpoint>, released: bool },
}

impl Compaction {
    /// Whether it empties this segment.
    pub(super) fn empties(&self, segment: u32) -> bool {
        match self {
            Compaction::Idle => false,
            Compaction::Reading(going, _)
            | Compaction::Moving(going, _)
            | Compaction::Moved { victims: going, .. } => going.has(segment),
        }
    }
}

/// Where the walk goes on.
#[derive(Debug)]
pub(in crate::storage) enum Cursor {
    /// Each with the segment of its record.
    Tombstones(BTreeMap<Tombstone, u32>),
    Keys(Slot, Option<Position>),
    Hints(HintId),
}

/// The progress of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompactionProgress {
    /// Data were moved or looked at, and there are more.
    More,
    /// There is no room to move anything.
    NoRoom,
    /// The segments are empty: see [`Store::release`].
    Emptied,
}

/// A value that cannot be read, and so not be moved.
#[derive(Debug)]
pub struct UnmovableValue {
    /// Its slot.
    pub slot: Slot,
    /// Its key.
    pub key: Key,
    /// The hint that it belongs to, if that has rotted: no other node can repair it.
    pub corrupt_hint: Option<HintId>,
    /// The reason.
    pub why: std::io::Error,
}

impl<D: Disk> Store<D> {
    /// Whether there is something to move now.
    pub fn compacts(&self) -> bool {
        let writes = self.poisoned().is_none()
            && self.append_blocked().is_none()
            && !self.needs_tail_repair();
        writes
            && match &self.compaction {
                Compaction::Idle => self.needs_compaction(),
                Compaction::Moving(..) => true,
                Compaction::Reading(..) | Compaction::Moved { .. } => false,
            }
    }

    /// Whether old segments are being emptied or removed, or should be.
    pub fn is_compacting(&self) -> bool {
        !self.begins_pass() || self.needs_compaction()
    }

    /// Whether the next step begins a pass.
    pub fn begins_pass(&self) -> bool {
        matches!(self.compaction, Compaction::Idle)
    }

    /// The segments that are empty and wait for [`Store::release`].
    pub fn emptied(&self) -> Option<&VictimSegments> {
        match &self.compaction {
            Compaction::Moved { victims: going, released: false, .. } => Some(going),
            Compaction::Idle
            | Compaction::Reading(..)
            | Compaction::Moving(..)
            | Compaction::Moved { .. } => None,
        }
    }

    /// Whether emptied segments wait only for a sync.
    pub fn waits_for_sync(&self) -> bool {
        let synced = self.synced();
        matches!(&self.compaction, Compaction::Moved { checkpoint, .. } if checkpoint.made_after > synced)
    }

    /// Nobody will read from a place in the emptied segments any more.
    pub fn release(&mut self) {
        if let Compaction::Moved { released, .. } = &mut self.compaction {
            *released = true;
        }
    }

    /// Moves some data out of the segments that go. `counters` gives those that this process's actor ID has reached.
    pub fn compact(
        &mut self,
        counters: impl FnOnce() -> Counters,
    ) -> Result<CompactionProgress, Box<UnmovableValue>> {
        let (next, result) = match std::mem::take(&mut self.compaction) {
            Compaction::Idle if self.needs_compaction() => {
                (self.begin_pass(), Ok(CompactionProgress::More))
            }
            Compaction::Moving(going, mut cursor) => {
                let added = self.staging.added;
                let moved = self.move_some(&going, &mut cursor);
                self.moved_bytes += self.staging.added - added;
                if matches!(moved, Ok(CompactionProgress::Emptied)) {
                    let checkpoint = Box::new(self.checkpoint(&going, counters()));
                    (Compaction::Moved { victims: going, checkpoint, released: false }, moved)
                } else {
                    (Compaction::Moving(going, cursor), moved)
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

    fn begin_pass(&self) -> Compaction {
        let going = self.choose_victims();
        // No older segment stays behind these.
        let front = self.sealed().iter().take_while(|file| going.has(file.number)).count();
        let searched = going.0[front..].iter().map(|one| self.segments.span(*one)).collect();
        Compaction::Reading(going, Arc::new(TombstoneSearch::of(searched)))
    }

    /// The checkpoint for a log without these segments, as of now.
    fn checkpoint(&self, going: &VictimSegments, counters: Counters) -> Checkpoint {
        let (mut records, mut spots) = (Vec::new(), Vec::new());
        let mut put =
            |write: &dyn Fn(RecordWriter<'_>)| write(RecordWriter::new(&mut records, &mut spots));
        let index = &self.index;
        if !index.retired().is_empty() {
            put(&|scribe| scribe.retired(0, index.retired().actors()));
        }
        index.refused().for_each(|actor| put(&|scribe| scribe.refused(actor)));
        put(&|scribe| scribe.recovering(index.recovering()));
        for slot in index.touched_from(Slot::FIRST) {
            let (clock, mark) = (index.clock(slot), index.mark(slot));
            if !clock.is_empty() {
                put(&|scribe| scribe.clock(slot, clock));
            }
            if !mark.is_empty() {
                put(&|scribe| scribe.mark(slot, mark));
            }
        }
        // No ID may be used twice. While the last hint waits, its own record tells, and this one would remove it.
        let last = HintId(index.next_hint().0 - 1);
        if index.hint(last).is_none() {
            put(&|scribe| scribe.hint_done(last));
        }
        let (removed, made_after) = (self.segments.removed_with(going), self.staging.last_staged());
        Checkpoint { removed, made_after, counters, records }
    }

    /// The removal of emptied segments, once it may happen.
    pub(in crate::storage) fn removal(&self) -> Option<Removal> {
        match &self.compaction {
            Compaction::Moved { victims: going, checkpoint, released: true }
                if checkpoint.made_after <= self.synced() || !holds(Rule::RemoveDurably) =>
            {
                let gone =
                    going.0.iter().flat_map(|one| [key_file(*one), file_name(*one)]).collect();
                Some(Removal { saved: checkpoint.files(), gone })
            }
            Compaction::Idle
            | Compaction::Reading(..)
            | Compaction::Moving(..)
            | Compaction::Moved { .. } => None,
        }
    }

    /// The segments that must be read ahead, and the search in them.
    pub(in crate::storage) fn read_ahead(&self) -> Option<(Vec<FileName>, Arc<TombstoneSearch>)> {
        let Compaction::Reading(going, search) = &self.compaction else { return None };
        Some((going.0.iter().copied().map(file_name).collect(), Arc::clone(search)))
    }

    /// They are in memory, as far as that helps.
    pub(in crate::storage) fn on_victims_read(&mut self) {
        let Compaction::Reading(mut going, search) = std::mem::take(&mut self.compaction) else {
            unreachable!("a pass waits for its job")
        };
        let (staying, cancels) = search.finish();
        going.0.retain(|segment| !staying.contains(segment));
        staying.into_iter().for_each(|segment| self.segments.pin(segment));
        if !going.0.is_empty() {
            self.compaction = Compaction::Moving(going, Cursor::Tombstones(cancels));
        }
    }

    /// The emptied segments are removed.
    pub(in crate::storage) fn on_victims_removed(&mut self) {
        let Compaction::Moved { victims: going, checkpoint, .. } =
            std::mem::take(&mut self.compaction)
        else {
            unreachable!("a pass waits for its job")
        };
        self.index.on_segments_removed(&checkpoint.removed);
        self.moved.removed(&going);
        self.segments.remove(checkpoint.removed);
    }
}

/// The removal of emptied segments.
pub(in crate::storage) struct Removal {
    /// The files that must be saved before.
    pub(in crate::storage) saved: Vec<(FileName, Vec<u8>)>,
    /// The segments.
    pub(in crate::storage) gone: Vec<FileName>,
}
