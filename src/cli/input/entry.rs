//! A parsed record, or the reason why it cannot be used.
//!
//! Invariant: both are the same for every format of the text. Not here: parsing (`records`, `json`).

use crate::text::NotText;

/// A parsed record.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Entry {
    /// The bucket, where the record names one.
    pub bucket: Option<String>,
    pub key: Vec<u8>,
    /// Several if they are siblings, none if the key had no value.
    pub values: Vec<Vec<u8>>,
    /// The writer of each value, where the record names it. Empty in formats that name none.
    pub writers: Vec<Option<String>>,
    /// When each value expires, in milliseconds since 1970, where the record says so. As long as `writers`.
    pub expiries: Vec<Option<u64>>,
    /// How many values a list of keys told, 0 where it did not.
    pub siblings: u16,
}

impl Entry {
    /// The size of its key and values.
    pub(crate) fn len(&self) -> usize {
        self.key.len() + self.values.iter().map(Vec::len).sum::<usize>()
    }
}

/// The reason why a record cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Flaw {
    /// Only this record is invalid; others may be valid.
    Record(String),
    /// The text probably has another format.
    Form(String),
    /// It is not text.
    NotText(NotText),
}

impl Flaw {
    /// The reason in words.
    pub(crate) fn what(&self) -> String {
        match self {
            Flaw::Record(why) | Flaw::Form(why) => why.clone(),
            Flaw::NotText(why) => why.to_string(),
        }
    }
}

/// A parsed record; `None` if it is blank.
pub(super) type Parsed = Result<Option<Entry>, Flaw>;
