//! Key files: the records of a segment without the values, so that recovery need not read the whole
//! log. Bitcask calls them hint files.
//!
//! Once a segment is sealed and durable, another thread writes `NNNNNNNN.keys` beside it. That is a
//! meta file with this document:
//!
//! | offset | form | what |
//! |---|---|---|
//! | 0 | u16 | format, 2 |
//! | 2 | u32 | number of the segment |
//! | 6 | u32 | where its last batch begins |
//! | 10 | u32 | where that batch ends |
//! | 14 | u64, u32 | the last batch before the segment, and its link |
//! | 26 | u64, u32 | the segment's last batch, and its link |
//! | 38 | u8 | 1; or 0 if nothing follows, because the records would take too much space |
//! | 39 | | the actors that short records name by number: a varint count, then u64 each |
//! | | | all records of the segment (see `record`), with value pointers instead of values |
//!
//! Records without a slot come first. The others are sorted by slot, so that replay builds each
//! slot's index in one go, and keep their order within a slot. In format 1 the records begin at
//! offset 38.
//!
//! Invariant: nothing is appended to a segment that has a key file, readable or not. So a readable
//! key file is complete, and a missing or corrupt one only costs time, because recovery reads the
//! segment instead. Not here: when key files are written (`store`).

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read};

use super::batch::{self, HEADER_BYTES};
use super::record::{EntryDots, Record, RecordWriter, Records, ShortRecord, Stored};
use crate::causality::Actor;
use crate::fields::{Malformed, Reader, WriteFields};
use crate::storage::files::disk::Extract;
use crate::storage::files::meta_files::MetaFiles;
use crate::storage::{Body, LogEnd, ValuePointer};

const FORMAT: u16 = 2;
/// The records of a key file may take at most the segment's used bytes divided by this, which
/// bounds disk use. If they would take more (long keys or small values), recovery reads the
/// segment.
const MAX_SIZE_DIVISOR: usize = 4;
/// Records up to this total size are always included.
const ALWAYS_ALLOWED_BYTES: usize = 64 << 10;

/// A record that [`SegmentSpan::read`] found.
pub(in crate::storage) enum ScannedRecord<'a> {
    /// A record of a single value that is stored in the same segment.
    Short(ShortRecord<'a>, ValuePointer),
    Other(Record),
}

/// The range of batches in one segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::storage) struct SegmentSpan {
    pub(in crate::storage) segment: u32,
    /// The end of the log before the segment.
    pub(in crate::storage) before: LogEnd,
    /// The end of the log after the segment.
    pub(in crate::storage) last: LogEnd,
}

/// The contents of a key file.
#[derive(Debug)]
pub(in crate::storage) struct KeyFile<'a> {
    pub(in crate::storage) span: SegmentSpan,
    /// Where the last batch begins.
    pub(in crate::storage) tail: u32,
    /// Where the last batch ends.
    pub(in crate::storage) end: u32,
    /// The list of actors, and the records.
    body: Option<(&'a [u8], &'a [u8])>,
}

impl<'a> KeyFile<'a> {
    /// The records, unless they were left out.
    pub(in crate::storage) fn records(&self) -> Option<Records<'a>> {
        self.body.map(|(actors, bytes)| Records::of_keys(bytes, self.span.segment, actors))
    }

    /// The contents of the document.
    pub(in crate::storage) fn decode(document: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new(document);
        let format = reader.u16_le()?;
        if !(1..=FORMAT).contains(&format) {
            return Err(Malformed("another format"));
        }
        let (segment, tail, end) = (reader.u32_le()?, reader.u32_le()?, reader.u32_le()?);
        let (before, last) = (LogEnd::read(&mut reader)?, LogEnd::read(&mut reader)?);
        // Recovery adds one to the segment number and subtracts the batch numbers, so refuse values
        // that would overflow.
        if segment == u32::MAX || last.batch <= before.batch {
            return Err(Malformed("a part of the log that cannot be"));
        }
        let span = SegmentSpan { segment, before, last };
        let body = if format == 1 {
            Some((&[][..], reader.rest()))
        } else if reader.byte()? == 0 {
            None
        } else {
            let actors = reader.count(8)?;
            Some((reader.take(actors * 8)?, reader.rest()))
        };
        Ok(KeyFile { span, tail, end, body })
    }
}

/// Collects the records of a key file.
#[derive(Default)]
struct KeyFileBuilder {
    bytes: Vec<u8>,
    /// For each record, its sort key (the slot number plus one, or 0 without a slot) and its offset
    /// in `bytes`.
    order: Vec<(u16, usize)>,
    /// The actors of short records, and their numbers.
    actors: BTreeMap<Actor, usize>,
}

