//! Replays a log, finds its end, and tells a torn write from damage.
//!
//! The log ends where the next batch, by number and link, is not intact. What follows is the *torn
//! tail*: batches that no fsync had covered, of which the disk kept some sectors and lost others.
//! But if a header in the tail says that the missing batch was synced, the hole is *damage*. No
//! later header covers the very last batches. Damage to them can be told from a torn write only if
//! the caller has recorded how far the log was synced.
//!
//! The tail is repaired after everything was read. Torn bytes are overwritten with zeros. Batches
//! that no later header calls synced are rewritten and fsynced, because after a failed fsync the
//! kernel may keep them in the page cache and consider them written (Rebello et al., *Can
//! Applications Recover from fsync Failures?*, USENIX ATC 2020). For the same reason the zeros may
//! not last if an earlier recovery failed to fsync them. Only the links between batches guarantee
//! that an old batch never follows a new one.
//!
//! A full copy-on-write file system has no room even to overwrite data. The log then opens anyway,
//! and its tail is repaired before the first append.
//!
//! Invariant: damage and formats of later releases are errors, and then nothing is modified.
//! Everything in the index is durable once the tail is repaired. Opening the log again gives the
//! same index.

use std::sync::Arc;

use super::index_files::{Log, resume, without_runs};
use super::minted::MintedCounters;
use super::reader::{End, LogReader};
use super::replay::Replay;
use super::tail_repair::TailRepair;
use crate::storage::files::names::MANIFEST_FILE;
use crate::storage::index::slots::Index;
use crate::storage::log::checkpoint::Checkpoint;
use crate::storage::log::damage::read_file;
use crate::storage::log::segment::Segments;
use crate::storage::{Batch, Disk, Options, StoreError, lacks_room};

/// The result of recovering a log.
pub(in crate::storage) struct Recovered {
    pub(in crate::storage) index: Index,
    pub(in crate::storage) segments: Segments,
    /// The last batch.
    pub(in crate::storage) last: Batch,
    /// The link of the last batch.
    pub(in crate::storage) link: u32,
    /// The segment of the next batch.
    pub(in crate::storage) segment: u32,
    /// The offset in that segment.
    pub(in crate::storage) offset: u32,
    /// The number of bytes of incomplete batches that were cut off.
    pub(in crate::storage) torn_bytes: u64,
    /// The counters that the previous process reached.
    pub(in crate::storage) minted: MintedCounters,
    /// The highest batch that is certainly durable.
    pub(in crate::storage) synced: Batch,
    /// The tail repair, if the disk had no room for it.
    pub(in crate::storage) pending_repair: Option<TailRepair>,
    /// The segment that the manifest names, or 0 if none was used.
    pub(in crate::storage) manifest_segment: u32,
    /// The bytes of the log that were applied to the index.
    pub(in crate::storage) replayed_bytes: u64,
}

