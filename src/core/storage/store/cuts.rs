//! Keeps the index on the disk up to date, and its cache within its size.
//!
//! 1. When enough has changed, a cut begins at the end of a batch, and is copied in short steps.
//! 2. When that batch is durable, another thread writes the cut's run, and then the manifest.
//! 3. The entries of the cut can now be evicted, and a start replays the log only from there on.
//!
//! Meanwhile a second thread may merge runs. Its inputs are removed after the next manifest.
//!
//! Invariant: one cut and one merge are in flight at most. No request depends on either: while they
//! fail, the changes stay in memory. A cut leaves room for the merge that drops its tombstones. Not here: what a cut contains (`index::cut`).

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ringdove_protocol::rules::{Rule, holds};

use super::Store;
use super::compact::Compaction;
use super::index_jobs::{Flush, IndexJob, IndexJobResult, Surroundings, Work};
use super::read_ahead::Scan;
use crate::storage::index::manifest::LogPlace;
use crate::storage::runs::merge::{first_to_merge, has_waste, merged_bytes};
use crate::storage::{Counters, IndexStats, StoreError, VictimSegments, lacks_room};

/// A cut begins when this many entries have changed, or the cache's size divided by the divisor.
const CHANGED_ENTRIES_MAX: u64 = 1 << 20;
const CHANGED_DIVISOR: u64 = 4;
/// A clean stop takes a cut if the next start would otherwise replay at least this many bytes.
const STOP_REPLAY_BYTES: u64 = 1 << 20;
/// Writes have to wait when the changes that no run has take twice the cache's size, but at least
/// this many bytes, unless [`Store::limit_unsaved_memory`] allows less.
const BACKLOG_BYTES_MIN: u64 = 32 << 20;
/// How many entries one step looks at in order to copy the changed ones, and in order to evict some.
const COPIED_PER_STEP: usize = 4_096;
const VISITED_PER_STEP: usize = 32_768;
/// With a tiny cache the steps of a cut are shorter, so that tests meet one that is in progress.
const CACHE_BYTES_PER_COPIED: u64 = 256;
const COPIED_PER_STEP_MIN: u64 = 16;
/// Dropping an entry of a slot that was reset takes as long as looking at this many.
const COPIED_PER_DROPPED: usize = 4;

/// How far the current cut has got.
#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    Copying(Box<Surroundings>),
    /// It waits for the log's fsync, or for another attempt.
    Copied(Arc<Flush>),
    Writing,
}

/// The state of the cuts and merges.
#[derive(Debug, Default)]
pub(super) struct Cuts {
    stage: Stage,
    /// The segment from which a start would replay the log, or 0 without a manifest.
    manifest_segment: u32,
    /// The bytes that were replayed at the start, until a cut begins.
    replayed_bytes: u64,
    /// The bytes that this process had staged when the last cut began.
    staged_bytes: u64,
    /// Whether the last attempt to write a cut has failed.
    is_failing: bool,
    /// Whether a merge was looked for since the runs last changed.
    has_sought_merge: bool,
    is_merging: bool,
    /// The space that a merge has been given, until its inputs are removed.
    merge_bytes: u64,
    /// How many rows the runs need, as of the last cut that this process has written.
    saved_rows: Option<u64>,
    /// See [`Store::limit_unsaved_memory`].
    pub(super) memory_max: Option<u64>,
    cancel: Arc<AtomicBool>,
}

impl Cuts {
    pub(super) fn after(manifest_segment: u32, replayed_bytes: u64) -> Self {
        Cuts { manifest_segment, replayed_bytes, ..Cuts::default() }
    }
}

impl Store {
    /// Whether the index has files, so that its memory is only a cache.
    #[inline]
    pub fn has_index_on_disk(&self) -> bool {
        self.index.stored.is_some()
    }

    /// Changes the size of the cache.
    pub fn set_index_memory(&mut self, bytes: u64) {
        self.index.options.memory = bytes;
    }

    /// What the index has done since it was opened.
    pub fn index_stats(&self) -> IndexStats {
        let stored = self.index.stored.as_ref();
        let stats =
            stored.map(|it| IndexStats { runs: it.run_count() as u64, ..*it.stats.borrow() });
        stats.unwrap_or_default()
    }

