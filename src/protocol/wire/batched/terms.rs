//! The levels and options of a batched command.
//!
//! | field | form |
//! |---|---|
//! | the read level, and the write level | two bytes each, as in a request |
//! | the flags for local and available, as in a request's header | u8 |

use crate::fields::{Malformed, Reader, WriteFields};
use crate::wire::{Level, Options};

/// Which replicas a command needs, after its bucket's policy has been applied. A level that the command
/// has no use for is quorum, so that more commands share their terms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchTerms {
    /// How many replicas confirm the copy that it reads.
    pub read: Level,
    /// How many nodes must have what it writes.
    pub write: Level,
    /// See [`Options::local`].
    pub local: bool,
    /// See [`Options::available`].
    pub available: bool,
}

impl BatchTerms {
    /// The default terms, which take no bytes.
    pub const QUORUM: Self =
        BatchTerms { read: Level::Quorum, write: Level::Quorum, local: false, available: false };

    /// The options of a request with these terms.
    #[inline]
    pub fn options(self) -> Options {
        Options::NONE.with_local(self.local).with_available(self.available)
    }

    /// Whether a write goes to the preferred replica of its key.
    #[inline]
    pub fn is_routed(self) -> bool {
        !self.write.is_one()
    }

    pub(super) fn put(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.read.to_bytes());
        out.extend_from_slice(&self.write.to_bytes());
        out.put_byte(self.options().to_flags());
    }

    pub(super) fn take(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut level = || {
            Level::from_bytes([reader.byte()?, reader.byte()?])
                .ok_or(Malformed("a command with an unknown level"))
        };
        let read = level()?;
        let write = level()?;
        let flags = reader.byte()?;
        let Options { local, available, .. } = Options::from_flags(flags);
        let terms = BatchTerms { read, write, local, available };
        if terms.options().to_flags() != flags {
            return Err(Malformed("a command with unknown options"));
        }
        Ok(terms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::Token;
    use crate::wire::{CommandBatch, CommandBatchBuilder, KeyAccess};

    #[test]
    fn terms_have_these_bytes_and_unknown_ones_are_refused() {
        let terms =
            BatchTerms { read: Level::One, write: Level::Count(2), local: true, available: true };
        let mut batch = CommandBatchBuilder::default();
        batch.push(Token(0), KeyAccess::Update, terms, |out| out.push(b'x'));
        let bytes = batch.finish().as_bytes().to_vec();
        assert_eq!(bytes[8..], [65, 0, 0, 3, 2, 12, 1, 0, b'x']);
        assert_eq!(CommandBatch::decode(bytes.clone().into()).unwrap().at(0).terms, terms);
        for (at, wrong) in [(9, 4), (12, 0), (13, 32)] {
            let mut bytes = bytes.clone();
            bytes[at] = wrong;
            assert!(CommandBatch::decode(bytes.into()).is_err(), "byte {at}");
        }
    }
}
