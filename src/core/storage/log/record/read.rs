//! Decodes records from segments, checkpoints and the index's manifest.
//!
//! Invariant: no input makes the decoder panic, or allocate out of proportion to the input's size.
//! Not here: the format, which is described at the top of `record`.

use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Entry, Renewals, Value};
use ringdove_protocol::checksum::crc32c;
use ringdove_protocol::fields::{Malformed, Reader};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::types::Subkey;

use super::short::{ShortKey, ShortRecord, Source, is_short};
use super::{
    BadRecord, CLOCK, DELETES, ENTRY, EXPIRIES, GONE, HERE, HINT, HINT_DONE, MARK, RANGE_CONTEXT,
    RECOVERING, REFUSED, RENEWALS, REPLACED, RETIRED, Record, SLOT_RESET, Stored, THERE,
    VALUE_CRC_BYTES,
};
use crate::storage::{HintId, RangeContext, ValuePointer};

/// The record kinds that change only one slot, which is their first field.
const OF_SLOT: [u8; 6] = [ENTRY, GONE, CLOCK, MARK, SLOT_RESET, RANGE_CONTEXT];

/// Whether the bytes that a [`ValuePointer`] covers match their checksum.
pub(in crate::storage) fn is_intact(bytes: &[u8]) -> bool {
    let (crc, rest) = bytes.split_at(VALUE_CRC_BYTES.min(bytes.len()));
    crc == crc32c(rest).to_le_bytes()
}

/// Verifies and decodes the bytes that a [`ValuePointer`] covers.
pub(in crate::storage) fn decode_value(bytes: &[u8]) -> Result<Value, Malformed> {
    decode_value_with(bytes, Value::decode)
}

/// The same with another decoder for what follows the checksum.
pub(in crate::storage) fn decode_value_with(
    bytes: &[u8],
    decode: impl FnOnce(&mut Reader<'_>) -> Result<Value, Malformed>,
) -> Result<Value, Malformed> {
    let mut reader = Reader::new(bytes);
    reader.u32_le()?;
    if !is_intact(bytes) {
        return Err(Malformed("the value does not match its checksum"));
    }
    let value = decode(&mut reader)?;
    reader.finish()?;
    Ok(value)
}

/// An iterator over the records of one batch's body. It ends after the first error.
#[derive(Clone)]
pub(in crate::storage) struct Records<'a> {
    reader: Reader<'a>,
    source: Source,
    failed: bool,
}

impl<'a> Records<'a> {
    /// The records of `body`, which begins at `offset` of segment `segment`.
    pub(in crate::storage) fn new(body: &'a [u8], segment: u32, offset: u32) -> Self {
        let source = Source { segment, end: offset + body.len() as u32 };
        Records { reader: Reader::new(body), source, failed: false }
    }

    /// The records of a manifest, whose values may be anywhere in the log.
    pub(in crate::storage) fn of_manifest(bytes: &'a [u8]) -> Self {
        let source = Source { segment: u32::MAX, end: u32::MAX };
        Records { reader: Reader::new(bytes), source, failed: false }
    }

    /// Whether all bytes have been read.
    pub(in crate::storage) fn is_at_end(&self) -> bool {
        self.reader.rest().is_empty()
    }

    /// Skips the next record, of which only the first fields must be readable. Returns its slot, if
    /// it names one.
    pub(in crate::storage) fn skip_record(&mut self) -> Result<Option<Slot>, Malformed> {
        if self.is_short() {
            return ShortRecord::read(&mut self.reader, self.source)
                .map(|(short, _)| Some(short.slot));
        }
        let (kind, mut fields) = self.fields()?;
        if kind == HINT {
            fields.reader.varint()?;
            fields.reader.u16_le()?;
        }
        (kind == HINT || OF_SLOT.contains(&kind)).then(|| fields.slot()).transpose()
    }

    /// Reads the next record without allocating, if it has a single value in this segment and
    /// nothing else. Otherwise nothing is consumed, and the iterator yields the record or its
    /// error.
    pub(in crate::storage) fn next_short(&mut self) -> Option<(ShortRecord<'a>, ValuePointer)> {
        let before = self.reader.clone();
        let short = if self.is_short() {
            ShortRecord::read(&mut self.reader, self.source).ok()
        } else {
            self.fields().ok().and_then(|(kind, fields)| fields.into_short(kind))
        };
        let short = short.filter(|(_, pointer)| pointer.segment == self.source.segment);
        if short.is_none() {
            self.reader = before;
        }
        short
    }

    fn is_short(&self) -> bool {
        self.reader.rest().first().is_some_and(|kind| is_short(*kind))
    }

