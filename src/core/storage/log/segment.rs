//! The segments of a log, and which of them have unsynced data.
//!
//! A segment is a file `NNNNNNNN.seg`, numbered in decimal from 1. The checkpoint lists the
//! segments that compaction has removed. A segment has no header. It is preallocated with zeros and
//! filled with batches from its start, so the bytes after its last batch are zeros. Segments get
//! longer as the log grows ([`next_len`]), and a record that is too large for a segment gets one of
//! its own size.
//!
//! Invariant: batch numbers are consecutive across segments. A batch begins where the previous one
//! ended, or at the start of a later segment. Not here: the contents of a batch (`batch`,
//! `record`), and recovery (`recover`).

use std::collections::VecDeque;
use std::io;

use super::removed::RemovedSegments;
use super::span::SegmentSpan;
use crate::storage::files::names::{file_name, key_number, segment_number};
use crate::storage::{Batch, Disk, FileName, LogEnd, StoreError, SyncHandle, VictimSegments};

/// The length of the first two segments, so that a log with little data takes little space, and of
/// segments that are created on a full disk.
pub(in crate::storage) const LEN_MIN: u32 = 1 << 20;
/// The minimum length of later segments, because creating one costs a few fsyncs.
const LEN_COMMON: u32 = 4 << 20;
/// Above the minimum length, a segment is at most the log's size divided by this.
const LOG_DIVISOR: u64 = 16;

/// The length of segment `number` in a log of `log_bytes`, limited to `max`.
fn next_len(number: u32, log_bytes: u64, max: u32) -> u32 {
    let least = if number <= 2 { LEN_MIN } else { LEN_COMMON };
    share_of(log_bytes, max).max(least).min(max)
}

/// The length that suits a log of `log_bytes`, limited to `max`.
fn share_of(log_bytes: u64, max: u32) -> u32 {
    (log_bytes / LOG_DIVISOR / 2).next_power_of_two().min(max.into()) as u32
}

/// One segment's file.
#[derive(Debug, Clone)]
pub(in crate::storage) struct SegmentFile {
    pub(in crate::storage) number: u32,
    pub(in crate::storage) name: FileName,
    pub(in crate::storage) len: u32,
    /// The segment's last batch, or `None` while it is empty.
    end: Option<LogEnd>,
    /// Whether compaction must keep the segment as long as an older one exists.
    pub(in crate::storage) is_pinned: bool,
}

impl SegmentFile {
    fn new(number: u32, len: u32) -> Self {
        SegmentFile { number, name: file_name(number), len, end: None, is_pinned: false }
    }

    /// The segment's last batch, or `None` while it is empty.
    pub(in crate::storage) fn end(&self) -> Option<LogEnd> {
        self.end
    }
}

/// The segments that exist, by number.
#[derive(Debug)]
pub(in crate::storage) struct Segments {
    /// The files in ascending order. The last one is never removed.
    files: Vec<SegmentFile>,
    removed: RemovedSegments,
    /// The total length of all segments.
    bytes: u64,
    /// The length of the next segment, once chosen. The shard's thread and the background thread
    /// may both create it, and must agree on its length.
    next_len: Option<u32>,
    /// The segments with possibly unsynced bytes, each with the last batch that depends on those
    /// bytes, in ascending order of batches.
    dirty: VecDeque<(u32, Batch)>,
}

impl Segments {
    /// Lists the segments in a directory. Also returns the names of the files that are obsolete: key
    /// files, and segments that the checkpoint lists as removed.
    pub(in crate::storage) fn list(
        disk: &mut dyn Disk,
        removed: RemovedSegments,
    ) -> Result<(Self, Vec<FileName>), StoreError> {
        let names = disk.list()?;
        let mut numbers: Vec<u32> = names.iter().filter_map(|name| segment_number(name)).collect();
        numbers.sort_unstable();
        // A crash after saving a checkpoint can leave the segments that it replaces.
        let (left, numbers): (Vec<u32>, Vec<u32>) =
            numbers.into_iter().partition(|number| removed.contains(*number));
        let key_files = names.iter().filter(|name| key_number(name).is_some());
        let left = left.into_iter().map(file_name).chain(key_files.cloned()).collect();
        let mut files = Vec::with_capacity(numbers.len());
        for expected in removed.remaining(numbers.last().copied()) {
            let found = numbers.get(files.len());
            if found != Some(&expected) {
                let why = match found {
                    Some(number) => format!("it is missing, but segment {number} is there"),
                    None => "it is missing, and the checkpoint says that the log has it".to_owned(),
                };
                return Err(StoreError::Damaged { file: file_name(expected), offset: 0, why });
            }
            let name = file_name(expected);
            let len = u32::try_from(disk.len(&name)?).map_err(|_| StoreError::Foreign {
                file: name.clone(),
                offset: 0,
                what: "a segment of more than 4 GiB".to_owned(),
            })?;
            files.push(SegmentFile::new(expected, len));
        }
        let bytes = files.iter().map(|file| u64::from(file.len)).sum();
        let (next_len, dirty) = (None, VecDeque::new());
        Ok((Segments { files, removed, bytes, next_len, dirty }, left))
    }

    /// All segments in ascending order.
    pub(in crate::storage) fn all(&self) -> &[SegmentFile] {
        &self.files
    }

    /// The segments before this one.
    pub(in crate::storage) fn before(&self, segment: u32) -> &[SegmentFile] {
        &self.files[..self.files.partition_point(|file| file.number < segment)]
    }

    /// The number of the last segment, or 0 if there is none.
    pub(in crate::storage) fn last(&self) -> u32 {
        self.files.last().map_or(0, |file| file.number)
    }

