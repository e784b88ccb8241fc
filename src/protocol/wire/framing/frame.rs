//! Frames: a header that delimits each message and protects it with a checksum.
//!
//! Every message travels behind a [`Header`] of 32 bytes; `src/docs/formats.md` has its table.
//!
//! Invariant: a frame with its header has at most [`FRAME_BYTES_MAX`] bytes, which is checked
//! before any other field is used. No byte of a body is decoded before the checksum is verified.
//! Not here: the bodies (`codec`), and sockets.

use bytes::{Bytes, BytesMut};

use crate::checksum::crc32c;
use crate::ring::{Epoch, Slot, Token};
use crate::wire::{Kind, WireError};

/// The length of a frame's header.
pub const HEADER_BYTES: usize = 32;
/// The maximum size of a frame with its header: the largest value, its key, and ample room for
/// contexts.
pub const FRAME_BYTES_MAX: usize = 9 * 1024 * 1024;

const CHECKED_FROM: usize = 8;

/// The header of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The length of the body.
    pub length: u32,
    /// The checksum over the rest of the header and the body, as the sender computed it.
    pub checksum: u32,
    /// The kind of body.
    pub kind: Kind,
    /// See [`FLAG_FORWARDED`](crate::wire::FLAG_FORWARDED), [`FLAG_OVERWRITES`](crate::wire::FLAG_OVERWRITES)
    /// and [`Options`](crate::wire::Options).
    pub flags: u8,
    /// The slot that the message is about.
    pub slot: Slot,
    /// An epoch, chosen by the message's [`EpochRule`](crate::wire::EpochRule).
    pub epoch: Epoch,
    /// The ID that the sender of a request has chosen. The answer repeats it.
    pub request: u64,
    /// The key's position on the ring; 0 if there is no key.
    pub token: Token,
}

impl Header {
    /// The header of a frame to be sealed by [`seal`], which fills in length and checksum.
    #[inline]
    pub fn new(kind: Kind) -> Self {
        Header {
            length: 0,
            checksum: 0,
            kind,
            flags: 0,
            slot: Slot::new(0).expect("slot 0 exists"),
            epoch: Epoch(0),
            request: 0,
            token: Token(0),
        }
    }

    /// The length of the whole frame.
    #[inline]
    pub fn frame_bytes(&self) -> usize {
        HEADER_BYTES + self.length as usize
    }

    #[inline]
    fn bytes(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..4].copy_from_slice(&self.length.to_le_bytes());
        bytes[4..8].copy_from_slice(&self.checksum.to_le_bytes());
        bytes[8..10].copy_from_slice(&[self.kind.number(), self.flags]);
        bytes[10..12].copy_from_slice(&self.slot.number().to_le_bytes());
        bytes[12..16].copy_from_slice(&self.epoch.0.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.request.to_le_bytes());
        bytes[24..].copy_from_slice(&self.token.0.to_le_bytes());
        bytes
    }

    #[inline(always)]
    fn take(bytes: &[u8; HEADER_BYTES]) -> Result<Self, WireError> {
        // An excessive length is reported first, because such bytes most likely belong to another
        // protocol.
        let length = u32::from_le_bytes(array(bytes, 0));
        let frame_bytes = HEADER_BYTES as u64 + u64::from(length);
        if frame_bytes > FRAME_BYTES_MAX as u64 {
            return Err(WireError::TooLarge { bytes: frame_bytes });
        }
        let kind = Kind::from_number(bytes[8])?;
        let flags = bytes[9];
        // Most frames have no flag, and need no lookup.
        if flags != 0 && flags & !kind.flags() != 0 {
            return Err(WireError::UnknownFlags { kind, flags });
        }
        let slot = u16::from_le_bytes(array(bytes, 10));
        Ok(Header {
            length,
            checksum: u32::from_le_bytes(array(bytes, 4)),
            kind,
            flags,
            slot: Slot::new(slot).ok_or(WireError::NoSuchSlot(slot))?,
            epoch: Epoch(u32::from_le_bytes(array(bytes, 12))),
            request: u64::from_le_bytes(array(bytes, 16)),
            token: Token(u64::from_le_bytes(array(bytes, 24))),
        })
    }
}

fn array<const N: usize>(bytes: &[u8; HEADER_BYTES], at: usize) -> [u8; N] {
    let mut array = [0; N];
    array.copy_from_slice(&bytes[at..at + N]);
    array
}

/// The header at the front of `bytes`, once all of it is there. The body may be incomplete and is
/// not verified, so use the header to route a frame, but do not trust it.
#[inline(always)]
pub fn peek(bytes: &[u8]) -> Result<Option<Header>, WireError> {
    match bytes.first_chunk::<HEADER_BYTES>() {
        Some(header) => Header::take(header).map(Some),
        None => Ok(None),
    }
}

/// The slot that a frame is about.
///
/// # Panics
/// If the frame is not one that [`seal`] wrote.
#[inline]
pub fn slot_of(frame: &[u8]) -> Slot {
    Slot::new(u16::from_le_bytes([frame[10], frame[11]])).expect("a header names a slot")
}

/// Whether a frame that [`seal`] wrote says that a request had no effect.
#[inline]
pub fn is_failure(frame: &[u8]) -> bool {
    frame[8] == Kind::Failure.number()
}

/// Whether the checksum of a whole frame is right.
#[inline]
pub fn is_intact(header: &Header, frame: &[u8]) -> bool {
    frame.len() == header.frame_bytes() && crc32c(&frame[CHECKED_FROM..]) == header.checksum
}

/// Takes the first frame off `buffer`, once all of it is there, and verifies its checksum. The body
/// shares the buffer's memory.
pub fn split_raw(buffer: &mut BytesMut) -> Result<Option<(Header, Bytes)>, WireError> {
    let Some(header) = peek(buffer)? else { return Ok(None) };
    if buffer.len() < header.frame_bytes() {
        return Ok(None);
    }
    let found = crc32c(&buffer[CHECKED_FROM..header.frame_bytes()]);
    if found != header.checksum {
        return Err(WireError::Checksum { expected: header.checksum, found });
    }
    let frame = buffer.split_to(header.frame_bytes()).freeze();
    Ok(Some((header, frame.slice(HEADER_BYTES..))))
}

/// Appends a frame: `header` with its length and checksum filled in, and the body that `put_body`
/// appends. Leaves `out` as it was when that is too much for a frame.
pub fn seal(
    header: Header,
    out: &mut Vec<u8>,
    put_body: impl FnOnce(&mut Vec<u8>),
) -> Result<(), WireError> {
    let start = out.len();
    out.extend_from_slice(&header.bytes());
    put_body(out);
    let bytes = out.len() - start;
    if bytes > FRAME_BYTES_MAX {
        out.truncate(start);
        return Err(WireError::TooLarge { bytes: bytes as u64 });
    }
    let length = (bytes - HEADER_BYTES) as u32;
    out[start..start + 4].copy_from_slice(&length.to_le_bytes());
    let checksum = crc32c(&out[start + CHECKED_FROM..]);
    out[start + 4..start + CHECKED_FROM].copy_from_slice(&checksum.to_le_bytes());
    Ok(())
}
