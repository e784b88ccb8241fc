//! The fixed bodies of messages, byte by byte. Each format is a table at the message's `impl Body`.
//!
//! All integers are little-endian; a *byte string* is a varint length and that many bytes; a
//! *count* is a varint. A value's bytes come last and in one piece, so that what a client encoded
//! once is forwarded and logged without being taken apart.
//!
//! Invariant: a message has one encoding, and the decoder refuses any other. Values keep their
//! bytes in the frame that brought them, and everything else is copied out of it. Not here:
//! MessagePack bodies (`codec`), and headers (`frame`).

mod anti_entropy;
mod batch;
mod batched;
mod inspect;
mod keys;
mod parts;
mod publish;
mod relay;
mod replica;
mod request;

pub(super) use parts::WriteParts;
pub(super) use replica::HAS_SUBKEYS;
pub(super) use request::{HAS_DEADLINE, HAS_TTL, take_ttl};

use bytes::Bytes;

use crate::fields::{Malformed, Reader};

/// A message with a fixed body.
pub(super) trait Body: Sized {
    /// Appends the body.
    fn put(&self, out: &mut Vec<u8>);

    /// Reads the output of [`Body::put`]. The caller must refuse bytes left over.
    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed>;

    /// The fields that travel as flags of the frame's header.
    fn flags(&self) -> u8 {
        0
    }

    /// Sets the fields that [`Body::flags`] has encoded.
    fn set_flags(&mut self, _flags: u8) {}
}

/// A body that is being read.
pub(super) struct BodyReader<'a> {
    whole: &'a Bytes,
    reader: Reader<'a>,
}

impl<'a> BodyReader<'a> {
    fn new(whole: &'a Bytes) -> Self {
        BodyReader { whole, reader: Reader::new(whole) }
    }

    /// Everything that was not read yet, shared with the frame.
    fn rest(&mut self) -> Bytes {
        let rest = self.reader.rest();
        self.reader = Reader::new(&[]);
        self.whole.slice_ref(rest)
    }
}

/// Reads a whole body.
pub(super) fn take<T: Body>(whole: &Bytes) -> Result<T, Malformed> {
    let mut fields = BodyReader::new(whole);
    let message = T::take(&mut fields)?;
    fields.reader.finish()?;
    Ok(message)
}
