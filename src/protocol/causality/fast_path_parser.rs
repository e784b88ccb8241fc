//! Parses encoded clocks, contexts and values into borrowed views, for the fast path.
//!
//! Nearly every clock and context is a plain version vector: for each actor it has all counters up
//! to some number. Such a set can be compared and copied in its encoded form, without allocation.
//!
//! Invariant: bytes that are accepted here are the canonical encoding of a whole [`DotSet`] or
//! [`Value`](super::Value). Not here: sets with gaps, which are decoded as [`DotSet`]s.

use super::{Actor, Dot, DotSet, stored_ttl};
use crate::fields::{Malformed, Reader, WriteFields};

const VALUE_FORMAT: u8 = 1;

/// An encoded set of dots without gaps: a plain version vector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VersionVectorRef<'a> {
    bytes: &'a [u8],
    closed: u32,
    /// The encoded actors with their counters, without the count before them.
    by_actor: &'a [u8],
}

/// Reads the next actor of a set and its last counter. `None` if its counters have a gap.
#[inline(always)]
fn read_actor(reader: &mut Reader<'_>) -> Option<(Actor, u64)> {
    let actor = Actor::from_bits(reader.u64_le().ok()?);
    // One range, which begins at 1.
    if reader.take(2).ok()? != [1, 1] {
        return None;
    }
    Some((actor, reader.varint().ok()?.checked_add(1)?))
}

impl<'a> VersionVectorRef<'a> {
    /// Reads a set from the front of `reader`. Returns `None` if it has gaps or is malformed, and
    /// the reader must not be used after that.
    #[inline(always)]
    pub fn read(reader: &mut Reader<'a>) -> Option<Self> {
        let whole = reader.rest();
        let closed = u32::try_from(reader.varint().ok()?).ok()?;
        let count = reader.count(11).ok()?;
        let from = reader.rest();
        let mut before = None;
        for _ in 0..count {
            let (actor, _) = read_actor(reader)?;
            if before.replace(actor).is_some_and(|before| before >= actor) {
                return None;
            }
        }
        let left = reader.rest().len();
        let (bytes, by_actor) = (&whole[..whole.len() - left], &from[..from.len() - left]);
        Some(VersionVectorRef { bytes, closed, by_actor })
    }

    /// The output of [`DotSet::encode`] for this set.
    pub fn as_bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// The actors, ascending, each with its last counter.
    pub fn by_actor(&self) -> impl Iterator<Item = (Actor, u64)> + use<'a> {
        let mut reader = Reader::new(self.by_actor);
        std::iter::from_fn(move || read_actor(&mut reader))
    }

    /// Whether the set names `dot` explicitly. Dots that only `closed` covers do not count.
    #[inline]
    pub fn names(&self, dot: Dot) -> bool {
        self.by_actor().any(|(actor, last)| actor == dot.actor && dot.counter <= last)
    }

    /// Whether the contiguous bases of `clock` cover this set.
    #[inline]
    pub fn is_below(&self, clock: &DotSet) -> bool {
        self.closed <= clock.closed()
            && self.by_actor().all(|(actor, last)| last <= clock.base(actor))
    }

    /// Whether this set is that of `clock`, given that it [is below](Self::is_below) it.
    #[inline]
    pub fn is_all_of(&self, clock: &DotSet) -> bool {
        let mut own = self.by_actor();
        self.closed == clock.closed()
            && clock.by_actor().all(|(actor, _)| own.next() == Some((actor, clock.highest(actor))))
    }

    /// Appends the encoding of the union with `other`. Returns `None` if the sets differ in
    /// `closed` or the union has more than 127 actors. The caller must then discard what was
    /// appended.
    pub fn put_union(&self, other: &VersionVectorRef<'_>, out: &mut Vec<u8>) -> Option<()> {
        if self.bytes == other.bytes {
            out.extend_from_slice(self.bytes);
            return Some(());
        }
        // The union must not name dots of an actor that only one set has closed.
        if self.closed != other.closed {
            return None;
        }
        out.put_varint(self.closed.into());
        let count_at = out.len();
        out.put_byte(0);
        let (mut ours, mut theirs) = (self.by_actor().peekable(), other.by_actor().peekable());
        let mut count = 0;
        loop {
            let next = match (ours.peek(), theirs.peek()) {
                (None, None) => break,
                (Some(one), None) => *one,
                (None, Some(other)) => *other,
                (Some(one), Some(other)) if one.0 == other.0 => (one.0, one.1.max(other.1)),
                (Some(one), Some(other)) => *one.min(other),
            };
            ours.next_if(|pair| pair.0 == next.0);
            theirs.next_if(|pair| pair.0 == next.0);
            put_actor(out, next);
            count += 1;
        }
        // One byte was reserved for the count, and a varint of 128 or more needs two.
        out[count_at] = count;
        (count < 0x80).then_some(())
    }
}

