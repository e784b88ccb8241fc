//! The encoding of a record, which is one change to the store.
//!
//! The common record of a single value has short forms (`short`). All other records have the header
//! below. Integers are little-endian. Varints and byte strings (a varint length, then bytes) are
//! defined in [`ringdove_protocol::fields`], and dot sets by [`DotSet::encode`].
//!
//! | offset | form | what |
//! |---|---|---|
//! | 0 | u8 | kind, see below |
//! | 1 | u32 | how many bytes follow |
//! | 5 | | the fields of its kind |
//!
//! The kinds and their fields, in order, with optional fields in brackets:
//!
//! - 1, entry: slot u16 · token u64 · key byte string · extras varint · dots · \[deletes\] ·
//!   \[expiries\] · \[renewals\] · residual dot set · values
//! - 2, gone: slot u16 · token u64 · key byte string · extras varint · dots · \[deletes\]
//! - 3, clock: slot u16 · a dot set that is joined into the slot's clock
//! - 4, hint: ID varint · target member u16 · slot u16 · key byte string · extras varint · deleted
//!   (u8 0, or 1 and a dot) · a count of dots, always 0 · \[replaced\] · \[renewals\] · context dot
//!   set · values
//! - 5, hint done: ID varint
//! - 6, mark: slot u16 · a dot set that is joined into the slot's low-water mark; the deletes in it
//!   leave the delete log
//! - 7, recovering: u8 1 if synced data are missing and the replica is catching up, 0 once it has
//!   caught up
//! - 8, retired: the previous length of the ring's list of retired actors (varint) · the actors
//!   that are appended to that list
//! - 9, refused: actor u64; deltas with dots of this actor are refused from now on
//! - 10, slot reset: slot u16; its clock, entries, delete log and low-water mark are dropped
//! - 11, range context, since format 7: slot u16 · the key before the range (byte string, empty at
//!   the start of the slot) · its last key (byte string) · a dot set that is a residual context of
//!   all its keys
//! - 17 and 18: reserved for policies, 18 for those of buckets; no release writes them yet
//!
//! A *dot* is an actor (u64) and a counter (varint). *Dots* are a varint count and that many dots.
//! *Actors* are a varint count and that many u64. No dot set covers more retired actors than
//! earlier records have listed. *Values* are a varint count, then for each value its dot and one of
//! two forms:
//!
//! - Inline: u8 0, a length (u32) and that many bytes, which are a crc32c (u32) of the rest
//!   followed by [`Value::encode`]. A [`ValuePointer`] covers both the checksum and the value.
//! - A pointer to a value that was stored earlier: u8 1, then segment, offset and length (u32
//!   each).
//!
//! *Extras* is a bit set that says which optional fields are present. They follow in the order of
//! their bits:
//!
//! - Bit 0, *deletes*: those of the record's dots that are deletes, as dots.
//! - Bit 1, *replaced*: the dots of older hints that this hint replaces, as dots.
//! - Bit 2, *expiries*: a varint count, then a varint for each value in order, which is its expiry
//!   in milliseconds since 1970, or 0 for none. For a renewed value it is the deadline of its
//!   renewals.
//! - Bit 3, *renewals*: see [`Renewals::encode`](ringdove_protocol::causality::Renewals::encode).
//!
//! Invariant: only bytes written by [`RecordWriter`] decode. An unknown kind or extra field is an
//! error that names it. Skipping it would lose data that a later release wrote. Not here: which
//! records share a batch, and their effect on the index. The encoder is in `write`, and the decoder
//! in `read`.

mod read;
mod short;
mod write;

use std::fmt;

use ringdove_protocol::causality::{
    Actor, Delta, Dot, DotSet, Entry, Resolve, RetiredActors, Unresolved,
};
use ringdove_protocol::fields::Malformed;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};

use crate::storage::{HintId, RangeContext, ValuePointer};

pub(in crate::storage) use read::{Records, decode_value, decode_value_with, is_intact};
pub(in crate::storage) use short::ShortRecord;
pub(in crate::storage) use write::{EntryDots, RecordWriter, ValueSpan, put_value};

const ENTRY: u8 = 1;
const GONE: u8 = 2;
const CLOCK: u8 = 3;
const HINT: u8 = 4;
const HINT_DONE: u8 = 5;
const MARK: u8 = 6;
const RECOVERING: u8 = 7;
const RETIRED: u8 = 8;
const REFUSED: u8 = 9;
const SLOT_RESET: u8 = 10;
const RANGE_CONTEXT: u8 = 11;

