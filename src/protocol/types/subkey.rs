//! The names of the entries that hold a key's members, subtotals and TTL record.
//!
//! | field | form |
//! |---|---|
//! | 128 + the length of the bucket's name, then the name | u8, bytes |
//! | the key | u16 big-endian length, bytes |
//! | section | u8: 0 TTL record, 1 string, 2 hash, 3 set, 4 sorted set, 5 marks, 6 versions |
//! | the member's hash | u64 big-endian: see [`member_hash`] |
//! | the member | u16 big-endian length, bytes; empty for a TTL record and a string |
//! | only for a subtotal: its first dot | actor and counter, u64 big-endian each |
//!
//! The marks of a slot have an empty bucket name, and the slot's number as their key. So do its
//! intent and its commit records, which have the hashes 1 and 2 in the section of the marks. Versions
//! are the only subkeys of a key's [history](Key::history), and `version` says what their hash and member are.
//!
//! The first byte of a client's key is at most 64, so no subkey equals one. In the order of their
//! bytes, the subkeys of a key are adjacent, and so are those of a section and of a cell.
//!
//! Invariant: a [`Key`] that is a subkey has passed [`Subkey::parse`].

use bytes::Bytes;
use siphasher::sip::SipHasher13;

use super::DataType;
use crate::causality::{Actor, Dot};
use crate::key::{self, Key, KeyError, SUBKEY_FLAG};
use crate::ring::Slot;

/// The maximum length of a member or of a hash's field, in bytes.
pub const MEMBER_BYTES_MAX: usize = 4 * 1024;
/// The number of [`Section::Marks`].
const MARKS: u8 = 5;
/// The hashes of the entries of transactions in that section.
const INTENT: u64 = 1;
const COMMIT_RECORDS: u64 = 2;
/// The number of [`Section::Versions`].
const VERSIONS: u8 = 6;
/// The bits of a [`member_hash`].
pub(super) const HASH_BITS: u32 = 53;
/// What follows the member in the name of a version: a subtotal, a stamp, a dot and a flag.
pub(super) const VERSION_TAIL_BYTES: usize = 16 + 8 + 16 + 1;
const HASH_KEY: [u8; 16] = *b"ringdove member1";

/// The position of a member in its collection, which is also the cursor of a scan. It has 53 bits,
/// because JavaScript clients keep cursors in doubles.
pub fn member_hash(member: &[u8]) -> u64 {
    SipHasher13::new_with_key(&HASH_KEY).hash(member) >> (u64::BITS - HASH_BITS)
}

/// A range of a key's subkeys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Section {
    /// The key's TTL record.
    TtlRecord,
    /// The members and subtotals of one type.
    Cells(DataType),
    /// The marks of serial operations. They belong to a slot, and to none of its keys.
    Marks,
    /// The versions in the history of a key.
    Versions,
}

impl Section {
    fn number(self) -> u8 {
        match self {
            Section::TtlRecord => 0,
            Section::Cells(data_type) => 1 + data_type as u8,
            Section::Marks => MARKS,
            Section::Versions => VERSIONS,
        }
    }
}

/// The parts of a subkey that follow its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Subkey<'a> {
    /// The section.
    pub section: Section,
    /// The hash of `member`.
    pub hash: u64,
    /// The member.
    pub member: &'a [u8],
    /// The first dot of the subtotal, if the entry is one.
    pub subtotal: Option<Dot>,
}

impl<'a> Subkey<'a> {
    /// The subkey of a key's TTL record.
    pub fn ttl_record() -> Self {
        Subkey { section: Section::TtlRecord, hash: 0, member: &[], subtotal: None }
    }

    /// The stored key of a slot's marks.
    pub fn marks_of(slot: Slot) -> Key {
        Subkey::of_slot(slot, 0)
    }

    /// The stored key of the intent that locks the tagged keys of a slot.
    pub fn intent_of(slot: Slot) -> Key {
        Subkey::of_slot(slot, INTENT)
    }

    /// The stored key of the commit records of the transactions whose primary slot this is.
    pub fn commit_records_of(slot: Slot) -> Key {
        Subkey::of_slot(slot, COMMIT_RECORDS)
    }

    fn of_slot(slot: Slot, hash: u64) -> Key {
        let subkey = Subkey { section: Section::Marks, hash, ..Subkey::ttl_record() };
        subkey.key(&Key::of_parts(b"", &slot.number().to_be_bytes()))
    }

    /// Whether a stored key is that of a slot's intent or commit records.
    #[inline]
    pub fn is_of_transactions(key: &Key) -> bool {
        Subkey::is_marks(key) && Subkey::of(key).is_some_and(|it| it.hash != 0)
    }