    /// Limits what the changes that no run has may take besides their entries in the cache. A pass
    /// of compaction keeps to the same limit with its tombstones.
    pub fn limit_unsaved_memory(&mut self, bytes: u64) {
        self.cuts.memory_max = Some(bytes);
    }

    #[inline]
    fn backlog_max(&self) -> u64 {
        let by_cache = self.index.options.memory.saturating_mul(2).max(BACKLOG_BYTES_MIN);
        self.cuts.memory_max.map_or(by_cache, |most| most.saturating_mul(2).min(by_cache))
    }

    /// Whether the changes that no run has take too much memory, so that no more keys should come.
    #[inline]
    pub fn is_index_behind(&self) -> bool {
        self.index.unsaved.bytes + self.index.unsaved.bytes_in_cuts >= self.backlog_max()
    }

    /// Whether those changes have grown further, so that no more keys should be overwritten either.
    pub(crate) fn is_index_far_behind(&self) -> bool {
        self.unsaved_bytes() / 3 >= self.backlog_max() / 2
    }

    /// Whether the last attempt to write a cut has failed.
    pub fn is_index_failing(&self) -> bool {
        self.cuts.is_failing
    }

    /// About the space that cuts will take for the changes that no run has.
    pub(super) fn unsaved_bytes(&self) -> u64 {
        let unsaved = &self.index.unsaved;
        if self.has_index_on_disk() { unsaved.bytes + unsaved.bytes_in_cuts } else { 0 }
    }

    /// The free space that a merge of all runs needs, if they need this many rows.
    fn room_to_merge(&self, rows: u64) -> u64 {
        let runs = self.index.stored.as_ref().map(|stored| stored.runs()).unwrap_or_default();
        merged_bytes(&runs, rows).saturating_sub(self.cuts.merge_bytes)
    }

    /// The free space that is kept for a merge of all runs, and for the next manifest.
    pub(super) fn kept_for_merge(&self) -> u64 {
        let manifest = if self.has_index_on_disk() { self.checkpoint_bytes() } else { 0 };
        self.room_to_merge(self.index.counts.rows()) + manifest
    }

    /// The bytes of the log since the last cut began.
    fn bytes_since_cut(&self) -> u64 {
        self.cuts.replayed_bytes + self.staging.added - self.cuts.staged_bytes
    }

    /// Whether a start would need one of these segments, so that removing them spoils the manifest.
    pub(super) fn manifest_needs(&self, victims: &VictimSegments) -> bool {
        self.index.unsaved.has_cuts()
            && victims.0.last().is_some_and(|last| *last >= self.cuts.manifest_segment)
    }

    /// Whether the removal of these segments waits for a cut. On a full disk it does not, because a
    /// cut may find no room before, and a rebuild only costs time.
    pub(super) fn must_cut_before(&self, victims: &VictimSegments) -> bool {
        self.manifest_needs(victims)
            && self.written.offset > 0
            && !self.cuts.is_failing
            && !self.lacks_space()
    }

    /// Notes that segments are gone.
    pub(super) fn note_removed(&mut self, victims: &VictimSegments) {
        if let Some(stored) = self.index.stored.as_ref().filter(|_| self.manifest_needs(victims)) {
            stored.needs_manifest.set(true);
        }
    }

    fn is_cut_due(&self) -> bool {
        let Some(stored) = &self.index.stored else { return false };
        let unsaved = &self.index.unsaved;
        let holds_up_removal = match &self.compaction {
            Compaction::Moved { victims, .. } => self.must_cut_before(victims),
            Compaction::Idle | Compaction::Reading(..) | Compaction::Moving(..) => false,
        };
        unsaved.entries >= CHANGED_ENTRIES_MAX
            || unsaved.bytes > self.index.options.memory.min(self.backlog_max()) / CHANGED_DIVISOR
            || self.bytes_since_cut() >= self.index.options.replay_bytes
            || stored.needs_manifest.get()
            || holds_up_removal
            // Space is kept for these changes, although many may have cancelled each other.
            || self.low_space.is_some() && unsaved.bytes > self.reserve()
    }

    /// Whether the index is exactly the result of the log as it is written. A start recognises the
    /// log by the last batch, so that must be in the segment from which it would replay.
    fn can_begin_cut(&self) -> bool {
        matches!(self.cuts.stage, Stage::Idle)
            && !self.index.is_dropping()
            && !self.unwritten()
            && !self.needs_tail_repair()
            && self.poisoned.is_none()
            && self.written.offset > 0
    }

