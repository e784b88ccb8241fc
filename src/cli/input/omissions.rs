//! Collects what a load leaves out of its input, and what the input lacks, for the final notes.
//!
//! Neither is an error: tables often have further columns, and a large export may be imported in
//! pieces.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringdove_protocol::key::{DEFAULT_BUCKET, Key};
use ringdove_protocol::types::DataType;

use super::entry::{Entry, TypedLine};
use crate::cli::error::type_names::value_noun;
use crate::cli::words::count;

/// The most columns or fields, and the most incomplete keys, that are named.
const NAMED_MAX: usize = 20;

/// The omissions in the records so far.
#[derive(Debug, Default)]
pub(crate) struct Omissions {
    /// Each ignored column or field, with the first line that has it.
    ignored: BTreeMap<String, u64>,
    has_more_ignored: bool,
    /// The lines of each large collection, by its key and the name of its type. A line is known by
    /// its first member, so that a repeated line does not hide a missing one.
    parts: BTreeMap<(Key, &'static str), Pieces<Bytes>>,
    /// The types of each key that has several; `None` stands for plain values.
    types: BTreeMap<Key, Pieces<Option<DataType>>>,
}

/// How many pieces a key has according to its lines, and those that were found.
#[derive(Debug, Default)]
struct Pieces<T> {
    expected: usize,
    found: BTreeSet<T>,
}

impl<T: Ord> Pieces<T> {
    fn add(&mut self, piece: T, expected: usize) {
        self.expected = expected;
        self.found.insert(piece);
    }

    /// Words such as `2 of the 3`, if a piece is missing.
    fn shortfall(&self) -> Option<String> {
        let found = self.found.len();
        (found < self.expected).then(|| format!("{found} of the {}", self.expected))
    }
}

impl Omissions {
    /// Adds the record that begins in this line.
    pub(crate) fn add(&mut self, line: u64, entry: &Entry) {
        for name in &entry.ignored {
            match self.ignored.len() {
                _ if self.ignored.contains_key(name) => {}
                NAMED_MAX.. => self.has_more_ignored = true,
                _ => self.ignored.extend([(name.clone(), line)]),
            }
        }
        let key = || Key::new(entry.bucket.as_deref().unwrap_or(DEFAULT_BUCKET), &entry.key);
        if let Some(TypedLine { value, parts: Some(parts) }) = &entry.typed
            && let Some((first, _)) = value.members.first()
            && let Ok(key) = key()
        {
            self.parts.entry((key, value_noun(value))).or_default().add(first.clone(), *parts);
        }
        // A list of keys names their types, too, but has no contents.
        if entry.types.is_mixed()
            && (entry.typed.is_some() || !entry.values.is_empty())
            && let Ok(key) = key()
        {
            let data_type = entry.typed.as_ref().map(|typed| typed.value.data_type);
            self.types.entry(key).or_default().add(data_type, entry.types.names().count());
        }
    }

    /// A note for each ignored column or field.
    pub(crate) fn ignored(&self) -> Vec<String> {
        let named = self.ignored.iter();
        let named = named.map(|(name, line)| format!("{name} was ignored, first in line {line}"));
        let more = self.has_more_ignored.then(|| "further columns or fields were ignored".into());
        named.chain(more).collect()
    }

    /// A note for each key of which the whole input has only a part.
    pub(crate) fn incomplete(&self) -> Vec<String> {
        let parts = self.parts.iter().filter_map(|((key, noun), pieces)| {
            Some(format!("{} parts of the {noun} {key}", pieces.shortfall()?))
        });
        let types = self.types.iter();
        let types =
            types.filter_map(|(key, it)| Some(format!("{} types of {key}", it.shortfall()?)));
        let mut all = parts.chain(types).map(|found| {
            format!(
                "the input has only {found}, so that key is incomplete without the missing lines"
            )
        });
        let mut notes = Vec::from_iter(all.by_ref().take(NAMED_MAX));
        let more = all.count() as u64;
        if more > 0 {
            notes.push(format!("{} incomplete", count(more, "more key is", "more keys are")));
        }
        notes
    }
}
