//! Reads records of keys and values from a text, in any of the supported formats.
//!
//! | format | a record |
//! |---|---|
//! | lines | key, tab, value; all other bytes are taken literally |
//! | tsv, csv | two cells, quoted where necessary |
//! | jsonl | an object, as `get -o json` prints it, or `{"key": …, "value": …}` |
//!
//! Invariant: a record is read as it was meant, or it is an error that names its line. Not here:
//! checking the format of the whole text (`preflight`).

use std::io::{self, BufRead};

use ringdove_io::text::{LineEnds, Lines, NotText};
use ringdove_protocol::key::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

use super::csv::{Cells, delimiter};
use super::entry::{Entry, Parsed, RecordError, Wanted, check_text};
use super::json;
use super::table::{Columns, of_cells};
use crate::cli::args::LinesFormat;

/// The longest line: a key, a tab, a value, and the end of a line.
const LINE_BYTES_MAX: usize = KEY_BYTES_MAX + 1 + VALUE_BYTES_MAX + 1;
/// The longest line of JSON, where escaping may turn one byte into six.
const JSON_BYTES_MAX: usize = 8 * LINE_BYTES_MAX;
/// The longest line that begins a JSON object, which may hold the 128 siblings that a key can have.
const SIBLINGS_BYTES_MAX: usize = JSON_BYTES_MAX.saturating_mul(128);

/// A record, and the line in which it begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    pub line: u64,
    pub entry: Result<Entry, RecordError>,
}

enum Syntax {
    /// Plain lines. With `checked`, signs of another format are errors.
    Lines {
        checked: bool,
    },
    Cells(Box<Cells>),
    Json,
}

/// Reads records from a text.
pub(crate) struct Records<R> {
    source: R,
    form: Syntax,
    wanted: Wanted,
    lines: Lines,
    has_header: bool,
    /// Whether the header is still to be skipped.
    skip: bool,
    /// The columns, if a header names them.
    columns: Option<Columns>,
    over: bool,
}

impl<R: BufRead> Records<R> {
    /// Without a `format`, the text is read as plain lines, or as JSON if its first line is an
    /// object with a key.
    pub(crate) fn new(
        mut source: R,
        format: Option<LinesFormat>,
        skip_header: bool,
        wanted: Wanted,
    ) -> io::Result<Result<Self, RecordError>> {
        let front = source.fill_buf()?;
        let mut used = 0;
        let form = match format {
            None if json::is_record(front) => Syntax::Json,
            None => Syntax::Lines { checked: true },
            Some(LinesFormat::Lines) => Syntax::Lines { checked: false },
            Some(LinesFormat::Tsv) => Syntax::Cells(Box::new(Cells::new(b'\t', LINE_BYTES_MAX))),
            Some(LinesFormat::Csv) => match delimiter(front) {
                Ok((delimiter, said)) => {
                    used = said;
                    Syntax::Cells(Box::new(Cells::new(delimiter, LINE_BYTES_MAX)))
                }
                // In UTF-16, half of a letter may look like a separator.
                Err(_) if front.contains(&0) => return Ok(Err(NotText::Binary(1).into())),
                Err(why) => {
                    let next = "write `sep=,` or `sep=;` as a line above it";
                    return Ok(Err(RecordError::WrongFormat(format!("line 1: {why}; {next}"))));
                }
            },
            Some(LinesFormat::Jsonl) => Syntax::Json,
        };
        let ends = match form {
            Syntax::Lines { checked } if !(checked && has_bare_cr_line_ends(front, wanted)) => {
                LineEnds::LfOrCrLf
            }
            // In cells and in JSON, a CR that is data is quoted or escaped.
            _ => LineEnds::Any,
        };
        source.consume(used);
        Ok(Ok(Records {
            source,
            form,
            wanted,
            lines: Lines::new(ends),
            has_header: skip_header,
            skip: skip_header,
            columns: None,
            over: false,
        }))
    }

    /// Whether signs of another format are errors.
    pub(super) fn is_checked(&self) -> bool {
        matches!(self.form, Syntax::Lines { checked: true })
    }

    /// Whether the text is a table of cells.
    pub(super) fn has_cells(&self) -> bool {
        matches!(self.form, Syntax::Cells(_))
    }

    /// Whether the first line is skipped as a header.
    pub(super) fn has_header(&self) -> bool {
        self.has_header
    }

    /// The next record; `None` at the end.
    pub(crate) fn next(&mut self) -> io::Result<Option<Record>> {
        while !self.over {
            self.lines.skip_empty(&mut self.source)?;
            let line = self.lines.number();
            let Some(entry) = self.entry()? else { break };
            let Some(entry) = entry.transpose() else { continue };
            return Ok(Some(Record { line, entry }));
        }
        Ok(None)
    }