    /// Whether [`Store::tend_index`] has work to do now.
    #[inline]
    pub fn must_tend_index(&self) -> bool {
        self.has_index_on_disk()
            && (matches!(self.cuts.stage, Stage::Copying(_))
                || self.index.is_dropping() && !self.awaits_reads(Scan::Drops)
                || self.index.must_evict()
                || self.index.has_outdated_removals()
                || self.can_begin_cut() && self.is_cut_due())
    }

    /// Takes a short step of a cut, and evicts entries. Call it after each [`Store::flush`], and
    /// while [`Store::must_tend_index`]. `counters` is as for [`Store::compact`].
    pub fn tend_index(&mut self, counters: impl FnOnce() -> Counters) {
        if self.can_begin_cut() && self.is_cut_due() {
            // That visits every slot, which is enough for one step.
            return self.begin_cut(counters());
        }
        let by_cache =
            (self.index.options.memory / CACHE_BYTES_PER_COPIED).max(COPIED_PER_STEP_MIN);
        let step = by_cache.min(COPIED_PER_STEP as u64) as usize;
        self.continue_cut(step);
        if !self.index.rows_to_drop().is_some_and(|span| self.defers_span(Scan::Drops, &span)) {
            self.index.continue_drops(step / COPIED_PER_DROPPED);
        }
        self.index.drop_outdated_removals(step);
        self.index.evict(VISITED_PER_STEP);
    }

    fn begin_cut(&mut self, counters: Counters) {
        let stored = self.index.stored.as_ref().expect("only an index with runs takes cuts");
        let segment = self.written.segment;
        let ends =
            self.segments.before(segment).iter().filter_map(|it| Some((it.number, it.end()?)));
        let before = self.segments.span(segment).before;
        let place = LogPlace { end: self.end(), segment, before, ends: ends.collect(), counters };
        // A later merge may drop the rows of a slot that is reset after this cut.
        let runs = stored.runs().iter().map(|run| run.name).collect();
        let obsolete = stored.obsolete.take();
        stored.needs_manifest.set(false);
        self.index.begin_cut(true);
        let rows = self.index.counts.rows();
        self.cuts.stage = Stage::Copying(Box::new(Surroundings { place, runs, obsolete, rows }));
        self.cuts.replayed_bytes = 0;
        self.cuts.staged_bytes = self.staging.added;
    }

    fn continue_cut(&mut self, entries: usize) {
        let Some(cut) = self.index.continue_cut(entries) else { return };
        let (Stage::Copying(surroundings), Some(stored)) =
            (std::mem::take(&mut self.cuts.stage), &self.index.stored)
        else {
            unreachable!("the cut has been begun here")
        };
        let plan = stored.plan(cut.number, surroundings.place.end.link, cut.rows);
        self.cuts.stage = Stage::Copied(Arc::new(Flush { cut, plan, surroundings: *surroundings }));
    }

    /// Whether a cut cannot be written before the next fsync of the log.
    pub(super) fn cut_waits_for_sync(&self) -> bool {
        matches!(&self.cuts.stage, Stage::Copied(flush) if flush.surroundings.place.end.batch > self.synced)
    }

    /// The next job for the index, if one is needed. After a job has failed, the caller should let
    /// some time pass before it asks again.
    pub fn index_job(&mut self) -> Option<IndexJob> {
        let files = Arc::clone(&self.index.stored.as_ref()?.files);
        Some(IndexJob { files, work: self.flush_work().or_else(|| self.merge_work())? })
    }

    fn flush_work(&mut self) -> Option<Work> {
        let Stage::Copied(flush) = &self.cuts.stage else { return None };
        if self.cut_waits_for_sync() && holds(Rule::ManifestSynced) {
            return None;
        }
        let flush = Arc::clone(flush);
        self.cuts.stage = Stage::Writing;
        let spare = self.kept_for_passes() + self.room_to_merge(flush.surroundings.rows);
        let merged = self.index.stored.as_ref()?.obsolete.borrow().clone();
        Some(Work::Flush { flush, spare, merged })
    }

