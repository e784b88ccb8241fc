//! Versions: the copies of its writes that a key keeps in a bucket with history.
//!
//! Each value, delete and renewal has one. It is an ordinary value under a subkey of the key's
//! [history](Key::history), so it is replicated like any other. The subkey names the entry that was
//! written, and the write:
//!
//! | field of the subkey | contents |
//! |---|---|
//! | hash, top 11 bits | the entry's [`Part`]: 0 plain, 1 renewals, 2 TTL record, 3 to 6 the types |
//! | hash, other bits | the hash of the entry's member |
//! | member | the entry's member, and then these fields in big-endian order |
//! | subtotal | the first dot of the entry's subtotal, or the dot of the renewed value, or zeros |
//! | stamp, dot | those of the write, with all bits inverted |
//! | flag | u8: 1 for a *delete marker* |
//!
//! So the versions of an entry are adjacent, the newest first, and the entries are in the order of
//! their own subkeys. The value of a version is the one that was written. A marker has only the
//! metadata of its delete. A renewal has its context, and as bytes when it began and its deadline.
//! A purge leaves a marker among the renewals, with a subtotal of zeros.
//!
//! Invariant: the context in a version's metadata covers what its write has replaced. Not here:
//! reading and pruning versions (`shard`).

use bytes::Bytes;

use super::subkey::{HASH_BITS, VERSION_TAIL_BYTES};
use super::{DataType, Section, Subkey, member_hash};
use crate::causality::{Actor, Delta, Dot, DotSet, Meta, Renewal, Value};
use crate::key::Key;

/// The writer's name in the markers of what has expired.
pub const EXPIRY_WRITER: &str = "expiry";
/// The writer's name in the markers that replicas write when they clean up or repair a key.
pub const REPAIR_WRITER: &str = "repair";
/// The deadline in the version of a renewal that has none.
const NEVER: u64 = u64::MAX;

/// The part of a key that a version is about, in the order in which they are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// The plain values.
    Plain,
    /// The renewals of one plain value.
    Renewals,
    /// The TTL record.
    TtlRecord,
    /// A member or a subtotal of this type.
    Cells(DataType),
}

impl Part {
    fn number(self) -> u64 {
        match self {
            Part::Plain => 0,
            Part::Renewals => 1,
            Part::TtlRecord => 2,
            Part::Cells(data_type) => 3 + data_type as u64,
        }
    }

    fn of_number(number: u64) -> Self {
        match number {
            0 => Part::Plain,
            1 => Part::Renewals,
            2 => Part::TtlRecord,
            _ => Part::Cells(DataType::ALL[number as usize - 3]),
        }
    }
}

/// What a series of versions is about: writes that can replace each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject {
    /// The part of the key.
    pub part: Part,
    hash: u64,
    /// The member, which is empty unless the part is a collection.
    pub member: Bytes,
    /// The first dot of a subtotal, or the dot of a renewed value.
    pub subtotal: Option<Dot>,
}

impl Subject {
    /// The plain values of a key.
    pub const PLAIN: Subject =
        Subject { part: Part::Plain, hash: 0, member: Bytes::new(), subtotal: None };

    /// The markers that purges leave. No value has this subject.
    pub const PURGES: Subject =
        Subject { part: Part::Renewals, hash: 0, member: Bytes::new(), subtotal: None };

    /// The values under a client's key or under one of its subkeys.
    pub fn of(key: &Key) -> Self {
        let Some(subkey) = Subkey::of(key) else { return Subject::PLAIN };
        let part = match subkey.section {
            Section::TtlRecord => Part::TtlRecord,
            Section::Cells(data_type) => Part::Cells(data_type),
            Section::Marks | Section::Versions => {
                unreachable!("marks and versions have no history")
            }
        };
        let hash = subkey.hash & ((1 << HASH_BITS) - 1);
        Subject {
            part,
            hash,
            member: Bytes::copy_from_slice(subkey.member),
            subtotal: subkey.subtotal,
        }
    }

    /// The renewals of a plain value.
    pub fn renewals_of(value: Dot) -> Self {
        Subject { part: Part::Renewals, subtotal: Some(value), ..Subject::PLAIN }
    }

