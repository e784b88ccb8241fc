//! Keys and values in a text, one after another, in each format that people and programs use.
//!
//! | form | a record |
//! |---|---|
//! | lines | key, tab, value; all other bytes are taken literally |
//! | tsv, csv | two cells, quoted where necessary |
//! | jsonl | an object, as `get -o json` prints it, or `{"key": …, "value": …}` |
//!
//! Invariant: a record is read as it was meant, or it is an error with its line. Not here: guessing the format of the
//! whole text (`survey`).

use std::io::{self, BufRead, Read};

use super::cells::{Cells, delimiter, newlines};
use super::entry::{Entry, Flaw, Parsed};
use super::json;
use crate::cli::args::LinesFormat;
use crate::key::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::text::NotText;

/// The longest line: a key, a tab, a value, and the end of a line.
const LINE_BYTES_MAX: usize = KEY_BYTES_MAX + 1 + VALUE_BYTES_MAX + 1;
/// The longest line of JSON, where one byte may need six.
const JSON_BYTES_MAX: usize = 8 * LINE_BYTES_MAX;

/// The parts that are needed of each record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wanted {
    /// Its key.
    Keys,
    /// Its key, which must be alone in its line: nothing would tell that a longer one names no key.
    KeysAlone,
    /// Its key and its values.
    Values,
}

/// A record, and the line in which it begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    pub line: u64,
    pub entry: Result<Entry, Flaw>,
}

enum Form {
    /// Whether signs of another format are errors.
    Lines {
        checked: bool,
    },
    Cells(Box<Cells>),
    Json,
}

/// Reads records from a text.
pub(crate) struct Records<R> {
    source: R,
    form: Form,
    wanted: Wanted,
    /// The line that is read next.
    line: u64,
    skip: bool,
    /// The columns of the key and the value, if a header names them.
    columns: Option<[usize; 2]>,
    over: bool,
}

impl<R: BufRead> Records<R> {
    /// Without a format, the text has plain lines, or JSON if its first line is an object with a key.
    pub(crate) fn new(
        mut source: R,
        format: Option<LinesFormat>,
        skip_header: bool,
        wanted: Wanted,
    ) -> io::Result<Result<Self, Flaw>> {
        let front = source.fill_buf()?;
        let (mut line, mut used) = (1, 0);
        let form = match format {
            None if json::is_record(front) => Form::Json,
            None => Form::Lines { checked: true },
            Some(LinesFormat::Lines) => Form::Lines { checked: false },
            Some(LinesFormat::Tsv) => Form::Cells(Box::new(Cells::new(b'\t', LINE_BYTES_MAX))),
            Some(LinesFormat::Csv) => match delimiter(front) {
                Ok((delimiter, said)) => {
                    (line, used) = (line + newlines(&front[..said]), said);
                    Form::Cells(Box::new(Cells::new(delimiter, LINE_BYTES_MAX)))
                }
                Err(why) => {
                    let next = "write `sep=,` or `sep=;` as a line above it";
                    return Ok(Err(Flaw::Form(format!("line 1: {why}; {next}"))));
                }
            },
            Some(LinesFormat::Jsonl) => Form::Json,
        };
        source.consume(used);
        Ok(Ok(Records {
            source,
            form,
            wanted,
            line,
            skip: skip_header,
            columns: None,
            over: false,
        }))
    }

    /// Whether signs of another format are errors.
    pub(super) fn is_checked(&self) -> bool {
        matches!(self.form, Form::Lines { checked: true })
    }

    /// The next record; `None` at the end.
    pub(crate) fn next(&mut self) -> io::Result<Option<Record>> {
        while !self.over {
            self.blank_lines()?;
            let line = self.line;
            let Some(entry) = self.entry()? else { break };
            let Some(entry) = entry.transpose() else { continue };
            if !std::mem::take(&mut self.skip) {
                return Ok(Some(Record { line, entry }));
            }
        }
        Ok(None)
    }

    /// Skips blank lines, so that a record begins in the counted line.
    fn blank_lines(&mut self) -> io::Result<()> {
        loop {
            let blank = match self.source.fill_buf()? {
                [b'\n', ..] => 1,
                [b'\r', b'\n', ..] => 2,
                _ => return Ok(()),
            };
            self.line += 1;
            self.source.consume(blank);
        }
    }

