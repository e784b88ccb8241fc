//! Encodes records.
//!
//! Invariant: written records read back unchanged. Not here: the format, which is described at the
//! top of `record`.

use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Entry, Value, ValueRef};
use ringdove_protocol::checksum::crc32c;
use ringdove_protocol::fields::WriteFields;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};

use super::short::ShortKey;
use super::{
    CLOCK, DELETES, ENTRY, EXPIRIES, GONE, HEAD_BYTES, HERE, HINT, HINT_DONE, MARK, RANGE_CONTEXT,
    RECOVERING, REFUSED, RENEWALS, REPLACED, RETIRED, SLOT_RESET, ShortRecord, THERE,
    VALUE_CRC_BYTES,
};
use crate::storage::{Body, HintId, RangeContext, ValuePointer};

/// The range of a value's stored bytes, relative to the start of their record.
#[derive(Debug, Clone, Copy)]
pub(in crate::storage) struct ValueSpan {
    pub(in crate::storage) offset: u32,
    pub(in crate::storage) len: u32,
}

/// The dots that an entry's record names besides those of its values.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::storage) struct EntryDots<'a> {
    /// The dots that the record adds to the slot's clock.
    pub(in crate::storage) added: &'a [Dot],
    /// The added dots that are deletes.
    pub(in crate::storage) deletes: &'a [Dot],
    /// The values that expire, and when.
    pub(in crate::storage) expiries: &'a [(Dot, u64)],
}

/// Appends one record to a batch's bytes, and notes where its new values are.
pub(in crate::storage) struct RecordWriter<'a> {
    out: &'a mut Vec<u8>,
    spots: &'a mut Vec<ValueSpan>,
    start: usize,
}

impl<'a> RecordWriter<'a> {
    /// Writes at the end of `out`. `spots` is cleared, then gets the span of each new value, in
    /// order.
    pub(in crate::storage) fn new(out: &'a mut Vec<u8>, spots: &'a mut Vec<ValueSpan>) -> Self {
        spots.clear();
        let start = out.len();
        RecordWriter { out, spots, start }
    }

    pub(in crate::storage) fn entry(
        mut self,
        slot: Slot,
        (token, key): (Token, &Key),
        named: EntryDots<'_>,
        entry: &Entry<Body>,
    ) {
        if !self.short_entry(slot, key, named, entry) {
            self.long_entry(slot, (token, key.as_bytes()), named, entry);
        }
    }

    /// Writes the short form if the entry has one, and returns whether it did.
    fn short_entry(
        &mut self,
        slot: Slot,
        key: &Key,
        EntryDots { added, deletes, expiries }: EntryDots<'_>,
        entry: &Entry<Body>,
    ) -> bool {
        let [(dot, body)] = entry.values() else { return false };
        let is_new = added == [*dot];
        let is_plain = entry.residual().is_empty() && entry.renewals().is_empty();
        let is_short_form = (is_new || added.is_empty()) && deletes.is_empty() && is_plain;
        let expires = expiries.first().map(|(_, at)| *at);
        let short =
            ShortRecord { slot, key: ShortKey::of(key.as_bytes()), is_new, dot: *dot, expires };
        let may_fit = |bytes: &[u8]| is_short_form && bytes.len() <= u16::MAX.into();
        match body {
            Body::New(value) => {
                may_fit(&value.bytes) && self.short(&short, |out| put_value(out, value))
            }
            Body::Moved(stored) => {
                may_fit(stored) && self.short(&short, |out| out.extend_from_slice(stored))
            }
            // The short form in a segment has no way to point to an earlier value.
            Body::Kept(_) => false,
        }
    }

    fn short(&mut self, short: &ShortRecord<'_>, value: impl FnOnce(&mut Vec<u8>)) -> bool {
        let Some(len) = short.write(self.out, value).map(u32::from) else { return false };
        self.spots.push(ValueSpan { offset: (self.out.len() - self.start) as u32 - len, len });
        true
    }