    /// Whether a stored key is in the section of a slot's marks. No other has an empty bucket name.
    #[inline]
    pub fn is_marks(key: &Key) -> bool {
        key.as_bytes().first() == Some(&SUBKEY_FLAG)
    }

    /// The subkey of a member. A string has no such entry, because its plain entry serves as one.
    pub fn member(data_type: DataType, member: &'a [u8]) -> Self {
        Subkey {
            section: Section::Cells(data_type),
            hash: member_hash(member),
            member,
            subtotal: None,
        }
    }

    /// The subkey of a subtotal in the same cell.
    #[must_use]
    pub fn with_subtotal(self, subtotal: Dot) -> Self {
        Subkey { subtotal: Some(subtotal), ..self }
    }

    /// The parts of a stored key, or `None` if it is a client's key.
    pub fn of(key: &'a Key) -> Option<Self> {
        Subkey::parse(key.as_bytes())
    }

    /// Parses the bytes of a subkey. Returns `None` for all other bytes.
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (bucket, name, rest) = key::split_subkey(bytes)?;
        let (&section, rest) = rest.split_first()?;
        let (hash, rest) = rest.split_first_chunk()?;
        let (len, rest) = rest.split_first_chunk()?;
        let (member, rest) = rest.split_at_checked(u16::from_be_bytes(*len).into())?;
        let subtotal = match rest.split_first_chunk() {
            Some((actor, counter)) => {
                let counter = u64::from_be_bytes(counter.try_into().ok()?);
                Some(Dot::new(Actor::from_bits(u64::from_be_bytes(*actor)), counter))
            }
            None => rest.is_empty().then_some(None)?,
        };
        let section = match section.checked_sub(1) {
            None => Section::TtlRecord,
            Some(_) if section == MARKS => Section::Marks,
            Some(_) if section == VERSIONS => Section::Versions,
            Some(number) => Section::Cells(*DataType::ALL.get(usize::from(number))?),
        };
        let is_slot =
            || name.try_into().is_ok_and(|it| Slot::new(u16::from_be_bytes(it)).is_some());
        let is_valid = match section {
            Section::Marks => {
                bucket.is_empty()
                    && is_slot()
                    && u64::from_be_bytes(*hash) <= COMMIT_RECORDS
                    && member.is_empty()
                    && subtotal.is_none()
            }
            Section::Versions => {
                let hash = u64::from_be_bytes(*hash);
                let is_valid = bucket.len() > 1 && key::is_history(bytes) && subtotal.is_none();
                let subkey = Subkey { section, hash, member, subtotal };
                return (is_valid && is_version_name(hash, member)).then_some(subkey);
            }
            _ if bucket.is_empty() || key::is_history(bytes) => false,
            Section::TtlRecord => member.is_empty() && subtotal.is_none(),
            Section::Cells(DataType::String) => member.is_empty() && subtotal.is_some(),
            Section::Cells(DataType::Set) => subtotal.is_none(),
            Section::Cells(DataType::Hash | DataType::SortedSet) => true,
        };
        let subkey = Subkey { section, hash: u64::from_be_bytes(*hash), member, subtotal };
        (is_valid && member.len() <= MEMBER_BYTES_MAX).then_some(subkey)
    }

    /// Checks the bytes of any key that a store may hold: a client's key or a subkey.
    #[inline]
    pub fn check_stored(bytes: &[u8]) -> Result<(), KeyError> {
        let is_valid = |(bucket, key, _): (&[u8], _, _)| {
            bucket.is_empty() || key::check(key::without_history_mark(bucket), key).is_ok()
        };
        Key::check_bytes(bytes).or_else(|error| {
            let is_subkey = key::split_subkey(bytes).is_some_and(is_valid);
            if is_subkey && Subkey::parse(bytes).is_some() { Ok(()) } else { Err(error) }
        })
    }

    /// Like [`Key::from_bytes`], but also accepts a subkey. Clients must not be able to name one.
    pub fn stored_key(bytes: Bytes) -> Result<Key, KeyError> {
        Subkey::check_stored(&bytes).map(|()| Key::unchecked(bytes))
    }

    /// The stored key of this subkey of `parent`.
    pub fn key(&self, parent: &Key) -> Key {
        // Spare capacity would cost `Bytes` a second allocation.
        let subtotal_bytes = if self.subtotal.is_some() { 16 } else { 0 };
        let mut bytes =
            start(parent, self.section, self.hash, 2 + self.member.len() + subtotal_bytes);
        bytes.extend((self.member.len() as u16).to_be_bytes());
        bytes.extend_from_slice(self.member);
        if let Some(subtotal) = self.subtotal {
            bytes.extend(subtotal.actor.bits().to_be_bytes());
            bytes.extend(subtotal.counter.to_be_bytes());
        }
        Key::unchecked(bytes.into())
    }

    /// A position before all subkeys in this section whose hash is at least `hash`. It is not a
    /// valid key, and serves only as the bound of a range.
    pub fn position(parent: &Key, section: Section, hash: u64) -> Key {
        Key::unchecked(start(parent, section, hash, 0).into())
    }

    /// A position before all subkeys of a key.
    pub fn first_position(parent: &Key) -> Key {
        Subkey::position(parent, Section::TtlRecord, 0)
    }

    /// A position after all subkeys of a key.
    pub fn last_position(parent: &Key) -> Key {
        Subkey::position(parent, Section::Versions, u64::MAX)
    }

    /// A position after all subtotals of the cell that begins with this stored key, and before any
    /// other cell.
    pub fn end_of_cell(first: &Key) -> Key {
        Key::unchecked([first.as_bytes(), &[u8::MAX; 17]].concat().into())
    }

    /// Whether both subkeys of one key belong to the same cell.
    pub fn is_in_cell_of(&self, other: &Subkey<'_>) -> bool {
        (self.section, self.member) == (other.section, other.member)
    }

    /// Whether a value with this dot makes the member exist. A subtotal's values from other actors
    /// are the floors that resets have left.
    pub fn is_live(&self, dot: Dot) -> bool {
        matches!(self.section, Section::Cells(_))
            && self.subtotal.is_none_or(|subtotal| subtotal.actor == dot.actor)
    }
}

