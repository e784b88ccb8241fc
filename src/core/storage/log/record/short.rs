//! The short form of the most common record: a key gets a single value that replaces all earlier
//! ones.
//!
//! Its fields are: kind u8 (128 + flags) · slot u16 · key byte string · counter varint · \[expiry
//! varint\] · actor u64 · length u16 · the value's stored bytes.
//!
//! Flag 1 means that the value's dot is new in the slot. Flag 2 means that the key is in the
//! default bucket, whose name is left out. Flag 4 means that the value has a TTL.
//!
//! Invariant: each short record is equivalent to an entry record. A log has millions of them, so
//! reading one does not allocate. Not here: the other records (`read`, `write`).

use ringdove_protocol::causality::{Actor, Dot};
use ringdove_protocol::fields::{Malformed, Reader, WriteFields};
use ringdove_protocol::key::{DEFAULT_FRONT, KEY_BYTES_MAX};
use ringdove_protocol::ring::Slot;
use ringdove_protocol::types::Subkey;

use crate::storage::ValuePointer;

const VALUE: u8 = 128;
const IS_NEW: u8 = 1;
const IN_DEFAULT: u8 = 2;
const EXPIRES: u8 = 4;
const FLAGS: u8 = IS_NEW | IN_DEFAULT | EXPIRES;

/// Whether a record of this kind has a short form.
pub(super) fn is_short(kind: u8) -> bool {
    kind & !FLAGS == VALUE
}

/// A key without the name of the default bucket.
#[derive(Debug, Clone, Copy)]
pub(in crate::storage) struct ShortKey<'a> {
    in_default: bool,
    rest: &'a [u8],
}

impl<'a> ShortKey<'a> {
    /// The key with these [`Key::as_bytes`].
    pub(in crate::storage) fn of(key: &'a [u8]) -> Self {
        let rest = key.strip_prefix(DEFAULT_FRONT);
        ShortKey { in_default: rest.is_some(), rest: rest.unwrap_or(key) }
    }

    /// The key's [`Key::as_bytes`], assembled in the buffer `room` if necessary.
    pub(in crate::storage) fn whole(self, room: &'a mut Vec<u8>) -> &'a [u8] {
        if !self.in_default {
            return self.rest;
        }
        room.clear();
        room.extend_from_slice(DEFAULT_FRONT);
        room.extend_from_slice(self.rest);
        room
    }

    fn is_valid(self) -> bool {
        if self.in_default {
            (1..=KEY_BYTES_MAX).contains(&self.rest.len())
        } else {
            Subkey::check_stored(self.rest).is_ok()
        }
    }
}

/// A short-form record without its value.
#[derive(Debug, Clone, Copy)]
pub(in crate::storage) struct ShortRecord<'a> {
    pub(in crate::storage) slot: Slot,
    pub(in crate::storage) key: ShortKey<'a>,
    /// Whether the value's dot is new in the slot.
    pub(in crate::storage) is_new: bool,
    pub(in crate::storage) dot: Dot,
    /// When the value expires, in milliseconds since 1970.
    pub(in crate::storage) expires: Option<u64>,
}

/// The file that records are read from.
#[derive(Debug, Clone, Copy)]
pub(super) struct Source {
    pub(super) segment: u32,
    /// The offset in the segment at which the last record ends. No value is beyond it.
    pub(super) end: u32,
}

impl<'a> ShortRecord<'a> {
    /// The dots that the record adds to the slot's clock.
    pub(in crate::storage) fn new_dots(&self) -> &[Dot] {
        if self.is_new { std::slice::from_ref(&self.dot) } else { &[] }
    }

    /// Appends the record, with the stored bytes that `value` appends, and returns the number of
    /// those bytes. If they do not fit the u16 length, appends nothing and returns `None`.
    pub(super) fn write(&self, out: &mut Vec<u8>, value: impl FnOnce(&mut Vec<u8>)) -> Option<u16> {
        let start = out.len();
        self.write_front(out);
        out.put_u64_le(self.dot.actor.bits());
        out.put_u16_le(0);
        let at = out.len();
        value(out);
        let len = u16::try_from(out.len() - at).ok();
        match len {
            Some(len) => out[at - 2..at].copy_from_slice(&len.to_le_bytes()),
            None => out.truncate(start),
        }
        len
    }

    fn write_front(&self, out: &mut Vec<u8>) {
        let flag = |flag: u8, is_set: bool| if is_set { flag } else { 0 };
        let of_key = flag(IS_NEW, self.is_new) | flag(IN_DEFAULT, self.key.in_default);
        out.put_byte(VALUE | of_key | flag(EXPIRES, self.expires.is_some()));
        out.put_u16_le(self.slot.number());
        out.put_byte_string(self.key.rest);
        out.put_varint(self.dot.counter);
        if let Some(at) = self.expires {
            out.put_varint(at);
        }
    }

    /// Reads a short-form record and the pointer to its value.
    pub(super) fn read(
        reader: &mut Reader<'a>,
        Source { segment, end }: Source,
    ) -> Result<(Self, ValuePointer), Malformed> {
        let kind = reader.byte()?;
        let slot = Slot::new(reader.u16_le()?).ok_or(Malformed("an invalid slot"))?;
        let key = ShortKey { in_default: kind & IN_DEFAULT != 0, rest: reader.byte_string()? };
        if !key.is_valid() {
            return Err(Malformed("an invalid key"));
        }
        let counter = reader.varint()?;
        if counter == 0 {
            return Err(Malformed("a dot without a counter"));
        }
        let expires = if kind & EXPIRES == 0 { None } else { Some(reader.varint()?) };
        let dot = Dot::new(Actor::from_bits(reader.u64_le()?), counter);
        let len = reader.u16_le()?;
        let offset = end - reader.rest().len() as u32;
        reader.take(len.into())?;
        let record = ShortRecord { slot, key, is_new: kind & IS_NEW != 0, dot, expires };
        Ok((record, ValuePointer { segment, offset, len: len.into() }))
    }
}