    pub(in crate::storage) fn long_entry(
        mut self,
        slot: Slot,
        (token, key): (Token, &[u8]),
        EntryDots { added, deletes, expiries }: EntryDots<'_>,
        entry: &Entry<Body>,
    ) {
        self.begin(if entry.is_empty() { GONE } else { ENTRY });
        self.out.put_u16_le(slot.number());
        self.out.put_u64_le(token.0);
        self.out.put_byte_string(key);
        self.out.put_varint(
            extra(DELETES, !deletes.is_empty())
                | extra(EXPIRIES, !expiries.is_empty())
                | extra(RENEWALS, !entry.renewals().is_empty()),
        );
        put_dots(self.out, added);
        if !deletes.is_empty() {
            put_dots(self.out, deletes);
        }
        if !expiries.is_empty() {
            let at =
                |dot: Dot| expiries.iter().find(|(one, _)| *one == dot).map_or(0, |(_, at)| *at);
            self.out.put_varint(entry.values().len() as u64);
            entry.dots().for_each(|dot| self.out.put_varint(at(dot)));
        }
        if !entry.renewals().is_empty() {
            entry.renewals().encode(self.out);
        }
        if !entry.is_empty() {
            entry.residual().encode(self.out);
            self.values(entry.values());
        }
        self.end();
    }

    /// Writes the entry of a key whose only value is this one, which is already encoded.
    pub(in crate::storage) fn value(
        mut self,
        slot: Slot,
        (token, key): (Token, &[u8]),
        dot: Dot,
        value: ValueRef<'_>,
    ) {
        let store = |out: &mut Vec<u8>| {
            out.put_u32_le(crc32c(value.as_bytes()));
            out.extend_from_slice(value.as_bytes());
        };
        let expires = value.expires_at();
        if self
            .short(&ShortRecord { slot, key: ShortKey::of(key), is_new: true, dot, expires }, store)
        {
            return;
        }
        // The value is too large for the short form's length field.
        let (mut stored, expiry) = (Vec::new(), expires.map(|at| (dot, at)));
        store(&mut stored);
        let named = EntryDots { added: &[dot], deletes: &[], expiries: expiry.as_slice() };
        let entry = Entry::from_parts(vec![(dot, Body::Moved(stored))], DotSet::EMPTY);
        self.long_entry(slot, (token, key), named, &entry);
    }

    pub(in crate::storage) fn clock(mut self, slot: Slot, clock: &DotSet) {
        self.begin(CLOCK);
        self.out.put_u16_le(slot.number());
        clock.encode(self.out);
        self.end();
    }

    pub(in crate::storage) fn hint(
        mut self,
        id: HintId,
        owed_to: u16,
        slot: Slot,
        key: &Key,
        delta: &Delta<Body>,
    ) {
        self.begin(HINT);
        self.out.put_varint(id.0);
        self.out.put_u16_le(owed_to);
        self.out.put_u16_le(slot.number());
        self.out.put_byte_string(key.as_bytes());
        self.out.put_varint(
            extra(REPLACED, !delta.replaced.is_empty())
                | extra(RENEWALS, !delta.renewals.is_empty()),
        );
        self.out.put_byte(u8::from(delta.deleted.is_some()));
        delta.deleted.iter().for_each(|dot| put_dot(self.out, *dot));
        put_dots(self.out, &[]);
        if !delta.replaced.is_empty() {
            put_dots(self.out, &delta.replaced);
        }
        if !delta.renewals.is_empty() {
            delta.renewals.encode(self.out);
        }
        delta.context.encode(self.out);
        self.values(&delta.values);
        self.end();
    }

    pub(in crate::storage) fn hint_done(mut self, id: HintId) {
        self.begin(HINT_DONE);
        self.out.put_varint(id.0);
        self.end();
    }

