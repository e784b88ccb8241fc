//! A batch: the unit of the write-ahead log, whose records take effect atomically.
//!
//! | offset | form | what |
//! |---|---|---|
//! | 0 | 4 bytes | `RDov` |
//! | 4 | u16 | format, 1 |
//! | 6 | u16 | flags, 0 |
//! | 8 | u32 | number of the segment that it was written into |
//! | 12 | u32 | length of the body in bytes |
//! | 16 | u64 | number of the batch, from 1, one more than the batch before |
//! | 24 | u64 | highest batch known to be synced when this one was written |
//! | 32 | u32 | number of records in the body |
//! | 36 | u32 | the *link*: bytes 44..48 of the previous batch, 0 for the first |
//! | 40 | u32 | crc32c of bytes 0..40, the body and the zeros after it |
//! | 44 | u32 | crc32c of bytes 0..44 |
//! | 48 | | the body: records, see `record` |
//! | | | zeros up to a multiple of 8 |
//!
//! Integers are little-endian. Bytes 0..6 and the header's checksum will stay in place in all
//! future formats, so that a release can tell a newer format from a corrupt batch.
//!
//! The header has its own checksum because its `synced` field is needed even if the body is lost.
//! The link chains each batch to the exact batch that it was written after. After a crash, a batch
//! from an abandoned tail may end up after a newer batch. Its number may fit, but its link will
//! not.
//!
//! Invariant: bytes that differ in any way from the output of [`seal`] are not a batch. Not here:
//! where a log ends, and whether a bad batch is a torn write or damage (`recover`).

use std::io::{self, Read};

use ringdove_protocol::checksum::{crc32c, crc32c_append};
use ringdove_protocol::fields::{Malformed, Reader, WriteFields};

use crate::storage::{Batch, LogEnd};

/// The size of a batch's header.
pub(in crate::storage) const HEADER_BYTES: usize = 48;
/// Batches begin at multiples of this.
pub(in crate::storage) const ALIGNMENT: usize = 8;

pub(in crate::storage) const MAGIC: [u8; 4] = *b"RDov";
const FORMAT: u16 = 1;
const CRC_AT: usize = 40;
const HEADER_CRC_AT: usize = 44;

/// The header of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::storage) struct Header {
    /// The segment that the batch was written to.
    pub(in crate::storage) segment: u32,
    /// The number of the batch.
    pub(in crate::storage) batch: Batch,
    /// The highest batch known to be synced when this batch was written.
    pub(in crate::storage) synced: Batch,
    /// The [`Header::link`] of the batch before.
    pub(in crate::storage) previous: u32,
    /// The header's checksum, which the next batch stores as `previous`.
    pub(in crate::storage) link: u32,
    /// The number of records in the body.
    pub(in crate::storage) records: u32,
    /// The length of the body in bytes.
    pub(in crate::storage) body_len: u32,
}

impl Header {
    /// Whether this batch directly follows `end`, by number and by link.
    pub(in crate::storage) fn follows(&self, end: LogEnd) -> bool {
        self.batch.0 == end.batch.0 + 1 && self.previous == end.link
    }

    /// The end of the log after this batch.
    pub(in crate::storage) fn end(&self) -> LogEnd {
        LogEnd { batch: self.batch, link: self.link }
    }

    /// Bytes from this batch's start to the next one's.
    pub(in crate::storage) fn stride(&self) -> usize {
        (HEADER_BYTES + self.body_len as usize).next_multiple_of(ALIGNMENT)
    }
}

/// The reason why there is no valid batch at an offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::storage) enum BatchError {
    /// The header's bytes are all zero, or there is no room for a header.
    Nothing,
    /// There are data, but no intact header.
    Header,
    /// The header is intact, but the body is torn or corrupt.
    Body(Header),
    /// The batch is intact, but does not continue the chain.
    Stray(Header),
    /// A later release wrote the batch.
    Format(u16),
}