#[inline]
fn put_actor(out: &mut Vec<u8>, (actor, last): (Actor, u64)) {
    // The two ones after the ID say that there is one range, and that it begins at 1.
    let mut front = [1; 10];
    front[..8].copy_from_slice(&actor.bits().to_le_bytes());
    out.extend_from_slice(&front);
    out.put_varint(last - 1);
}

impl DotSet {
    /// Appends the encoding of this set if it has no gaps. Otherwise it appends nothing, and
    /// returns `false`.
    #[inline]
    pub fn put_without_gaps(&self, out: &mut Vec<u8>) -> bool {
        if self.by_actor().any(|(_, ranges)| ranges.has_gap() || ranges.base() == 0) {
            return false;
        }
        out.put_varint(self.closed().into());
        out.put_varint(self.by_actor().len() as u64);
        self.by_actor().for_each(|(actor, ranges)| put_actor(out, (actor, ranges.base())));
        true
    }
}

/// An encoded value whose context has no gaps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ValueRef<'a> {
    bytes: &'a [u8],
    expires_at: Option<u64>,
}

impl<'a> ValueRef<'a> {
    /// The client's bytes in an encoded value, unless its context has a gap.
    #[inline]
    pub fn bytes_in(encoded: &'a [u8]) -> Option<&'a [u8]> {
        let mut reader = Reader::new(encoded);
        let _format_operation_and_stamp =
            reader.take(1 + size_of::<u128>() + size_of::<u64>()).ok()?;
        let _writer = reader.byte_string().ok()?;
        VersionVectorRef::read(&mut reader)?;
        reader.byte_string().ok()
    }

    /// Returns `Some` if `bytes` are exactly one encoded value, and its context is `seen`.
    #[inline]
    pub fn read(bytes: &'a [u8], seen: VersionVectorRef<'_>) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        let expires_at = expiry(&mut reader).ok()?;
        let context = reader.take(seen.bytes.len()).ok()?;
        reader.byte_string().ok()?;
        (context == seen.bytes && reader.rest().is_empty())
            .then_some(ValueRef { bytes, expires_at })
    }

    /// Whether `bytes` are exactly one encoded value, whose context has no gaps.
    pub fn is_valid(bytes: &[u8]) -> bool {
        let mut reader = Reader::new(bytes);
        expiry(&mut reader).is_ok()
            && VersionVectorRef::read(&mut reader).is_some()
            && reader.byte_string().is_ok()
            && reader.rest().is_empty()
    }

    /// Wraps the bytes that [`ValueRef::append`] appended, with the deadline that it returned.
    #[inline]
    pub fn appended(bytes: &'a [u8], expires_at: Option<u64>) -> Self {
        ValueRef { bytes, expires_at }
    }

    /// The value's [`Meta::operation`](super::Meta::operation), which follows its format.
    #[inline]
    pub fn operation(&self) -> u128 {
        self.bytes[1..].first_chunk().map_or(0, |it| u128::from_le_bytes(*it))
    }

    /// The value's [`Meta::stamp`](super::Meta::stamp), which follows its format and its operation.
    #[inline]
    pub fn stamp(&self) -> u64 {
        self.bytes[1 + size_of::<u128>()..].first_chunk().map_or(0, |it| u64::from_le_bytes(*it))
    }

    /// When the value expires, like [`Meta::expires_at`](super::Meta::expires_at).
    pub fn expires_at(&self) -> Option<u64> {
        self.expires_at
    }

    /// The output of [`Value::encode`](super::Value::encode).
    pub fn as_bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Appends the encoding of a value with these parts, and returns when the value expires. `seen`
    /// is its encoded context.
    #[inline]
    pub fn append(
        out: &mut Vec<u8>,
        (operation, stamp): (u128, u64),
        (writer, ttl_ms): (&str, Option<u64>),
        seen: &[u8],
        bytes: &[u8],
    ) -> Option<u64> {
        out.put_byte(VALUE_FORMAT);
        out.put_u128_le(operation);
        out.put_u64_le(stamp);
        stored_ttl::put(out, writer, ttl_ms);
        out.extend_from_slice(seen);
        out.put_byte_string(bytes);
        ttl_ms.map(|ms| stamp.saturating_add(ms))
    }
}

/// Reads a value up to its context. Returns when it expires, if it does.
#[inline(always)]
fn expiry(reader: &mut Reader<'_>) -> Result<Option<u64>, Malformed> {
    if reader.byte()? != VALUE_FORMAT {
        return Err(Malformed("a value of a later format"));
    }
    let (_operation, stamp) = (reader.u128_le()?, reader.u64_le()?);
    let writer = reader.byte_string()?;
    // Most writer names are ASCII and carry no TTL, which is quicker to check than UTF-8.
    if writer.iter().all(|byte| (1..0x80).contains(byte)) {
        return Ok(None);
    }
    let writer = str::from_utf8(writer).map_err(|_| Malformed("a name that is not UTF-8"))?;
    let (_, ttl_ms) = stored_ttl::split(writer);
    Ok(ttl_ms.map(|ms| stamp.saturating_add(ms)))
}