    /// Reads a short-form record and expands it into the equivalent entry record.
    fn short(&mut self) -> Result<Record, Malformed> {
        let (short, pointer) = ShortRecord::read(&mut self.reader, self.source)?;
        let ShortRecord { slot, dot, .. } = short;
        let key = to_key(short.key.whole(&mut Vec::new()))?;
        let entry = Entry::from_parts(vec![(dot, Stored::Here(pointer))], DotSet::EMPTY);
        let expiries = Vec::from_iter(short.expires.map(|at| (dot, at)));
        let (token, dots) = (Token::of(&key), short.new_dots().to_vec());
        Ok(Record::Entry { slot, token, key, dots, deletes: Vec::new(), expiries, entry })
    }

    /// The kind of the next record, and its fields.
    fn fields(&mut self) -> Result<(u8, Fields<'a>), Malformed> {
        let kind = self.reader.byte()?;
        let len = self.reader.u32_le()? as usize;
        let reader = Reader::new(self.reader.take(len)?);
        let end = self.source.end - self.reader.rest().len() as u32;
        Ok((kind, Fields { segment: self.source.segment, reader, end }))
    }

    fn record(&mut self) -> Result<Record, BadRecord> {
        if self.is_short() {
            return Ok(self.short()?);
        }
        let (kind, mut fields) = self.fields()?;
        let record = match kind {
            ENTRY | GONE => fields.entry(kind)?,
            CLOCK => {
                Record::Clock { slot: fields.slot()?, clock: DotSet::decode(&mut fields.reader)? }
            }
            HINT => fields.hint()?,
            HINT_DONE => Record::HintDone { id: HintId(fields.reader.varint()?) },
            MARK => {
                Record::Mark { slot: fields.slot()?, mark: DotSet::decode(&mut fields.reader)? }
            }
            RECOVERING => match fields.reader.byte()? {
                0 => Record::Recovering { recovering: false },
                1 => Record::Recovering { recovering: true },
                _ => return Err(Malformed("an invalid flag of a copy that catches up").into()),
            },
            RETIRED => fields.retired()?,
            RANGE_CONTEXT => fields.range_context()?,
            REFUSED => Record::Refused { actor: Actor::from_bits(fields.reader.u64_le()?) },
            SLOT_RESET => Record::SlotReset { slot: fields.slot()? },
            other => return Err(BadRecord::Unknown(format!("a record of kind {other}"))),
        };
        fields.reader.finish()?;
        Ok(record)
    }
}

impl Iterator for Records<'_> {
    type Item = Result<Record, BadRecord>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed || self.reader.rest().is_empty() {
            return None;
        }
        let record = self.record();
        self.failed = record.is_err();
        Some(record)
    }
}

/// The fields of one record.
struct Fields<'a> {
    reader: Reader<'a>,
    segment: u32,
    end: u32,
}

impl<'a> Fields<'a> {
    /// Reads a long-form record that a short form could express. Large values and logs in
    /// older formats have such records.
    fn into_short(mut self, kind: u8) -> Option<(ShortRecord<'a>, ValuePointer)> {
        if kind != ENTRY {
            return None;
        }
        let slot = self.slot().ok()?;
        let _token = self.reader.u64_le().ok()?;
        let key = self.reader.byte_string().ok().filter(|key| Subkey::check_stored(key).is_ok())?;
        let extras = self.reader.varint().ok()?;
        let dots = self.reader.varint().ok()?;
        let added = (dots == 1).then(|| self.dot().ok()).flatten();
        let residual = DotSet::decode(&mut self.reader).ok()?;
        let values = self.reader.varint().ok()?;
        let (dot, stored) = (self.dot().ok()?, self.stored().ok()?);
        let is_new = added == Some(dot);
        let short = (extras, values) == (0, 1)
            && (dots == 0 || is_new)
            && residual.is_empty()
            && self.reader.rest().is_empty();
        let key = ShortKey::of(key);
        short.then_some((ShortRecord { slot, key, is_new, dot, expires: None }, stored.pointer()))
    }

    fn entry(&mut self, kind: u8) -> Result<Record, BadRecord> {
        let slot = self.slot()?;
        let token = Token(self.reader.u64_le()?);
        let key = self.key()?;
        let extras =
            self.extras(if kind == ENTRY { DELETES | EXPIRIES | RENEWALS } else { DELETES })?;
        let dots = self.dots()?;
        let deletes = if extras & DELETES != 0 { self.dots()? } else { Vec::new() };
        if deletes.iter().any(|dot| !dots.contains(dot)) {
            return Err(Malformed("a delete that is not among the record's dots").into());
        }
        let times = if extras & EXPIRIES != 0 { self.times()? } else { Vec::new() };
        let entry = if kind == ENTRY {
            let renewals = self.renewals(extras)?;
            let residual = DotSet::decode(&mut self.reader)?;
            Entry::from_parts(self.values()?, residual).with_renewals(renewals)
        } else {
            Entry::default()
        };
        if !times.is_empty() && times.len() != entry.values().len() {
            return Err(Malformed("times for another number of values").into());
        }
        let expiries = entry.dots().zip(times).filter(|(_, at)| *at > 0).collect();
        Ok(Record::Entry { slot, token, key, dots, deletes, expiries, entry })
    }

