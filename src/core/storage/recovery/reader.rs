//! Reads the segments of a log in order, finds the log's end, and examines the bytes after it.
//!
//! Invariant: nothing is modified. A batch of a newer format is an error. Not here: deciding
//! between a torn tail and damage (`recover`).

use std::collections::{BTreeMap, VecDeque};

use ringdove_protocol::rules::{Rule, holds};

use super::replay::Replay;
use super::tail_repair::Extent;
use crate::storage::files::zeros;
use crate::storage::index::manifest::LogPlace;
use crate::storage::index::slots::Index;
use crate::storage::log::batch::{self, ALIGNMENT, BatchError, Header};
use crate::storage::log::checkpoint::Checkpoint;
use crate::storage::log::damage::{LostBatch, describe};
use crate::storage::log::record::Records;
use crate::storage::log::removed::RemovedRange;
use crate::storage::{Batch, LogEnd, StoreError};

/// The end of the log, as far as it was read, and the reason why it ends there.
pub(super) struct End {
    pub(super) segment: u32,
    pub(super) offset: u32,
    pub(super) why: BatchError,
}

/// The state of recovery between two segments.
pub(super) struct LogReader {
    /// The first segment after the last range of removed segments that was passed.
    first: u32,
    pub(super) replay: Replay,
    /// The segment at which reading began if the index came from a manifest, and otherwise 0.
    pub(super) manifest_segment: u32,
    /// The last batch that such an index has already, until it has been met.
    pub(super) indexed: Option<LogEnd>,
    /// The bytes of the batches that were applied.
    pub(super) replayed_bytes: u64,
    pub(super) last: Batch,
    pub(super) link: u32,
    /// The highest batch that a header or the checkpoint shows to be synced.
    pub(super) known_synced: Batch,
    pub(super) end: End,
    /// The number of unused bytes after the last batch of each segment.
    pub(super) free: BTreeMap<u32, u32>,
    /// The last batch of each segment that has any.
    pub(super) ends: BTreeMap<u32, LogEnd>,
    /// The batches after `known_synced`, which may not be durable.
    pub(super) maybe_unsynced: VecDeque<(Batch, Extent)>,
    /// The non-zero bytes after the end of the log.
    pub(super) torn: Vec<Extent>,
    /// A batch after the end whose header says that the missing batch was synced.
    pub(super) damage_witness: Option<Batch>,
    /// The location of the missing batch and what is still readable of it, if its header is intact.
    pub(super) lost: Option<(End, LostBatch)>,
    /// The number of intact later batches after the end.
    pub(super) intact_after_end: u64,
}

impl LogReader {
    /// Starts with an empty index and the state in a checkpoint, at the log's first segment.
    pub(super) fn after(
        start: &Checkpoint,
        index: Index,
        last_actor_nonce: Option<u64>,
    ) -> Result<Self, StoreError> {
        let mut replay = Replay::new(index, last_actor_nonce);
        replay.minted.join(&start.counters);
        replay.checkpoint(start)?;
        let (first, before) = start.removed.start();
        Ok(LogReader::at(first, before, replay))
    }

    /// Starts with the index of a manifest, at the beginning of the segment that it names.
    pub(super) fn resuming(index: Index, place: &LogPlace, last_actor_nonce: Option<u64>) -> Self {
        let mut replay = Replay::new(index, last_actor_nonce);
        replay.minted.join(&place.counters);
        LogReader {
            manifest_segment: place.segment,
            indexed: Some(place.end),
            ends: place.ends.clone(),
            ..LogReader::at(place.segment, place.before, replay)
        }
    }

    fn at(first: u32, before: LogEnd, replay: Replay) -> Self {
        LogReader {
            manifest_segment: 0,
            indexed: None,
            replayed_bytes: 0,
            first,
            replay,
            last: before.batch,
            link: before.link,
            known_synced: before.batch,
            end: End { segment: first, offset: 0, why: BatchError::Nothing },
            free: BTreeMap::new(),
            ends: BTreeMap::new(),
            maybe_unsynced: VecDeque::new(),
            torn: Vec::new(),
            damage_witness: None,
            lost: None,
            intact_after_end: 0,
        }
    }

    /// The end of the log as far as it was read.
    fn at_end(&self) -> LogEnd {
        LogEnd { batch: self.last, link: self.link }
    }