const HERE: u8 = 0;
const THERE: u8 = 1;
/// The size of a record's header: its kind and length.
const HEAD_BYTES: usize = 5;
/// The size of the checksum before a value's bytes.
pub(in crate::storage) const VALUE_CRC_BYTES: usize = 4;
/// The extra field with the dots that are deletes.
const DELETES: u64 = 1;
/// The extra field with the dots that a hint covers besides its own.
const REPLACED: u64 = 2;
/// The extra field with the times at which an entry's values expire.
const EXPIRIES: u64 = 4;
/// The extra field with the renewals of an entry or a hint.
const RENEWALS: u64 = 8;

/// Where a record says that a value's bytes are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::storage) enum Stored {
    /// In this record.
    Here(ValuePointer),
    /// In an earlier record.
    There(ValuePointer),
}

impl Stored {
    pub(in crate::storage) fn pointer(self) -> ValuePointer {
        match self {
            Stored::Here(pointer) | Stored::There(pointer) => pointer,
        }
    }
}

/// A decoded record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::storage) enum Record {
    /// Replaces the key's entry, and adds `dots` to the slot's clock. An entry without values,
    /// renewals and residual context removes the key. `deletes` are those of the dots that go into
    /// the delete log. `expiries` has the expiry of each value with a TTL.
    Entry {
        slot: Slot,
        token: Token,
        key: Key,
        dots: Vec<Dot>,
        deletes: Vec<Dot>,
        expiries: Vec<(Dot, u64)>,
        entry: Entry<Stored>,
    },
    /// Adds dots to the slot's clock.
    Clock { slot: Slot, clock: DotSet },
    /// Stores a delta for hinted handoff to an unreachable replica.
    Hint { id: HintId, owed_to: u16, slot: Slot, key: Key, delta: Delta<Stored> },
    /// The hint was delivered.
    HintDone { id: HintId },
    /// Raises the slot's low-water mark, so that its delete log may drop these dots.
    Mark { slot: Slot, mark: DotSet },
    /// Says whether this replica is catching up after it lost synced data.
    Recovering { recovering: bool },
    /// Appends `actors` to the ring's list of retired actors, whose length was `before`.
    Retired { before: u32, actors: Vec<Actor> },
    /// All dots of this actor are refused from now on.
    Refused { actor: Actor },
    /// Empties the slot.
    SlotReset { slot: Slot },
    /// Gives a range of keys a residual context.
    RangeContext(RangeContext),
}

impl Resolve for Record {
    fn resolve(&mut self, retired: &RetiredActors) -> Result<(), Unresolved> {
        match self {
            Record::Entry { entry, .. } => entry.resolve(retired),
            Record::Clock { clock, .. } => clock.resolve(retired),
            Record::Hint { delta, .. } => delta.resolve(retired),
            Record::Mark { mark, .. } => mark.resolve(retired),
            Record::RangeContext(range) => range.context.resolve(retired),
            Record::HintDone { .. }
            | Record::Recovering { .. }
            | Record::Retired { .. }
            | Record::Refused { .. }
            | Record::SlotReset { .. } => Ok(()),
        }
    }
}

impl Resolve for Stored {
    /// The value's own context is resolved when it is read.
    fn resolve(&mut self, _: &RetiredActors) -> Result<(), Unresolved> {
        Ok(())
    }
}

/// The reason why bytes are not a valid record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::storage) enum BadRecord {
    /// The bytes do not match the format.
    Malformed(Malformed),
    /// A later release wrote the record.
    Unknown(String),
}

impl fmt::Display for BadRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BadRecord::Malformed(why) => write!(f, "{why}"),
            BadRecord::Unknown(what) => write!(f, "{what}, which this release does not know"),
        }
    }
}

impl From<Malformed> for BadRecord {
    fn from(malformed: Malformed) -> Self {
        BadRecord::Malformed(malformed)
    }
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::causality::Value;

    use super::*;
    use crate::storage::Body;
    use proptest::prelude::*;

    fn records(body: &[u8]) -> Vec<Result<Record, BadRecord>> {
        Records::new(body, 2, 100).collect()
    }

