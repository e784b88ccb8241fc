//! The body of a write batch, and the bytes of a mark, which may hold the deltas of one.

use bytes::Bytes;

use super::parts::WriteParts;
use super::{Body, BodyReader};
use crate::causality::{Actor, Delta, Dot, Value};
use crate::fields::{Malformed, WriteFields};
use crate::key::{Key, is_tagged_bucket, without_history_mark};
use crate::ring::{MemberNumber, Token};
use crate::types::Subkey;
use crate::wire::{Ballot, FLAG_LOCAL, FLAG_OVERWRITES, Mark, RivalCheck, WriteBatch};

/// The fewest bytes of a key and its delta.
const DELTA_BYTES: usize = 4 + 4;

/// The bytes of a delta's only value.
fn only_bytes(delta: &Delta<Value>) -> Option<&Bytes> {
    match &delta.values[..] {
        [(_, value)] => Some(&value.bytes),
        _ => None,
    }
}

/// A version is followed by a flag. If that is set, its bytes are left out because they are those of
/// the next delta. So a value of any size fits into a frame together with its version.
fn put_deltas(out: &mut Vec<u8>, deltas: &[(Key, Delta<Value>)]) {
    out.put_varint(deltas.len() as u64);
    for (at, (key, delta)) in deltas.iter().enumerate() {
        out.put_key(key);
        if !key.is_history() {
            out.put_delta(delta);
            continue;
        }
        let write = deltas.get(at + 1).filter(|(key, _)| !key.is_history());
        let is_shared = write
            .and_then(|(_, it)| only_bytes(it))
            .is_some_and(|it| only_bytes(delta) == Some(it));
        out.put_delta(&delta.clone().map(|_, value| match is_shared {
            true => Value { bytes: Bytes::new(), ..value },
            false => value,
        }));
        out.put_flag(is_shared);
    }
}

/// Reads deltas, each of which must belong to `key`, to another key of its serial bucket, or to their
/// history, or be for the entry `also`.
fn take_deltas(
    fields: &mut BodyReader<'_>,
    key: &Key,
    also: Option<Key>,
) -> Result<Vec<(Key, Delta<Value>)>, Malformed> {
    let count = fields.reader.count(DELTA_BYTES)?;
    let mut deltas: Vec<(Key, Delta<Value>)> = Vec::new();
    let mut is_shared = false;
    for _ in 0..count {
        let stored = fields.key()?;
        let delta = fields.delta()?;
        let (bucket, name) = stored.parts();
        let belongs =
            without_history_mark(bucket) == key.parts().0 && (name == key.key() || key.is_serial());
        // A turn serves all tagged buckets of its slot.
        let is_of_slot = || {
            (is_tagged_bucket(without_history_mark(bucket)) || Subkey::is_of_transactions(&stored))
                && Token::of(&stored).slot() == Token::of(key).slot()
        };
        let belongs = if key.is_tagged() { is_of_slot() } else { belongs };
        if !belongs && Some(&stored) != also.as_ref() {
            return Err(Malformed("a delta of another key"));
        }
        if let Some((_, version)) = deltas.last_mut().filter(|_| is_shared) {
            match (&mut version.values[..], only_bytes(&delta).filter(|_| !stored.is_history())) {
                ([(_, value)], Some(bytes)) => value.bytes = bytes.clone(),
                _ => return Err(Malformed("a version without its value")),
            }
        }
        is_shared = stored.is_history() && fields.flag()?;
        deltas.push((stored, delta));
    }
    if is_shared { Err(Malformed("a version without its value")) } else { Ok(deltas) }
}

impl WriteBatch {
    /// Appends the body of the batch's frame.
    pub fn put_body(&self, out: &mut Vec<u8>) {
        self.put(out);
    }
}

/// | field | form |
/// |---|---|
/// | key | key |
/// | purpose | 0; or 1 and `owed_to` as u16; or 2 and `turn` as a varint; or 3 or 4 for a `rival_check` |
/// | needs | set |
/// | deltas | count, at least 1 without a `turn`; for each its key or subkey, and the delta |
impl Body for WriteBatch {
    fn flags(&self) -> u8 {
        (u8::from(self.local) * FLAG_LOCAL) | (u8::from(self.overwrites) * FLAG_OVERWRITES)
    }

    fn set_flags(&mut self, flags: u8) {
        self.local = flags & FLAG_LOCAL != 0;
        self.overwrites = flags & FLAG_OVERWRITES != 0;
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.put_key(&self.key);
        match (self.owed_to, self.turn) {
            (None, None) => out.put_byte(match self.rival_check {
                RivalCheck::None => 0,
                RivalCheck::Additions => 3,
                RivalCheck::All => 4,
                RivalCheck::Removals => 5,
            }),
            (Some(member), _) => {
                out.put_byte(1);
                out.put_u16_le(member.0);
            }
            (None, Some(turn)) => {
                out.put_byte(2);
                out.put_varint(turn);
            }
        }
        self.needs.encode(out);
        put_deltas(out, &self.deltas);
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        let key = fields.client_key()?;
        let (owed_to, turn, rival_check) = match fields.reader.byte()? {
            0 => (None, None, RivalCheck::None),
            1 => (Some(MemberNumber(fields.reader.u16_le()?)), None, RivalCheck::None),
            2 => (None, Some(take_turn(fields)?), RivalCheck::None),
            3 => (None, None, RivalCheck::Additions),
            4 => (None, None, RivalCheck::All),
            5 => (None, None, RivalCheck::Removals),
            _ => return Err(Malformed("a batch of an unknown purpose")),
        };
        let needs = fields.set()?;
        let marks = turn.map(|_| Subkey::marks_of(Token::of(&key).slot()));
        let deltas = take_deltas(fields, &key, marks)?;
        if deltas.is_empty() && turn.is_none() {
            return Err(Malformed("a batch without deltas"));
        }
        Ok(WriteBatch { owed_to, turn, rival_check, ..WriteBatch::new(key, needs, deltas) })
    }
}

/// Reads the number of a turn, which leaves room for counting on.
fn take_turn(fields: &mut BodyReader<'_>) -> Result<u64, Malformed> {
    Some(fields.reader.varint()?).filter(|it| *it < 1 << 62).ok_or(Malformed("too high a turn"))
}

/// | field | form |
/// |---|---|
/// | turn | varint |
/// | ballot | its number as a varint, then the claim's actor as u64 and its counter as a varint |
/// | key | key |
/// | decision | flag, then where it is 1 the deltas as in a batch |
impl Mark {
    /// The bytes of the mark's value.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        out.put_varint(self.turn);
        out.put_varint(self.ballot.number);
        out.put_u64_le(self.ballot.claim.actor.bits());
        out.put_varint(self.ballot.claim.counter);
        out.put_key(&self.key);
        out.put_flag(self.decision.is_some());
        self.decision.iter().for_each(|deltas| put_deltas(&mut out, deltas));
        out.into()
    }

    /// Reads what [`Mark::encode`] wrote. The decision must be resolved before it is applied.
    pub fn decode(bytes: &Bytes) -> Result<Self, Malformed> {
        let mut fields = BodyReader::new(bytes);
        let (turn, number) = (take_turn(&mut fields)?, fields.reader.varint()?);
        let claim = Dot::new(Actor::from_bits(fields.reader.u64_le()?), fields.reader.varint()?);
        let key = fields.client_key()?;
        let decision = fields.flag()?.then(|| take_deltas(&mut fields, &key, None)).transpose()?;
        fields.reader.finish()?;
        Ok(Mark { turn, ballot: Ballot { number, claim }, key, decision })
    }
}
