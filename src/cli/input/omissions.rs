//! Collects what a load leaves out of its input, for the final notes.
//!
//! That is no error, because tables often have further columns.

use std::collections::BTreeMap;

use super::entry::Entry;

/// The most columns or fields that are named.
const NAMED_MAX: usize = 20;

/// The omissions in the records so far.
#[derive(Debug, Default)]
pub(crate) struct Omissions {
    /// Each ignored column or field, with the first line that has it.
    ignored: BTreeMap<String, u64>,
    has_more_ignored: bool,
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
    }

    /// A note for each ignored column or field.
    pub(crate) fn ignored(&self) -> Vec<String> {
        let named = self.ignored.iter();
        let named = named.map(|(name, line)| format!("{name} was ignored, first in line {line}"));
        let more = self.has_more_ignored.then(|| "further columns or fields were ignored".into());
        named.chain(more).collect()
    }
}
