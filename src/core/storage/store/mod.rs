//! The store of one shard: its state and its operations.
//!
//! Each of these modules calls only those after it:
//!
//! - `file_jobs` schedules the `jobs` with which other threads create and remove files.
//! - `cuts` saves the index from time to time, and schedules the `index_jobs` that write its files.
//! - `compact` reclaims garbage, and records in `moved` where old data went.
//! - `append` writes the batches that `stage` has filled.
//! - `read` answers queries, and `loading` prepares for them.
//! - `capacity` knows how much the disk still takes.
//!
//! Beside them are the `fast_path` for writes and reads, borrowed access for key listings
//! (`listed`), queries about subkeys (`collections`), and the repair of a corrupt value
//! (`repair_value`).

mod append;
pub(super) mod capacity;
mod collections;
pub(super) mod compact;
mod cuts;
pub(super) mod fast_path;
mod file_jobs;
pub(super) mod index_jobs;
pub(super) mod jobs;
pub(super) mod listed;
pub(super) mod loading;
mod memory;
mod moved;
mod read;
pub(super) mod read_ahead;
mod repair_value;
mod stage;

use std::collections::BTreeMap;
use std::time::Duration;

use ringdove_protocol::ring::Slot;

use self::compact::{Compaction, PassStart, Unreadable};
use self::cuts::Cuts;
use self::moved::MovedRanges;
use self::read_ahead::ReadAhead;
use crate::storage::error::StoreError;
use crate::storage::index::slots::Index;
use crate::storage::log::segment::Segments;
use crate::storage::log::staging::{LogOffset, Staging};
use crate::storage::recovery::minted::MintedCounters;
use crate::storage::recovery::rebuild::rebuild;
use crate::storage::recovery::recover::{Recovered, recover};
use crate::storage::recovery::tail_repair::TailRepair;
use crate::storage::{Batch, Disk, IndexOptions, LogEnd, ValuePointer};

/// Options for opening the store.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// The maximum length of a segment in bytes. A small log has shorter segments.
    pub segment_bytes: u32,
    /// The nonce (random part) of the previous process's actor ID, if it is known. Recovery finds
    /// the counters that this actor reached, so that this process can continue them
    /// ([`Store::minted_by`]).
    pub last_actor_nonce: Option<u64>,
    /// The settings of the index.
    pub index: IndexOptions,
}

impl Default for Options {
    fn default() -> Self {
        Options::with_segments(64 << 20)
    }
}

impl Options {
    /// The default options with segments of this size.
    pub const fn with_segments(segment_bytes: u32) -> Self {
        Options { segment_bytes, last_actor_nonce: None, index: IndexOptions::IN_MEMORY }
    }

    /// The options of a tool that reads a log of any size once.
    pub fn for_tool() -> Self {
        Options { index: IndexOptions::for_tool(), ..Options::default() }
    }
}

/// Facts about the opened log.
#[derive(Debug, Clone, Default)]
pub struct Opened {
    /// The number of the last batch.
    pub batches: u64,
    /// The number of bytes in the torn tail that was cut off.
    pub torn_bytes: u64,
    /// How long opening took. The caller fills this in, because the store has no clock.
    pub took: Duration,
}

/// The log and the index of one shard.
pub struct Store {
    pub(in crate::storage) disk: Box<dyn Disk>,
    pub(in crate::storage) index: Index,
    pub(in crate::storage) segments: Segments,
    pub(in crate::storage) staging: Staging,
    pub(in crate::storage) segment_bytes: u32,
    /// The end of the log when it was opened.
    end_at_open: ValuePointer,
    pub(in crate::storage) moved: MovedRanges,
    pub(in crate::storage) compaction: Compaction,
    pub(in crate::storage) unreadable: Unreadable,
    /// The total size of the records that compaction has rewritten.
    pub(in crate::storage) moved_bytes: u64,
    /// The total size of the records with new values after the last compaction step.
    written_at_step: u64,
    pub(in crate::storage) last_pass: Option<PassStart>,
    /// The last segment with data that was given away, until that space is freed.
    pub(in crate::storage) reclaims_up_to: Option<u32>,
    /// The link of the last sealed batch.
    link: u32,
    /// The last batch that was appended.
    appended: Batch,
    /// Where that batch ends.
    written: LogOffset,
    minted: MintedCounters,
    synced: Batch,
    poisoned: Option<String>,
    /// Whether a [`SegmentJob`](crate::storage::SegmentJob) is running on another thread.
    job_in_flight: bool,
    /// Whether an append creates a missing segment itself.
    may_block: bool,
    /// The reason why the last attempt to create the next segment failed.
    segment_error: Option<String>,
    /// The reason why new values are refused although there is room: the remaining space is kept
    /// for deletes and compaction.
    low_space: Option<String>,
    capacity: capacity::Capacity,
    /// Whether the free space must be checked, because segments were created or removed.
    must_check_space: bool,
    /// The reason why the last append found no room although its segment exists. A copy-on-write
    /// file system needs new blocks even to overwrite data.
    append_blocked: Option<String>,
    /// The tail repair that must precede the first append, because there was no room for it at
    /// startup.
    pending_repair: Option<TailRepair>,
    blocking_reads: u64,
    cuts: Cuts,
    read_ahead: ReadAhead,
}

