//! The batches of one sealed segment, and a scan of their records.
//!
//! Invariant: a scan reaches the end of its segment, or fails. Not here: the last segment, which may
//! end in a torn write (`recovery`).

use std::io::{self, ErrorKind, Read};

use ringdove_protocol::ring::Slot;

use super::batch::{self, HEADER_BYTES};
use super::record::{Record, Records};
use crate::storage::LogEnd;

/// The range of batches in one segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::storage) struct SegmentSpan {
    pub(in crate::storage) segment: u32,
    /// The end of the log before the segment.
    pub(in crate::storage) before: LogEnd,
    /// The end of the log after the segment.
    pub(in crate::storage) last: LogEnd,
}

impl SegmentSpan {
    /// Visits the records of the segment, with one batch in memory at a time. `visit_key` gets the key of
    /// each entry, and `visit` all records but those that only give a key one new value.
    /// Fails if the segment is damaged.
    pub(in crate::storage) fn read(
        &self,
        segment: &mut dyn Read,
        mut visit_key: impl FnMut(Slot, &[u8]),
        mut visit: impl FnMut(Record),
    ) -> io::Result<()> {
        let mut end = 0;
        let mut last = self.before;
        let mut buffer = Vec::new();
        let mut key = Vec::new();
        while let Some((header, body)) = batch::read_next(segment, last, &mut buffer)? {
            let mut records = Records::new(body, self.segment, (end + HEADER_BYTES) as u32);
            loop {
                if let Some((short, _)) = records.next_short() {
                    visit_key(short.slot, short.key.whole(&mut key));
                    continue;
                }
                match records.next() {
                    Some(Ok(record)) => {
                        if let Record::Entry { slot, key, .. } = &record {
                            visit_key(*slot, key.as_bytes());
                        }
                        visit(record);
                    }
                    Some(Err(why)) => return Err(invalid(why.to_string())),
                    None => break,
                }
            }
            last = header.end();
            end += header.stride();
        }
        // The chain stops silently at a corrupt batch. Acting on only a prefix of the records would
        // lose the rest.
        if last != self.last {
            let why = format!("{} ends before batch {}", self.segment, self.last.batch.0);
            return Err(invalid(format!("segment {why}, which was synced")));
        }
        Ok(())
    }
}

fn invalid(why: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}
