//! Reads CSV and TSV as spreadsheets save them: cells separated by commas, semicolons or tabs, and
//! quoted where necessary.
//!
//! Invariant: a row is read exactly as it was saved, or is an error. An unclosed quote does not
//! swallow the rest of a file, because the length of a row is limited.

use std::io::{self, BufRead};

use csv_core::{ReadRecordResult, Reader, ReaderBuilder};
use ringdove_io::text::Lines;

/// The most cells that a row may have.
const CELLS_MAX: usize = 1024;

/// Where in a cell a byte is. The parser accepts any input, so the quotes are checked beside it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Start,
    /// After nothing but spaces.
    Indent,
    Unquoted,
    Quoted,
    /// After a quote that ends the cell, unless another follows.
    AfterQuote,
}

impl Place {
    fn after(self, byte: u8, delimiter: u8) -> Result<Place, &'static str> {
        Ok(match (self, byte) {
            (Place::Quoted, b'"') => Place::AfterQuote,
            (Place::Quoted, _) | (Place::Start | Place::AfterQuote, b'"') => Place::Quoted,
            _ if [delimiter, b'\n', b'\r'].contains(&byte) => Place::Start,
            (Place::AfterQuote, _) => {
                return Err(
                    "text follows the closing quote of a cell; a quote inside a cell must be doubled, \
                            and an opening quote must be closed",
                );
            }
            (Place::Indent, b'"') => {
                return Err("a space or tab stands before the opening quote of a cell; remove it");
            }
            (Place::Start | Place::Indent, b' ' | b'\t') => Place::Indent,
            (Place::Start | Place::Indent | Place::Unquoted, _) => Place::Unquoted,
        })
    }
}

/// Reads rows.
pub(super) struct Cells {
    reader: Reader,
    delimiter: u8,
    place: Place,
    /// The longest row, in bytes.
    most: usize,
    text: Vec<u8>,
    ends: Vec<usize>,
}

/// A row's cells, or the reason why it is invalid. After an error there is nothing more to read.
pub(super) type Row = Result<Vec<Vec<u8>>, &'static str>;

impl Cells {
    pub(super) fn new(delimiter: u8, most: usize) -> Self {
        let reader = ReaderBuilder::new().delimiter(delimiter).build();
        Cells {
            reader,
            delimiter,
            place: Place::Start,
            most,
            text: vec![0; 1 << 12],
            ends: vec![0; 16],
        }
    }

    /// Reads the next row that is not blank, and counts its line ends in `lines`.
    pub(super) fn next(
        &mut self,
        source: &mut impl BufRead,
        lines: &mut Lines,
    ) -> io::Result<Option<Row>> {
        let (mut len, mut cells) = (0, 0);
        loop {
            let input = source.fill_buf()?;
            // At the end of the input, feeding a newline distinguishes a complete row from one with
            // an unclosed quote.
            let ended = input.is_empty();
            let input = if ended { b"\n" } else { input };
            let (text, ends) = (&mut self.text[len..], &mut self.ends[cells..]);
            let (result, read, written, ended_cells) = self.reader.read_record(input, text, ends);
            let after = |place: Place, byte: &u8| place.after(*byte, self.delimiter);
            match input[..read].iter().try_fold(self.place, after) {
                Ok(place) => self.place = place,
                Err(why) => return Ok(Some(Err(why))),
            }
            if !ended {
                lines.count(&input[..read]);
                source.consume(read);
            }
            len += written;
            cells += ended_cells;
            let why = match result {
                ReadRecordResult::Record => return Ok(Some(Ok(self.row(cells)))),
                ReadRecordResult::End => return Ok(None),
                ReadRecordResult::InputEmpty if !ended => continue,
                ReadRecordResult::InputEmpty if (len, cells) == (0, 0) => return Ok(None),
                ReadRecordResult::InputEmpty => "a quote is opened and never closed",
                ReadRecordResult::OutputFull if self.text.len() <= self.most => {
                    self.text.resize(self.text.len() * 2, 0);
                    continue;
                }
                ReadRecordResult::OutputFull => {
                    "it is longer than a key and a value can be; is a quote never closed?"
                }
                ReadRecordResult::OutputEndsFull if self.ends.len() < CELLS_MAX => {
                    self.ends.resize(self.ends.len() * 2, 0);
                    continue;
                }
                ReadRecordResult::OutputEndsFull => "it has more than 1,000 cells",
            };
            return Ok(Some(Err(why)));
        }
    }

    fn row(&self, cells: usize) -> Vec<Vec<u8>> {
        let starts = std::iter::once(&0).chain(&self.ends);
        let cells = starts.zip(&self.ends[..cells]);
        cells.map(|(start, end)| self.text[*start..*end].to_vec()).collect()
    }
}

