//! The bodies of the messages about batched commands. The batches describe their own bytes.

use super::{Body, BodyReader};
use crate::fields::{Malformed, WriteFields};
use crate::wire::{CommandBatch, Confirm, ReplyBatch};

/// The size of a slot's number and its fingerprint.
const SLOT_BYTES: usize = 2 + 8;

/// | field | form |
/// |---|---|
/// | synced | u8: 1 or 0 |
/// | slots | count, and for each its number as u16 and its fingerprint as u64 |
impl Body for Confirm {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_byte(self.synced.into());
        out.put_varint(self.slots.len() as u64);
        for (slot, fingerprint) in &self.slots {
            out.put_u16_le(slot.number());
            out.put_u64_le(*fingerprint);
        }
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        let synced = match fields.reader.byte()? {
            0 => false,
            1 => true,
            _ => return Err(Malformed("a confirmation with unknown flags")),
        };
        let count = fields.reader.count(SLOT_BYTES)?;
        let mut slots = Vec::with_capacity(count);
        for _ in 0..count {
            slots.push((fields.slot()?, fields.reader.u64_le()?));
        }
        Ok(Confirm { slots, synced })
    }
}

impl Body for CommandBatch {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.as_bytes());
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        CommandBatch::decode(fields.rest())
    }
}

impl Body for ReplyBatch {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.as_bytes());
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        ReplyBatch::decode(fields.rest())
    }
}