    /// Parses the next record; the inner option is `None` if it is blank.
    fn entry(&mut self) -> io::Result<Option<Result<Option<Entry>, Flaw>>> {
        let wanted = self.wanted;
        let most = match &mut self.form {
            Form::Cells(cells) => {
                let Some((row, lines)) = cells.next(&mut self.source)? else { return Ok(None) };
                let line = self.line;
                self.line += lines;
                self.over = row.is_err();
                let row = match row {
                    Ok(header) if std::mem::take(&mut self.skip) => {
                        self.columns = named(&header);
                        return Ok(Some(Ok(None)));
                    }
                    Ok(row) => Ok(chosen(row, self.columns)),
                    Err(why) => Err(why.to_owned()),
                };
                return Ok(Some(of_cells(row, line, wanted)));
            }
            Form::Json => JSON_BYTES_MAX,
            Form::Lines { .. } => LINE_BYTES_MAX,
        };
        let mut bytes = Vec::new();
        let number = self.line;
        if self.source.by_ref().take(most as u64 + 1).read_until(b'\n', &mut bytes)? == 0 {
            return Ok(None);
        }
        self.line += 1;
        if bytes.last() == Some(&b'\n') {
            bytes.pop();
        } else if bytes.len() > most {
            self.source.skip_until(b'\n')?;
            let why = "it is longer than a key and a value can be";
            return Ok(Some(Err(Flaw::Record(why.to_owned()))));
        }
        if bytes.last() == Some(&b'\r') {
            bytes.pop();
        }
        Ok(Some(match self.form {
            Form::Json => json::entry(&bytes, number),
            _ if bytes.is_empty() => Ok(None),
            Form::Lines { checked } if wanted == Wanted::Keys => of_key(bytes, checked),
            Form::Lines { checked } if wanted == Wanted::KeysAlone => {
                of_key_alone(bytes, number, checked)
            }
            Form::Lines { checked } => of_line(&bytes, number, checked),
            Form::Cells(_) => Ok(None),
        }))
    }
}

/// The positions of the columns `key` and `value` in a header, in any order and among any others.
fn named(header: &[Vec<u8>]) -> Option<[usize; 2]> {
    let at =
        |name: &[u8]| header.iter().position(|cell| cell.trim_ascii().eq_ignore_ascii_case(name));
    Some([at(b"key")?, at(b"value")?])
}

/// The cells of these columns; all cells if `columns` is `None`.
fn chosen(mut row: Vec<Vec<u8>>, columns: Option<[usize; 2]>) -> Vec<Vec<u8>> {
    match columns {
        Some(columns) => {
            columns.map(|column| row.get_mut(column).map(std::mem::take).unwrap_or_default()).into()
        }
        None => row,
    }
}

fn of_cells(row: Result<Vec<Vec<u8>>, String>, line: u64, wanted: Wanted) -> Parsed {
    let row = row.map_err(Flaw::Form)?;
    if row.iter().any(|cell| std::str::from_utf8(cell).is_err()) {
        return Err(Flaw::NotText(NotText::Line(line)));
    }
    if row.iter().all(|cell| cell.trim_ascii().is_empty()) {
        return Ok(None);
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
        (some, ..) => Err(Flaw::Form(format!("it has {some} cells, not a key and a value"))),
    }
}

fn of_key(key: Vec<u8>, checked: bool) -> Parsed {
    if checked && key.contains(&b'\r') {
        return Err(Flaw::Form(BARE_RETURNS.to_owned()));
    }
    Ok(Some(Entry { key, ..Entry::default() }))
}

fn of_key_alone(key: Vec<u8>, number: u64, checked: bool) -> Parsed {
    if checked && std::str::from_utf8(&key).is_err() {
        return Err(Flaw::NotText(NotText::Line(number)));
    }
    let why = match key.as_slice() {
        _ if !checked => None,
        key if key.contains(&b'\t') => Some("it has a tab, as lines with a key and a value do"),
        key if is_cell(key) => Some("it has a cell in quotes, as spreadsheets save them"),
        [b'{' | b'[', ..] if json::is_value(&key) => Some("it looks like JSON"),
        _ => None,
    };
    match why {
        Some(why) => Err(Flaw::Form(why.to_owned())),
        None => of_key(key, checked),
    }
}

const BARE_RETURNS: &str = "lines end in carriage returns alone, as on old Macs";

fn of_line(line: &[u8], number: u64, checked: bool) -> Parsed {
    if line.iter().all(u8::is_ascii_whitespace) {
        return Ok(None);
    }
    let Some(tab) = line.iter().position(|byte| *byte == b'\t') else {
        let looks = match line {
            [b'{' | b'[', ..] => "; it looks like JSON",
            _ if line.contains(&b',') || line.contains(&b';') => "; it looks like CSV",
            _ => "",
        };
        return Err(Flaw::Record(format!("there is no tab between a key and a value{looks}")));
    };
    let (key, value) = (&line[..tab], &line[tab + 1..]);
    if checked {
        if std::str::from_utf8(line).is_err() {
            return Err(Flaw::NotText(NotText::Line(number)));
        }
        let mut pieces = value.split(|byte| *byte == b'\r').skip(1).peekable();
        if pieces.peek().is_some() && pieces.all(|piece| piece.contains(&b'\t')) {
            return Err(Flaw::Form(BARE_RETURNS.to_owned()));
        }
        if is_cell(key) || (is_cell(value) && !json::is_value(value)) {
            let why = "it has a cell in quotes, as spreadsheets save them";
            return Err(Flaw::Form(why.to_owned()));
        }
    }
    Ok(Some(Entry { key: key.to_vec(), values: vec![value.to_vec()], ..Entry::default() }))
}

