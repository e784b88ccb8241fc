//! A parsed record, or the reason why it cannot be used.
//!
//! Invariant: records and errors have the same types for every input format. Not here: parsing
//! (`records`, `json`).

use ringdove_core::storage::TypedValue;
use ringdove_io::text::NotText;
use ringdove_protocol::wire::KeyTypes;
use ringdove_protocol::wire::StoredLease;

use crate::cli::args::expiry::Expiry;

/// All but one in 18,000 of the random IDs of leases are at least this large.
const RANDOM_ID_MIN: u64 = 10_u64.pow(15);

/// The parts that are needed of each record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// Only the key.
    Keys,
    /// Only the key, and the line must have nothing else. A delete succeeds for any key, so a line
    /// with a value would silently delete nothing.
    KeysAlone,
    /// The key and its values.
    Values,
}

/// A parsed record.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Entry {
    /// The bucket, where the record names one.
    pub bucket: Option<String>,
    pub key: Vec<u8>,
    /// The values: several if they are siblings, none if the key had no value.
    pub values: Vec<Vec<u8>>,
    /// The writer of each value, where the record names it. Empty in formats that name none.
    pub writers: Vec<Option<String>>,
    /// When each value expires, where the record says so. Empty in formats that cannot say it.
    pub expiries: Vec<Option<Expiry>>,
    /// Whether each value is a lease, where the record says so. Empty in formats that cannot say it.
    pub are_leases: Vec<Option<bool>>,
    /// The number of values according to a list of keys; 0 if the record does not say.
    pub siblings: u16,
    /// All types of the key, if the record says so.
    pub types: KeyTypes,
    /// The counter or the members that the record holds. The sum of a counter is in `values`, too.
    pub typed: Option<TypedLine>,
    /// The columns or fields that have content but are not read, such as `the field "price"`.
    pub ignored: Vec<String>,
}

/// A counter, or members of a collection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TypedLine {
    pub value: TypedValue,
    /// The number of lines of the collection, if it has several.
    pub parts: Option<usize>,
}

impl Entry {
    /// When the value with this index expires.
    pub(crate) fn expiry(&self, index: usize) -> Option<Expiry> {
        self.expiries.get(index).copied().flatten()
    }

    /// Whether the value with this index is a lease.
    fn is_lease(&self, index: usize) -> bool {
        let value = &self.values[index];
        // Only an export names writers. Any other record must have an ID that no person would choose.
        let is_exported = self.writers.get(index).is_some_and(Option::is_some);
        self.are_leases.get(index) != Some(&Some(false))
            && StoredLease::is_genuine(value, self.expiry(index).is_some())
            && (is_exported || StoredLease::decode(value).is_some_and(|it| it.id >= RANDOM_ID_MIN))
    }

    /// Removes the values that are leases, and returns their number.
    pub(crate) fn remove_leases(&mut self) -> usize {
        let before = self.values.len();
        for index in (0..before).rev() {
            if self.is_lease(index) {
                self.values.remove(index);
                if index < self.writers.len() {
                    self.writers.remove(index);
                }
                if index < self.expiries.len() {
                    self.expiries.remove(index);
                }
                if index < self.are_leases.len() {
                    self.are_leases.remove(index);
                }
            }
        }
        before - self.values.len()
    }

    /// The size of the key and the values, in bytes.
    pub(crate) fn len(&self) -> usize {
        let members = self.typed.iter().flat_map(|typed| &typed.value.members);
        let members: usize = members.map(|(name, content)| name.len() + content.size()).sum();
        self.key.len() + self.values.iter().map(Vec::len).sum::<usize>() + members
    }
}

/// The reason why a record cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RecordError {
    /// Only this record is invalid; others may be valid.
    Record(String),
    /// A field of this record is invalid, although the text has the expected format.
    Field(String),
    /// The text probably has another format.
    WrongFormat(String),
    /// The input is not text.
    NotText(NotText),
}

impl RecordError {
    /// The reason in words.
    pub(crate) fn what(&self) -> String {
        match self {
            RecordError::Record(why) | RecordError::Field(why) | RecordError::WrongFormat(why) => {
                why.clone()
            }
            RecordError::NotText(why) => why.to_string(),
        }
    }
}

impl From<NotText> for RecordError {
    fn from(why: NotText) -> Self {
        RecordError::NotText(why)
    }
}

/// Checks that the key and the value of a record in line `line` are text. A value may have zero
/// bytes, but not as its first byte: in UTF-16 and UTF-32 that is the rest of the separator.
pub(super) fn check_text(key: &[u8], value: &[u8], line: u64) -> Result<(), NotText> {
    if key.contains(&0) || value.starts_with(&[0]) {
        return Err(NotText::Binary(line));
    }
    match [key, value].into_iter().find(|part| std::str::from_utf8(part).is_err()) {
        Some(part) => Err(NotText::of_invalid_utf8(part, line)),
        None => Ok(()),
    }
}

/// A parsed record; `None` if it is blank.
pub(super) type Parsed = Result<Option<Entry>, RecordError>;