    #[inline]
    pub(in crate::storage) fn get(&self, segment: u32) -> Option<&SegmentFile> {
        self.position(segment).map(|at| &self.files[at])
    }

    fn get_mut(&mut self, segment: u32) -> Option<&mut SegmentFile> {
        self.position(segment).map(|at| &mut self.files[at])
    }

    #[inline]
    fn position(&self, segment: u32) -> Option<usize> {
        // Every write looks up one of the last segments. None between them is removed, so counting
        // back from the end avoids the binary search.
        let behind = self.last().checked_sub(segment)? as usize;
        let guess = self.files.len().saturating_sub(behind + 1);
        if self.files.get(guess)?.number == segment {
            return Some(guess);
        }
        self.files.binary_search_by_key(&segment, |file| file.number).ok()
    }

    /// The total length of all segments.
    pub(in crate::storage) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The range of batches in a segment.
    pub(in crate::storage) fn span(&self, segment: u32) -> SegmentSpan {
        let end = |one: u32| {
            self.get(one)
                .map_or_else(|| self.removed.around(one).map(|range| range.last), |file| file.end)
        };
        // A segment can be empty, because a large record skips segments that are too short.
        let before = (1..segment).rev().find_map(end).unwrap_or_default();
        SegmentSpan { segment, before, last: end(segment).unwrap_or(before) }
    }

    /// The set of removed segments as it will be once these victims are removed, too.
    pub(in crate::storage) fn removed_with(&self, victims: &VictimSegments) -> RemovedSegments {
        self.removed.and(victims.0.iter().map(|segment| self.span(*segment)))
    }

    /// Forgets the segments that are removed.
    pub(in crate::storage) fn remove(&mut self, removed: RemovedSegments) {
        self.files.retain(|file| !removed.contains(file.number));
        self.bytes = self.files.iter().map(|file| u64::from(file.len)).sum();
        self.removed = removed;
    }

    /// Keeps a segment from being compacted as long as an older one exists.
    pub(in crate::storage) fn pin(&mut self, segment: u32) {
        self.get_mut(segment).expect("it was chosen among them").is_pinned = true;
    }

    /// The length that a segment has or will have, or `None` if that is not decided yet.
    #[inline]
    pub(in crate::storage) fn planned_len(&self, segment: u32) -> Option<u32> {
        let made = self.get(segment).map(|file| file.len);
        made.or_else(|| self.next_len.filter(|_| segment == self.last() + 1))
    }

    /// The length of the next segment if the disk has room.
    pub(in crate::storage) fn preferred_len(&self, max: u32) -> u64 {
        next_len(self.last() + 1, self.bytes(), max).into()
    }

    /// The total size of the victims of one compaction pass when the disk is full.
    pub(in crate::storage) fn emptied_at_once(&self, max: u32) -> u64 {
        let longest = self.files.iter().map(|file| file.len.min(max)).max().unwrap_or(0);
        let first = self.files.first().map_or(0, |file| file.len);
        share_of(self.bytes(), max).max(longest).max(first).into()
    }

    /// Returns the name and length of the next segment, and chooses the length if that was not done
    /// yet. The length suits the log's size, up to `max`, but is never below `least`.
    pub(in crate::storage) fn next(&mut self, least: u32, max: u32) -> (FileName, u32) {
        let number = self.last() + 1;
        let len = next_len(number, self.bytes(), max).max(least);
        (file_name(number), *self.next_len.get_or_insert(len))
    }

    /// Shortens the next segment, down to `least` bytes, after there was no room for it.
    pub(in crate::storage) fn shorten_next(&mut self, least: u32) {
        self.next_len = self.next_len.map(|len| len.min(LEN_MIN).max(least));
    }

    /// Adds the next segment, whose file has been created.
    pub(in crate::storage) fn on_created(&mut self) {
        let len = self.next_len.take().expect("a segment's length is settled before it is made");
        self.files.push(SegmentFile::new(self.last() + 1, len));
        self.bytes += u64::from(len);
    }

    /// Records that a batch was appended to a segment. The batch is durable once that segment is
    /// synced.
    pub(in crate::storage) fn wrote(&mut self, segment: u32, end: LogEnd) {
        self.set_end(segment, end);
        self.mark_dirty(segment, end.batch);
    }

    /// Records that a segment was written to, and must be synced before `batch` counts as durable.
    pub(in crate::storage) fn mark_dirty(&mut self, segment: u32, batch: Batch) {
        match self.dirty.back_mut() {
            Some(last) if last.0 == segment => last.1 = batch,
            _ => self.dirty.push_back((segment, batch)),
        }
    }

    /// Sets the last batch of a segment.
    pub(in crate::storage) fn set_end(&mut self, segment: u32, end: LogEnd) {
        self.get_mut(segment).expect("a batch lies in it").end = Some(end);
    }

    /// Records that all batches up to `upto` are synced.
    pub(in crate::storage) fn synced(&mut self, upto: Batch) {
        while self.dirty.front().is_some_and(|(_, last)| *last <= upto) {
            self.dirty.pop_front();
        }
    }

    /// The handles that must be synced to make all appended batches durable. They always include
    /// every segment with an unsynced batch, so that the syncer may skip all jobs but the newest
    /// (group commit).
    pub(in crate::storage) fn sync_handles(
        &self,
        disk: &mut dyn Disk,
    ) -> io::Result<Vec<Box<dyn SyncHandle>>> {
        let names = self.dirty.iter().filter_map(|(segment, _)| self.get(*segment));
        names.map(|file| disk.sync_handle(&file.name)).collect()
    }
}