    /// Parses the next record; the inner option is `None` if it is blank.
    fn entry(&mut self) -> io::Result<Option<Parsed>> {
        let (wanted, number) = (self.wanted, self.lines.number());
        let checked = match &mut self.form {
            Syntax::Cells(cells) => {
                let Some(row) = cells.next(&mut self.source, &mut self.lines)? else {
                    return Ok(None);
                };
                self.over = row.is_err();
                return Ok(Some(match row {
                    Ok(row) if row.iter().all(|cell| cell.trim_ascii().is_empty()) => Ok(None),
                    Ok(header) if self.skip => self.header(Columns::named(&header, wanted)),
                    Ok(row) => of_cells(row, self.columns.as_ref(), number, wanted),
                    Err(why) => Err(RecordError::WrongFormat(why.to_owned())),
                }));
            }
            Syntax::Json => None,
            Syntax::Lines { checked } => Some(*checked),
        };
        let most = match checked {
            Some(_) => LINE_BYTES_MAX,
            None if self.source.fill_buf()?.starts_with(b"{") => SIBLINGS_BYTES_MAX,
            // A huge array in one line must not fill the memory before it is refused.
            None => JSON_BYTES_MAX,
        };
        let Some(bytes) = self.lines.read(&mut self.source, most)? else { return Ok(None) };
        Ok(Some(match (checked, wanted) {
            _ if bytes.is_empty() => Ok(None),
            _ if self.skip && bytes.trim_ascii().is_empty() => Ok(None),
            _ if self.skip => {
                self.header(plain_header(&bytes, number, checked == Some(true), wanted))
            }
            _ if bytes.len() > most => {
                Err(RecordError::Record("it is longer than a key and a value can be".to_owned()))
            }
            (None, _) => json::entry(&bytes, number, wanted),
            (Some(checked), Wanted::Keys) => of_key(bytes, number, checked),
            (Some(checked), Wanted::KeysAlone) => of_key_alone(bytes, number, checked),
            (Some(checked), Wanted::Values) => of_line(&bytes, number, checked),
        }))
    }

    /// Skips the header. An invalid header ends the input, because no record could be read as it
    /// was meant.
    fn header(&mut self, columns: Result<Option<Columns>, RecordError>) -> Parsed {
        (self.skip, self.over) = (false, columns.is_err());
        self.columns = columns?;
        Ok(None)
    }
}

/// Checks the header of plain lines, in which columns cannot be chosen by name.
fn plain_header(
    line: &[u8],
    number: u64,
    checked: bool,
    wanted: Wanted,
) -> Result<Option<Columns>, RecordError> {
    if line.trim_ascii().contains(&b'\r') {
        // The lines end in CR alone, so all records would be skipped as a part of the header.
        return Err(bare_cr_error(number));
    }
    let names: Vec<&[u8]> = line.split(|byte| *byte == b'\t').collect();
    let fits =
        Columns::named(&names, wanted).is_ok_and(|it| it.is_none_or(Columns::fit_plain_lines));
    if checked && wanted == Wanted::Values && !fits {
        return Err(RecordError::WrongFormat(
            "the header names columns that only --format tsv reads".to_owned(),
        ));
    }
    Ok(None)
}

/// Whether a text of plain lines with these first bytes has CR alone as its line end.
pub(crate) fn has_bare_cr_line_ends(front: &[u8], wanted: Wanted) -> bool {
    let mut pieces = front.split(|byte| *byte == b'\r').filter(|piece| !piece.is_empty());
    let first = pieces.next().unwrap_or_default();
    let (records, others): (Vec<_>, Vec<_>) = pieces.partition(|piece| piece.contains(&b'\t'));
    if front.contains(&b'\n') || (records.is_empty() && others.is_empty()) {
        return false;
    }
    // A single value may have CRs in it, too. Then the text after them does not look like keys and
    // values.
    wanted != Wanted::Values || !first.contains(&b'\t') || records.len() >= others.len()
}

fn bare_cr_error(line: u64) -> RecordError {
    RecordError::NotText(NotText::BareCr(line))
}

fn of_key(key: Vec<u8>, number: u64, checked: bool) -> Parsed {
    if checked && key.contains(&0) {
        return Err(NotText::Binary(number).into());
    }
    if checked && key.contains(&b'\r') {
        return Err(bare_cr_error(number));
    }
    Ok(Some(Entry { key, ..Entry::default() }))
}

fn of_key_alone(key: Vec<u8>, number: u64, checked: bool) -> Parsed {
    if checked {
        check_text(&key, b"", number)?;
    }
    let why = match key.as_slice() {
        _ if !checked => None,
        key if key.contains(&b'\t') => Some("it has a tab, as lines with a key and a value do"),
        key if is_cell(key) => Some("it has a cell in quotes, as spreadsheets save them"),
        [b'{' | b'[', ..] if json::is_value(&key) => Some("it looks like JSON"),
        _ => None,
    };
    match why {
        Some(why) => Err(RecordError::WrongFormat(why.to_owned())),
        None => of_key(key, number, checked),
    }
}

