//! A shard's journal as it is kept from a graceful stop to the next start.
//!
//! The layout is in `src/core/storage/README.md`. Not here: keeping the journal (`shard`), and its file
//! (`server`).

use ringdove_protocol::checksum::crc32c;
use ringdove_protocol::fields::{Malformed, Reader, WriteFields};
use ringdove_protocol::key::Key;

use super::{Batch, LogEnd};

const FORMAT: u8 = 1;
const PROCESS_BYTES_MIN: usize = 9;
const KEY_BYTES_MIN: usize = 4;
/// No journal gets this far, and the numbers that follow cannot overflow.
const FIRST_MAX: u64 = 1 << 62;

/// The ID that a journal had in one process, and where it ended when that process stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JournalEnd {
    /// The ID.
    pub journal: u64,
    /// The number that the next change would have had.
    pub end: u64,
}

/// The content of a journal's file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedJournal<'a> {
    /// Where the shard's log ended.
    pub log: LogEnd,
    /// The last processes that have kept the journal, the oldest first.
    pub processes: Vec<JournalEnd>,
    /// The number of the first record.
    pub first: u64,
    /// The key of each record, as [`Key::as_bytes`].
    pub keys: Vec<&'a [u8]>,
}

impl<'a> SavedJournal<'a> {
    /// The bytes of the file.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![FORMAT];
        self.log.write(&mut out);
        out.put_varint(self.processes.len() as u64);
        for process in &self.processes {
            out.put_u64_le(process.journal);
            out.put_varint(process.end);
        }
        out.put_varint(self.first);
        out.put_varint(self.keys.len() as u64);
        self.keys.iter().for_each(|key| out.put_byte_string(key));
        let checksum = crc32c(&out);
        out.put_u32_le(checksum);
        out
    }

    /// Reads and checks the bytes of a file.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = match bytes.split_last_chunk() {
            Some((content, sum)) if crc32c(content).to_le_bytes() == *sum => Reader::new(content),
            _ => return Err(Malformed("the checksum is wrong")),
        };
        if reader.byte()? != FORMAT {
            return Err(Malformed("the format is unknown"));
        }
        let log = LogEnd { batch: Batch(reader.u64_le()?), link: reader.u32_le()? };
        let processes = (0..reader.count(PROCESS_BYTES_MIN)?)
            .map(|_| Ok(JournalEnd { journal: reader.u64_le()?, end: reader.varint()? }))
            .collect::<Result<_, Malformed>>()?;
        let first = reader.varint()?;
        let keys: Vec<_> = (0..reader.count(KEY_BYTES_MIN)?)
            .map(|_| reader.byte_string())
            .collect::<Result<_, _>>()?;
        reader.finish()?;
        if first > FIRST_MAX || keys.iter().any(|key| Key::check_bytes(key).is_err()) {
            return Err(Malformed("a record is invalid"));
        }
        Ok(SavedJournal { log, processes, first, keys })
    }
}