/// Replays a log and repairs its tail. No batch up to `known_synced` is cut off as a torn tail.
pub(in crate::storage) fn recover(
    disk: &mut dyn Disk,
    options: &Options,
    known_synced: Batch,
) -> Result<Recovered, StoreError> {
    let (start, differ) = Checkpoint::load(disk)?.unwrap_or_default();
    let (mut segments, left) = Segments::list(disk, start.removed.clone())?;
    let reading = read_log(Log { disk, segments: &segments, start: &start }, options)?;
    // Look for damage before modifying anything. Cutting off a synced batch would silently drop
    // acknowledged writes, and salvage needs the log as it is.
    if let Some(vouching) = reading.damage_witness {
        return Err(reading.damage(&format!("batch {}", vouching.0)));
    }
    // A checkpoint is saved only after the batches that it describes are synced.
    if reading.last < start.made_after {
        return Err(reading.damage("the checkpoint"));
    }
    // A log that ends early with only zeros after it is not damaged: it is an older copy, or was
    // removed on purpose. There is nothing to cut off.
    if reading.last < known_synced && !reading.torn.is_empty() {
        return Err(reading.damage("node.note"));
    }
    reading.ends.iter().for_each(|(segment, end)| segments.set_end(*segment, *end));
    let torn_bytes = reading.torn.iter().map(|torn| torn.bytes.len() as u64).sum();
    let End { segment, offset, .. } = reading.end;
    let Replay { mut index, minted, .. } = reading.replay;
    if let Some(stored) = &mut index.stored {
        if let Some(error) = stored.failure.take() {
            return Err(error.into());
        }
        stored.remove_obsolete();
        stored.covered = reading.last;
    }
    // Count the unused ends of sealed segments as garbage, as the running store does.
    for (segment, free) in reading.free.range(..segment) {
        let len = segments.get(*segment).map_or(0, |file| file.len);
        index.seal_segment(*segment, *free, len);
    }
    // Replay has charged garbage to removed segments, because old records point to values that were
    // moved since.
    index.on_segments_removed(&start.removed);
    let (last, link) = (reading.last, reading.link);
    let doubtful = reading.maybe_unsynced.into_iter().map(|(_, extent)| extent).collect();
    let repair = TailRepair { maybe_unsynced: doubtful, torn: reading.torn };
    let (synced, pending_repair) = match repair.run(disk, &segments) {
        Ok(()) => (last, None),
        // Open anyway, so that a node on a full disk can serve reads. The batches that could not be
        // rewritten do not count as durable yet.
        Err(error) if lacks_room(&error) => (reading.known_synced.min(last), Some(repair)),
        Err(error) => return Err(error.into()),
    };
    // Finish an interrupted compaction: save both copies of the checkpoint and remove leftover
    // segments. The log is valid without this, so a failure is not fatal.
    if (differ || !left.is_empty())
        && let Err(error) = disk.trim_handle(start.files(), left).make()
    {
        log::warn!("segments that are no longer needed cannot be removed: {error}");
    }
    Ok(Recovered {
        index,
        segments,
        last,
        link,
        segment,
        offset,
        torn_bytes,
        minted,
        synced,
        pending_repair,
        manifest_segment: reading.manifest_segment,
        replayed_bytes: reading.replayed_bytes,
    })
}

/// Reads the log from the place that the index's manifest names, or else from its start.
fn read_log(log: Log<'_>, options: &Options) -> Result<LogReader, StoreError> {
    let Log { disk, segments, start } = log;
    let mut index = Index::new(options.index);
    if let Some(files) = disk.index_files().filter(|_| options.index.is_on_disk) {
        // A compaction pass needs room for the data of its victims, and at most twice that for the rest.
        let kept_for_log = 3 * segments.emptied_at_once(options.segment_bytes);
        let mut stored = without_runs(Arc::clone(&files), options.index)?;
        stored.kept_for_log = kept_for_log;
        let has_files = !stored.obsolete.borrow().is_empty();
        // Runs alone are left by a crash before the first manifest.
        let has_manifest = stored.obsolete.borrow().iter().any(|name| name == MANIFEST_FILE);
        if has_manifest && !options.index.is_rebuilt {
            match resume(Log { disk, segments, start }, stored, options)? {
                Ok(reading) => return Ok(reading),
                Err(why) => log::warn!("the index is rebuilt from the log: {why}"),
            }
        }
        let mut stored = without_runs(files, options.index)?;
        stored.stats.get_mut().rebuilds = has_manifest.into();
        stored.needs_manifest.set(has_files);
        stored.kept_for_log = kept_for_log;
        index.stored = Some(stored);
    }
    let mut reading = LogReader::after(start, index, options.last_actor_nonce)?;
    read_all(disk, segments, start, &mut reading)?;
    Ok(reading)
}

/// Replays all segments.
pub(super) fn read_all(
    disk: &mut dyn Disk,
    segments: &Segments,
    start: &Checkpoint,
    reading: &mut LogReader,
) -> Result<(), StoreError> {
    // Reuse one buffer, because the allocator would not return the memory of many to the system.
    let mut bytes = Vec::new();
    for file in segments.all() {
        if let Some(range) = start.removed.before(file.number) {
            reading.skip(range)?;
            // Apply the checkpoint again after the last hole. Older records may have undone parts
            // of it, by resetting a slot or by putting a trimmed delete back into the delete log.
            if start.removed.inner().last() == Some(&range) {
                reading.replay.checkpoint(start)?;
            }
        }
        bytes.resize(file.len as usize, 0);
        read_file(disk, &file.name, &mut bytes)?;
        reading.segment(file.number, &file.name, &bytes)?;
    }
    Ok(())
}