    /// Moves past a range of removed segments.
    pub(super) fn skip(&mut self, range: RemovedRange) -> Result<(), StoreError> {
        // Everything before a removed segment was synced, so a log that does not reach the range is
        // damaged.
        if self.at_end() != range.before {
            return Err(self.damage("the checkpoint"));
        }
        self.first = range.next;
        (self.last, self.link) = (range.last.batch, range.last.link);
        self.known_synced = self.known_synced.max(range.last.batch);
        self.maybe_unsynced.clear();
        self.ends_at(End { segment: range.next, offset: 0, why: BatchError::Nothing });
        Ok(())
    }

    /// Sets the end of the log after a segment that continued the chain.
    fn ends_at(&mut self, end: End) {
        // The chain went on, so what looked like a tail in earlier segments was not the log's end.
        self.torn.clear();
        self.damage_witness = None;
        self.intact_after_end = 0;
        self.lost = None;
        self.end = end;
    }

    pub(super) fn segment(
        &mut self,
        segment: u32,
        file: &str,
        bytes: &[u8],
    ) -> Result<(), StoreError> {
        let mut offset = 0;
        let stop = loop {
            let rest = &bytes[offset..];
            match batch::read(rest) {
                Ok((header, _)) if header.segment != segment => {
                    let why = format!(
                        "batch {} of segment {} is in it; was a file renamed?",
                        header.batch.0, header.segment
                    );
                    return Err(damaged(file, offset, why));
                }
                Ok((header, body)) if self.is_next(header) => {
                    let at = u32::try_from(offset).expect("segments are below 4 GiB");
                    self.batch(header, body, at, file)?;
                    offset += header.stride();
                }
                // An intact batch that does not continue the chain is either from an abandoned tail
                // or lies beyond a hole. `scan_tail` looks for evidence of damage.
                Ok((header, _)) => break BatchError::Stray(header),
                // Do not take a newer format for a torn write: the repair would erase it.
                Err(BatchError::Format(format)) => return Err(foreign(file, offset, format)),
                Err(stop) => break stop,
            }
        };
        let head = &bytes[..bytes.len().min(batch::HEADER_BYTES)];
        // A torn first write leaves zeros or the magic bytes. Anything else is corruption or
        // another program's file, and must not be zeroed.
        if offset == 0 && !head.starts_with(&batch::MAGIC) && !is_torn_magic(head) {
            return Err(without_magic(segment, file, bytes));
        }
        // A segment that adds no batch does not move the end: it may be preallocated, or hold only
        // a torn tail.
        if offset > 0 || segment == self.first {
            self.ends_at(End { segment, offset: offset as u32, why: stop.clone() });
        }
        // Keep what is readable of the bad batch, for the error message if it turns out to be
        // damage.
        if let BatchError::Body(header) = stop
            && self.is_next(header)
        {
            let at = End { segment, offset: offset as u32, why: stop };
            self.lost = Some((at, LostBatch::of(header, &bytes[offset..])));
        }
        self.free.insert(segment, (bytes.len() - offset) as u32);
        self.scan_tail(segment, file, bytes, offset)
    }

    /// The error for a log that ends before a synced batch. `vouching` names the evidence that the
    /// batch was synced.
    pub(super) fn damage(&self, vouching: &str) -> StoreError {
        let (at, lost) = match &self.lost {
            Some((at, lost)) => (at, format!("; {lost}")),
            None => (&self.end, String::new()),
        };
        let why = format!(
            "batch {missing} should be here: {}; it was synced, as {vouching} says{lost}; the {last} \
             batches before it are whole, and {} of those behind it; nothing was changed",
            describe(&at.why),
            self.intact_after_end,
            missing = self.last.0 + 1,
            last = self.last.0,
        );
        damaged(&crate::storage::files::names::file_name(at.segment), at.offset as usize, why)
    }

    fn is_next(&self, header: Header) -> bool {
        header.follows(self.at_end())
    }

    fn batch(
        &mut self,
        header: Header,
        body: &[u8],
        offset: u32,
        file: &str,
    ) -> Result<(), StoreError> {
        match self.indexed {
            Some(end)
                if end.batch == header.batch
                    && (end.link == header.link || !holds(Rule::ManifestLink)) =>
            {
                self.indexed = None;
                // A manifest is saved only after its batch is durable.
                self.known_synced = header.batch;
            }
            Some(_) => {}
            None => self.apply(header, body, offset, file)?,
        }
        (self.last, self.link) = (header.batch, header.link);
        self.ends.insert(header.segment, header.end());
        self.known_synced = self.known_synced.max(header.synced);
        // A header says which batches were synced when it was written. Only the later ones need
        // rewriting during the tail repair.
        let bytes = offset as usize..offset as usize + header.stride();
        while self.maybe_unsynced.front().is_some_and(|(batch, _)| *batch <= self.known_synced) {
            self.maybe_unsynced.pop_front();
        }
        self.maybe_unsynced.push_back((header.batch, Extent { segment: header.segment, bytes }));
        Ok(())
    }