fn of_line(line: &[u8], number: u64, checked: bool) -> Parsed {
    // Files that were joined with `cat` have a byte order mark where each of them began.
    let line = line.strip_prefix("\u{feff}".as_bytes()).filter(|_| checked).unwrap_or(line);
    if line.iter().all(u8::is_ascii_whitespace) {
        return Ok(None);
    }
    let mut parts = line.splitn(2, |byte| *byte == b'\t');
    let (key, value) = (parts.next().unwrap_or_default(), parts.next());
    if checked {
        check_text(key, value.unwrap_or_default(), number)?;
    }
    let Some(value) = value else {
        let looks = match line {
            [b'{' | b'[', ..] => "; it looks like JSON",
            _ if line.contains(&b',') || line.contains(&b';') => "; it looks like CSV",
            _ => "",
        };
        return Err(RecordError::Record(format!(
            "there is no tab between a key and a value{looks}"
        )));
    };
    if checked {
        let pieces = value.split(|byte| *byte == b'\r').skip(1);
        let mut pieces = pieces.filter(|piece| !piece.is_empty()).peekable();
        if pieces.peek().is_some() && pieces.all(|piece| piece.contains(&b'\t')) {
            return Err(bare_cr_error(number));
        }
        if is_cell(key) || (is_cell(value) && !json::is_value(value)) {
            let why = "it has a cell in quotes, as spreadsheets save them";
            return Err(RecordError::WrongFormat(why.to_owned()));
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
            Err(invalid) => return vec![(0, Err(invalid.what()))],
        };
        let mut read = Vec::new();
        while let Some(Record { line, entry }) = records.next().expect("memory") {
            let words = |entry: Entry| {
                let parts = [vec![entry.key], entry.values].concat();
                String::from_utf8(parts.join(&b'|')).expect("text")
            };
            read.push((line, entry.map(words).map_err(|invalid| invalid.what())));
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
    fn lines_that_end_in_carriage_returns_are_read_and_numbered() {
        let expected = [good(1, "a|1"), good(3, "b|2")];
        for (format, text) in [
            (None, "a\t1\r\rb\t2\r"),
            (Some(LinesFormat::Tsv), "a\t1\r\rb\t2\r"),
            (Some(LinesFormat::Csv), "a,1\r\n\r\nb,2"),
            (None, "{\"key\":\"a\",\"value\":1}\r\r{\"key\":\"b\",\"value\":2}\r"),
        ] {
            assert_eq!(read(format, text), expected, "{text:?}");
        }
    }

    #[test]
    fn a_key_is_alone_in_its_line() {
        let read = |wanted, text: &str| {
            let records = Records::new(text.as_bytes(), None, false, wanted).expect("memory");
            let record = records.expect("a form").next().expect("memory").expect("a record");
            record.entry.map(|entry| entry.key).map_err(|invalid| invalid.what())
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
            ("a\t1\rb\t2\r\n", "carriage returns"),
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
    fn no_record_comes_of_utf16_without_a_byte_order_mark() {
        let (tsv, csv, jsonl) = (LinesFormat::Tsv, LinesFormat::Csv, LinesFormat::Jsonl);
        for (format, text) in [
            (None, "a\t1\nb\t2\n"),
            (None, "ключ\tда\nдва\tнет"),
            (Some(tsv), "ключ\tда\r\n"),
            (Some(csv), "ключ,да\n"),
            (Some(jsonl), "{\"key\":\"a\",\"value\":1}\n"),
        ] {
            for unit in [u16::to_le_bytes, u16::to_be_bytes] {
                let wide = String::from_utf8(text.encode_utf16().flat_map(unit).collect());
                let read = read(format, &wide.expect("these bytes are also UTF-8"));
                let is_refused = |why: &String| why.contains("byte order mark");
                assert!(read.iter().all(|it| it.1.as_ref().is_err_and(is_refused)), "{read:?}");
            }
        }
        assert_eq!(read(None, "a\tb\0c"), [good(1, "a|b\0c")]);
        assert_eq!(read(Some(LinesFormat::Lines), "a\0\t\0"), [good(1, "a\0|\0")]);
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
    fn a_header_is_not_skipped_if_its_columns_would_be_misread() {
        let first = |format, text: &str| {
            let records = Records::new(text.as_bytes(), format, true, Wanted::Values);
            records
                .expect("memory")
                .expect("a form")
                .next()
                .expect("memory")
                .expect("a record")
                .entry
        };
        let csv = Some(LinesFormat::Csv);
        assert!(first(None, "value\tkey\n1\ta\n").is_err());
        assert!(first(None, "key\tvalue\tttl\na\t1\t1h\n").is_err());
        assert!(first(csv, "key,ttl\na,1h\n").is_err());
        let spelled = first(csv, "Key,Value,Expires At\na,1,2030-01-01T00:00:00Z\n");
        assert!(spelled.is_ok_and(|entry| entry.expiry(0).is_some()));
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
