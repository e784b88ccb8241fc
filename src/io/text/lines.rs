//! Line ends: LF as on Unix, CR LF as on Windows, and CR alone as old Macs and some spreadsheets
//! save them.

use std::io::{self, BufRead};

/// The bytes that end the lines of a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LineEnds {
    /// LF or CR LF. A CR elsewhere is data.
    LfOrCrLf,
    /// LF, CR LF, or CR alone.
    Any,
}

/// Splits a text into lines, and counts them.
#[derive(Debug)]
pub struct Lines {
    ends: LineEnds,
    /// The number of the line that is read next, from 1.
    number: u64,
    /// Whether the last byte was a CR that ended a line, so that an LF now belongs to it.
    after_cr: bool,
}

impl Lines {
    /// A count at the start of a text with these line ends.
    pub fn new(ends: LineEnds) -> Self {
        Lines { ends, number: 1, after_cr: false }
    }

    /// The number of the line that is read next, from 1.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Counts the line ends in the next bytes of the text, which the caller has read itself.
    pub fn count(&mut self, bytes: &[u8]) {
        for byte in bytes {
            let completes_pair = self.after_cr && *byte == b'\n';
            self.number += u64::from(self.is_end(*byte) && !completes_pair);
            self.after_cr = *byte == b'\r' && self.ends == LineEnds::Any;
        }
    }

    /// Skips empty lines, so that [`Lines::number`] is the line in which the next text begins.
    pub fn skip_empty(&mut self, source: &mut impl BufRead) -> io::Result<()> {
        loop {
            let end = match source.fill_buf()? {
                [b'\r', b'\n', ..] => &b"\r\n"[..],
                [b'\n', ..] => b"\n",
                [b'\r', ..] if self.ends == LineEnds::Any => b"\r",
                _ => return Ok(()),
            };
            self.count(end);
            source.consume(end.len());
        }
    }

    /// The next line without its end; `None` at the end of the text. A line of more than `most`
    /// bytes is consumed whole, and only its first `most + 1` bytes are returned.
    pub fn read(&mut self, source: &mut impl BufRead, most: usize) -> io::Result<Option<Vec<u8>>> {
        if std::mem::take(&mut self.after_cr) && source.fill_buf()?.starts_with(b"\n") {
            source.consume(1);
        }
        let mut line = Vec::new();
        loop {
            let bytes = source.fill_buf()?;
            if bytes.is_empty() && line.is_empty() {
                return Ok(None);
            }
            let end = bytes.iter().position(|byte| self.is_end(*byte));
            let length = end.unwrap_or(bytes.len());
            // Keeps one byte more than is returned, because it may be the CR of a CR LF.
            let room = most.saturating_add(2) - line.len();
            line.extend_from_slice(&bytes[..length.min(room)]);
            let is_whole = end.is_some() || bytes.is_empty();
            let used = length + usize::from(end.is_some());
            self.count(&bytes[length..used]);
            source.consume(used);
            if is_whole {
                line.pop_if(|last| *last == b'\r');
                line.truncate(most.saturating_add(1));
                return Ok(Some(line));
            }
        }
    }

    fn is_end(&self, byte: u8) -> bool {
        byte == b'\n' || (byte == b'\r' && self.ends == LineEnds::Any)
    }
}

/// A copy of a text in which line ends of every kind are LF.
pub fn with_line_feeds(text: &str) -> String {
    let mut copy = String::with_capacity(text.len());
    for (index, piece) in text.split('\r').enumerate() {
        if index > 0 && !piece.starts_with('\n') {
            copy.push('\n');
        }
        copy.push_str(piece);
    }
    copy
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbered(ends: LineEnds, text: &str, buffer_bytes: usize) -> String {
        let mut source = io::BufReader::with_capacity(buffer_bytes, text.as_bytes());
        let (mut lines, mut all) = (Lines::new(ends), Vec::new());
        loop {
            let number = lines.number();
            let Some(line) = lines.read(&mut source, 4).expect("memory") else { break };
            all.push(format!("{number}:{}", line.escape_ascii()));
        }
        all.join(" ")
    }

    #[test]
    fn lines_and_their_numbers_do_not_depend_on_the_buffer() {
        let text = "a\r\nb\rc\n\nfull\r\ntoo long\nd";
        for bytes in [1, 2, 3, 100] {
            assert_eq!(numbered(LineEnds::Any, text, bytes), "1:a 2:b 3:c 4: 5:full 6:too l 7:d");
            assert_eq!(
                numbered(LineEnds::LfOrCrLf, text, bytes),
                r"1:a 2:b\rc 3: 4:full 5:too l 6:d"
            );
        }
    }
}