    fn apply(
        &mut self,
        header: Header,
        body: &[u8],
        offset: u32,
        file: &str,
    ) -> Result<(), StoreError> {
        let first = offset + batch::HEADER_BYTES as u32;
        self.replay.index.record_in(header.segment);
        self.replay.index.add_batches(header.segment, 1);
        let most = if holds(Rule::WholeBatch) { u32::MAX } else { header.records - 1 };
        let applied = self.replay.apply(Records::new(body, header.segment, first), most);
        let records = applied.map_err(|refused| refused.in_batch(header.batch, file, offset))?;
        // The checksum matched, so a wrong count cannot be a torn write.
        if records != header.records {
            let why = format!(
                "batch {} has {records} records and should have {}",
                header.batch.0, header.records
            );
            return Err(damaged(file, offset as usize, why));
        }
        self.replayed_bytes += header.stride() as u64;
        self.replay.make_room();
        Ok(())
    }

    /// Records the non-zero bytes after a segment's last batch as torn, and searches them for a
    /// header that proves damage.
    fn scan_tail(
        &mut self,
        segment: u32,
        file: &str,
        bytes: &[u8],
        end: usize,
    ) -> Result<(), StoreError> {
        let rest = &bytes[end..];
        let Some(written) = zeros::written(rest) else { return Ok(()) };
        let torn = end + written.start..end + written.end;
        let mut offset = end + written.start / ALIGNMENT * ALIGNMENT;
        self.torn.push(Extent { segment, bytes: torn.clone() });
        while offset < torn.end {
            match batch::read_header(&bytes[offset..]) {
                Ok(header) if header.segment == segment => {
                    if header.batch > self.last {
                        self.intact_after_end += u64::from(batch::read(&bytes[offset..]).is_ok());
                        // The batch was written after the missing one had been synced, so no torn
                        // write explains the hole.
                        if header.synced > self.last {
                            self.damage_witness = Some(header.batch);
                        }
                    }
                    // Skip the batch's body, because a client's value may look like a batch.
                    offset += header.stride();
                }
                Err(BatchError::Format(format)) => return Err(foreign(file, offset, format)),
                Ok(_) | Err(_) => offset += ALIGNMENT,
            }
        }
        Ok(())
    }
}

/// Whether each of a segment's first bytes is either the magic byte or zero. A failed append leaves
/// such bytes, and so does an interrupted overwrite with zeros.
fn is_torn_magic(head: &[u8]) -> bool {
    head.iter().zip(batch::MAGIC).all(|(byte, magic)| *byte == 0 || *byte == magic)
}

/// The error for a file that does not start with the magic bytes. It is a damaged segment if its
/// first header is otherwise intact, or if an intact header of this segment follows. Any other file
/// may belong to another program.
fn without_magic(segment: u32, file: &str, bytes: &[u8]) -> StoreError {
    let after_magic = bytes.get(batch::MAGIC.len()..batch::HEADER_BYTES).unwrap_or_default();
    // Put the magic bytes back, so that the header's checksum shows whether only they are corrupt.
    let first = [&batch::MAGIC, after_magic].concat();
    let (mut offset, mut is_ours) = (0, false);
    while offset < bytes.len() {
        match batch::read_header(if offset == 0 { &first } else { &bytes[offset..] }) {
            Ok(header) if header.segment == segment => {
                is_ours = true;
                // Skip the batch's body, because a client's value may look like a batch.
                offset += header.stride();
            }
            Err(BatchError::Format(format)) => return foreign(file, offset, format),
            Ok(_) | Err(_) => offset += ALIGNMENT,
        }
    }
    if is_ours {
        return damaged(file, 0, format!("{}; nothing was changed", describe(&BatchError::Header)));
    }
    let what = "data that are not a segment".to_owned();
    StoreError::Foreign { file: file.to_owned(), offset: 0, what }
}

fn damaged(file: &str, offset: usize, why: String) -> StoreError {
    StoreError::Damaged { file: file.to_owned(), offset: offset as u64, why }
}

fn foreign(file: &str, offset: usize, format: u16) -> StoreError {
    let what = format!("a batch of format {format}");
    StoreError::Foreign { file: file.to_owned(), offset: offset as u64, what }
}
