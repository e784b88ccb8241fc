//! The files of a log, and the list of those that are not synced yet.
//!
//! A segment is a file `NNNNNNNN.seg`, numbered in decimal from 1. The checkpoint names those that a compaction has
//! removed. A segment is created full of zeros and filled with
//! batches from its start; it has no header of its own. The bytes after its last batch are zeros. A log that grows gets
//! longer ones ([`next_len`]), and a record that is too large for a segment gets one of its own length.
//!
//! Invariant: batches follow each other in number across segments; a batch begins where the last one ended or at the
//! start of a later segment. Not here: the contents of a batch (`batch`, `record`), and reading a log back (`recover`).

use std::collections::{BTreeSet, VecDeque};
use std::io;

use super::key_file::SegmentSpan;
use super::removed::RemovedSegments;
use crate::storage::files::names::{file_name, key_file, key_number, segment_number};
use crate::storage::{Batch, Disk, FileName, LogEnd, StoreError, VictimSegments};

/// The length of the first two segments, and of those that are made on a full disk. A log with little data takes little space.
pub(in crate::storage) const LEN_MIN: u32 = 1 << 20;
/// The least length of later ones: each costs a few syncs.
const LEN_COMMON: u32 = 4 << 20;
/// The share of the log that one segment has, at most.
const LOG_DIVISOR: u64 = 16;

/// The length of a segment, at most `max`, when the log has so many bytes.
fn next_len(number: u32, log_bytes: u64, max: u32) -> u32 {
    let least = if number <= 2 { LEN_MIN } else { LEN_COMMON };
    let share = (log_bytes / LOG_DIVISOR / 2).next_power_of_two().min(max.into()) as u32;
    share.max(least).min(max)
}

/// One segment's file.
#[derive(Debug, Clone)]
pub(in crate::storage) struct SegmentFile {
    pub(in crate::storage) number: u32,
    pub(in crate::storage) name: FileName,
    pub(in crate::storage) len: u32,
    /// Whether it has a key file. Then nothing may be appended to it.
    pub(in crate::storage) keyed: bool,
    /// Its last batch. `None` while it has none.
    end: Option<LogEnd>,
    /// Whether it must stay as long as an older one does.
    pub(in crate::storage) is_pinned: bool,
}

impl SegmentFile {
    fn new(number: u32, len: u32, keyed: bool) -> Self {
        SegmentFile { number, name: file_name(number), len, keyed, end: None, is_pinned: false }
    }
}

/// The segments that exist, by number.
#[derive(Debug)]
pub(in crate::storage) struct Segments {
    /// Ascending. The last one is never removed.
    files: Vec<SegmentFile>,
    removed: RemovedSegments,
    /// The length of all of them together.
    bytes: u64,
    /// The length of the next one, once it is fixed, whichever thread makes it.
    next_len: Option<u32>,
    /// The first segment that may still get a key file.
    unkeyed: u32,
    /// Segments with bytes that are not known to be synced, and the last batch that waits for them; batches ascend.
    dirty: VecDeque<(u32, Batch)>,
}