/// Whether these stored bytes are a value that has not expired at this time.
#[inline]
pub fn is_live(bytes: &[u8], now_ms: u64) -> bool {
    expiry(&mut Reader::new(bytes)).is_ok_and(|at| at.is_none_or(|at| at > now_ms))
}

/// Rewrites the TTL of the encoded value at `start` so that it ends at `deadline`, the deadline of
/// its renewals. [`as_shown`](super::as_shown) does that for decoded values.
pub fn show_deadline(
    out: &mut Vec<u8>,
    start: usize,
    deadline: Option<u64>,
) -> Result<(), Malformed> {
    let mut reader = Reader::new(&out[start..]);
    let (_format, _operation, stamp) = (reader.byte()?, reader.u128_le()?, reader.u64_le()?);
    let from = out.len() - reader.rest().len();
    let (name, _) = stored_ttl::split(reader.text()?);
    let to = out.len() - reader.rest().len();
    let mut writer = Vec::new();
    stored_ttl::put(&mut writer, name, deadline.map(|at| at.saturating_sub(stamp)));
    out.splice(from..to, writer);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::causality::{Meta, Value};
    use proptest::prelude::*;

    fn encoded(set: &DotSet) -> Vec<u8> {
        let mut bytes = Vec::new();
        set.encode(&mut bytes);
        bytes
    }

    fn dots() -> impl Strategy<Value = DotSet> {
        let dot = (1..5_u16, 1..4_u64).prop_map(|(member, n)| Dot::new(Actor::new(member, 7), n));
        prop::collection::vec(dot, 0..9).prop_map(|dots| dots.into_iter().collect())
    }

    proptest! {
        #[test]
        fn a_set_without_gaps_is_read_as_it_is(set in dots(), clock in dots(), n in 1..4_u64) {
            let bytes = encoded(&set);
            let mut reader = Reader::new(&bytes);
            let read = VersionVectorRef::read(&mut reader);
            prop_assert_eq!(read.is_some(), set.bases() == set);
            let mut again = Vec::new();
            prop_assert_eq!(set.put_without_gaps(&mut again), read.is_some());
            let Some(read) = read else { return Ok(()) };
            prop_assert_eq!((read.as_bytes(), &again), (&bytes[..], &bytes));
            prop_assert!(reader.rest().is_empty());
            prop_assert_eq!(read.is_below(&clock), set.is_within(&clock.bases()));
            let dot = Dot::new(Actor::new(2, 7), n);
            prop_assert_eq!(read.names(dot), set.contains(dot));
            let other = encoded(&clock.bases());
            let mut union = Vec::new();
            let other = VersionVectorRef::read(&mut Reader::new(&other)).expect("bases have no gaps");
            read.put_union(&other, &mut union).expect("few actors");
            let mut both = set.clone();
            both.union(&clock.bases());
            prop_assert_eq!(union, encoded(&both));
        }

        #[test]
        fn bytes_that_are_no_set_are_none_here_either(bytes in prop::collection::vec(0..20_u8, 0..40)) {
            if let Some(read) = VersionVectorRef::read(&mut Reader::new(&bytes)) {
                let set = DotSet::decode(&mut Reader::new(read.as_bytes())).expect("a set");
                prop_assert_eq!(encoded(&set), read.as_bytes());
            }
        }

        #[test]
        fn a_value_is_read_as_it_is(seen in dots(), ttl in prop::option::of(0..9_u64), name in "[a-c\u{e9}]{0,3}") {
            let meta =
                Meta { operation: 5, stamp: 6, writer: name, ttl_ms: ttl, context: seen.clone() };
            let value = Value { meta, bytes: "tea".into() };
            let mut bytes = Vec::new();
            value.encode(&mut bytes);
            prop_assert_eq!(is_live(&bytes, 10), ttl.is_none_or(|ttl| ttl > 4));
            let context = encoded(&seen);
            let Some(seen) = VersionVectorRef::read(&mut Reader::new(&context)) else { return Ok(()) };
            let expires_at = ValueRef::read(&bytes, seen).map(|read| read.expires_at());
            prop_assert_eq!(expires_at, Some(value.meta.expires_at()));
            let mut again = Vec::new();
            let at = ValueRef::append(&mut again, (5, 6), (&value.meta.writer, ttl), &context, b"tea");
            prop_assert_eq!((&again, at), (&bytes, value.meta.expires_at()));
            for len in 0..bytes.len() {
                prop_assert_eq!(ValueRef::read(&bytes[..len], seen), None);
            }
        }
    }
}
