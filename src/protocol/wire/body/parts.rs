//! Parts that several messages share: keys, dots, values, deltas, entries.
//!
//! | part | form |
//! |---|---|
//! | flag | u8: 0 or 1 |
//! | key | byte string: [`Key::as_bytes`]; an empty byte string where there may be none |
//! | dot | actor u64, counter u64 |
//! | dots | count, then dots |
//! | set | [`DotSet::encode`] |
//! | value | [`Value::encode`] |
//! | value or none | flag, then the value where it is 1 |
//! | preview | value with its first bytes only, then its whole length u64 |
//! | values | count, then per value: dot; value, value or none, preview, or nothing |
//! | delta | context set, flags u8, \[deleted dot\], \[replaced dots\], \[renewals\], values |
//! | delta flags | bit 0: it is a delete; 1: it names older writes that it replaced; 2: renewals |
//! | renewals | [`Renewals::encode`] |
//! | entry | \[the bytes `80 00` and renewals\], residual set, values by ascending dot |

use bytes::Bytes;

use super::BodyReader;
use crate::causality::{Actor, Delta, Dot, DotSet, Entry, Renewals, Value};
use crate::fields::{Malformed, WriteFields};
use crate::key::Key;
use crate::ring::Slot;
use crate::types::Subkey;
use crate::wire::{Level, PREVIEW_BYTES_MAX, ValuePreview};

/// The most values for which memory is taken before they are decoded.
const VALUES_EXPECTED_MAX: usize = 16;
/// The size of a dot.
const DOT_BYTES: usize = 16;
/// Flags of a delta's optional parts.
const DELETED: u8 = 1;
const REPLACED: u8 = 2;
const RENEWALS: u8 = 4;
const INVALID_KEY: Malformed =
    Malformed("an invalid key: its bucket's name or its length is wrong");
/// The first bytes of an entry with renewals. Any other entry begins with a varint in its shortest
/// form, which these bytes are not, so those entries keep the bytes of earlier protocols.
const RENEWED_ENTRY: [u8; 2] = [0x80, 0];

/// What a message has for each dot: a value, a preview of it, or a note that the receiver has it.
pub(in crate::wire) trait DotPayload: Sized {
    /// The minimum encoded size, by which a count is checked before memory is allocated.
    const MIN_BYTES: usize;

    /// Appends the payload.
    fn put(&self, out: &mut Vec<u8>);

    /// Reads what [`DotPayload::put`] appended.
    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed>;
}

/// For lists of keys, which leave values out.
impl DotPayload for () {
    const MIN_BYTES: usize = 0;

    fn put(&self, _: &mut Vec<u8>) {}

    fn take(_: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        Ok(())
    }
}

impl DotPayload for Value {
    /// Format, operation, stamp, an empty writer, an empty context, no bytes.
    const MIN_BYTES: usize = 1 + 16 + 8 + 1 + 2 + 1;

    fn put(&self, out: &mut Vec<u8>) {
        self.encode(out);
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        Value::decode_shared(&mut fields.reader, fields.whole)
    }
}

impl DotPayload for Option<Value> {
    const MIN_BYTES: usize = 1;

    fn put(&self, out: &mut Vec<u8>) {
        out.put_flag(self.is_some());
        if let Some(value) = self {
            value.encode(out);
        }
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        if fields.flag()? { DotPayload::take(fields).map(Some) } else { Ok(None) }
    }
}

impl DotPayload for ValuePreview {
    const MIN_BYTES: usize = Value::MIN_BYTES + 8;

    fn put(&self, out: &mut Vec<u8>) {
        Value { meta: self.meta.clone(), bytes: self.head.clone() }.encode(out);
        out.put_u64_le(self.len);
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        let Value { meta, bytes: head } = DotPayload::take(fields)?;
        let len = fields.reader.u64_le()?;
        if head.len() > PREVIEW_BYTES_MAX || head.len() as u64 > len {
            return Err(Malformed("a preview that shows too much"));
        }
        Ok(ValuePreview { meta, head, len })
    }
}

