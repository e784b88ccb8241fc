//! Lists of keys with their dots.

use super::parts::WriteParts;
use super::{Body, BodyReader};
use crate::fields::{Malformed, WriteFields};
use crate::ring::Token;
use crate::wire::{Listed, ListedNames, ListedSlot};

/// The minimum size of a slot: its number, a flag, an empty set, no keys.
const SLOT_BYTES: usize = 2 + 1 + 2 + 1;
/// The minimum size of a key and its entry: a key's byte string, an empty set, no values.
const KEY_BYTES: usize = 4 + 2 + 1;
/// The minimum size of a key alone.
const NAME_BYTES: usize = 4;
const COUNTS: u8 = 1;
const HAS_EXPIRED: u8 = 2;

/// | field | form |
/// |---|---|
/// | through | u64 |
/// | slots | count, then per slot: slot u16, flags u8, expired, clock set, keys |
/// | expired | dots; only with flag 2 |
/// | flags | 1: the replica counts; 2: it names expired values |
/// | keys | count, then per key: key, entry without values |
/// | names | only if they were asked for: count, each key, and the next name as a byte string, empty at the end |
impl Body for Listed {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.through.0);
        out.put_varint(self.slots.len() as u64);
        for slot in &self.slots {
            out.put_u16_le(slot.slot.number());
            let has_expired = !slot.expired.is_empty();
            out.put_byte(u8::from(slot.counts) * COUNTS + u8::from(has_expired) * HAS_EXPIRED);
            if has_expired {
                out.put_dots(&slot.expired);
            }
            slot.clock.encode(out);
            out.put_varint(slot.keys.len() as u64);
            for (key, entry) in &slot.keys {
                out.put_key(key);
                out.put_entry(entry);
            }
        }
        if let Some(ListedNames { keys, next }) = &self.names {
            out.put_varint(keys.len() as u64);
            keys.iter().for_each(|key| out.put_key(key));
            out.put_byte_string(next.as_deref().unwrap_or_default());
        }
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        let through = Token(fields.reader.u64_le()?);
        let count = fields.reader.count(SLOT_BYTES)?;
        let slots = (0..count).map(|_| slot(fields)).collect::<Result<_, _>>()?;
        let has_names = !fields.reader.rest().is_empty();
        Ok(Listed { through, slots, names: has_names.then(|| names(fields)).transpose()? })
    }
}

fn names(fields: &mut BodyReader<'_>) -> Result<ListedNames, Malformed> {
    let count = fields.reader.count(NAME_BYTES)?;
    let keys = (0..count).map(|_| fields.key()).collect::<Result<_, _>>()?;
    let next = Some(fields.reader.byte_string()?.to_vec()).filter(|name| !name.is_empty());
    Ok(ListedNames { keys, next })
}

fn slot(fields: &mut BodyReader<'_>) -> Result<ListedSlot, Malformed> {
    let (slot, flags) = (fields.slot()?, fields.reader.byte()?);
    let expired = if flags & HAS_EXPIRED != 0 { fields.dots()? } else { Vec::new() };
    if flags > COUNTS + HAS_EXPIRED || expired.is_empty() == (flags & HAS_EXPIRED != 0) {
        return Err(Malformed("invalid flags of a listed slot"));
    }
    let (counts, clock) = (flags & COUNTS != 0, fields.set()?);
    let count = fields.reader.count(KEY_BYTES)?;
    let keys = (0..count).map(|_| Ok((fields.key()?, fields.entry()?)));
    Ok(ListedSlot { slot, counts, clock, expired, keys: keys.collect::<Result<_, Malformed>>()? })
}