    fn renewals(&mut self, extras: u64) -> Result<Renewals, Malformed> {
        if extras & RENEWALS == 0 { Ok(Renewals::NONE) } else { Renewals::decode(&mut self.reader) }
    }

    fn times(&mut self) -> Result<Vec<u64>, Malformed> {
        let count = self.reader.count(1)?;
        (0..count).map(|_| self.reader.varint()).collect()
    }

    fn hint(&mut self) -> Result<Record, BadRecord> {
        let id = HintId(self.reader.varint()?);
        let owed_to = self.reader.u16_le()?;
        let slot = self.slot()?;
        let key = self.key()?;
        let extras = self.extras(REPLACED | RENEWALS)?;
        let deleted = match self.reader.byte()? {
            0 => None,
            1 => Some(self.dot()?),
            _ => return Err(Malformed("an invalid flag of a delete").into()),
        };
        if !self.dots()?.is_empty() {
            return Err(Malformed("a hint that leaves out values").into());
        }
        let replaced = if extras & REPLACED != 0 { self.dots()? } else { Vec::new() };
        let renewals = self.renewals(extras)?;
        let context = DotSet::decode(&mut self.reader)?;
        let delta = Delta { values: self.values()?, deleted, replaced, renewals, context };
        Ok(Record::Hint { id, owed_to, slot, key, delta })
    }

    fn retired(&mut self) -> Result<Record, Malformed> {
        let before = u32::try_from(self.reader.varint()?)
            .map_err(|_| Malformed("too many retired actors"))?;
        let count = self.reader.count(8)?;
        let actors = (0..count).map(|_| Ok(Actor::from_bits(self.reader.u64_le()?)));
        Ok(Record::Retired { before, actors: actors.collect::<Result<_, Malformed>>()? })
    }

    fn range_context(&mut self) -> Result<Record, Malformed> {
        let slot = self.slot()?;
        let position = |key: Key| (Token::of(&key), key);
        let after = Some(self.reader.byte_string()?)
            .filter(|key| !key.is_empty())
            .map(to_key)
            .transpose()?;
        let range = RangeContext {
            after: after.map(position),
            last: position(self.key()?),
            context: DotSet::decode(&mut self.reader)?,
        };
        if range.slot() != slot || !range.contains(&range.last) {
            return Err(Malformed("an invalid range of keys"));
        }
        Ok(Record::RangeContext(range))
    }

    fn slot(&mut self) -> Result<Slot, Malformed> {
        Slot::new(self.reader.u16_le()?).ok_or(Malformed("an invalid slot"))
    }

    fn key(&mut self) -> Result<Key, Malformed> {
        to_key(self.reader.byte_string()?)
    }

    fn extras(&mut self, known: u64) -> Result<u64, BadRecord> {
        match self.reader.varint()? {
            bits if bits & !known == 0 => Ok(bits),
            bits => Err(BadRecord::Unknown(format!("a record with extra fields {bits:#x}"))),
        }
    }

    fn dot(&mut self) -> Result<Dot, Malformed> {
        let actor = Actor::from_bits(self.reader.u64_le()?);
        match self.reader.varint()? {
            0 => Err(Malformed("a dot without a counter")),
            counter => Ok(Dot::new(actor, counter)),
        }
    }

    fn dots(&mut self) -> Result<Vec<Dot>, Malformed> {
        let count = self.reader.count(9)?;
        (0..count).map(|_| self.dot()).collect()
    }

    fn values(&mut self) -> Result<Vec<(Dot, Stored)>, BadRecord> {
        let count = self.reader.count(14)?;
        (0..count).map(|_| Ok((self.dot()?, self.stored()?))).collect()
    }

    fn stored(&mut self) -> Result<Stored, BadRecord> {
        match self.reader.byte()? {
            HERE => {
                let len = self.reader.u32_le()?;
                let offset = self.offset();
                self.reader.take(len as usize)?;
                Ok(Stored::Here(ValuePointer { segment: self.segment, offset, len }))
            }
            THERE => {
                let segment = self.reader.u32_le()?;
                let pointer = ValuePointer {
                    segment,
                    offset: self.reader.u32_le()?,
                    len: self.reader.u32_le()?,
                };
                // A pointer can only lead backwards in the log.
                let earlier = segment < self.segment
                    || segment == self.segment
                        && pointer
                            .offset
                            .checked_add(pointer.len)
                            .is_some_and(|end| end < self.end);
                if segment == 0 || !earlier {
                    return Err(Malformed("a value beyond the end of the log").into());
                }
                Ok(Stored::There(pointer))
            }
            other => Err(BadRecord::Unknown(format!("a value stored in way {other}"))),
        }
    }

    fn offset(&self) -> u32 {
        self.end - self.reader.rest().len() as u32
    }
}

fn to_key(bytes: &[u8]) -> Result<Key, Malformed> {
    Subkey::stored_key(bytes.to_vec().into()).map_err(|_| Malformed("an invalid key"))
}
