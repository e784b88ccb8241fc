//! Describes a corrupt batch or an unreadable sector, so that the operator knows which data are lost.
//!
//! Invariant: these descriptions are only reported, and the store never relies on them. Not here:
//! detecting damage (`recover`).

use std::collections::BTreeSet;
use std::fmt;

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Slot;

use super::batch::{BatchError, HEADER_BYTES, Header};
use super::record::{Record, Records};
use crate::storage::files::disk::is_bad_sector;
use crate::storage::{Disk, StoreError};

/// The unit in which a file is read after a read error. The page cache reads no less.
pub(in crate::storage) const SECTOR_BYTES: usize = 4 << 10;

/// Fills `bytes` from the start of a file of the log. A sector that cannot be read is damage.
///
/// Unlike wrong bytes, it is never taken for a torn write: the disk may be able to read it later, and
/// the tail repair would erase acknowledged writes.
pub(in crate::storage) fn read_file(
    disk: &mut dyn Disk,
    file: &str,
    bytes: &mut [u8],
) -> Result<(), StoreError> {
    match disk.fill(file, 0, bytes) {
        Err(error) if is_bad_sector(&error) => {}
        read => return Ok(read?),
    }
    // This finds the sector, and is a second attempt in case the error has passed.
    for (index, sector) in bytes.chunks_mut(SECTOR_BYTES).enumerate() {
        let offset = (index * SECTOR_BYTES) as u64;
        match disk.fill(file, offset, sector) {
            Err(error) if is_bad_sector(&error) => {
                let why = format!("the disk cannot read it: {error}; nothing was changed");
                return Err(StoreError::Damaged { file: file.to_owned(), offset, why });
            }
            read => read?,
        }
    }
    Ok(())
}

/// Describes why a batch is missing.
pub(in crate::storage) fn describe(no_batch: &BatchError) -> String {
    match no_batch {
        BatchError::Nothing => "there are only zeros".to_owned(),
        BatchError::Header => "there is no intact header".to_owned(),
        BatchError::Body(header) => {
            format!("the body of batch {} does not match its checksum", header.batch.0)
        }
        BatchError::Stray(header) => {
            format!("batch {} is there, which follows another one", header.batch.0)
        }
        BatchError::Format(format) => format!("it has format {format}"),
    }
}

/// The maximum number of slots that a message names.
const SLOTS_SHOWN: usize = 16;

/// A batch that was synced and is not intact.
#[derive(Debug)]
pub(in crate::storage) struct LostBatch {
    records: u32,
    /// The slots of the batch's records, as far as the records' first fields are readable.
    slots: BTreeSet<u16>,
    /// Whether the first fields of every record were readable.
    all: bool,
}

impl LostBatch {
    /// Inspects a batch whose header is intact and whose body is not.
    pub(in crate::storage) fn of(header: Header, bytes: &[u8]) -> Self {
        let body = bytes.get(HEADER_BYTES..).unwrap_or_default();
        let body = &body[..body.len().min(header.body_len as usize)];
        let mut lost = LostBatch { records: header.records, slots: BTreeSet::new(), all: false };
        let mut records = Records::new(body, header.segment, 0);
        for _ in 0..header.records {
            match records.skip_record() {
                Ok(slot) => lost.slots.extend(slot.map(Slot::number)),
                Err(_) => return lost,
            }
        }
        lost.all = records.is_at_end();
        lost
    }
}

/// The keys that are lost with the batch at offset `at`, whose header is intact and whose body is
/// not.
///
/// All of its records are lost, because corrupt records cannot be told from intact ones.
pub(in crate::storage) fn keys(header: Header, at: usize, bytes: &[u8]) -> Vec<Key> {
    let body = bytes.get(HEADER_BYTES..).unwrap_or_default();
    let body = &body[..body.len().min(header.body_len as usize)];
    let mut keys = Vec::new();
    for record in Records::new(body, header.segment, (at + HEADER_BYTES) as u32).flatten() {
        if let Record::Entry { key, .. } | Record::Hint { key, .. } = record {
            keys.push(key);
        }
    }
    keys.sort_unstable();
    keys.dedup();
    keys
}

impl fmt::Display for LostBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LostBatch { records, slots, all } = self;
        write!(f, "it held {records} records")?;
        if !slots.is_empty() {
            let shown = slots.iter().take(SLOTS_SHOWN).map(u16::to_string).collect::<Vec<_>>();
            write!(f, " of slots {}", shown.join(" "))?;
            if slots.len() > SLOTS_SHOWN {
                write!(f, " and {} more", slots.len() - SLOTS_SHOWN)?;
            }
        }
        if *all { Ok(()) } else { write!(f, "; others are unreadable") }
    }
}