/// Appends parts. The counterpart of the methods of [`BodyReader`].
pub(in crate::wire) trait WriteParts {
    fn put_flag(&mut self, flag: bool);
    fn put_level(&mut self, level: Level);
    fn put_key(&mut self, key: &Key);
    fn put_key_or_none(&mut self, key: Option<&Key>);
    fn put_dot(&mut self, dot: Dot);
    fn put_dots(&mut self, dots: &[Dot]);
    fn put_values<V: DotPayload>(&mut self, values: &[(Dot, V)]);
    fn put_delta<V: DotPayload>(&mut self, delta: &Delta<V>);
    fn put_entry<V: DotPayload>(&mut self, entry: &Entry<V>);
}

impl WriteParts for Vec<u8> {
    fn put_flag(&mut self, flag: bool) {
        self.put_byte(u8::from(flag));
    }

    fn put_level(&mut self, level: Level) {
        self.extend(level.to_bytes());
    }

    fn put_key(&mut self, key: &Key) {
        self.put_byte_string(key.as_bytes());
    }

    fn put_key_or_none(&mut self, key: Option<&Key>) {
        self.put_byte_string(key.map_or(&[], Key::as_bytes));
    }

    fn put_dot(&mut self, dot: Dot) {
        self.put_u64_le(dot.actor.bits());
        self.put_u64_le(dot.counter);
    }

    fn put_dots(&mut self, dots: &[Dot]) {
        self.put_varint(dots.len() as u64);
        dots.iter().for_each(|dot| self.put_dot(*dot));
    }

    fn put_values<V: DotPayload>(&mut self, values: &[(Dot, V)]) {
        self.put_varint(values.len() as u64);
        for (dot, value) in values {
            self.put_dot(*dot);
            value.put(self);
        }
    }

    fn put_delta<V: DotPayload>(&mut self, delta: &Delta<V>) {
        delta.context.encode(self);
        let (deleted, replaced) = (delta.deleted.is_some(), !delta.replaced.is_empty());
        let renews = !delta.renewals.is_empty();
        self.put_byte(
            u8::from(deleted) * DELETED
                + u8::from(replaced) * REPLACED
                + u8::from(renews) * RENEWALS,
        );
        if let Some(dot) = delta.deleted {
            self.put_dot(dot);
        }
        if replaced {
            self.put_dots(&delta.replaced);
        }
        if renews {
            delta.renewals.encode(self);
        }
        self.put_values(&delta.values);
    }

    fn put_entry<V: DotPayload>(&mut self, entry: &Entry<V>) {
        if !entry.renewals().is_empty() {
            self.extend_from_slice(&RENEWED_ENTRY);
            entry.renewals().encode(self);
        }
        entry.residual().encode(self);
        self.put_values(entry.values());
    }
}

