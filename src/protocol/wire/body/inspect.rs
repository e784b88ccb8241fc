//! The bodies with which members answer `explain`, `status` and `siblings list`.

use super::parts::WriteParts;
use super::{Body, BodyReader};
use crate::fields::{Malformed, WriteFields};
use crate::ring::MemberNumber;
use crate::wire::{Counted, Inspect, Inspected};

/// The minimum size of a hint: its replica, an empty set, a flag, no values.
const HINT_BYTES: usize = 2 + 2 + 1 + 1;
/// The minimum size of a key and its number of siblings.
const SIBLING_BYTES: usize = 4 + 2;

/// | field | form |
/// |---|---|
/// | key | the rest |
impl Body for Inspect {
    fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.key.as_bytes());
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        Ok(Inspect { key: fields.key_to_the_end()? })
    }
}

/// | field | form |
/// |---|---|
/// | clock | set |
/// | entry | entry, with previews |
/// | hints | count, then per hint: owed_to u16, delta with previews |
impl Body for Inspected {
    fn put(&self, out: &mut Vec<u8>) {
        self.clock.encode(out);
        out.put_entry(&self.entry);
        out.put_varint(self.hints.len() as u64);
        for (owed_to, delta) in &self.hints {
            out.put_u16_le(owed_to.0);
            out.put_delta(delta);
        }
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        let clock = fields.set()?;
        let entry = fields.entry()?;
        let count = fields.reader.count(HINT_BYTES)?;
        let hints =
            (0..count).map(|_| Ok((MemberNumber(fields.reader.u16_le()?), fields.delta()?)));
        let hints = hints.collect::<Result<_, Malformed>>()?;
        Ok(Inspected { clock, entry, hints })
    }
}

/// | field | form |
/// |---|---|
/// | keys, bytes, conflicts, hints, recovering | u64 each |
/// | missed | count, then u16 each |
/// | more | flag |
/// | siblings | count, then per key: key, how many u16 |
/// | behind | u64; left out if it is 0 |
impl Body for Counted {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.keys);
        out.put_u64_le(self.bytes);
        out.put_u64_le(self.conflicts);
        out.put_u64_le(self.hints);
        out.put_u64_le(self.recovering);
        out.put_varint(self.missed.len() as u64);
        self.missed.iter().for_each(|member| out.put_u16_le(member.0));
        out.put_flag(self.more);
        out.put_varint(self.siblings.len() as u64);
        for (key, siblings) in &self.siblings {
            out.put_key(key);
            out.put_u16_le(*siblings);
        }
        if self.behind > 0 {
            out.put_u64_le(self.behind);
        }
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        let keys = fields.reader.u64_le()?;
        let bytes = fields.reader.u64_le()?;
        let conflicts = fields.reader.u64_le()?;
        let hints = fields.reader.u64_le()?;
        let recovering = fields.reader.u64_le()?;
        let missed = fields.reader.count(2)?;
        let missed = (0..missed).map(|_| Ok(MemberNumber(fields.reader.u16_le()?)));
        let missed = missed.collect::<Result<_, Malformed>>()?;
        let more = fields.flag()?;
        let count = fields.reader.count(SIBLING_BYTES)?;
        let siblings = (0..count).map(|_| Ok((fields.key()?, fields.reader.u16_le()?)));
        let siblings = siblings.collect::<Result<_, Malformed>>()?;
        let is_left_out = fields.reader.rest().is_empty();
        let behind = if is_left_out { 0 } else { fields.reader.u64_le()? };
        // An explicit 0 would be a second encoding of the same message.
        if behind == 0 && !is_left_out {
            return Err(Malformed("an optional count of 0 is not left out"));
        }
        Ok(Counted { keys, bytes, conflicts, hints, recovering, missed, siblings, more, behind })
    }
}
