//! Finds the end of a log and every damaged location in it, one segment at a time and without
//! building an index.
//!
//! The rules are those of crash recovery (`recover`): the log ends where the next batch is not
//! intact. If a later header says that the missing batch was synced, that location is damage and
//! not a torn write. Recovery stops at the first damage. A scan continues, so that the operator
//! learns of all of it.
//!
//! Invariant: the scan relies only on the bytes, and no input makes it panic. Not here: whether the
//! records are consistent with each other, which only replaying the log shows (`verify`).

use ringdove_protocol::key::Key;

use crate::storage::files::names::file_name;
use crate::storage::files::zeros;
use crate::storage::log::batch::{self, ALIGNMENT, BatchError, Header};
use crate::storage::log::checkpoint::Checkpoint;
use crate::storage::log::damage::describe;
use crate::storage::log::damage::{self, LostBatch};
use crate::storage::log::removed::RemovedRange;
use crate::storage::{Batch, LogEnd, StoreError};

/// A damaged location in a data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// The file, relative to the directory that was checked.
    pub file: String,
    /// The offset in the file.
    pub offset: u64,
    /// The kind of damage.
    pub why: String,
    /// The keys that are lost with it, as far as they are still readable.
    pub keys: Vec<Key>,
}

impl Damage {
    pub(in crate::storage) fn new(
        file: impl Into<String>,
        offset: usize,
        why: impl Into<String>,
    ) -> Self {
        Damage { file: file.into(), offset: offset as u64, why: why.into(), keys: Vec::new() }
    }
}

/// Where a log ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::storage) struct End {
    pub(in crate::storage) last: LogEnd,
    pub(in crate::storage) segment: u32,
    pub(in crate::storage) offset: usize,
}

/// The state of a scan between two segments.
pub(in crate::storage) struct Scan {
    /// The log is damaged if it ends before this batch.
    must_reach: Batch,
    /// The end of the batches so far, including corrupt ones.
    end: End,
    /// The end of the log before the first location in `unconfirmed`.
    whole: End,
    /// Bytes after `end` that are not a batch. They are harmless if they are a torn write after the
    /// last batch of a segment.
    gap: Option<Damage>,
    /// Whether a missing or truncated segment after `end` was already reported as damage.
    lacks_segment: bool,
    /// Locations without an intact batch. They are a torn tail unless a later header says that they
    /// were synced.
    unconfirmed: Vec<Damage>,
    damage: Vec<Damage>,
}

impl Scan {
    /// Starts a scan at the first segment that the checkpoint has not removed.
    pub(in crate::storage) fn after(start: &Checkpoint) -> Self {
        let (segment, last) = start.removed.start();
        let end = End { last, segment, offset: 0 };
        let (open, damage) = (Vec::new(), Vec::new());
        Scan {
            must_reach: start.made_after,
            end,
            whole: end,
            gap: None,
            lacks_segment: false,
            unconfirmed: open,
            damage,
        }
    }

    /// Records that the log is known to have contained this batch.
    pub(in crate::storage) fn must_reach(&mut self, batch: Batch) {
        self.must_reach = self.must_reach.max(batch);
    }

    /// The end of the log so far, if no damage or gap was found.
    pub(in crate::storage) fn whole_end(&self) -> Option<End> {
        let whole = self.gap.is_none() && self.unconfirmed.is_empty() && self.damage.is_empty();
        whole.then_some(self.end)
    }

    /// Continues after a part that an earlier scan has covered.
    pub(in crate::storage) fn skip_to(&mut self, end: End) {
        (self.end, self.whole) = (end, end);
    }

    /// Continues after segments that compaction removed. All batches before them were synced.
    pub(in crate::storage) fn skip_removed(&mut self, range: RemovedRange) {
        let end = if self.unconfirmed.is_empty() { self.end } else { self.whole };
        if end.last.batch < range.before.batch {
            self.ends_early(end, range.before.batch);
        }
        self.unconfirmed.clear();
        (self.gap, self.lacks_segment) = (None, false);
        self.skip_to(End { last: range.last, segment: range.next, offset: 0 });
    }

    /// Reports that a segment's file is missing.
    pub(in crate::storage) fn missing(&mut self, segment: u32) {
        self.damage.push(Damage::new(file_name(segment), 0, "the file is missing"));
        self.lacks_segment = true;
    }

