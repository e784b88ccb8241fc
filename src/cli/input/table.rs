//! A record as a row of a table: two cells, or the columns that a header names.

use super::entry::{Entry, Parsed, RecordError, Wanted, check_text};
use super::times::expiry;
use crate::cli::words::count;

/// The positions of the columns that a header names, in any order and among any others.
#[derive(Debug, Clone)]
pub(super) struct Columns {
    key: usize,
    value: Option<usize>,
    expires_at: Option<usize>,
    ttl: Option<usize>,
    /// The names of all columns.
    names: Vec<String>,
}

impl Columns {
    /// Finds the columns in a header. Returns `None` if it does not name all that are needed, so
    /// that the first two cells are taken as key and value. That is an error if the header names an
    /// expiry, which would be lost, or has the key or the value in another place.
    pub(super) fn named(
        header: &[impl AsRef<[u8]>],
        wanted: Wanted,
    ) -> Result<Option<Columns>, RecordError> {
        let at = |name: &str| position(header, name);
        let (value, expires_at, ttl) = (at("value"), at("expiresat"), at("ttl"));
        match at("key") {
            Some(key) if value.is_some() || wanted != Wanted::Values => {
                let names = header.iter().map(|name| String::from_utf8_lossy(name.as_ref()).into());
Ok(Some(Columns { key, value, expires_at, ttl, names: names.collect() }))
            }
            _ if wanted == Wanted::Values && expires_at.or(ttl).is_some() => Err(RecordError::WrongFormat(
                "the header has a column for the expiry, so it must also name `key` and `value`"
                    .to_owned(),
            )),
            key if key.is_some_and(|key| key > 0) || value == Some(0) => Err(RecordError::WrongFormat(
                "the key is not in the first column, so the header must name `key` and `value`"
                    .to_owned(),
            )),
            _ => Ok(None),
        }
    }

    /// Whether a line that is split at its first tab has the key and the value that these columns
    /// give.
    pub(super) fn fit_plain_lines(self) -> bool {
        (self.key, self.value, self.expires_at, self.ttl) == (0, Some(1), None, None)
    }

    /// Refuses a row that lacks its key or its value, or has cells beyond the header's. The latter
    /// usually comes from a separator in a cell without quotes, which would cut that cell short.
    fn check_width(&self, row: &[Vec<u8>], wanted: Wanted) -> Result<(), RecordError> {
        let width = self.names.len();
        let value = self.value.filter(|_| wanted == Wanted::Values);
        let cause = if row.iter().skip(width).any(|cell| !cell.trim_ascii().is_empty()) {
            "a cell with a separator in it needs quotes"
        } else if row.len() <= self.key.max(value.unwrap_or(0)) {
            "its key or its value is missing"
        } else {
            return Ok(());
        };
        let cells = count(row.len() as u64, "cell", "cells");
        Err(RecordError::WrongFormat(format!(
            "it has {cells}, and the header has {width}; {cause}"
        )))
    }

    /// The columns that have content in this row, but are not read.
    fn ignored(&self, row: &[Vec<u8>]) -> Vec<String> {
        let read = [Some(self.key), self.value, self.expires_at, self.ttl];
        let mut ignored = Vec::new();
        for (index, (name, cell)) in self.names.iter().zip(row).enumerate() {
            if !read.contains(&Some(index)) && !cell.trim_ascii().is_empty() {
                ignored.push(format!("column {} ({name:?})", index + 1));
            }
        }
        ignored
    }

    fn entry(&self, mut row: Vec<Vec<u8>>, wanted: Wanted) -> Parsed {
        self.check_width(&row, wanted)?;
        let ignored = self.ignored(&row);
        let mut cell = |column: Option<usize>| {
            column.and_then(|column| row.get_mut(column)).map(std::mem::take).unwrap_or_default()
        };
        let (key, value) = (cell(Some(self.key)), cell(self.value));
        if wanted != Wanted::Values {
            return Ok(Some(Entry { key, ignored, ..Entry::default() }));
        }
        let mut text = |column| String::from_utf8_lossy(&cell(column)).into_owned();
        let expiries = vec![expiry(&text(self.expires_at), &text(self.ttl))?];
        Ok(Some(Entry { key, values: vec![value], expiries, ignored, ..Entry::default() }))
    }
}

/// The position of a column, whose name may be spelled like `expires_at`, `Expires At` or
/// `expiresAt`.
fn position(header: &[impl AsRef<[u8]>], name: &str) -> Option<usize> {
    header.iter().position(|cell| {
        let letters = cell.as_ref().iter().filter(|byte| !b" \t_-".contains(byte));
        letters.map(u8::to_ascii_lowercase).eq(name.bytes())
    })
}

/// Parses a row that is not blank.
pub(super) fn of_cells(
    row: Vec<Vec<u8>>,
    columns: Option<&Columns>,
    line: u64,
    wanted: Wanted,
) -> Parsed {
    // Columns that are not used may hold anything.
    let (key, value) = columns.map_or((0, Some(1)), |it| (it.key, it.value));
    let cell =
        |index: Option<usize>| index.and_then(|it| row.get(it)).map_or(&[][..], Vec::as_slice);
    check_text(cell(Some(key)), cell(value), line)?;
    if let Some(columns) = columns {
        return columns.entry(row, wanted);
    }
    let used = row.iter().rposition(|cell| !cell.is_empty()).map_or(0, |last| last + 1);
    let is_header = position(&row, "key").and(position(&row, "value")).is_some();
    let has_separator = row.iter().flatten().any(|byte| b",;\t".contains(byte));
    let mut cells = row.into_iter();
    match (used, cells.next(), cells.next()) {
        (_, Some(key), _) if wanted != Wanted::Values => {
            Ok(Some(Entry { key, ..Entry::default() }))
        }
        (..=2, Some(key), Some(value)) => {
            Ok(Some(Entry { key, values: vec![value], ..Entry::default() }))
        }
        (1, ..) if has_separator => Err(RecordError::WrongFormat(
            "it has one cell, not a key and a value; it may have another separator than the format"
                .to_owned(),
        )),
        _ if is_header => Err(RecordError::WrongFormat(
            "it looks like a header; remove any lines above it, and add --skip-header".to_owned(),
        )),
        (1, ..) => {
            Err(RecordError::WrongFormat("it has one cell, not a key and a value".to_owned()))
        }
        (some, ..) => Err(RecordError::WrongFormat(format!(
            "it has {some} cells, not a key and a value; with --skip-header, a header can name the columns \
             `key` and `value`"
        ))),
    }
}
