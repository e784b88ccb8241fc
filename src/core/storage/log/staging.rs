//! The write buffer: the open batch, and closed batches that are not appended yet.
//!
//! A record is encoded once, directly into the open batch, and its values have their final pointers
//! from then on. So the position of a batch in the log is fixed by its first record. A record that
//! does not fit into the rest of the segment closes the batch and opens a new one in the next
//! segment.
//!
//! Invariant: [`crate::storage::Store::flush`] writes values exactly where the returned pointers
//! say, and writes batches in the order of their numbers. Not here: the contents of records.

use super::batch::{self, ALIGNMENT, HEADER_BYTES, Header};
use super::record::{RecordWriter, ValueSpan};
use super::segment::Segments;
use super::tail::TailCache;
use crate::storage::{Batch, ValuePointer};

/// Buffers larger than this are freed after a flush.
const BUFFER_KEPT_BYTES: usize = 4 << 20;

/// A batch in memory.
#[derive(Debug)]
pub(in crate::storage) struct StagedBatch {
    pub(in crate::storage) batch: Batch,
    pub(in crate::storage) segment: u32,
    pub(in crate::storage) offset: u32,
    pub(in crate::storage) records: u32,
    /// Room for the header, then the body.
    pub(in crate::storage) bytes: Vec<u8>,
}

impl StagedBatch {
    fn new(batch: Batch, segment: u32, offset: u32, mut bytes: Vec<u8>) -> Self {
        bytes.clear();
        bytes.resize(HEADER_BYTES, 0);
        StagedBatch { batch, segment, offset, records: 0, bytes }
    }

    /// The offset in the segment at which the batch ends, including its padding.
    pub(in crate::storage) fn end(&self) -> usize {
        self.offset as usize + self.bytes.len().next_multiple_of(ALIGNMENT)
    }

    /// Fills in the header, for a batch that follows the one with the link `previous`. After that
    /// the bytes are ready to be written. Returns the link for the next batch.
    pub(in crate::storage) fn seal(&mut self, synced: Batch, previous: u32) -> u32 {
        let StagedBatch { batch, segment, records, .. } = *self;
        let unknown = 0;
        let header =
            Header { segment, batch, synced, previous, link: unknown, records, body_len: unknown };
        batch::seal(&mut self.bytes, header)
    }

    fn bytes_at(&self, pointer: ValuePointer) -> Option<&[u8]> {
        let from = pointer.offset.checked_sub(self.offset)? as usize;
        let bytes = self.bytes.get(from..from + pointer.len as usize);
        bytes.filter(|_| self.segment == pointer.segment)
    }
}

/// A byte in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::storage) struct LogOffset {
    pub(in crate::storage) segment: u32,
    pub(in crate::storage) offset: u32,
}

/// The batches that wait to be written.
#[derive(Debug)]
pub(in crate::storage) struct Staging {
    /// The closed batches in order, all before `open`.
    sealed: Vec<StagedBatch>,
    open: StagedBatch,
    /// The cache of the most recently appended batches.
    pub(in crate::storage) tail: TailCache,
    spots: Vec<ValueSpan>,
    pointers: Vec<ValuePointer>,
    segment_bytes: u32,
    /// The total size of all records staged since the log was opened.
    pub(in crate::storage) added: u64,
    /// The part of that in records without a new value, such as deletes.
    added_without_values: u64,
}

impl Staging {
    /// Starts with an empty batch of this number, at this position in the log.
    pub(in crate::storage) fn new(
        batch: Batch,
        segment: u32,
        offset: u32,
        segment_bytes: u32,
    ) -> Self {
        Staging {
            sealed: Vec::new(),
            open: StagedBatch::new(batch, segment, offset, Vec::new()),
            tail: TailCache::default(),
            spots: Vec::new(),
            pointers: Vec::new(),
            segment_bytes,
            added: 0,
            added_without_values: 0,
        }
    }