    fn sample() -> Vec<u8> {
        let (mut out, mut spots) = (Vec::new(), Vec::new());
        let key = Key::new("cart", b"ann").unwrap();
        let dot = Dot::new(Actor::new(1, 2), 300);
        let slot = Slot::new(77).unwrap();
        let kept = ValuePointer { segment: 1, offset: 9, len: 70 };
        let other = Dot::new(dot.actor, 301);
        let values = vec![(dot, Body::New(Value::default())), (other, Body::Kept(kept))];
        let entry = Entry::from_parts(values, DotSet::of(dot));
        let writer = RecordWriter::new(&mut out, &mut spots);
        let named = EntryDots { added: &[dot], deletes: &[dot], expiries: &[(dot, 1 << 40)] };
        writer.entry(slot, (Token::of(&key), &key), named, &entry);
        let delta = Delta::put(dot, Body::New(Value::default()), DotSet::of(dot));
        RecordWriter::new(&mut out, &mut spots).hint(HintId(900), 3, slot, &key, &delta);
        RecordWriter::new(&mut out, &mut spots).clock(slot, &DotSet::of(dot));
        RecordWriter::new(&mut out, &mut spots).hint_done(HintId(1));
        RecordWriter::new(&mut out, &mut spots).mark(slot, &DotSet::of(dot));
        RecordWriter::new(&mut out, &mut spots).recovering(true);
        RecordWriter::new(&mut out, &mut spots).retired(1, &[dot.actor, Actor::new(4, 4)]);
        RecordWriter::new(&mut out, &mut spots).refused(dot.actor);
        RecordWriter::new(&mut out, &mut spots).slot_reset(slot);
        let entry = Entry::from_parts(vec![(dot, Body::New(Value::default()))], DotSet::EMPTY);
        let named = EntryDots { deletes: &[], ..named };
        RecordWriter::new(&mut out, &mut spots).entry(slot, (Token::of(&key), &key), named, &entry);
        out
    }

    #[test]
    fn a_value_is_where_its_pointer_says() {
        let body = sample();
        let records = records(&body);
        assert_eq!(records.len(), 10);
        let Ok(Record::Entry { entry, expiries, .. }) = &records[0] else {
            panic!("{:?}", records[0])
        };
        assert_eq!(*expiries, [(entry.values()[0].0, 1 << 40)]);
        let [(_, Stored::Here(pointer)), (_, Stored::There(_))] = entry.values() else {
            panic!("{entry:?}")
        };
        let at = pointer.offset as usize - 100;
        let value = decode_value(&body[at..at + pointer.len as usize]).unwrap();
        assert_eq!((pointer.segment, value), (2, Value::default()));
    }

    #[test]
    fn a_single_value_has_a_short_record_unless_it_is_long() {
        let (slot, dot) = (Slot::FIRST, Dot::new(Actor::new(1, 2), 3));
        for (len, besides) in [(100, 18), (65_535, 18), (65_536, 55)] {
            let (mut out, key) = (Vec::new(), Key::new("default", b"ann").unwrap());
            let (token, named) =
                (Token::of(&key), EntryDots { added: &[dot], ..Default::default() });
            let entry = Entry::from_parts(vec![(dot, Body::Moved(vec![7; len]))], DotSet::EMPTY);
            RecordWriter::new(&mut out, &mut Vec::new()).entry(slot, (token, &key), named, &entry);
            assert_eq!(out.len() - len, besides);
            let pointer =
                ValuePointer { segment: 2, offset: 100 + besides as u32, len: len as u32 };
            let entry = entry.map(|_, _| Stored::Here(pointer));
            let (dots, deletes, expiries) = (vec![dot], Vec::new(), Vec::new());
            let record = Record::Entry { slot, token, key, dots, deletes, expiries, entry };
            assert_eq!(records(&out), [Ok(record)]);
        }
    }

    #[test]
    fn a_truncated_record_is_refused() {
        let body = sample();
        for len in 0..body.len() {
            let cut = records(&body[..len]);
            let whole = cut.iter().filter(|record| record.is_ok()).count();
            assert!(whole < 10 && cut.len() <= whole + 1);
        }
    }

    #[test]
    fn a_pointer_beyond_the_end_of_the_log_is_refused() {
        for (segment, offset) in [(0, 1), (3, 1), (2, 5000), (2, u32::MAX)] {
            let (mut out, mut spots) = (Vec::new(), Vec::new());
            let key = Key::new("b", b"k").unwrap();
            let dot = Dot::new(Actor::new(1, 2), 3);
            let values = vec![(dot, Body::Kept(ValuePointer { segment, offset, len: 70 }))];
            let entry = Entry::from_parts(values, DotSet::EMPTY);
            let writer = RecordWriter::new(&mut out, &mut spots);
            let named = EntryDots::default();
            writer.entry(Slot::new(1).unwrap(), (Token::of(&key), &key), named, &entry);
            assert!(records(&out)[0].is_err(), "{segment}:{offset}");
        }
    }

    proptest! {
        #[test]
        fn random_bytes_do_not_panic_the_reader(body in prop::collection::vec(any::<u8>(), 0..200)) {
            records(&body);
        }

        #[test]
        fn a_changed_byte_does_not_panic_the_reader(at in 0..500usize, byte: u8) {
            let mut body = sample();
            let at = at % body.len();
            body[at] = byte;
            records(&body);
        }
    }
}