impl KeyFileBuilder {
    fn add(&mut self, rank: u16, write: impl FnOnce(RecordWriter<'_>)) {
        self.order.push((rank, self.bytes.len()));
        write(RecordWriter::new(&mut self.bytes, &mut Vec::new()));
    }

    fn short_record(&mut self, record: &ShortRecord<'_>, pointer: ValuePointer) {
        let next = self.actors.len();
        let actor = *self.actors.entry(record.dot.actor).or_insert(next);
        self.order.push((record.slot.number() + 1, self.bytes.len()));
        record.write_to_key_file(&mut self.bytes, actor, pointer);
    }

    fn record(&mut self, record: Record) {
        let rank = record.slot().map_or(0, |slot| slot.number() + 1);
        self.add(rank, |writer| match record {
            Record::Entry { slot, token, key, dots, deletes, expiries, entry } => {
                let entry = entry.map(|_, stored| kept(stored));
                let named = EntryDots { added: &dots, deletes: &deletes, expiries: &expiries };
                writer.entry(slot, (token, &key), named, &entry);
            }
            Record::Hint { id, owed_to, slot, key, delta } => {
                writer.hint(id, owed_to, slot, &key, &delta.map(|_, stored| kept(stored)));
            }
            Record::Clock { slot, clock } => writer.clock(slot, &clock),
            Record::HintDone { id } => writer.hint_done(id),
            Record::Mark { slot, mark } => writer.mark(slot, &mark),
            Record::Recovering { recovering } => writer.recovering(recovering),
            Record::Retired { before, actors } => writer.retired(before, &actors),
            Record::Refused { actor } => writer.refused(actor),
            Record::SlotReset { slot } => writer.slot_reset(slot),
        });
    }

    /// Appends the list of actors, then the records sorted by slot.
    fn write(self, out: &mut Vec<u8>) {
        let mut actors = Vec::from_iter(self.actors);
        actors.sort_unstable_by_key(|(_, number)| *number);
        out.put_varint(actors.len() as u64);
        actors.into_iter().for_each(|(actor, _)| out.put_u64_le(actor.bits()));
        let ends = self.order.iter().skip(1).map(|(_, start)| *start).chain([self.bytes.len()]);
        let ranges = self.order.iter().zip(ends).map(|((rank, start), end)| (*rank, *start, end));
        let mut ranges: Vec<(u16, usize, usize)> = ranges.collect();
        // The sort must be stable, because later records of a slot replace earlier ones.
        ranges.sort_by_key(|(rank, _, _)| *rank);
        out.reserve(self.bytes.len());
        ranges
            .into_iter()
            .for_each(|(_, start, end)| out.extend_from_slice(&self.bytes[start..end]));
    }
}

fn kept(stored: Stored) -> Body {
    Body::Kept(stored.pointer())
}

impl SegmentSpan {
    /// Visits all records of the segment, with one batch in memory at a time. Returns the offsets at
    /// which its last batch begins and ends, or an error if the segment is damaged.
    pub(in crate::storage) fn read(
        &self,
        segment: &mut dyn Read,
        mut visit: impl FnMut(ScannedRecord<'_>),
    ) -> io::Result<(usize, usize)> {
        let (mut end, mut tail) = (0, (0, self.before));
        let mut buffer = Vec::new();
        while let Some((header, body)) = batch::read_next(segment, tail.1, &mut buffer)? {
            let mut records = Records::new(body, self.segment, (end + HEADER_BYTES) as u32);
            loop {
                if let Some((short, pointer)) = records.next_short() {
                    visit(ScannedRecord::Short(short, pointer));
                    continue;
                }
                match records.next() {
                    Some(Ok(record)) => visit(ScannedRecord::Other(record)),
                    Some(Err(why)) => return Err(invalid(why.to_string())),
                    None => break,
                }
            }
            (tail, end) = ((end, header.end()), end + header.stride());
        }
        // The chain stops silently at a corrupt batch. Acting on only a prefix of the records would
        // lose the rest.
        if tail.1 != self.last {
            let why = format!("{} ends before batch {}", self.segment, self.last.batch.0);
            return Err(invalid(format!("segment {why}, which was synced")));
        }
        Ok((tail.0, end))
    }
}

impl Extract for SegmentSpan {
    /// Builds the key file from a segment's bytes.
    fn extract(&self, mut bytes: &[u8]) -> io::Result<Vec<u8>> {
        let mut builder = KeyFileBuilder::default();
        let (tail, end) = self.read(&mut bytes, |met| match met {
            ScannedRecord::Short(short, pointer) => builder.short_record(&short, pointer),
            ScannedRecord::Other(record) => builder.record(record),
        })?;
        let mut document = Vec::new();
        document.put_u16_le(FORMAT);
        document.put_u32_le(self.segment);
        document.put_u32_le(tail as u32);
        document.put_u32_le(end as u32);
        self.before.write(&mut document);
        self.last.write(&mut document);
        let has_records = builder.bytes.len() <= ALWAYS_ALLOWED_BYTES.max(end / MAX_SIZE_DIVISOR);
        document.put_byte(has_records.into());
        if has_records {
            builder.write(&mut document);
        }
        Ok(MetaFiles::seal(&document))
    }
}

fn invalid(why: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_impossible_segment_span_is_refused() {
        let is_read = |segment: u32, before: u64, last: u64| {
            let mut document = Vec::new();
            document.put_u16_le(FORMAT);
            [segment, 0, 48].into_iter().for_each(|field| document.put_u32_le(field));
            for batch in [before, last] {
                document.put_u64_le(batch);
                document.put_u32_le(0);
            }
            document.put_byte(0);
            KeyFile::decode(&document).is_ok()
        };
        assert!(is_read(8, 0, 1) && is_read(u32::MAX - 1, u64::MAX - 1, u64::MAX));
        assert!(!is_read(8, u64::MAX, u64::MAX) && !is_read(8, 2, 1));
        assert!(!is_read(u32::MAX, 0, 1));
    }
}
