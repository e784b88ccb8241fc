//! The bodies of clients' reads and writes, and of their replies.

use bytes::Bytes;

use super::parts::WriteParts;
use super::{Body, BodyReader};
use crate::fields::{Malformed, Reader, WriteFields};
use crate::wire::requests::write::name_bytes_max;
use crate::wire::{
    Basis, FLAG_FORWARDED, Get, GetReply, Options, Outcome, Put, PutReply, Read, Source, Ttl, Write,
};

const STRICT: u8 = 1;
const HAS_VALUE: u8 = 2;
const OVERWRITE: u8 = 4;
const HAS_CONTEXT: u8 = 8;
const AGAIN: u8 = 16;
pub(in crate::wire) const HAS_TTL: u8 = 32;
pub(in crate::wire) const HAS_DEADLINE: u8 = 64;
const HAS_AGE: u8 = 128;

const CONFLICTING_OPTIONS: Malformed = Malformed("options of a put that do not go together");

/// | field | form |
/// |---|---|
/// | level | form u8: 0 one, 1 quorum, 2 all, 3 a number; then the number u8, else 0 |
/// | options | u8: 1 strict, 2 has a value, 4 overwrite, 8 has a context, 16 retry, 32, 64, 128 |
/// | timeout_ms | u32 |
/// | operation | u128 |
/// | writer | byte string, UTF-8, as long as [`Write::check`] allows |
/// | key | byte string |
/// | context | byte string, only with option 8 |
/// | TTL | varint, milliseconds, only with option 32 |
/// | deadline | varint, milliseconds since 1970, only with options 32 and 64 |
/// | age | varint, milliseconds, only with option 128 |
/// | value | the rest, only with option 2 |
///
/// A put without a value deletes, and one with neither option 4 nor 8 is blind. `forwarded` and
/// the [`Options`] are flags of the header, so that forwarding leaves the body as it is.
impl Body for Write {
    fn flags(&self) -> u8 {
        self.options.to_flags() | if self.put.forwarded { FLAG_FORWARDED } else { 0 }
    }

    fn set_flags(&mut self, flags: u8) {
        self.put.forwarded = flags & FLAG_FORWARDED != 0;
        self.options = Options::from_flags(flags);
    }

    fn put(&self, out: &mut Vec<u8>) {
        put_write(self, out);
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        let level = fields.level()?;
        let options = fields.reader.byte()?;
        let timeout_ms = fields.reader.u32_le()?;
        let operation = fields.reader.u128_le()?;
        let writer = fields.reader.text()?;
        let key = fields.client_key()?;
        let basis = match options & (OVERWRITE | HAS_CONTEXT) {
            0 => Basis::Blind,
            OVERWRITE => Basis::Overwrite,
            HAS_CONTEXT => Basis::Context(fields.copied_byte_string()?),
            _ => return Err(CONFLICTING_OPTIONS),
        };
        let ttl = take_ttl(&mut fields.reader, options)?;
        if writer.len() > name_bytes_max(ttl) {
            return Err(Malformed("a writer's name is longer than 256 bytes"));
        }
        let writer = writer.to_owned();
        let age_ms = match options & (AGAIN | HAS_AGE) {
            0 | AGAIN => None,
            HAS_AGE => return Err(CONFLICTING_OPTIONS),
            _ => Some(fields.reader.varint()?),
        };
        let value = if options & HAS_VALUE != 0 { Some(fields.rest()) } else { None };
        let (strict, again) = (options & STRICT != 0, options & AGAIN != 0);
        let forwarded = false;
        let put = Put {
            key,
            value,
            basis,
            level,
            strict,
            operation,
            again,
            writer,
            timeout_ms,
            forwarded,
        };
        Ok(Write { age_ms, ..Write::from(put).with_ttl(ttl) })
    }
}

fn put_write(&Write { ref put, ttl, age_ms, options: _ }: &Write, out: &mut Vec<u8>) {
    let age_ms = age_ms.filter(|_| put.again);
    let context = match &put.basis {
        Basis::Blind | Basis::Overwrite => None,
        Basis::Context(token) => Some(token),
    };
    let option = |bit: u8, on: bool| if on { bit } else { 0 };
    let options = option(STRICT, put.strict)
        | option(HAS_VALUE, put.value.is_some())
        | option(OVERWRITE, put.basis == Basis::Overwrite)
        | option(HAS_CONTEXT, context.is_some())
        | option(AGAIN, put.again)
        | option(HAS_AGE, age_ms.is_some())
        | option(HAS_TTL, ttl.is_some())
        | option(HAS_DEADLINE, ttl.is_some_and(|ttl| ttl.deadline.is_some()));
    out.put_level(put.level);
    out.put_byte(options);
    out.put_u32_le(put.timeout_ms);
    out.put_u128_le(put.operation);
    out.put_byte_string(put.writer.as_bytes());
    out.put_key(&put.key);
    if let Some(token) = context {
        out.put_byte_string(token);
    }
    if let Some(Ttl { ms, deadline }) = ttl {
        out.put_varint(ms);
        deadline.into_iter().for_each(|at| out.put_varint(at));
    }
    age_ms.into_iter().for_each(|it| out.put_varint(it));
    if let Some(value) = &put.value {
        out.extend_from_slice(value);
    }
}