/// Whether the hash and the member of a subkey name a version of an entry that can exist.
fn is_version_name(hash: u64, name: &[u8]) -> bool {
    let Some((member, tail)) = name.split_last_chunk::<VERSION_TAIL_BYTES>() else { return false };
    let has_subtotal = tail[8..16] != [0; 8];
    let fits_part = match hash >> HASH_BITS {
        0 | 2 => member.is_empty() && !has_subtotal,
        // Only the marker of a purge names no renewed value.
        1 => member.is_empty() && (has_subtotal || tail[VERSION_TAIL_BYTES - 1] == 1),
        3 => member.is_empty() && has_subtotal,
        4 | 6 => true,
        5 => !has_subtotal,
        _ => false,
    };
    fits_part && member.len() <= MEMBER_BYTES_MAX && tail[VERSION_TAIL_BYTES - 1] <= 1
}

/// The fields up to the hash, with room for `more` bytes.
fn start(parent: &Key, section: Section, hash: u64, more: usize) -> Vec<u8> {
    let (bucket, key) = parent.parts();
    let mut bytes = Vec::with_capacity(bucket.len() + key.len() + 12 + more);
    bytes.push(SUBKEY_FLAG | bucket.len() as u8);
    bytes.extend_from_slice(bucket);
    bytes.extend((key.len() as u16).to_be_bytes());
    bytes.extend_from_slice(key);
    bytes.push(section.number());
    bytes.extend(hash.to_be_bytes());
    bytes
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::ring::Token;

    #[test]
    fn the_encoding_and_the_hash_never_change() {
        let parent = Key::new("b", b"k").unwrap();
        let key =
            Subkey::member(DataType::Hash, b"f").with_subtotal(Dot::new(Actor::from_bits(2), 3));
        let hash = member_hash(b"f");
        let subtotal = [[0, 0, 0, 0, 0, 0, 0, 2], [0, 0, 0, 0, 0, 0, 0, 3]].concat();
        let expected =
            [b"\x81b\0\x01k\x02", &hash.to_be_bytes()[..], b"\0\x01f", &subtotal].concat();
        assert_eq!(key.key(&parent).as_bytes(), expected);
        assert_eq!(hash, 1_080_193_566_874_438);
    }

    proptest! {
        #[test]
        fn a_subkey_has_the_token_of_its_key_and_no_client_can_name_it(
            key in prop::collection::vec(any::<u8>(), 1..40),
            member in prop::collection::vec(any::<u8>(), 0..40),
        ) {
            let parent = Key::new("carts", &key).unwrap();
            let subkey = Subkey::member(DataType::Set, &member);
            let stored = subkey.key(&parent);
            prop_assert_eq!(Subkey::of(&stored), Some(subkey));
            prop_assert_eq!((Token::of(&stored), stored.parent()), (Token::of(&parent), parent));
            prop_assert!(Key::from_bytes(stored.to_bytes()).is_err());
            prop_assert_eq!(Subkey::stored_key(stored.to_bytes()), Ok(stored.clone()));
            for len in 0..stored.as_bytes().len() {
                prop_assert!(Subkey::check_stored(&stored.as_bytes()[..len]).is_err());
            }
        }
    }
}