    /// The total size of the records with a new value that were staged since the log was opened.
    pub(in crate::storage) fn added_with_values(&self) -> u64 {
        self.added - self.added_without_values
    }

    /// The batch of the last staged record, or of the next one if there is none.
    pub(in crate::storage) fn open_batch(&self) -> Batch {
        self.open.batch
    }

    /// Adds the record that `write` encodes. Returns the pointers to its new values, in order.
    pub(in crate::storage) fn add(
        &mut self,
        segments: &Segments,
        write: impl FnOnce(RecordWriter<'_>),
    ) -> &[ValuePointer] {
        let mut start = self.open.bytes.len();
        write(RecordWriter::new(&mut self.open.bytes, &mut self.spots));
        let len = (self.open.bytes.len() - start) as u64;
        self.added += len;
        if self.spots.is_empty() {
            self.added_without_values += len;
        }
        // This is a loop because the next segment may already exist and be too short, too.
        while !self.open_fits(segments) {
            start = self.move_last_record(start);
        }
        assert!(self.open.end() <= u32::MAX as usize, "one record cannot be larger than 4 GiB");
        self.open.records += 1;
        let StagedBatch { segment, offset, .. } = self.open;
        let base = offset + start as u32;
        let pointer =
            |spot: &ValueSpan| ValuePointer { segment, offset: base + spot.offset, len: spot.len };
        self.pointers.clear();
        self.pointers.extend(self.spots.iter().map(pointer));
        &self.pointers
    }

    /// Whether the open batch, including the record that is being staged, fits into its segment. A
    /// record that is alone at the start of a segment without a length yet always fits, because
    /// that segment will be made large enough.
    #[inline]
    fn open_fits(&self, segments: &Segments) -> bool {
        let alone = self.open.records == 0 && self.open.offset == 0;
        match segments.planned_len(self.open.segment) {
            Some(room) => self.open.end() <= room as usize,
            None => alone || self.open.end() <= self.segment_bytes as usize,
        }
    }

    /// Starts a batch in a later segment unless `bytes` more fit into the open batch. Returns whether
    /// they fit now.
    pub(in crate::storage) fn keep_together(&mut self, segments: &Segments, bytes: u64) -> bool {
        let room = |segment: u32| segments.planned_len(segment).unwrap_or(self.segment_bytes);
        let fits =
            |end: usize, segment: u32| (end + ALIGNMENT) as u64 + bytes <= u64::from(room(segment));
        // Segment `u32::MAX` stands for a new one of full length. If even that is too short, moving
        // on gains nothing.
        if fits(self.open.end(), self.open.segment) || !fits(HEADER_BYTES, u32::MAX) {
            return fits(self.open.end(), self.open.segment);
        }
        // Segments that already exist may be too short. The first new one will be long enough.
        let next = self.open.segment + 1;
        let long = (next..).find(|segment| fits(HEADER_BYTES, *segment)).unwrap_or(next);
        while self.open.segment < long {
            self.move_last_record(self.open.bytes.len());
        }
        true
    }

    /// Moves the record that begins at `start` from the open batch into a new one at the start of
    /// the next segment. Returns its new start.
    fn move_last_record(&mut self, start: usize) -> usize {
        if self.open.records == 0 {
            // The batch has no other record, so all of it moves.
            self.open.segment += 1;
            self.open.offset = 0;
            return start;
        }
        let next = Batch(self.open.batch.0 + 1);
        let next = StagedBatch::new(next, self.open.segment + 1, 0, Vec::new());
        let full = std::mem::replace(&mut self.open, next);
        self.sealed.push(full);
        let full = self.sealed.last_mut().expect("it was pushed just now");
        self.open.bytes.extend_from_slice(&full.bytes[start..]);
        full.bytes.truncate(start);
        HEADER_BYTES
    }

    /// Closes the open batch if it has records. Returns whether any batch waits to be written.
    pub(in crate::storage) fn close(&mut self) -> bool {
        if self.open.records > 0 {
            let next = Batch(self.open.batch.0 + 1);
            let next =
                StagedBatch::new(next, self.open.segment, self.open.end() as u32, Vec::new());
            self.sealed.push(std::mem::replace(&mut self.open, next));
        }
        !self.sealed.is_empty()
    }

    /// The segment of the last closed batch; 0 without one.
    pub(in crate::storage) fn last_closed(&self) -> u32 {
        self.sealed.last().map_or(0, |staged| staged.segment)
    }

    /// The closed batches, oldest first.
    pub(in crate::storage) fn closed_mut(&mut self) -> impl Iterator<Item = &mut StagedBatch> {
        self.sealed.iter_mut()
    }

    /// The length that a future segment needs to hold the batches staged for it.
    pub(in crate::storage) fn len_of(&self, segment: u32) -> u32 {
        let staged = self.sealed.iter().chain([&self.open]).filter(|one| one.segment == segment);
        let end = staged.map(StagedBatch::end).max().unwrap_or(0);
        u32::try_from(end).expect("checked when it was staged")
    }

    /// The batch of the last staged record.
    pub(in crate::storage) fn last_staged(&self) -> Batch {
        Batch(self.open.batch.0 - u64::from(self.open.records == 0))
    }

    /// The last byte that is staged, and the segment that it lies in.
    pub(in crate::storage) fn end(&self) -> LogOffset {
        LogOffset {
            segment: self.open.segment,
            offset: self.open.offset + self.open.bytes.len() as u32,
        }
    }

    /// Whether the next segment should be created now, because the active segment is the last one
    /// and is half full.
    pub(in crate::storage) fn wants_segment(&self, segments: &Segments) -> bool {
        let Some(file) = segments.get(self.open.segment) else { return true };
        segments.get(self.open.segment + 1).is_none() && self.open.end() > file.len as usize / 2
    }

    /// Whether `bytes` more can be staged and then appended to existing segments.
    pub(in crate::storage) fn fits(&self, segments: &Segments, bytes: u64) -> bool {
        let Some(file) = segments.get(self.open.segment) else { return false };
        let here = (self.open.end() + ALIGNMENT) as u64 + bytes <= u64::from(file.len);
        let there = (HEADER_BYTES + ALIGNMENT) as u64 + bytes;
        let next = segments.get(self.open.segment + 1);
        here || next.is_some_and(|file| there <= u64::from(file.len))
    }

    /// Whether anything waits to be written.
    pub(in crate::storage) fn is_empty(&self) -> bool {
        self.sealed.is_empty() && self.open.records == 0
    }

    /// Removes the first `count` closed batches, which have been appended, and reuses the largest
    /// of their buffers.
    pub(in crate::storage) fn written(&mut self, count: usize) {
        // Each shard keeps a buffer, so a node with little memory for each keeps small ones.
        let kept_bytes =
            self.tail.capacity().map_or(BUFFER_KEPT_BYTES, |it| it.min(BUFFER_KEPT_BYTES));
        let tail = &mut self.tail;
        let buffers = self.sealed.drain(..count).map(|staged| {
            tail.push(staged.segment, staged.offset, &staged.bytes);
            staged.bytes
        });
        let kept = buffers.filter(|bytes| bytes.capacity() <= kept_bytes);
        if let Some(buffer) = kept.max_by_key(Vec::capacity) {
            let StagedBatch { batch, segment, offset, records, .. } = self.open;
            assert_eq!(records, 0, "nothing is staged between closing and writing");
            self.open = StagedBatch::new(batch, segment, offset, buffer);
        }
    }

    /// The bytes of a value that is staged but not appended yet.
    pub(in crate::storage) fn bytes_at(&self, pointer: ValuePointer) -> Option<&[u8]> {
        let open = self.open.bytes_at(pointer);
        open.or_else(|| self.sealed.iter().find_map(|staged| staged.bytes_at(pointer)))
    }
}