impl BodyReader<'_> {
    pub(super) fn flag(&mut self) -> Result<bool, Malformed> {
        match self.reader.byte()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(Malformed("a flag that is neither 0 nor 1")),
        }
    }

    pub(super) fn level(&mut self) -> Result<Level, Malformed> {
        Level::from_bytes([self.reader.byte()?, self.reader.byte()?])
            .ok_or(Malformed("an invalid level"))
    }

    /// A byte string, copied out of the frame.
    pub(super) fn copied_byte_string(&mut self) -> Result<Bytes, Malformed> {
        Ok(Bytes::copy_from_slice(self.reader.byte_string()?))
    }

    /// A key, copied out of the frame. Keys stay in the index long after their frames, and a slice
    /// would keep the whole frame in memory.
    /// A key or a subkey.
    pub(super) fn key(&mut self) -> Result<Key, Malformed> {
        key(self.reader.byte_string()?)
    }

    /// A key that a client may name.
    pub(super) fn client_key(&mut self) -> Result<Key, Malformed> {
        client_key(self.reader.byte_string()?)
    }

    /// A key that fills the rest of the body.
    pub(super) fn key_to_the_end(&mut self) -> Result<Key, Malformed> {
        let rest = self.reader.rest().len();
        client_key(self.reader.take(rest)?)
    }

    pub(super) fn key_or_none(&mut self) -> Result<Option<Key>, Malformed> {
        match self.reader.byte_string()? {
            [] => Ok(None),
            bytes => key(bytes).map(Some),
        }
    }

    pub(super) fn dot(&mut self) -> Result<Dot, Malformed> {
        let actor = Actor::from_bits(self.reader.u64_le()?);
        match self.reader.u64_le()? {
            0 => Err(Malformed("a dot counts from 1")),
            counter => Ok(Dot::new(actor, counter)),
        }
    }

    pub(super) fn dots(&mut self) -> Result<Vec<Dot>, Malformed> {
        let count = self.reader.count(DOT_BYTES)?;
        (0..count).map(|_| self.dot()).collect()
    }

    pub(super) fn slot(&mut self) -> Result<Slot, Malformed> {
        Slot::new(self.reader.u16_le()?).ok_or(Malformed("a slot that there is not"))
    }

    pub(super) fn set(&mut self) -> Result<DotSet, Malformed> {
        DotSet::decode(&mut self.reader)
    }

    pub(super) fn values<V: DotPayload>(&mut self) -> Result<Vec<(Dot, V)>, Malformed> {
        let count = self.reader.count(DOT_BYTES + V::MIN_BYTES)?;
        // Collecting results would allocate room for four large values, and move each several times.
        let mut values = Vec::with_capacity(count.min(VALUES_EXPECTED_MAX));
        for _ in 0..count {
            values.push((self.dot()?, V::take(self)?));
        }
        Ok(values)
    }

    pub(super) fn delta<V: DotPayload>(&mut self) -> Result<Delta<V>, Malformed> {
        let context = self.set()?;
        let flags = self.reader.byte()?;
        if flags > DELETED + REPLACED + RENEWALS {
            return Err(Malformed("a delta with unknown flags"));
        }
        let deleted = if flags & DELETED != 0 { Some(self.dot()?) } else { None };
        let replaced = if flags & REPLACED != 0 { self.dots()? } else { Vec::new() };
        if flags & REPLACED != 0 && replaced.is_empty() {
            return Err(Malformed("an empty list of replaced dots is not left out"));
        }
        let renewals = self.renewals(flags & RENEWALS != 0)?;
        let values = self.values()?;
        Ok(Delta { values, deleted, replaced, renewals, context })
    }

    fn renewals(&mut self, are_there: bool) -> Result<Renewals, Malformed> {
        if are_there { Renewals::decode(&mut self.reader) } else { Ok(Renewals::NONE) }
    }

    pub(super) fn entry<V: DotPayload>(&mut self) -> Result<Entry<V>, Malformed> {
        let is_renewed = self.reader.rest().starts_with(&RENEWED_ENTRY);
        if is_renewed {
            self.reader.take(RENEWED_ENTRY.len())?;
        }
        let renewals = self.renewals(is_renewed)?;
        let residual = self.set()?;
        let values: Vec<(Dot, V)> = self.values()?;
        if values.is_sorted_by(|(a, _), (b, _)| a < b) {
            Ok(Entry::from_parts(values, residual).with_renewals(renewals))
        } else {
            Err(Malformed("an entry's values are out of order"))
        }
    }
}

fn key(bytes: &[u8]) -> Result<Key, Malformed> {
    Subkey::stored_key(Bytes::copy_from_slice(bytes)).map_err(|_| INVALID_KEY)
}

fn client_key(bytes: &[u8]) -> Result<Key, Malformed> {
    Key::from_bytes(Bytes::copy_from_slice(bytes)).map_err(|_| INVALID_KEY)
}
