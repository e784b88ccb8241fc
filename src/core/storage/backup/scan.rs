//! Finds the end of a log and every damaged place in it, one segment at a time, without an index.
//!
//! The rules are those of opening a log (`recover`): the log ends at the first place where the next batch is not whole,
//! unless a later header says that the missing batch was synced. Then that place is damage. Opening stops at the first
//! one; this goes on, so that people learn of all.
//!
//! Invariant: nothing but the bytes is trusted, and no input makes this panic. Not here: whether the records make sense
//! together, which only opening the log tells (`verify`).

use crate::key::Key;
use crate::storage::files::names::file_name;
use crate::storage::files::zeros;
use crate::storage::log::batch::{self, ALIGNMENT, BatchError, Header};
use crate::storage::log::checkpoint::Checkpoint;
use crate::storage::log::damage::describe;
use crate::storage::log::damage::{self, LostBatch};
use crate::storage::log::removed::RemovedRun;
use crate::storage::{Batch, LogEnd, StoreError};

/// A place in a data directory that is damaged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// The file, relative to the directory that was checked.
    pub file: String,
    /// The offset in it.
    pub offset: u64,
    /// The kind of damage.
    pub why: String,
    /// The keys that it costs, as far as they are readable.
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

/// The state after some of the segments.
pub(in crate::storage) struct Scan {
    /// The log is damaged if it ends before this batch.
    must_reach: Batch,
    /// The end of the batches so far, broken ones included.
    end: End,
    /// The end before the first place in `open`.
    whole: End,
    /// Bytes without a batch since `end`. They may be what a crash left behind the last batch of a segment.
    gap: Option<Damage>,
    /// Whether a segment, or its rest, was left out since `end`, which is among the damage.
    lacks_segment: bool,
    /// Places without a whole batch that no later header has called synced yet.
    unconfirmed: Vec<Damage>,
    damage: Vec<Damage>,
}

impl Scan {
    /// Begins behind a checkpoint.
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

    /// This batch is known to have been in the log.
    pub(in crate::storage) fn must_reach(&mut self, batch: Batch) {
        self.must_reach = self.must_reach.max(batch);
    }

    /// The end, if everything so far is whole.
    pub(in crate::storage) fn whole_end(&self) -> Option<End> {
        let whole = self.gap.is_none() && self.unconfirmed.is_empty() && self.damage.is_empty();
        whole.then_some(self.end)
    }

    /// Goes on after a part that was scanned before.
    pub(in crate::storage) fn skip_to(&mut self, end: End) {
        (self.end, self.whole) = (end, end);
    }

    /// Goes on behind segments that a compaction removed. All batches before them were synced.
    pub(in crate::storage) fn skip_removed(&mut self, run: RemovedRun) {
        let end = if self.unconfirmed.is_empty() { self.end } else { self.whole };
        if end.last.batch < run.before.batch {
            self.ends_early(end, run.before.batch);
        }
        self.unconfirmed.clear();
        (self.gap, self.lacks_segment) = (None, false);
        self.skip_to(End { last: run.last, segment: run.next, offset: 0 });
    }

    /// A segment's file is not there.
    pub(in crate::storage) fn missing(&mut self, segment: u32) {
        self.damage.push(Damage::new(file_name(segment), 0, "the file is missing"));
        self.lacks_segment = true;
    }

    /// Reads the next segment. `keyed` tells whether there is a key file, if that matters.
    pub(in crate::storage) fn segment(
        &mut self,
        segment: u32,
        bytes: &[u8],
        keyed: impl Fn() -> bool,
    ) -> Result<(), StoreError> {
        let (name, mut at) = (file_name(segment), 0);
        while at < bytes.len() {
            let rest = &bytes[at..];
            match batch::read(rest).map(|(header, _)| header) {
                Ok(header) | Err(BatchError::Body(header)) if header.segment != segment => {
                    if at > 0 {
                        // A value may look like a batch.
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
                // From a tail that was abandoned after a crash.
                Ok(header) | Err(BatchError::Body(header))
                    if header.batch <= self.end.last.batch =>
                {
                    at += header.stride();
                }
                Ok(header) => at = self.batch(header, (&name, at), None),
                Err(BatchError::Body(header)) => {
                    let lost = LostBatch::of(header, rest);
                    let why = format!("{}; {lost}", describe(&BatchError::Body(header)));
                    let mut broken = Damage::new(&name, at, why);
                    broken.keys = damage::keys(header, at, rest, keyed());
                    at = self.batch(header, (&name, at), Some(broken));
                    // The file was cut short, and lacks the batches behind this one, too.
                    self.lacks_segment = at > bytes.len();
                }
                Err(BatchError::Format(format)) => {
                    let what = format!("a batch of format {format}");
                    return Err(StoreError::Foreign { file: name, offset: at as u64, what });
                }
                Err(
                    no_batch @ (BatchError::Nothing | BatchError::Header | BatchError::Stray(_)),
                ) => {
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

    /// An intact header with a later number. Returns the offset behind its batch.
    fn batch(
        &mut self,
        header: Header,
        (name, at): (&str, usize),
        broken: Option<Damage>,
    ) -> usize {
        let End { last, .. } = self.end;
        let follows = (header.batch.0, header.previous) == (last.batch.0 + 1, last.link);
        let (gap, known) = (self.gap.take(), std::mem::take(&mut self.lacks_segment));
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
        if header.synced > self.whole.last.batch {
            self.damage.append(&mut self.unconfirmed);
        }
        let offset = at + header.stride();
        let last = LogEnd { batch: header.batch, link: header.link };
        self.end = End { last, segment: header.segment, offset };
        offset
    }

    /// The end of the log, and all damage.
    pub(in crate::storage) fn finish(mut self) -> (End, Vec<Damage>) {
        let end = if self.unconfirmed.is_empty() { self.end } else { self.whole };
        if end.last.batch < self.must_reach {
            self.ends_early(end, self.must_reach);
        }
        (end, self.damage)
    }

    /// The whole batches end before one that was synced. A segment that was left out is among the damage already.
    fn ends_early(&mut self, end: End, synced: Batch) {
        if self.unconfirmed.is_empty() && !self.lacks_segment {
            let why = format!("the log ends here and should go on to batch {}", synced.0);
            let here = || Damage::new(file_name(end.segment), end.offset, why);
            self.unconfirmed.push(self.gap.take().unwrap_or_else(here));
        }
        self.damage.append(&mut self.unconfirmed);
    }
}

/// The next place behind `at` that has an intact header of this segment.
fn next_header(segment: u32, bytes: &[u8], at: usize) -> Option<usize> {
    let written = zeros::written(&bytes[at..])?;
    let first = at + (written.start / ALIGNMENT * ALIGNMENT).max(ALIGNMENT);
    let is_header = |place: &usize| match batch::read_header(&bytes[*place..]) {
        Ok(header) => header.segment == segment,
        Err(no_batch) => matches!(no_batch, BatchError::Format(_)),
    };
    (first..at + written.end).step_by(ALIGNMENT).find(is_header)
}