impl Store {
    /// Opens a new or existing log and replays it. A torn tail is cut off, and damage is an error.
    pub fn open(disk: impl Disk, options: Options) -> Result<(Self, Opened), StoreError> {
        Self::open_synced_to(disk, options, Batch(0))
    }

    /// Like [`Store::open`], for a log that `node.note` says was synced up to the batch `synced`. A
    /// bad batch up to that one is damage and not a torn write, even if it is the last.
    pub fn open_synced_to(
        disk: impl Disk,
        options: Options,
        synced: Batch,
    ) -> Result<(Self, Opened), StoreError> {
        Self::open_boxed(Box::new(disk), options, synced)
    }

    fn open_boxed(
        mut disk: Box<dyn Disk>,
        options: Options,
        synced: Batch,
    ) -> Result<(Self, Opened), StoreError> {
        let mut recovered = recover(&mut *disk, &options, synced)?;
        recovered.index.stored.iter_mut().for_each(|stored| stored.rebuild = Some(rebuild));
        let cuts = Cuts::after(recovered.manifest_segment, recovered.replayed_bytes);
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
            last_pass: None,
            reclaims_up_to: None,
            link,
            appended: last,
            written: LogOffset { segment, offset },
            minted: recovered.minted,
            synced: recovered.synced,
            poisoned: None,
            job_in_flight: false,
            may_block: true,
            segment_error: None,
            low_space: None,
            capacity: capacity::Capacity::default(),
            must_check_space: true,
            append_blocked: None,
            pending_repair: recovered.pending_repair,
            blocking_reads: 0,
            cuts,
            read_ahead: ReadAhead::default(),
        };
        Ok((store, Opened { batches: last.0, torn_bytes, took: Duration::ZERO }))
    }

    /// The total size of the log's segments, and an estimate of the live bytes in them.
    pub fn log_bytes(&self) -> (u64, u64) {
        (self.segments.bytes(), self.index.space().live())
    }

    /// The bytes written to the log since it was opened, and how many of them compaction has
    /// rewritten. Together they give the write amplification.
    pub fn written_bytes(&self) -> (u64, u64) {
        (self.staging.added, self.moved_bytes)
    }

    /// The reason why writes are refused until a restart, if they are.
    pub fn poisoned(&self) -> Option<&str> {
        self.poisoned.as_deref()
    }

    /// The batch of the last staged record. Call this after staging, because a record that does not
    /// fit into the rest of a segment opens another batch.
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

    /// Whether a value was first stored after the log was opened. Moving it does not count.
    pub fn is_new(&self, pointer: ValuePointer) -> bool {
        pointer >= self.end_at_open && !self.moved.contains(pointer)
    }

    /// The highest counter that actors with this random part had reached in each slot when the log
    /// was opened, whether or not their writes are still there. Empty unless it is
    /// [`Options::last_actor_nonce`].
    pub fn minted_by(&self, actor_nonce: u64) -> BTreeMap<Slot, u64> {
        self.minted.by(actor_nonce)
    }

    /// Refuses writes from now on, because an append or an fsync failed. The first reason is kept.
    pub fn poison(&mut self, why: String) {
        self.poisoned.get_or_insert(why);
    }

    /// The disk, for its driver.
    pub fn disk_mut(&mut self) -> &mut dyn Disk {
        &mut *self.disk
    }
}