/// Reads the TTL of a put with these options. The fast path uses this, too.
#[inline(always)]
pub(in crate::wire) fn take_ttl(
    reader: &mut Reader<'_>,
    options: u8,
) -> Result<Option<Ttl>, Malformed> {
    match options & (HAS_TTL | HAS_DEADLINE) {
        0 => Ok(None),
        HAS_TTL => Ok(Some(Ttl::of_ms(reader.varint()?))),
        HAS_DEADLINE => Err(CONFLICTING_OPTIONS),
        _ => Ok(Some(Ttl { ms: reader.varint()?, deadline: Some(reader.varint()?) })),
    }
}

/// | field | form |
/// |---|---|
/// | outcome | u8: 0 ok, 1 unknown |
/// | replicas, fallbacks, needed | u8 each |
/// | siblings | u16 |
/// | dot | flag, then a dot where it is 1 |
/// | context | the rest |
impl Body for PutReply {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_byte(match self.outcome {
            Outcome::Ok => 0,
            Outcome::Unknown => 1,
        });
        out.put_byte(self.owners);
        out.put_byte(self.fallbacks);
        out.put_byte(self.needed);
        out.put_u16_le(self.siblings);
        out.put_flag(self.dot.is_some());
        if let Some(dot) = self.dot {
            out.put_dot(dot);
        }
        out.extend_from_slice(&self.context);
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        let outcome = match fields.reader.byte()? {
            0 => Outcome::Ok,
            1 => Outcome::Unknown,
            _ => return Err(Malformed("an invalid outcome")),
        };
        let replicas = fields.reader.byte()?;
        let fallbacks = fields.reader.byte()?;
        let needed = fields.reader.byte()?;
        let siblings = fields.reader.u16_le()?;
        let dot = if fields.flag()? { Some(fields.dot()?) } else { None };
        let context = Bytes::copy_from_slice(&fields.rest());
        Ok(PutReply { outcome, dot, context, owners: replicas, fallbacks, needed, siblings })
    }
}

/// | field | form |
/// |---|---|
/// | level | as in a put |
/// | timeout_ms | u32 |
/// | floor | byte string |
/// | key | the rest |
///
/// `forwarded` is a flag of the header.
impl Body for Get {
    fn flags(&self) -> u8 {
        if self.forwarded { FLAG_FORWARDED } else { 0 }
    }

    fn set_flags(&mut self, flags: u8) {
        self.forwarded = flags & FLAG_FORWARDED != 0;
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.put_level(self.level);
        out.put_u32_le(self.timeout_ms);
        out.put_byte_string(&self.floor);
        out.extend_from_slice(self.key.as_bytes());
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        let level = fields.level()?;
        let timeout_ms = fields.reader.u32_le()?;
        let floor = Bytes::copy_from_slice(fields.reader.byte_string()?);
        let key = fields.key_to_the_end()?;
        Ok(Get { key, floor, level, timeout_ms, forwarded: false })
    }
}

/// The body of a [`Get`]. The options are flags of the header.
impl Body for Read {
    fn flags(&self) -> u8 {
        self.get.flags() | self.options.to_flags()
    }

    fn set_flags(&mut self, flags: u8) {
        self.get.set_flags(flags);
        self.options = Options::from_flags(flags);
    }

    fn put(&self, out: &mut Vec<u8>) {
        self.get.put(out);
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        Get::take(fields).map(Read::from)
    }
}

/// | field | form |
/// |---|---|
/// | answered, needed | u8 each |
/// | omitted | u16 |
/// | source | u8: 0 replicas, 1 hints, 2 recovering |
/// | context | byte string |
/// | values | values |
impl Body for GetReply {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_byte(self.answered);
        out.put_byte(self.needed);
        out.put_u16_le(self.omitted);
        out.put_byte(match self.source {
            Source::Owners => 0,
            Source::Hints => 1,
            Source::Recovering => 2,
        });
        out.put_byte_string(&self.context);
        out.put_values(&self.values);
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        let answered = fields.reader.byte()?;
        let needed = fields.reader.byte()?;
        let omitted = fields.reader.u16_le()?;
        let source = match fields.reader.byte()? {
            0 => Source::Owners,
            1 => Source::Hints,
            2 => Source::Recovering,
            _ => return Err(Malformed("an invalid source")),
        };
        let context = fields.copied_byte_string()?;
        let values = fields.values()?;
        Ok(GetReply { values, omitted, context, answered, needed, source })
    }
}