    /// A position after all versions of a member and of its subtotals.
    pub fn after_cell(history: &Key, data_type: DataType, member: Bytes) -> Key {
        let subtotal = Some(Dot::new(Actor::from_bits(u64::MAX), u64::MAX));
        Subject { part: Part::Cells(data_type), hash: member_hash(&member), member, subtotal }
            .end(history)
    }

    /// The stored key that has the subject's live writes.
    pub fn stored_key(&self, key: &Key) -> Key {
        let section = match self.part {
            Part::Plain | Part::Renewals => return key.clone(),
            Part::TtlRecord => Section::TtlRecord,
            Part::Cells(data_type) => Section::Cells(data_type),
        };
        Subkey { section, hash: self.hash, member: &self.member, subtotal: self.subtotal }.key(key)
    }

    /// A position before the versions up to this stamp, and after all later ones.
    pub fn position(&self, history: &Key, stamp: u64) -> Key {
        self.subkey(history, [!stamp, 0, 0], 0)
    }

    /// A position after all versions.
    pub fn end(&self, history: &Key) -> Key {
        self.subkey(history, [u64::MAX; 3], u8::MAX)
    }

    fn subkey(&self, history: &Key, write: [u64; 3], flag: u8) -> Key {
        let subtotal =
            self.subtotal.map_or([0; 2], |subtotal| [subtotal.actor.bits(), subtotal.counter]);
        let mut member = Vec::with_capacity(self.member.len() + VERSION_TAIL_BYTES);
        member.extend_from_slice(&self.member);
        member.extend(subtotal.into_iter().chain(write).flat_map(u64::to_be_bytes));
        member.push(flag);
        let hash = self.part.number() << HASH_BITS | self.hash;
        Subkey { section: Section::Versions, hash, member: &member, subtotal: None }.key(history)
    }
}

/// The name of one version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionName {
    /// What was written.
    pub subject: Subject,
    /// The stamp of the write, in milliseconds since 1970.
    pub stamp: u64,
    /// The dot of the write. The version has another.
    pub dot: Dot,
    /// Whether the write is a delete.
    pub is_marker: bool,
}

impl VersionName {
    /// The name in a stored key, if that is a version.
    pub fn of(key: &Key) -> Option<Self> {
        let subkey = Subkey::of(key).filter(|it| it.section == Section::Versions)?;
        let (member, tail) = subkey.member.split_last_chunk::<VERSION_TAIL_BYTES>()?;
        let (numbers, flag) = tail.as_chunks();
        let number = |at: usize| u64::from_be_bytes(numbers[at]);
        let subject = Subject {
            part: Part::of_number(subkey.hash >> HASH_BITS),
            hash: subkey.hash & ((1 << HASH_BITS) - 1),
            member: Bytes::copy_from_slice(member),
            subtotal: (number(1) > 0).then(|| Dot::new(Actor::from_bits(number(0)), number(1))),
        };
        let dot = Dot::new(Actor::from_bits(!number(3)), !number(4));
        Some(VersionName { subject, stamp: !number(2), dot, is_marker: flag == [1] })
    }

    /// The stored key of the version in a key's history.
    pub fn key(&self, history: &Key) -> Key {
        let write = [!self.stamp, !self.dot.actor.bits(), !self.dot.counter];
        self.subject.subkey(history, write, self.is_marker.into())
    }

    /// The position right after the version.
    pub fn successor(&self, history: &Key) -> Key {
        let write = [!self.stamp, !self.dot.actor.bits(), !self.dot.counter];
        self.subject.subkey(history, write, u8::from(self.is_marker) + 1)
    }
}

/// What the versions of a write record besides its delta.
#[derive(Debug, Clone, Copy)]
pub struct Authorship<'a> {
    /// The time of the hybrid logical clock.
    pub stamp: u64,
    /// The client's name, for deletes and renewals. A value has its own.
    pub writer: &'a str,
}

