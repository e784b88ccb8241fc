//! The store of one shard: its state, and what can be done with it.
//!
//! `changes` has other threads make and remove files, as `jobs`. `compact` empties old segments, and notes in `moved`
//! where data went. `append` writes what `stage` has put into the open batch. `read` has all questions, and `room`
//! knows what the disk still takes. Each of these calls only the ones after it. Beside them are the short way of writes
//! and reads (`usual`), lists of keys (`listed`), and the repair of a value that has rotted (`mend`).

mod append;
mod capacity;
pub(super) mod compact;
pub(super) mod fast_path;
mod file_jobs;
pub(super) mod jobs;
pub(super) mod listed;
mod moved;
mod read;
mod repair_value;
mod stage;

use std::collections::BTreeMap;
use std::time::Duration;

use self::compact::{Compaction, Unreadable};
use self::moved::MovedRanges;
use crate::ring::Slot;
use crate::storage::error::StoreError;
use crate::storage::index::slots::Index;
use crate::storage::log::segment::Segments;
use crate::storage::log::staging::Staging;
use crate::storage::recovery::minted::MintedCounters;
use crate::storage::recovery::recover::{Recovered, recover};
use crate::storage::recovery::tail_repair::TailRepair;
use crate::storage::{Batch, Disk, LogEnd, ValuePointer};

/// Options for opening the store.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// The most bytes of a segment. A small log has shorter ones.
    pub segment_bytes: u32,
    /// The random part of the previous process's actor ID, if it is known: opening finds the counters that it reached,
    /// so that this process can continue them ([`Store::minted_by`]).
    pub last_actor_nonce: Option<u64>,
}

impl Default for Options {
    fn default() -> Self {
        Options { segment_bytes: 64 << 20, last_actor_nonce: None }
    }
}

/// Facts about the opened log.
#[derive(Debug, Clone, Default)]
pub struct Opened {
    /// Batches read.
    pub batches: u64,
    /// Bytes of unsynced, incomplete batches cut off at the end.
    pub torn_bytes: u64,
    /// How long it took, by the caller's clock; filled in by the caller.
    pub took: Duration,
}

/// The log and the index of one shard.
pub struct Store<D: Disk> {
    pub(in crate::storage) disk: D,
    pub(in crate::storage) index: Index,
    pub(in crate::storage) segments: Segments,
    pub(in crate::storage) staging: Staging,
    pub(in crate::storage) segment_bytes: u32,
    /// The end of the log when it was opened.
    end_at_open: ValuePointer,
    pub(in crate::storage) moved: MovedRanges,
    pub(in crate::storage) compaction: Compaction,
    pub(in crate::storage) unreadable: Unreadable,
    /// The bytes of the records that it has written again.
    pub(in crate::storage) moved_bytes: u64,
    /// The bytes of all other records, when the compaction took its last step.
    written_at_step: u64,
    /// The link of the last sealed batch.
    link: u32,
    /// The last batch that was appended, and where it ends: a segment and an offset.
    appended: Batch,
    written: (u32, u32),
    minted: MintedCounters,
    synced: Batch,
    poisoned: Option<String>,
    /// Whether the next segment is being made on another thread.
    job_in_flight: bool,
    /// The reason why the last try to make the next segment failed.
    segment_error: Option<String>,
    /// The reason why no new values are taken although there is room: the rest is kept for deletes and compaction.
    low_space: Option<String>,
    /// Whether the free space must be looked at, because segments were made or removed.
    must_check_space: bool,
    /// Whether key files are not written for now.
    key_files_paused: bool,
    /// The reason why the last append found no room although its segment exists. A copy-on-write file system needs new
    /// blocks even to overwrite data.
    append_blocked: Option<String>,
    /// Repairs that must be done before the first append, because there was no room for them at the start.
    pending_repair: Option<TailRepair>,
}

impl<D: Disk> Store<D> {
    /// Opens a directory, new or used, and reads all of it. Cuts a torn tail; refuses damage.
    pub fn open(disk: D, options: Options) -> Result<(Self, Opened), StoreError> {
        Self::open_synced_to(disk, options, Batch(0))
    }

    /// Like [`Store::open`], for a log that the node note says was synced up to a batch. A broken batch up to that one is
    /// damage, even if it is the last.
    pub fn open_synced_to(
        mut disk: D,
        options: Options,
        synced: Batch,
    ) -> Result<(Self, Opened), StoreError> {
        let recovered = recover(&mut disk, options.last_actor_nonce, synced)?;
        let Recovered { index, segments, last, link, segment, offset, torn_bytes, .. } = recovered;
        let segment_bytes = options.segment_bytes;
        let staging = Staging::new(Batch(last.0 + 1), segment, offset, segment_bytes);
        let store = Store {
            disk,
            index,
            segments,
            staging,
            segment_bytes,
            end_at_open: ValuePointer { segment, offset, len: 0 },
            moved: MovedRanges::default(),
            compaction: Compaction::Idle,
            unreadable: Unreadable::default(),
            moved_bytes: 0,
            written_at_step: 0,
            link,
            appended: last,
            written: (segment, offset),
            minted: recovered.minted,
            synced: recovered.synced,
            poisoned: None,
            job_in_flight: false,
            segment_error: None,
            low_space: None,
            must_check_space: true,
            key_files_paused: false,
            append_blocked: None,
            pending_repair: recovered.pending_repair,
        };
        Ok((store, Opened { batches: last.0, torn_bytes, took: Duration::ZERO }))
    }

    /// The length of the log's files, and about how many of these bytes count.
    pub fn log_bytes(&self) -> (u64, u64) {
        (self.segments.bytes(), self.index.space().live())
    }

    /// How many bytes were written to the log since it was opened, and how many of these were there before.
    pub fn written_bytes(&self) -> (u64, u64) {
        (self.staging.added, self.moved_bytes)
    }

    /// Whether writes are refused until a restart.
    pub fn poisoned(&self) -> Option<&str> {
        self.poisoned.as_deref()
    }

    /// The batch of the last staged record. Ask after staging: a record that does not fit into the rest of a segment
    /// opens another batch.
    pub fn open_batch(&self) -> Batch {
        self.staging.open_batch()
    }

    /// The last batch known to be durable.
    pub fn synced(&self) -> Batch {
        self.synced
    }

    /// The end of the log.
    pub fn end(&self) -> LogEnd {
        LogEnd { batch: self.appended, link: self.link }
    }

    /// Whether a value was stored since the log was opened.
    pub fn is_new(&self, place: ValuePointer) -> bool {
        place >= self.end_at_open && !self.moved.contains(place)
    }

    /// The highest counter that actors with this random part had reached in each slot when the log was opened, whether
    /// or not their writes are still there. Empty unless it is [`Options::last_life`].
    pub fn minted_by(&self, actor_nonce: u64) -> BTreeMap<Slot, u64> {
        self.minted.by(actor_nonce)
    }

    /// Refuses writes from now on, because an append or a sync failed. The first reason stays.
    pub fn poison(&mut self, why: String) {
        self.poisoned.get_or_insert(why);
    }

    /// The disk, for its driver.
    pub fn disk_mut(&mut self) -> &mut D {
        &mut self.disk
    }
}