/// The first line that is not blank, without its line end.
pub(super) fn first_line(front: &[u8]) -> &[u8] {
    let mut lines = front.split(|byte| matches!(byte, b'\n' | b'\r'));
    lines.find(|line| !line.trim_ascii().is_empty()).unwrap_or_default()
}

/// Detects the separator of a CSV file from its first line. Some spreadsheets name it in a line
/// like `sep=;`; otherwise it is the one that occurs outside quotes. Also returns the length of the
/// `sep=` line without its line end, or 0 if there is none.
pub(super) fn delimiter(front: &[u8]) -> Result<(u8, usize), &'static str> {
    let line = first_line(front);
    if let [b's' | b'S', b'e' | b'E', b'p' | b'P', b'=', delimiter] = line
        && front.starts_with(line)
    {
        return Ok((*delimiter, line.len()));
    }
    let has = |wanted: u8| {
        let mut quoted = false;
        line.iter().any(|byte| {
            quoted ^= *byte == b'"';
            !quoted && *byte == wanted
        })
    };
    match (has(b','), has(b';'), has(b'\t')) {
        (_, false, false) => Ok((b',', 0)),
        (false, true, false) => Ok((b';', 0)),
        (false, false, true) => Ok((b'\t', 0)),
        _ => Err("commas, semicolons or tabs may separate its cells"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(delimiter: u8, mut text: &[u8]) -> Vec<(Result<String, &'static str>, u64)> {
        let mut cells = Cells::new(delimiter, 1 << 14);
        let mut rows = Vec::new();
        let mut lines = Lines::new(ringdove_io::text::LineEnds::Any);
        while let Some(row) = cells.next(&mut text, &mut lines).expect("memory") {
            let over = row.is_err();
            let words = |row: Vec<Vec<u8>>| String::from_utf8(row.join(&b'|')).expect("text");
            rows.push((row.map(words), lines.number()));
            if over {
                break;
            }
        }
        rows
    }

    #[test]
    fn cells_are_as_they_were_typed() {
        let text = b"a,b\r\n\"x,\"\"1\"\"\",\"two\nlines\"\n\n,\nlast,one";
        let row = |text: &str| Ok(text.to_owned());
        let expected =
            [(row("a|b"), 2), (row("x,\"1\"|two\nlines"), 4), (row("|"), 6), (row("last|one"), 6)];
        assert_eq!(rows(b',', text), expected);
        assert_eq!(rows(b'\t', b"a\tb\rc\td\r"), [(row("a|b"), 2), (row("c|d"), 3)]);
    }

    #[test]
    fn an_open_quote_is_told() {
        let open = "a quote is opened and never closed";
        assert_eq!(rows(b',', b"a,\"b\nc,d\n"), [(Err(open), 3)]);
        let long = [b"a,\"".as_slice(), &[b'x'; 1 << 16]].concat();
        assert!(rows(b',', &long)[0].0.as_ref().is_err_and(|why| why.contains("longer")));
    }

    #[test]
    fn quotes_that_do_not_enclose_their_cell_are_refused() {
        for (delimiter, text, cause) in [
            (b',', r#"ann,"{\"theme\":\"dark\"}""#, "text follows"),
            (b',', r#""ann" ,1"#, "text follows"),
            (b'\t', "a\t\"5 inch\nb\t2\nc\t\"three\"\n", "text follows"),
            (b',', r#"ann, "tea""#, "a space or tab stands before"),
            (b',', "ann,\t\"tea\"", "a space or tab stands before"),
        ] {
            let rows = rows(delimiter, text.as_bytes());
            assert!(matches!(rows[..], [(Err(why), 1)] if why.contains(cause)), "{text}: {rows:?}");
        }
        assert_eq!(rows(b',', br#"disk,5" wide"#), [(Ok(r#"disk|5" wide"#.to_owned()), 1)]);
    }

    #[test]
    fn the_first_line_tells_the_separator() {
        assert_eq!(delimiter(b"key,value\na;b"), Ok((b',', 0)));
        assert_eq!(delimiter(b"key;value\n1;2,5"), Ok((b';', 0)));
        assert_eq!(delimiter(b"\"a;b\",c"), Ok((b',', 0)));
        assert_eq!(delimiter(b"sep=|\r\na|b"), Ok((b'|', 5)));
        assert_eq!(delimiter(b"a\tb\n"), Ok((b'\t', 0)));
        assert_eq!(delimiter(b"\nkey;value\r1;2,5\r"), Ok((b';', 0)));
        assert!(delimiter(b"1;2,5\n").is_err());
    }
}
