//! The files of a log, and the list of those that are not synced yet.
//!
//! A segment is a file `NNNNNNNN.seg`, numbered in decimal without gaps. The first has number 1 until a compaction
//! removes it, and the checkpoint says which one is first then. A segment is created full of zeros and filled with
//! batches from its start; it has no header of its own. The bytes after its last batch are zeros. A log that grows gets
//! longer ones ([`next_len`]), and a record that is too large for a segment gets one of its own length.
//!
//! Invariant: batches follow each other in number across segments; a batch begins where the last one ended or at the
//! start of a later segment. Not here: the contents of a batch (`batch`, `record`), and reading a log back (`recover`).

use std::collections::{BTreeSet, VecDeque};
use std::io;

use super::keys;
use crate::storage::files::names::{file_name, key_file, key_number, number};
use crate::storage::{Batch, Disk, FileName, LogEnd, StoreError};

/// The length of the first two segments, and of those that are made on a full disk. A log with little data takes little space.
pub(in crate::storage) const LEN_MIN: u32 = 1 << 20;
/// The least length of later ones: each costs a few syncs.
const LEN_COMMON: u32 = 4 << 20;
/// The share of the log that one segment has, at most.
const SHARE: u64 = 16;

/// The length of a segment, at most `max`, when the log has so many bytes.
fn next_len(number: u32, log_bytes: u64, max: u32) -> u32 {
    let least = if number <= 2 { LEN_MIN } else { LEN_COMMON };
    let share = (log_bytes / SHARE / 2).next_power_of_two().min(max.into()) as u32;
    share.max(least).min(max)
}

/// One segment's file.
#[derive(Debug, Clone)]
pub(in crate::storage) struct SegmentFile {
    pub(in crate::storage) name: FileName,
    pub(in crate::storage) len: u32,
    /// Whether it has a key file. Then nothing may be appended to it.
    pub(in crate::storage) keyed: bool,
    /// Its last batch. `None` while it has none.
    end: Option<LogEnd>,
}

/// The segments that exist, by number.
#[derive(Debug)]
pub(in crate::storage) struct Segments {
    first: u32,
    /// The end of the log before the first one.
    before: LogEnd,
    files: VecDeque<SegmentFile>,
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
    /// The segments in a directory from `first` on, and the names of earlier ones, which are left over.
    pub(in crate::storage) fn list<D: Disk>(
        disk: &mut D,
        first: u32,
        before: LogEnd,
    ) -> Result<(Self, Vec<FileName>), StoreError> {
        let names = disk.list()?;
        let keyed: BTreeSet<u32> = names.iter().filter_map(|name| key_number(name)).collect();
        let mut numbers: Vec<u32> = names.iter().filter_map(|name| number(name)).collect();
        numbers.sort_unstable();
        let (left, numbers): (Vec<u32>, Vec<u32>) =
            numbers.into_iter().partition(|number| *number < first);
        let left = left.into_iter().map(file_name);
        let left = left.chain(keyed.range(..first).map(|number| key_file(*number)));
        let missing = |expected: u32, instead: &str| {
            let (file, why) = (file_name(expected), format!("it is missing, {instead}"));
            StoreError::Damaged { file, offset: 0, why }
        };
        if numbers.is_empty() && first > 1 {
            return Err(missing(first, "and the log should begin with it"));
        }
        let mut files = VecDeque::with_capacity(numbers.len());
        for (expected, number) in (first..).zip(numbers) {
            if number != expected {
                return Err(missing(expected, &format!("but segment {number} is there")));
            }
            let name = file_name(expected);
            let len = u32::try_from(disk.len(&name)?).map_err(|_| StoreError::Foreign {
                file: name.clone(),
                offset: 0,
                what: "a segment of more than 4 GiB".to_owned(),
            })?;
            files.push_back(SegmentFile { name, len, keyed: keyed.contains(&number), end: None });
        }
        let bytes = files.iter().map(|file| u64::from(file.len)).sum();
        let (next_len, dirty) = (None, VecDeque::new());
        let segments = Segments { first, before, files, bytes, next_len, unkeyed: first, dirty };
        Ok((segments, left.collect()))
    }

