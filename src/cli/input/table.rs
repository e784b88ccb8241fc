//! A record as a row of a table: two cells, or the columns that a header names.

use super::entry::{Entry, Flaw, Parsed, Wanted};
use super::times::expiry;
use crate::text::NotText;

/// The positions of the columns that a header names, in any order and among any others.
#[derive(Debug, Clone, Copy)]
pub(super) struct Columns {
    key: usize,
    value: Option<usize>,
    expires_at: Option<usize>,
    ttl: Option<usize>,
}

impl Columns {
    /// `None` unless the header names all columns that are needed.
    pub(super) fn named(header: &[Vec<u8>], wanted: Wanted) -> Option<Columns> {
        let at = |name: &str| {
            header.iter().position(|cell| cell.trim_ascii().eq_ignore_ascii_case(name.as_bytes()))
        };
        let (key, value) = (at("key")?, at("value"));
        let columns = Columns { key, value, expires_at: at("expires_at"), ttl: at("ttl") };
        (value.is_some() || wanted != Wanted::Values).then_some(columns)
    }

    fn entry(self, mut row: Vec<Vec<u8>>, wanted: Wanted) -> Parsed {
        let mut cell = |column: Option<usize>| {
            column.and_then(|column| row.get_mut(column)).map(std::mem::take).unwrap_or_default()
        };
        let (key, value) = (cell(Some(self.key)), cell(self.value));
        if key.trim_ascii().is_empty() && value.trim_ascii().is_empty() {
            return Ok(None);
        }
        if wanted != Wanted::Values {
            return Ok(Some(Entry { key, ..Entry::default() }));
        }
        let mut text = |column| String::from_utf8_lossy(&cell(column)).into_owned();
        let expiries = vec![expiry(&text(self.expires_at), &text(self.ttl))?];
        Ok(Some(Entry { key, values: vec![value], expiries, ..Entry::default() }))
    }
}

/// Parses a row that is not blank.
pub(super) fn of_cells(
    row: Vec<Vec<u8>>,
    columns: Option<Columns>,
    line: u64,
    wanted: Wanted,
) -> Parsed {
    // Columns that are not used may hold anything.
    let is_used = |index| columns.is_none_or(|it| index == it.key || Some(index) == it.value);
    for (_, cell) in row.iter().enumerate().filter(|(index, _)| is_used(*index)) {
        if std::str::from_utf8(cell).is_err() {
            return Err(Flaw::NotText(NotText::of_invalid_utf8(cell, line)));
        }
    }
    if let Some(columns) = columns {
        return columns.entry(row, wanted);
    }
    let used = row.iter().rposition(|cell| !cell.is_empty()).map_or(0, |last| last + 1);
    let mut cells = row.into_iter();
    match (used, cells.next(), cells.next()) {
        (_, Some(key), _) if wanted != Wanted::Values => {
            Ok(Some(Entry { key, ..Entry::default() }))
        }
        (..=2, Some(key), Some(value)) => {
            Ok(Some(Entry { key, values: vec![value], ..Entry::default() }))
        }
        (1, ..) => Err(Flaw::Form("it has one cell, not a key and a value".to_owned())),
        (some, ..) => Err(Flaw::Form(format!(
            "it has {some} cells, not a key and a value; with --skip-header, a header can name the columns \
             `key` and `value`"
        ))),
    }
}