/// The deltas that store the versions of a delta for `key`, which may be a subkey. `mint` gives the
/// dot of each from the dot of its write.
pub fn versions_of(
    key: &Key,
    delta: &Delta<Value>,
    Authorship { stamp, writer }: Authorship<'_>,
    mut mint: impl FnMut(Dot) -> Dot,
) -> Vec<(Key, Delta<Value>)> {
    let history = key.history();
    let subject = Subject::of(key);
    let note = |context: &DotSet, bytes| {
        let meta =
            Meta { stamp, writer: writer.to_owned(), context: context.clone(), ..Meta::default() };
        Value { meta, bytes }
    };
    let name = |subject, dot, is_marker| VersionName { subject, stamp, dot, is_marker };
    let values =
        delta.values.iter().map(|(dot, it)| (name(subject.clone(), *dot, false), it.clone()));
    let marker = delta
        .deleted
        .map(|dot| (name(subject.clone(), dot, true), note(&delta.context, Bytes::new())));
    let renewals = delta.renewals.all().iter().map(|(dot, renewal)| {
        let times = [renewal.began, renewal.deadline.unwrap_or(NEVER)].map(u64::to_le_bytes);
        let value = note(&renewal.context, times.concat().into());
        (name(Subject::renewals_of(renewal.value), *dot, false), value)
    });
    let stored = |(name, value): (VersionName, Value)| {
        (name.key(&history), Delta::put(mint(name.dot), value, DotSet::EMPTY))
    };
    values.chain(marker).chain(renewals).map(stored).collect()
}

/// The renewal of the value `renewed` that a version holds, unless its bytes are not those of one.
pub fn renewal_in_version(renewed: Dot, version: &Value) -> Option<Renewal> {
    let ([began, deadline], []) = version.bytes.as_chunks() else { return None };
    Some(Renewal {
        value: renewed,
        began: u64::from_le_bytes(*began),
        deadline: Some(u64::from_le_bytes(*deadline)).filter(|at| *at != NEVER),
        context: version.meta.context.clone(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::Token;

    fn dot(counter: u64) -> Dot {
        Dot::new(Actor::from_bits(2), counter)
    }

    #[test]
    fn the_encoding_never_changes() {
        let key = Key::new("b", b"k").expect("a key");
        let name = VersionName { subject: Subject::PLAIN, stamp: 1, dot: dot(3), is_marker: true };
        let write = [!1_u64, !2, !3].map(u64::to_be_bytes).concat();
        let expected = [&b"\x82~b\0\x01k\x06"[..], &[0; 8], &[0, 41], &[0; 16], &write, &[1]];
        assert_eq!(name.key(&key.history()).as_bytes(), expected.concat());
    }

    #[test]
    fn versions_have_the_token_of_their_key_and_sort_by_entry_and_then_newest_first() {
        let key = Key::new(&"b".repeat(64), b"k").expect("a key");
        let history = key.history();
        let field = Subkey::member(DataType::Hash, b"f");
        let subkeys = [
            Subkey::ttl_record(),
            Subkey::member(DataType::String, b"").with_subtotal(dot(1)),
            field,
            field.with_subtotal(dot(1)),
            Subkey::member(DataType::Set, b"m"),
            Subkey::member(DataType::SortedSet, b"m").with_subtotal(dot(1)),
        ];
        let mut subjects = vec![Subject::PLAIN, Subject::renewals_of(dot(1))];
        for stored in subkeys.map(|it| it.key(&key)) {
            assert_eq!(Subject::of(&stored).stored_key(&key), stored);
            subjects.push(Subject::of(&stored));
        }
        let mut positions = Vec::new();
        for subject in subjects {
            for stamp in [9, 8] {
                let name =
                    VersionName { subject: subject.clone(), stamp, dot: dot(5), is_marker: false };
                let stored = name.key(&history);
                assert_eq!(Subkey::stored_key(stored.to_bytes()), Ok(stored.clone()));
                assert_eq!((Token::of(&stored), stored.owner()), (Token::of(&key), key.clone()));
                assert_eq!(VersionName::of(&stored).as_ref(), Some(&name));
                positions.extend([
                    subject.position(&history, stamp),
                    stored,
                    name.successor(&history),
                ]);
            }
            positions.push(subject.end(&history));
        }
        assert!(positions.is_sorted());
        assert_eq!(Token::of(&history), Token::of(&key));
        assert!(Key::from_bytes(history.to_bytes()).is_err(), "no client can name it");
        assert!(Subkey::check_stored(field.key(&history).as_bytes()).is_err());
    }
}