    /// Scans the next segment.
    pub(in crate::storage) fn segment(
        &mut self,
        segment: u32,
        bytes: &[u8],
    ) -> Result<(), StoreError> {
        let (name, mut at) = (file_name(segment), 0);
        while at < bytes.len() {
            let rest = &bytes[at..];
            match batch::read(rest).map(|(header, _)| header) {
                Ok(header) | Err(BatchError::Body(header)) if header.segment != segment => {
                    if at > 0 {
                        // A client's value may look like a batch, so only a header at offset 0
                        // shows that the file is the wrong segment.
                        self.gap.get_or_insert_with(|| {
                            Damage::new(&name, at, describe(&BatchError::Header))
                        });
                        at += ALIGNMENT;
                        continue;
                    }
                    let Header { batch, segment, .. } = header;
                    let why =
                        format!("batch {} of segment {segment} is in it; was it renamed?", batch.0);
                    self.damage.push(Damage::new(name, at, why));
                    self.lacks_segment = true;
                    return Ok(());
                }
                // The batch is left over from a tail that was abandoned after a crash.
                Ok(header) | Err(BatchError::Body(header))
                    if header.batch <= self.end.last.batch =>
                {
                    at += header.stride();
                }
                Ok(header) => at = self.batch(header, (&name, at), None),
                Err(BatchError::Body(header)) => {
                    // The header is intact, so the chain of batches can be followed past the body.
                    let lost = LostBatch::of(header, rest);
                    let why = format!("{}; {lost}", describe(&BatchError::Body(header)));
                    let mut broken = Damage::new(&name, at, why);
                    broken.keys = damage::keys(header, at, rest);
                    at = self.batch(header, (&name, at), Some(broken));
                    // If the batch runs past the end of the file, the file was truncated and the
                    // following batches are missing for the same reason.
                    self.lacks_segment = at > bytes.len();
                }
                Err(BatchError::Format(format)) => {
                    let what = format!("a batch of format {format}");
                    return Err(StoreError::Foreign { file: name, offset: at as u64, what });
                }
                Err(
                    no_batch @ (BatchError::Nothing | BatchError::Header | BatchError::Stray(_)),
                ) => {
                    // Whether these bytes matter is decided by the next header: they do only if it
                    // does not continue the chain.
                    let Some(next) = next_header(segment, bytes, at) else { break };
                    self.gap.get_or_insert_with(|| Damage::new(&name, at, describe(&no_batch)));
                    at = next;
                }
            }
        }
        if at < bytes.len() && zeros::written(&bytes[at..]).is_some() {
            let why = describe(&BatchError::Header);
            self.gap.get_or_insert_with(|| Damage::new(&name, at, why));
        }
        Ok(())
    }

    /// Handles an intact header with a higher batch number. Returns the offset after its batch.
    fn batch(
        &mut self,
        header: Header,
        (name, at): (&str, usize),
        broken: Option<Damage>,
    ) -> usize {
        let End { last, .. } = self.end;
        let follows = (header.batch.0, header.previous) == (last.batch.0 + 1, last.link);
        let (gap, known) = (self.gap.take(), std::mem::take(&mut self.lacks_segment));
        // Remember where the log ends if all that follows turns out to be a torn tail.
        if self.unconfirmed.is_empty() {
            self.whole = self.end;
        }
        if !follows && !known {
            let missing = || match header.batch.0 - last.batch.0 {
                1 => format!("batch {} is there, which follows another one", header.batch.0),
                _ => format!(
                    "batches {} to {} are missing before it",
                    last.batch.0 + 1,
                    header.batch.0 - 1
                ),
            };
            self.unconfirmed.push(gap.unwrap_or_else(|| Damage::new(name, at, missing())));
        }
        self.unconfirmed.extend(broken);
        // This batch was written after the first bad one had been synced, so the bad one is damage
        // and not a torn write.
        if header.synced > self.whole.last.batch {
            self.damage.append(&mut self.unconfirmed);
        }
        let offset = at + header.stride();
        let last = LogEnd { batch: header.batch, link: header.link };
        self.end = End { last, segment: header.segment, offset };
        offset
    }

    /// Returns the end of the log and all damage.
    pub(in crate::storage) fn finish(mut self) -> (End, Vec<Damage>) {
        // Bad batches that no header confirmed are a torn tail, and the log ends before them.
        let end = if self.unconfirmed.is_empty() { self.end } else { self.whole };
        if end.last.batch < self.must_reach {
            self.ends_early(end, self.must_reach);
        }
        (end, self.damage)
    }

    /// Reports that the intact batches end before one that was synced, unless a missing segment
    /// already explains it.
    fn ends_early(&mut self, end: End, synced: Batch) {
        if self.unconfirmed.is_empty() && !self.lacks_segment {
            let why = format!("the log ends here and should go on to batch {}", synced.0);
            let here = || Damage::new(file_name(end.segment), end.offset, why);
            self.unconfirmed.push(self.gap.take().unwrap_or_else(here));
        }
        self.damage.append(&mut self.unconfirmed);
    }
}

/// The next offset after `at` that has an intact header of this segment.
fn next_header(segment: u32, bytes: &[u8], at: usize) -> Option<usize> {
    let written = zeros::written(&bytes[at..])?;
    let first = at + (written.start / ALIGNMENT * ALIGNMENT).max(ALIGNMENT);
    let is_header = |offset: &usize| match batch::read_header(&bytes[*offset..]) {
        Ok(header) => header.segment == segment,
        Err(no_batch) => matches!(no_batch, BatchError::Format(_)),
    };
    (first..at + written.end).step_by(ALIGNMENT).find(is_header)
}
