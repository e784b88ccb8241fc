//! The body of a write batch.

use super::parts::WriteParts;
use super::{Body, BodyReader};
use crate::fields::{Malformed, WriteFields};
use crate::ring::MemberNumber;
use crate::wire::{FLAG_LOCAL, WriteBatch};

/// The fewest bytes of a key and its delta.
const DELTA_BYTES: usize = 4 + 4;

impl WriteBatch {
    /// Appends the body of the batch's frame.
    pub fn put_body(&self, out: &mut Vec<u8>) {
        self.put(out);
    }
}

/// | field | form |
/// |---|---|
/// | key | key |
/// | owed_to | flag, then the member's number u16 where it is 1 |
/// | needs | set |
/// | deltas | count of at least 1, then for each its key or subkey, and the delta |
impl Body for WriteBatch {
    fn flags(&self) -> u8 {
        if self.local { FLAG_LOCAL } else { 0 }
    }

    fn set_flags(&mut self, flags: u8) {
        self.local = flags & FLAG_LOCAL != 0;
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.put_key(&self.key);
        out.put_flag(self.owed_to.is_some());
        self.owed_to.iter().for_each(|member| out.put_u16_le(member.0));
        self.needs.encode(out);
        out.put_varint(self.deltas.len() as u64);
        for (key, delta) in &self.deltas {
            out.put_key(key);
            out.put_delta(delta);
        }
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        let key = fields.client_key()?;
        let owed_to =
            if fields.flag()? { Some(MemberNumber(fields.reader.u16_le()?)) } else { None };
        let needs = fields.set()?;
        let count = fields.reader.count(DELTA_BYTES)?;
        let deltas: Vec<_> = (0..count)
            .map(|_| Ok((fields.key()?, fields.delta()?)))
            .collect::<Result<_, Malformed>>()?;
        if deltas.is_empty() || deltas.iter().any(|(other, _)| other.parts() != key.parts()) {
            return Err(Malformed("a batch without deltas, or with those of another key"));
        }
        Ok(WriteBatch { key, owed_to, local: false, needs, deltas })
    }
}