/// Fills in the header and pads the end of `bytes`, which has [`HEADER_BYTES`] of room followed by
/// the body. The body's length and the link in `header` are ignored and computed here. Returns the
/// link.
pub(in crate::storage) fn seal(bytes: &mut Vec<u8>, header: Header) -> u32 {
    assert!(header.synced < header.batch, "a batch cannot be synced before it is written");
    let body_len = bytes.len() - HEADER_BYTES;
    let mut head = Vec::with_capacity(HEADER_BYTES);
    head.extend_from_slice(&MAGIC);
    head.put_u16_le(FORMAT);
    head.put_u16_le(0);
    head.put_u32_le(header.segment);
    head.put_u32_le(u32::try_from(body_len).expect("a batch is smaller than its segment"));
    head.put_u64_le(header.batch.0);
    head.put_u64_le(header.synced.0);
    head.put_u32_le(header.records);
    head.put_u32_le(header.previous);
    bytes.resize(bytes.len().next_multiple_of(ALIGNMENT), 0);
    head.put_u32_le(crc32c_append(crc32c(&head), &bytes[HEADER_BYTES..]));
    let link = crc32c(&head);
    head.put_u32_le(link);
    bytes[..HEADER_BYTES].copy_from_slice(&head);
    link
}

/// Reads the header at the start of `bytes`, without verifying the body.
pub(in crate::storage) fn read_header(bytes: &[u8]) -> Result<Header, BatchError> {
    let Some(header) = bytes.get(..HEADER_BYTES) else { return Err(BatchError::Nothing) };
    if header.iter().all(|byte| *byte == 0) {
        return Err(BatchError::Nothing);
    }
    let (sealed, link) = header.split_at(HEADER_CRC_AT);
    let link = u32::from_le_bytes(link.try_into().expect("the header ends with 4 bytes"));
    // Verify the checksum before the format, so that a flipped bit is not taken for a later
    // release.
    if !header.starts_with(&MAGIC) || crc32c(sealed) != link {
        return Err(BatchError::Header);
    }
    let (format, flags, header) = fields(sealed, link).expect("the header's length was checked");
    if format != FORMAT || flags != 0 {
        return Err(BatchError::Format(format));
    }
    if header.synced >= header.batch { Err(BatchError::Header) } else { Ok(header) }
}

fn fields(sealed: &[u8], link: u32) -> Result<(u16, u16, Header), Malformed> {
    let mut reader = Reader::new(&sealed[MAGIC.len()..]);
    let (format, flags) = (reader.u16_le()?, reader.u16_le()?);
    let (segment, body_len) = (reader.u32_le()?, reader.u32_le()?);
    let (batch, synced) = (Batch(reader.u64_le()?), Batch(reader.u64_le()?));
    let (records, previous) = (reader.u32_le()?, reader.u32_le()?);
    Ok((format, flags, Header { segment, batch, synced, previous, link, records, body_len }))
}

/// The batch at the front of `bytes`: its header and body.
pub(in crate::storage) fn read(bytes: &[u8]) -> Result<(Header, &[u8]), BatchError> {
    let header = read_header(bytes)?;
    let Some(padded) = bytes.get(HEADER_BYTES..header.stride()) else {
        return Err(BatchError::Body(header));
    };
    let crc = crc32c_append(crc32c(&bytes[..CRC_AT]), padded);
    if crc.to_le_bytes() != bytes[CRC_AT..HEADER_CRC_AT] {
        return Err(BatchError::Body(header));
    }
    Ok((header, &padded[..header.body_len as usize]))
}

/// Reads the next batch of a segment into `buffer`, and returns its header and body. `None` if no
/// intact batch continues the log after `before`.
pub(in crate::storage) fn read_next<'a>(
    segment: &mut dyn Read,
    before: LogEnd,
    buffer: &'a mut Vec<u8>,
) -> io::Result<Option<(Header, &'a [u8])>> {
    buffer.clear();
    segment.take(HEADER_BYTES as u64).read_to_end(buffer)?;
    let Some(header) = read_header(buffer).ok().filter(|it| it.follows(before)) else {
        return Ok(None);
    };
    segment.take((header.stride() - HEADER_BYTES) as u64).read_to_end(buffer)?;
    Ok(read(buffer).ok())
}

/// The chain of batches at the start of a segment that continues the log after `before`. Yields the
/// offset, header and body of each.
pub(in crate::storage) fn chain(
    bytes: &[u8],
    before: LogEnd,
) -> impl Iterator<Item = (usize, Header, &[u8])> {
    let (mut at, mut end) = (0, before);
    std::iter::from_fn(move || {
        let (header, body) =
            read(bytes.get(at..)?).ok().filter(|(header, _)| header.follows(end))?;
        let offset = at;
        (at, end) = (at + header.stride(), header.end());
        Some((offset, header, body))
    })
}