impl Segments {
    /// The segments in a directory, and the names of removed files that are left over.
    pub(in crate::storage) fn list<D: Disk>(
        disk: &mut D,
        removed: RemovedSegments,
    ) -> Result<(Self, Vec<FileName>), StoreError> {
        let names = disk.list()?;
        let keyed: BTreeSet<u32> = names.iter().filter_map(|name| key_number(name)).collect();
        let mut numbers: Vec<u32> = names.iter().filter_map(|name| segment_number(name)).collect();
        numbers.sort_unstable();
        let (left, numbers): (Vec<u32>, Vec<u32>) =
            numbers.into_iter().partition(|number| removed.contains(*number));
        let left_keys = keyed.iter().copied().filter(|number| removed.contains(*number));
        let left = left.into_iter().map(file_name).chain(left_keys.map(key_file)).collect();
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
            files.push(SegmentFile::new(expected, len, keyed.contains(&expected)));
        }
        let bytes = files.iter().map(|file| u64::from(file.len)).sum();
        let (next_len, dirty) = (None, VecDeque::new());
        Ok((Segments { files, removed, bytes, next_len, unkeyed: 0, dirty }, left))
    }

    /// All of them, ascending.
    pub(in crate::storage) fn all(&self) -> &[SegmentFile] {
        &self.files
    }

    /// Those before this one.
    pub(in crate::storage) fn before(&self, segment: u32) -> &[SegmentFile] {
        &self.files[..self.files.partition_point(|file| file.number < segment)]
    }

    /// The number of the last one; 0 when there is none.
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
        // Each write asks for one of the last ones, between which none is removed.
        let behind = self.last().checked_sub(segment)? as usize;
        let guess = self.files.len().saturating_sub(behind + 1);
        if self.files.get(guess)?.number == segment {
            return Some(guess);
        }
        self.files.binary_search_by_key(&segment, |file| file.number).ok()
    }

    /// The length of all of them together.
    pub(in crate::storage) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The part of the log that a segment has.
    pub(in crate::storage) fn span(&self, segment: u32) -> SegmentSpan {
        let end = |one: u32| {
            self.get(one)
                .map_or_else(|| self.removed.around(one).map(|run| run.last), |file| file.end)
        };
        let before = (1..segment).rev().find_map(end).unwrap_or_default();
        SegmentSpan { segment, before, last: end(segment).unwrap_or(before) }
    }

    /// All that will be removed once these are.
    pub(in crate::storage) fn removed_with(&self, going: &VictimSegments) -> RemovedSegments {
        self.removed.and(going.0.iter().map(|segment| self.span(*segment)))
    }

    /// Forgets the segments that are removed.
    pub(in crate::storage) fn remove(&mut self, removed: RemovedSegments) {
        self.files.retain(|file| !removed.contains(file.number));
        self.bytes = self.files.iter().map(|file| u64::from(file.len)).sum();
        self.removed = removed;
    }

    /// A segment must stay as long as an older one does.
    pub(in crate::storage) fn pin(&mut self, segment: u32) {
        self.get_mut(segment).expect("it was chosen among them").is_pinned = true;
        self.unkeyed = self.unkeyed.min(segment);
    }

    /// The length that a segment has or will have. `None` while that is open.
    pub(in crate::storage) fn planned_len(&self, segment: u32) -> Option<u32> {
        let made = self.get(segment).map(|file| file.len);
        made.or_else(|| self.next_len.filter(|_| segment == self.last() + 1))
    }

    /// The space that new values must leave free on the disk, for deletes and for emptying old segments.
    pub(in crate::storage) fn kept_free(&self, max: u32) -> u64 {
        self.emptied_at_once(max) + u64::from(next_len(self.last() + 1, self.bytes(), max))
    }

    /// The space that deletes must leave free, too. The oldest segment can be emptied with it, and that makes room for all
    /// others: what lives in a segment is written again before it goes.
    pub(in crate::storage) fn kept_to_empty(&self, max: u32) -> u64 {
        u64::from(LEN_MIN.min(max)) + self.files.first().map_or(0, |file| u64::from(file.len))
    }

    /// How many bytes of segments are emptied at a time when the disk is full.
    pub(in crate::storage) fn emptied_at_once(&self, max: u32) -> u64 {
        let first = self.files.first().map_or(0, |file| file.len);
        next_len(self.last() + 1, self.bytes(), max).max(first).into()
    }

    /// Fixes the length of the next segment, unless it is fixed already, and returns its name and length. It has `least`
    /// bytes, and otherwise as many as suit the log, up to `max`.
    pub(in crate::storage) fn next(&mut self, least: u32, max: u32) -> (FileName, u32) {
        let number = self.last() + 1;
        let len = next_len(number, self.bytes(), max).max(least);
        (file_name(number), *self.next_len.get_or_insert(len))
    }

    /// There is no room for the next segment. A shorter one may fit, as long as it has `least` bytes.
    pub(in crate::storage) fn shorten_next(&mut self, least: u32) {
        self.next_len = self.next_len.map(|len| len.min(LEN_MIN).max(least));
    }

    /// Adds the next segment, which was made.
    pub(in crate::storage) fn on_created(&mut self) {
        let len = self.next_len.take().expect("a segment's length is settled before it is made");
        self.files.push(SegmentFile::new(self.last() + 1, len, false));
        self.bytes += u64::from(len);
    }

    /// The first segment before `open` that needs a key file, if it is synced. Those that `may_go` need none.
    pub(in crate::storage) fn next_unkeyed(
        &mut self,
        may_go: impl Fn(&SegmentFile) -> bool,
        open: u32,
        synced: Batch,
    ) -> Option<SegmentSpan> {
        if self.unkeyed >= open {
            return None;
        }
        let files = &self.before(open)[self.before(self.unkeyed).len()..];
        let next = files.iter().find(|file| !file.keyed && file.end.is_some() && !may_go(file));
        let next = next.map(|file| self.span(file.number));
        self.unkeyed = next.map_or(open, |next| next.segment);
        next.filter(|next| next.last.batch <= synced)
    }

    /// A segment got a key file, or will not get one before the next start.
    pub(in crate::storage) fn on_key_file(&mut self, segment: u32, on_key_file: bool) {
        self.unkeyed = self.unkeyed.max(segment + 1);
        if let Some(file) = self.get_mut(segment) {
            file.keyed = on_key_file;
        }
    }

    /// The key file of a segment is unreadable, and will be written again.
    pub(in crate::storage) fn lacks_keys(&mut self, segment: u32) {
        self.get_mut(segment).expect("it was read just now").keyed = false;
    }

    /// A batch was written at the end of a segment, which must be synced before the batch is durable.
    pub(in crate::storage) fn wrote(&mut self, segment: u32, end: LogEnd) {
        self.set_end(segment, end);
        self.mark_dirty(segment, end.batch);
    }

    /// Bytes of a segment were written, and must be synced before this batch is durable.
    pub(in crate::storage) fn mark_dirty(&mut self, segment: u32, batch: Batch) {
        match self.dirty.back_mut() {
            Some(last) if last.0 == segment => last.1 = batch,
            _ => self.dirty.push_back((segment, batch)),
        }
    }

    /// The last batch of a segment is this one.
    pub(in crate::storage) fn set_end(&mut self, segment: u32, end: LogEnd) {
        self.get_mut(segment).expect("a batch lies in it").end = Some(end);
    }

    /// All batches up to this one are synced.
    pub(in crate::storage) fn synced(&mut self, upto: Batch) {
        while self.dirty.front().is_some_and(|(_, last)| *last <= upto) {
            self.dirty.pop_front();
        }
    }

    /// The handles that must be synced to make all written batches durable. They include every segment with an unsynced
    /// batch each time, so that a syncer may skip all jobs but the newest.
    pub(in crate::storage) fn sync_handles<D: Disk>(
        &self,
        disk: &mut D,
    ) -> io::Result<Vec<D::Sync>> {
        let names = self.dirty.iter().filter_map(|(segment, _)| self.get(*segment));
        names.map(|file| disk.sync_handle(&file.name)).collect()
    }
}
