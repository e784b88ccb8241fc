//! Compaction: the oldest segments are emptied by moving their live data to the end of the log, and then removed.
//!
//! ```text
//! much of the log is dead
//!   ▼ on another thread: the oldest segments are read ahead
//!   ▼ a few at a time: keys, deletes and hints with data in the oldest segments are written again, in one walk
//! all of it is durable, and nobody reads from these segments any more
//!   ▼ on another thread: the checkpoint is saved, the segments are removed
//! the log begins with a later segment
//! ```
//!
//! The oldest go first, whatever they hold. So the log stays one unbroken run of batches; a delete leaves nothing behind,
//! because no older segment has an earlier record of its key; and the cost has a bound: while the log passes once, live
//! data are written again once at most. (A log-structured file system chooses segments by what they would free,
//! Rosenblum and Ousterhout 1992. That moves less where some data never change, but must keep removals for as long as
//! any older segment exists.)
//!
//! Invariant: a crash at any moment leaves a log with the same contents. A moved value keeps its bytes, damaged or not.
//! Not here: when it is due (`due`), the walk (`walk`), and the form of the checkpoint (`checkpoint`).

mod due;
mod walk;

pub(in crate::storage) use walk::Unreadable;

use crate::key::Key;
use crate::ring::Slot;
use crate::rules::{Rule, holds};
use crate::storage::files::names::{file_name, key_file};
use crate::storage::log::checkpoint::{Checkpoint, Counters};
use crate::storage::log::record::Scribe;
use crate::storage::{Disk, FileName, HintId, Position, Store};

/// How far a compaction is.
#[derive(Debug)]
pub(in crate::storage) enum Compaction {
    /// There is none.
    Idle,
    /// The segments up to this one are read ahead, because values are moved on the shard's thread.
    Reading(u32),
    /// The segments up to this one are being emptied.
    Moving(u32, Cursor),
    /// They are empty, and can go once everything up to the checkpoint is durable.
    Moved { checkpoint: Box<Checkpoint>, released: bool },
}

/// Where the walk goes on.
#[derive(Debug, Clone)]
pub(in crate::storage) enum Cursor {
    Keys(Slot, Option<Position>),
    Hints(HintId),
}

/// The progress of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compacted {
    /// Data were moved or looked at, and there are more.
    More,
    /// There is no room to move anything.
    NoRoom,
    /// The oldest segments are empty: see [`Store::release`].
    Emptied,
}

/// A value that cannot be read, and so not be moved.
#[derive(Debug)]
pub struct CannotMove {
    /// Its slot.
    pub slot: Slot,
    /// Its key.
    pub key: Key,
    /// The hint that it belongs to, if that has rotted: no other node can repair it.
    pub rotten_hint: Option<HintId>,
    /// The reason.
    pub why: std::io::Error,
}

impl<D: Disk> Store<D> {
    /// Whether there is something to move now.
    pub fn compacts(&self) -> bool {
        let writes = self.poisoned().is_none() && self.stuck().is_none() && !self.needs_mending();
        writes
            && match &self.compaction {
                Compaction::Idle => self.to_empty().is_some(),
                Compaction::Moving(..) => true,
                Compaction::Reading(_) | Compaction::Moved { .. } => false,
            }
    }

    /// Whether old segments are being emptied or removed, or should be.
    pub fn is_compacting(&self) -> bool {
        self.going().is_some()
    }

    /// The last of the segments that are being emptied, or will be in a moment.
    pub(super) fn going(&self) -> Option<u32> {
        match &self.compaction {
            Compaction::Idle => self.to_empty(),
            Compaction::Reading(through) | Compaction::Moving(through, _) => Some(*through),
            Compaction::Moved { checkpoint, .. } => Some(checkpoint.first - 1),
        }
    }

    /// Whether the next step begins a pass.
    pub fn begins_pass(&self) -> bool {
        matches!(self.compaction, Compaction::Idle)
    }

    /// The last of the segments that are empty and wait for [`Store::release`].
    pub fn emptied(&self) -> Option<u32> {
        match &self.compaction {
            Compaction::Moved { checkpoint, released: false, .. } => Some(checkpoint.first - 1),
            Compaction::Idle
            | Compaction::Reading(_)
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

    /// Moves some data out of the oldest segments. `counters` gives those that this process's actor ID has reached.
    pub fn compact(
        &mut self,
        counters: impl FnOnce() -> Counters,
    ) -> Result<Compacted, Box<CannotMove>> {
        let (through, mut cursor) = match &self.compaction {
            Compaction::Moving(through, cursor) => (*through, cursor.clone()),
            Compaction::Moved { .. } => return Ok(Compacted::Emptied),
            Compaction::Reading(_) => return Ok(Compacted::More),
            Compaction::Idle => {
                if let Some(through) = self.to_empty() {
                    self.compaction = Compaction::Reading(through);
                }
                return Ok(Compacted::More);
            }
        };
        let added = self.staging.added;
        let moved = self.move_some(through, &mut cursor, counters);
        self.moved_bytes += self.staging.added - added;
        moved
    }

    /// The checkpoint for a log without the segments up to `through`, as of now.
    fn checkpoint(&self, through: u32, counters: Counters) -> Checkpoint {
        let (mut records, mut spots) = (Vec::new(), Vec::new());
        let mut put = |write: &dyn Fn(Scribe<'_>)| write(Scribe::new(&mut records, &mut spots));
        let index = &self.index;
        if !index.dead().is_empty() {
            put(&|scribe| scribe.dead(0, index.dead().actors()));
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
        put(&|scribe| scribe.hint_done(HintId(index.next_hint().0 - 1)));
        let (before, made_after) = (self.segments.end_of(through), self.staging.last_staged());
        Checkpoint { first: through + 1, before, made_after, counters, records }
    }

    /// The removal of emptied segments, once it may happen.
    pub(in crate::storage) fn removal(&self) -> Option<Removal> {
        match &self.compaction {
            Compaction::Moved { checkpoint, released: true }
                if checkpoint.made_after <= self.synced() || !holds(Rule::RemoveDurably) =>
            {
                let old = self.segments.first()..checkpoint.first;
                let gone = old.flat_map(|one| [key_file(one), file_name(one)]).collect();
                Some(Removal { saved: checkpoint.files(), gone, through: checkpoint.first - 1 })
            }
            Compaction::Idle
            | Compaction::Reading(_)
            | Compaction::Moving(..)
            | Compaction::Moved { .. } => None,
        }
    }

    /// The segments that must be read ahead, up to the returned one.
    pub(in crate::storage) fn read_ahead(&self) -> Option<(Vec<FileName>, u32)> {
        let Compaction::Reading(through) = self.compaction else { return None };
        Some(((self.segments.first()..=through).map(file_name).collect(), through))
    }

    /// The segments up to this one are in memory, as far as that helps.
    pub(in crate::storage) fn was_read(&mut self, through: u32) {
        self.compaction = Compaction::Moving(through, Cursor::Keys(Slot::FIRST, None));
    }

    /// The segments up to this one are removed.
    pub(in crate::storage) fn removed(&mut self, through: u32) {
        self.segments.removed(through);
        self.index.removed(through);
        self.moved.removed(through);
        self.compaction = Compaction::Idle;
    }
}

/// The removal of the oldest segments.
pub(in crate::storage) struct Removal {
    /// The files that must be saved before.
    pub(in crate::storage) saved: Vec<(FileName, Vec<u8>)>,
    /// The segments.
    pub(in crate::storage) gone: Vec<FileName>,
    /// The last of them.
    pub(in crate::storage) through: u32,
}
