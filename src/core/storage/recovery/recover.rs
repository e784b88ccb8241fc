//! Reading a log back, and finding its end.
//!
//! The log ends at the first place where the next batch, by number, is not intact. Behind it is the *torn tail*:
//! batches that no sync had covered yet, of which the disk kept some sectors and lost others. But if one of the headers
//! there says that the missing batch was synced, it is *damage*. No later header covers the very last batches, so
//! only the caller can tell their damage from a torn tail, if it has recorded how far the log was synced.
//!
//! Repair comes after everything was read. The tail is overwritten with zeros. Batches that no later header calls
//! synced are written once more and synced, because after a failed sync the system may hold them in memory and believe
//! them written (Rebello et al., *Can Applications Recover from fsync Failures?*, USENIX ATC 2020). For the same reason
//! the zeros may not last if an earlier opening failed to sync them: only the batches' links ensure that an old batch
//! never follows a new one.
//!
//! A full copy-on-write disk has no room to overwrite anything. Then the log is read all the same, and repaired before
//! the first append.
//!
//! Invariant: damage and formats of later releases are errors, and then nothing is modified. Everything in the index is
//! durable once the log is repaired. Opening again gives the same index.

use super::key_files;
use super::minted::MintedCounters;
use super::reader::{End, LogReader};
use super::replay::Replay;
use super::tail_repair::TailRepair;
use crate::rules::{Rule, holds};
use crate::storage::index::slots::Index;
use crate::storage::log::checkpoint::Checkpoint;
use crate::storage::log::segment::Segments;
use crate::storage::{Batch, Disk, MakeHandle, StoreError, lacks_room};

/// The result of reading a log.
pub(in crate::storage) struct Recovered {
    pub(in crate::storage) index: Index,
    pub(in crate::storage) segments: Segments,
    /// The last batch.
    pub(in crate::storage) last: Batch,
    /// Its link.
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
    /// The repairs for which the disk had no room.
    pub(in crate::storage) pending_repair: Option<TailRepair>,
}

/// Reads a log, and repairs its end. No batch up to `known_synced` is cut off as a torn tail.
pub(in crate::storage) fn recover<D: Disk>(
    disk: &mut D,
    last_actor_nonce: Option<u64>,
    known_synced: Batch,
) -> Result<Recovered, StoreError> {
    let (start, differ) = Checkpoint::load(disk)?.unwrap_or_default();
    let (mut segments, left) = Segments::list(disk, start.removed.clone())?;
    let mut reading = LogReader::after(&start, last_actor_nonce)?;
    let unkeyed = read_all(disk, &segments, &start, &mut reading)?;
    if let Some(vouching) = reading.damage_witness {
        return Err(reading.damage(&format!("batch {}", vouching.0)));
    }
    if reading.last < start.made_after {
        return Err(reading.damage("the checkpoint"));
    }
    // A log that ends early with nothing behind it is an older copy, or was removed on purpose: there is nothing to cut.
    if reading.last < known_synced && !reading.torn.is_empty() {
        return Err(reading.damage("node.note"));
    }
    reading.ends.iter().for_each(|(segment, end)| segments.set_end(*segment, *end));
    let torn_bytes = reading.torn.iter().map(|torn| torn.bytes.len() as u64).sum();
    let is_full = |segment| segments.get(segment).is_some_and(|file| file.keyed);
    let (segment, offset) = match &reading.end {
        End { segment, .. } if is_full(*segment) && holds(Rule::KeyedIsFull) => (segment + 1, 0),
        End { segment, offset, .. } => (*segment, *offset),
    };
    unkeyed.into_iter().for_each(|segment| segments.lacks_keys(segment));
    let Replay { mut index, minted, .. } = reading.replay;
    for (segment, free) in reading.free.range(..segment) {
        let len = segments.get(*segment).map_or(0, |file| file.len);
        index.seal_segment(*segment, *free, len);
    }
    // Records of values that were moved since name places in segments that are gone.
    index.on_segments_removed(&start.removed);
    let (last, link) = (reading.last, reading.link);
    let doubtful = reading.maybe_unsynced.into_iter().map(|(_, extent)| extent).collect();
    let mending = TailRepair { maybe_unsynced: doubtful, torn: reading.torn };
    let (synced, unmended) = match mending.run(disk, &segments) {
        Ok(()) => (last, None),
        Err(error) if lacks_room(&error) => (reading.known_synced.min(last), Some(mending)),
        Err(error) => return Err(error.into()),
    };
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
        pending_repair: unmended,
    })
}

/// Reads each segment's key file, or else the segment. Returns the segments that have no readable key file.
fn read_all<D: Disk>(
    disk: &mut D,
    segments: &Segments,
    start: &Checkpoint,
    reading: &mut LogReader,
) -> Result<Vec<u32>, StoreError> {
    // The same buffers for all, because the process would keep the memory of many.
    let (mut key_bytes, mut bytes) = (Vec::new(), Vec::new());
    let (mut rest, mut unkeyed) = (segments.all(), Vec::new());
    while !rest.is_empty() {
        let mut waiting = Vec::new();
        for keys in key_files::read(disk, rest, &mut key_bytes) {
            let file = rest.split_off_first().expect("each is that of a segment");
            if let Some(run) = start.removed.before(file.number) {
                reading.skip(run)?;
                // Older records may have undone a part of it: a slot started over, or a delete is in the delete log again.
                if start.removed.inner().last() == Some(&run) {
                    reading.replay.key_files(std::mem::take(&mut waiting))?;
                    reading.replay.checkpoint(start)?;
                }
            }
            let keys = keys.filter(|keys| keys.span.before == reading.at_end());
            unkeyed.extend(keys.is_none().then_some(file.number));
            if let Some(keys) = keys
                && let Some(records) = keys.records()
            {
                reading.keys(keys.span, keys.end, file.len);
                waiting.push((file.number, records));
                continue;
            }
            reading.replay.key_files(std::mem::take(&mut waiting))?;
            bytes.resize(file.len as usize, 0);
            disk.fill(&file.name, 0, &mut bytes)?;
            reading.segment(file.number, &file.name, &bytes)?;
        }
        reading.replay.key_files(waiting)?;
    }
    Ok(unkeyed)
}