    fn merge_work(&mut self) -> Option<Work> {
        if std::mem::replace(&mut self.cuts.has_sought_merge, true) {
            return None;
        }
        let stored = self.index.stored.as_ref()?;
        let runs = stored.runs();
        let rows = self.cuts.saved_rows.unwrap_or(self.index.counts.rows());
        // A cut that finds no room may wait for the space of rows that are no longer needed.
        let first = match self.cuts.is_failing && has_waste(&runs, rows) {
            true => 0,
            false => first_to_merge(&runs, rows)?,
        };
        let merge = stored.merge_from(first);
        let bytes = merged_bytes(&merge.inputs, if first == 0 { rows } else { u64::MAX });
        self.cuts.is_merging = true;
        self.cuts.merge_bytes += bytes;
        let spare = self.kept_for_passes();
        Some(Work::Merge { merge, bytes, spare, cancel: Arc::clone(&self.cuts.cancel) })
    }

    /// Handles the outcome of a job for the index.
    pub fn on_index_job(&mut self, IndexJobResult { work, run }: IndexJobResult) {
        let stored = self.index.stored.as_mut().expect("only an index with runs has jobs");
        match (work, run) {
            (Work::Flush { flush, .. }, Ok(run)) => {
                stored.covered = flush.surroundings.place.end.batch;
                if !self.cuts.is_merging && stored.obsolete.get_mut().is_empty() {
                    self.cuts.merge_bytes = 0;
                }
                self.cuts.saved_rows = Some(flush.surroundings.rows);
                self.index.on_cut_written(flush.cut.number, run);
                self.cuts.stage = Stage::Idle;
                self.cuts.manifest_segment = flush.surroundings.place.segment;
                self.cuts.is_failing = false;
                self.cuts.has_sought_merge = self.cuts.is_merging;
                self.must_check_space = true;
            }
            (Work::Flush { flush, .. }, Err(error)) => {
                if lacks_room(&error) && !self.cuts.is_merging {
                    // The job has removed the inputs of earlier merges.
                    self.cuts.merge_bytes = 0;
                    self.cuts.has_sought_merge = false;
                }
                self.cuts.stage = Stage::Copied(flush);
                self.cuts.is_failing = true;
            }
            (Work::Merge { merge, bytes, .. }, merged) => {
                self.cuts.is_merging = false;
                match merged {
                    Ok(run) => {
                        stored.replace(&merge.inputs, run.expect("a merge writes a run"));
                        self.cuts.has_sought_merge = false;
                    }
                    Err(error) => {
                        self.cuts.merge_bytes = self.cuts.merge_bytes.saturating_sub(bytes);
                        // The file may have got its name in spite of the error.
                        stored.obsolete.get_mut().push(merge.plan.file_name());
                        let is_current =
                            stored.runs().iter().any(|it| Arc::ptr_eq(it, &merge.inputs[0]));
                        if error.kind() == ErrorKind::InvalidData && is_current {
                            stored.rebuild_after(&error);
                        }
                    }
                }
            }
        }
    }

    /// Makes every merge end at once, also one in flight.
    pub fn cancel_merges(&self) {
        self.cuts.cancel.store(true, Ordering::Relaxed);
    }

    /// Takes a last cut, so that the next start has little to replay. No job may be in flight, and
    /// all that is staged must be durable. Blocks.
    pub fn save_index(&mut self, counters: impl FnOnce() -> Counters) -> Result<(), StoreError> {
        self.finish_cut()?;
        while self.index.is_dropping() {
            self.index.continue_drops(usize::MAX);
        }
        let is_worth_it = self.bytes_since_cut() >= STOP_REPLAY_BYTES || self.is_cut_due();
        if self.has_index_on_disk() && self.can_begin_cut() && is_worth_it {
            self.begin_cut(counters());
        }
        self.finish_cut()
    }

    fn finish_cut(&mut self) -> Result<(), StoreError> {
        self.continue_cut(usize::MAX);
        let Some(work) = self.flush_work() else { return Ok(()) };
        let stored = self.index.stored.as_ref().expect("only an index with runs takes cuts");
        let done = IndexJob { files: Arc::clone(&stored.files), work }.run();
        let error = done.error().map(|it| std::io::Error::new(it.kind(), it.to_string()));
        self.on_index_job(done);
        error.map_or(Ok(()), |error| Err(error.into()))
    }
}
