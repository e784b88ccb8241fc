//! The summary of one key's subkeys.
//!
//! Invariant: a summary equals the result of a scan of the key's entries, and needs no value. So
//! that of a small key is made when the key is loaded, and only large ones are saved.

use std::cell::Cell;
use std::collections::BTreeMap;

use ringdove_protocol::causality::later;
use ringdove_protocol::fields::{Malformed, Reader, WriteFields};
use ringdove_protocol::key::Key;
use ringdove_protocol::types::{DataType, Section, Subkey};

use super::entry::IndexEntry;

/// A summary of one key's subkeys.
#[derive(Debug, Clone, Default)]
pub struct Collection {
    entries: u64,
    /// The number of live cells of each type.
    cells: [u64; DataType::ALL.len()],
    /// The number of live values of members and subtotals.
    values: u64,
    /// How many of these values carry each deadline.
    deadlines: BTreeMap<u64, u64>,
    /// How many of them carry any.
    expiring: u64,
    /// The number of concurrent TTL records.
    ttl_records: u64,
    /// When the last of them ends, if all do.
    ttl_end: Option<u64>,
    /// Whether some of the key's entries are only in the runs.
    pub(super) is_partial: bool,
    /// Whether the plain entry of a partial key is cached, if there is one.
    pub(super) has_loaded_plain: bool,
    /// Whether a request has used the key since the cache last looked.
    pub(super) is_used: Cell<bool>,
}

/// The number of an entry's values that make its member exist.
pub(super) fn live_values(subkey: &Subkey<'_>, entry: &IndexEntry) -> u64 {
    let mut count = 0;
    entry.each_dot(|dot| count += u64::from(subkey.is_live(dot)));
    count
}

/// Makes the summary of a key from its entries, which come in order.
#[derive(Default)]
pub(super) struct SummaryBuilder {
    summary: Collection,
    /// The last subkey that has made its cell exist.
    last_live: Option<Key>,
}

impl SummaryBuilder {
    pub(super) fn add(&mut self, key: &Key, entry: &IndexEntry) {
        let subkey = Subkey::of(key).expect("a stored key is valid");
        self.summary.add(&subkey, entry);
        if live_values(&subkey, entry) > 0 {
            let before = self.last_live.replace(key.clone());
            if !before.as_ref().and_then(Subkey::of).is_some_and(|it| it.is_in_cell_of(&subkey)) {
                self.summary.count_cell(subkey.section, true);
            }
        }
    }

    /// The summary, unless there was no entry.
    pub(super) fn finish(self) -> Option<Collection> {
        Some(self.summary).filter(|it| it.entries > 0)
    }
}

impl Collection {
    /// The number of entries, of void subtotals too.
    pub fn entries(&self) -> u64 {
        self.entries
    }

    /// The number of members of a type. For a string it is 1 if there are increments.
    pub fn members(&self, data_type: DataType) -> u64 {
        self.cells[data_type as usize]
    }

    /// The number of live values of members and subtotals.
    pub fn values(&self) -> u64 {
        self.values
    }

    /// How many of those values carry a deadline.
    pub fn expiring(&self) -> u64 {
        self.expiring
    }

    /// The deadlines that they carry, each with its number of values.
    pub fn deadlines(&self) -> &BTreeMap<u64, u64> {
        &self.deadlines
    }

    /// Whether the key has a member or an increment.
    pub fn is_live(&self) -> bool {
        self.values > 0
    }

    /// Whether the key has a TTL record.
    pub fn has_ttl_record(&self) -> bool {
        self.ttl_records > 0
    }

    /// The earliest deadline that a member or a subtotal carries.
    pub fn earliest_deadline(&self) -> Option<u64> {
        self.deadlines.first_key_value().map(|(at, _)| *at)
    }

    /// The latest deadline that a member or a subtotal carries; `None` if one of them has none.
    pub fn latest_deadline(&self) -> Option<u64> {
        self.deadlines.last_key_value().filter(|_| self.expiring == self.values).map(|(at, _)| *at)
    }

    /// When the key expires, as far as the index can tell.
    pub fn expires_at(&self) -> Option<u64> {
        if self.has_ttl_record() { self.ttl_end } else { self.latest_deadline() }
    }

    /// When something must be deleted: expired values, or at once a TTL record without values.
    pub(in crate::storage) fn due(&self) -> Option<u64> {
        match (self.has_ttl_record(), self.is_live()) {
            (true, false) => Some(0),
            (true, true) => self.expires_at(),
            (false, _) => self.earliest_deadline(),
        }
    }

    /// Counts an entry, but not its cell.
    pub(super) fn add(&mut self, subkey: &Subkey<'_>, entry: &IndexEntry) {
        self.entries += 1;
        self.values += live_values(subkey, entry);
        if subkey.section == Section::TtlRecord {
            let mut ends = Vec::new();
            entry.each_dot(|dot| ends.push(entry.deadline(dot)));
            self.ttl_records = ends.len() as u64;
            self.ttl_end = ends.into_iter().reduce(later).flatten();
            return;
        }
        entry.each_deadline(|dot, at| {
            if subkey.is_live(dot) {
                *self.deadlines.entry(at).or_default() += 1;
                self.expiring += 1;
            }
        });
    }

    /// The reverse of [`Collection::add`].
    pub(super) fn remove(&mut self, subkey: &Subkey<'_>, entry: &IndexEntry) {
        self.entries -= 1;
        self.values -= live_values(subkey, entry);
        if subkey.section == Section::TtlRecord {
            self.ttl_records = 0;
            self.ttl_end = None;
            return;
        }
        entry.each_deadline(|dot, at| {
            if subkey.is_live(dot) {
                self.expiring -= 1;
                let count = self.deadlines.get_mut(&at).expect("it was counted");
                *count -= 1;
                if *count == 0 {
                    self.deadlines.remove(&at);
                }
            }
        });
    }

    /// Counts a cell that begins or ceases to exist.
    pub(super) fn count_cell(&mut self, section: Section, exists: bool) {
        if let Section::Cells(data_type) = section {
            let cells = &mut self.cells[data_type as usize];
            // A recovery that has lost rows goes on until it notices that.
            *cells = if exists { *cells + 1 } else { cells.saturating_sub(1) };
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let fields = [self.entries, self.values, self.ttl_records, self.ttl_end.unwrap_or(0)];
        fields.into_iter().chain(self.cells).for_each(|field| out.put_varint(field));
        out.put_varint(self.deadlines.len() as u64);
        for (at, count) in &self.deadlines {
            out.put_varint(*at);
            out.put_varint(*count);
        }
    }

    /// Decodes the summary of a key whose entries are only in the runs.
    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut summary = Collection {
            entries: reader.varint()?,
            values: reader.varint()?,
            ttl_records: reader.varint()?,
            ttl_end: Some(reader.varint()?).filter(|at| *at > 0),
            is_partial: true,
            ..Collection::default()
        };
        for cells in &mut summary.cells {
            *cells = reader.varint()?;
        }
        for _ in 0..reader.count(2)? {
            let at = reader.varint()?;
            let count = reader.varint()?;
            summary.deadlines.insert(at, count);
            summary.expiring = summary.expiring.saturating_add(count);
        }
        Ok(summary)
    }
}