    pub(in crate::storage) fn mark(mut self, slot: Slot, mark: &DotSet) {
        self.begin(MARK);
        self.out.put_u16_le(slot.number());
        mark.encode(self.out);
        self.end();
    }

    pub(in crate::storage) fn range_context(mut self, range: &RangeContext) {
        self.begin(RANGE_CONTEXT);
        self.out.put_u16_le(range.slot().number());
        self.out.put_byte_string(range.after.as_ref().map_or(&[], |(_, key)| key.as_bytes()));
        self.out.put_byte_string(range.last.1.as_bytes());
        range.context.encode(self.out);
        self.end();
    }

    pub(in crate::storage) fn recovering(mut self, recovering: bool) {
        self.begin(RECOVERING);
        self.out.put_byte(u8::from(recovering));
        self.end();
    }

    pub(in crate::storage) fn retired(mut self, before: u32, actors: &[Actor]) {
        self.begin(RETIRED);
        self.out.put_varint(before.into());
        self.out.put_varint(actors.len() as u64);
        actors.iter().for_each(|actor| self.out.put_u64_le(actor.bits()));
        self.end();
    }

    pub(in crate::storage) fn refused(mut self, actor: Actor) {
        self.begin(REFUSED);
        self.out.put_u64_le(actor.bits());
        self.end();
    }

    pub(in crate::storage) fn slot_reset(mut self, slot: Slot) {
        self.begin(SLOT_RESET);
        self.out.put_u16_le(slot.number());
        self.end();
    }

    fn begin(&mut self, kind: u8) {
        self.out.put_byte(kind);
        self.out.put_u32_le(0);
    }

    fn end(self) {
        let len = (self.out.len() - self.start - HEAD_BYTES) as u32;
        patch_u32(self.out, self.start + 1, len);
    }

    fn values(&mut self, values: &[(Dot, Body)]) {
        self.out.put_varint(values.len() as u64);
        for (dot, body) in values {
            put_dot(self.out, *dot);
            match body {
                Body::New(value) => self.here(|out| put_value(out, value)),
                Body::Moved(stored) => self.here(|out| out.extend_from_slice(stored)),
                Body::Kept(pointer) => put_place(self.out, *pointer),
            }
        }
    }

    /// Writes an inline value, whose stored bytes `write` appends.
    fn here(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        self.out.put_byte(HERE);
        let length_at = self.out.len();
        self.out.put_u32_le(0);
        let at = self.out.len();
        write(self.out);
        let len = (self.out.len() - at) as u32;
        patch_u32(self.out, length_at, len);
        self.spots.push(ValueSpan { offset: (at - self.start) as u32, len });
    }
}

/// Appends a value as it is stored: a checksum, then [`Value::encode`].
pub(in crate::storage) fn put_value(out: &mut Vec<u8>, value: &Value) {
    let at = out.len();
    out.put_u32_le(0);
    value.encode(out);
    let crc = crc32c(&out[at + VALUE_CRC_BYTES..]);
    patch_u32(out, at, crc);
}

/// The bit of an extra field, if the field is there.
fn extra(bit: u64, is_there: bool) -> u64 {
    if is_there { bit } else { 0 }
}

fn patch_u32(out: &mut [u8], at: usize, value: u32) {
    out[at..at + 4].copy_from_slice(&value.to_le_bytes());
}

fn put_dot(out: &mut Vec<u8>, dot: Dot) {
    out.put_u64_le(dot.actor.bits());
    out.put_varint(dot.counter);
}

fn put_dots(out: &mut Vec<u8>, dots: &[Dot]) {
    out.put_varint(dots.len() as u64);
    dots.iter().for_each(|dot| put_dot(out, *dot));
}

fn put_place(out: &mut Vec<u8>, pointer: ValuePointer) {
    out.put_byte(THERE);
    out.put_u32_le(pointer.segment);
    out.put_u32_le(pointer.offset);
    out.put_u32_le(pointer.len);
}