    pub(in crate::storage) fn first(&self) -> u32 {
        self.first
    }

    /// The number of the last one; one below the first when there is none.
    pub(in crate::storage) fn last(&self) -> u32 {
        self.first + self.files.len() as u32 - 1
    }

    pub(in crate::storage) fn get(&self, segment: u32) -> Option<&SegmentFile> {
        self.files.get(segment.checked_sub(self.first)? as usize)
    }

    /// The length of all of them together.
    pub(in crate::storage) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The end of the log up to this segment.
    pub(in crate::storage) fn end_of(&self, segment: u32) -> LogEnd {
        let upto = self.files.iter().take((segment + 1 - self.first) as usize);
        upto.rev().find_map(|file| file.end).unwrap_or(self.before)
    }

    /// Forgets the segments up to this one, which are removed.
    pub(in crate::storage) fn removed(&mut self, through: u32) {
        self.before = self.end_of(through);
        let gone = self.files.drain(..(through + 1 - self.first) as usize);
        self.bytes -= gone.map(|file| u64::from(file.len)).sum::<u64>();
        self.first = through + 1;
    }

    /// The length that a segment has or will have. `None` while that is open.
    pub(in crate::storage) fn room(&self, segment: u32) -> Option<u32> {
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
        u64::from(LEN_MIN.min(max)) + self.files.front().map_or(0, |file| u64::from(file.len))
    }

    /// How many bytes of segments are emptied at a time when the disk is full.
    pub(in crate::storage) fn emptied_at_once(&self, max: u32) -> u64 {
        let first = self.files.front().map_or(0, |file| file.len);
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
    pub(in crate::storage) fn made(&mut self) {
        let len = self.next_len.take().expect("a segment's length is settled before it is made");
        let name = file_name(self.last() + 1);
        self.files.push_back(SegmentFile { name, len, keyed: false, end: None });
        self.bytes += u64::from(len);
    }

    /// The first segment behind `going` and before `open` that needs a key file, if it is synced.
    pub(in crate::storage) fn next_unkeyed(
        &mut self,
        going: u32,
        open: u32,
        synced: Batch,
    ) -> Option<keys::Stretch> {
        self.unkeyed = self.unkeyed.max(self.first).max(going + 1);
        let done = |file: &SegmentFile| file.keyed || file.end.is_none();
        while self.unkeyed < open && self.get(self.unkeyed).is_some_and(done) {
            self.unkeyed += 1;
        }
        let segment = self.unkeyed;
        let last = self.get(segment).filter(|_| segment < open)?.end?;
        let before = self.end_of(segment - 1);
        (last.batch <= synced).then_some(keys::Stretch { segment, before, last })
    }

    /// A segment got a key file, or will not get one before the next start.
    pub(in crate::storage) fn keyed(&mut self, segment: u32, keyed: bool) {
        self.unkeyed = self.unkeyed.max(segment + 1);
        if let Some(at) = segment.checked_sub(self.first)
            && let Some(file) = self.files.get_mut(at as usize)
        {
            file.keyed = keyed;
        }
    }

    /// A batch was written at the end of a segment, which must be synced before the batch is durable.
    pub(in crate::storage) fn wrote(&mut self, segment: u32, end: LogEnd) {
        self.ends(segment, end);
        self.changed(segment, end.batch);
    }

    /// Bytes of a segment were written, and must be synced before this batch is durable.
    pub(in crate::storage) fn changed(&mut self, segment: u32, batch: Batch) {
        match self.dirty.back_mut() {
            Some(last) if last.0 == segment => last.1 = batch,
            _ => self.dirty.push_back((segment, batch)),
        }
    }

    /// The last batch of a segment is this one.
    pub(in crate::storage) fn ends(&mut self, segment: u32, end: LogEnd) {
        self.files[(segment - self.first) as usize].end = Some(end);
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