/// Whether these bytes are a quoted cell, or the first line of one.
fn is_cell(bytes: &[u8]) -> bool {
    let Some(inside) = bytes.strip_prefix(b"\"") else { return false };
    let mut quotes = inside.split(|byte| *byte == b'"');
    // Quotes inside a cell are doubled, so every other piece between them is empty.
    let pieces: Vec<&[u8]> = quotes.by_ref().collect();
    let doubled = |pieces: &[&[u8]]| pieces.iter().skip(1).step_by(2).all(|piece| piece.is_empty());
    match pieces.split_last() {
        Some((last, rest)) if rest.len() % 2 == 1 => last.is_empty() && doubled(rest),
        Some(_) => doubled(&pieces),
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(format: Option<LinesFormat>, text: &str) -> Vec<(u64, Result<String, String>)> {
        let records = Records::new(text.as_bytes(), format, false, Wanted::Values);
        let mut records = match records.expect("memory") {
            Ok(records) => records,
            Err(flaw) => return vec![(0, Err(flaw.what()))],
        };
        let mut read = Vec::new();
        while let Some(Record { line, entry }) = records.next().expect("memory") {
            let words = |entry: Entry| {
                let parts = [vec![entry.key], entry.values].concat();
                String::from_utf8(parts.join(&b'|')).expect("text")
            };
            read.push((line, entry.map(words).map_err(|flaw| flaw.what())));
        }
        read
    }

    fn good(line: u64, text: &str) -> (u64, Result<String, String>) {
        (line, Ok(text.to_owned()))
    }

    #[test]
    fn lines_stand_for_themselves_but_for_their_ends() {
        let text = "a\t1\r\n\r\n \t \n\"b c\t\"tea\"\nc\t\"x\",\"y\"\t \nd\t\n";
        let cells = read(None, text);
        assert_eq!(cells[0], good(1, "a|1"));
        assert!(cells[1].1.as_ref().is_err_and(|why| why.contains("quotes")), "{cells:?}");
        assert_eq!(cells[2..], [good(5, "c|\"x\",\"y\"\t "), good(6, "d|")]);
        assert_eq!(read(None, "a\t\"a JSON text\""), [good(1, "a|\"a JSON text\"")]);
        assert_eq!(read(Some(LinesFormat::Lines), "a\t\"open\n"), [good(1, "a|\"open")]);
        assert_eq!(read(None, "a\tone\rtwo"), [good(1, "a|one\rtwo")]);
    }

    #[test]
    fn a_key_is_alone_in_its_line() {
        let read = |wanted, text: &str| {
            let records = Records::new(text.as_bytes(), None, false, wanted).expect("memory");
            let record = records.expect("a form").next().expect("memory").expect("a record");
            record.entry.map(|entry| entry.key).map_err(|flaw| flaw.what())
        };
        for (text, why) in [("a\t1", "a tab"), ("\"a\"", "in quotes"), ("[{\"k\":1}]", "like JSON")]
        {
            let told = read(Wanted::KeysAlone, text).expect_err(text);
            assert!(told.contains(why), "{text}: {told}");
            assert_eq!(read(Wanted::Keys, text), Ok(text.into()));
        }
        for text in ["a, b", "{user}:1", "né"] {
            assert_eq!(read(Wanted::KeysAlone, text), Ok(text.into()));
        }
    }

    #[test]
    fn signs_of_another_form_are_told() {
        for (text, why) in [
            ("a\t1\rb\t2\r", "carriage returns"),
            ("a\t\"[\"\"tea\"\",\"\"milk\"\"]\"\n", "in quotes"),
            ("a\t\"buy milk\nand bread\"\n", "in quotes"),
            ("\"a\"\t1", "in quotes"),
            ("a,1\n", "no tab"),
        ] {
            let read = read(None, text);
            assert!(read[0].1.as_ref().is_err_and(|said| said.contains(why)), "{why}: {read:?}");
        }
    }

    #[test]
    fn a_header_names_the_columns() {
        let text = "Value,note,Key\n1,x,a\n  \n2,,b\n";
        let records = Records::new(text.as_bytes(), Some(LinesFormat::Csv), true, Wanted::Values);
        let mut records = records.expect("memory").expect("a form");
        for (line, key, value) in [(2, "a", "1"), (4, "b", "2")] {
            let record = records.next().expect("memory").expect("a record");
            let entry = record.entry.expect("two cells");
            assert_eq!(
                (record.line, entry.key, entry.values),
                (line, key.into(), vec![value.into()])
            );
        }
        assert_eq!(records.next().expect("memory"), None);
    }

    #[test]
    fn cells_are_taken_out_of_their_quotes() {
        let text = "a\t\"buy milk\nand \"\"bread\"\"\"\n\t\nb\t2\t\n";
        let expected = [good(1, "a|buy milk\nand \"bread\""), good(4, "b|2")];
        assert_eq!(read(Some(LinesFormat::Tsv), text), expected);
        let csv = read(Some(LinesFormat::Csv), "sep=;\r\na;2,5\r\nb\r\nc;1;2\r\n");
        assert_eq!(csv[0], good(2, "a|2,5"));
        assert_eq!((csv[1].0, csv[2].0), (3, 4));
        assert!(csv[1].1.as_ref().is_err_and(|why| why.contains("one cell")));
        assert!(csv[2].1.as_ref().is_err_and(|why| why.contains("3 cells")));
    }
}
