//! An incremental decoder from UTF-8 or UTF-16 to UTF-8.
//!
//! A byte order mark identifies the encoding, and is not part of the text. UTF-16 and UTF-32 are
//! also recognised without one, because plain text has no zero bytes.
//!
//! Invariant: bytes without a mark pass unchanged, so the caller decides whether they must be valid
//! UTF-8. Memory does not grow with the input.

use zeroize::Zeroizing;

use super::formats::{self, FRONT_BYTES};
use super::not_text::NotText;

/// The length of the longest byte order mark.
const MARK_BYTES: usize = 4;
/// The commands that convert UTF-32 with a mark, and without one in each byte order.
const UTF_32: &str = "iconv -f UTF-32 -t UTF-8";
const UTF_32_LITTLE: &str = "iconv -f UTF-32LE -t UTF-8";
const UTF_32_BIG: &str = "iconv -f UTF-32BE -t UTF-8";

#[derive(Debug, Clone, Copy)]
enum Encoding {
    /// UTF-8, or bytes that are not text.
    Plain,
    /// UTF-16, with the function that reads a code unit in the right byte order.
    Utf16(fn([u8; 2]) -> u16),
}

/// Turns the pieces of a text into UTF-8 without a byte order mark.
#[derive(Default)]
pub struct Decoder {
    /// The encoding, which is unknown until the first bytes have arrived.
    encoding: Option<Encoding>,
    /// Bytes that cannot be decoded before more arrive.
    pending: Zeroizing<Vec<u8>>,
    /// The number of complete lines of UTF-16 so far, for errors.
    lines: u64,
}

impl Decoder {
    /// Appends as much as can be decoded to `text`. `last` says that nothing follows this piece.
    pub fn push(&mut self, piece: &[u8], last: bool, text: &mut Vec<u8>) -> Result<(), NotText> {
        if let Some(Encoding::Plain) = self.encoding {
            text.extend_from_slice(piece);
            return Ok(());
        }
        self.pending.extend_from_slice(piece);
        if self.encoding.is_none() {
            let Some((encoding, mark)) = sniff(&self.pending, last)? else { return Ok(()) };
            self.encoding = Some(encoding);
            self.pending.drain(..mark);
        }
        match self.encoding {
            Some(Encoding::Utf16(unit)) => self.decode_utf16(unit, last, text),
            Some(Encoding::Plain) | None => {
                text.extend_from_slice(&std::mem::take(&mut self.pending));
                Ok(())
            }
        }
    }

    fn decode_utf16(
        &mut self,
        unit: fn([u8; 2]) -> u16,
        last: bool,
        text: &mut Vec<u8>,
    ) -> Result<(), NotText> {
        let (mut pairs, _) = self.pending.as_chunks::<2>();
        // A high surrogate at the end waits for its low surrogate, which may be in the next piece.
        if let [whole @ .., half] = pairs
            && !last
            && (0xd800..0xdc00).contains(&unit(*half))
        {
            pairs = whole;
        }
        for character in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
            let character = character.map_err(|_| NotText::Utf16(self.lines + 1))?;
            self.lines += u64::from(character == '\n');
            text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
        let used = pairs.len() * 2;
        self.pending.drain(..used);
        if last && !self.pending.is_empty() {
            return Err(NotText::Utf16(self.lines + 1));
        }
        Ok(())
    }
}

/// Detects the encoding from the first bytes of a text, and returns it with the length of its byte
/// order mark; `None` while more bytes are needed.
fn sniff(front: &[u8], last: bool) -> Result<Option<(Encoding, usize)>, NotText> {
    let (little, big) = (Encoding::Utf16(u16::from_le_bytes), Encoding::Utf16(u16::from_be_bytes));
    let may_be_marked = matches!(front, [0xef | 0xff | 0xfe | 0, ..] | [_, 0, ..] | [_] | []);
    // A program that writes one line to a pipe and waits for the answer must not wait for ever.
    let has_line = front.iter().take(FRONT_BYTES).any(|byte| matches!(byte, b'\n' | b'\r'));
    let first_line = wide_line(front);
    // In little-endian UTF-16 the second byte of the line end is still to come.
    let lacks_half =
        first_line.is_some_and(|line| line.len() % 2 == 0 && line.len() + 1 == front.len());
    let has_line = has_line && !lacks_half;
    let enough =
        (front.len() >= MARK_BYTES || !may_be_marked) && (has_line || front.len() > FRONT_BYTES);
    if !enough && !last {
        return Ok(None);
    }
    if let Some(format) = formats::recognise(front) {
        return Err(NotText::Format(format));
    }
    Ok(Some(match front {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(NotText::Utf32(UTF_32)),
        [0xef, 0xbb, 0xbf, ..] => (Encoding::Plain, 3),
        [0xff, 0xfe, ..] => (little, 2),
        [0xfe, 0xff, ..] => (big, 2),
        [1..=0xff, 0, 1..=0xff, 0, ..] => (little, 0),
        [0, 1..=0xff, 0, 1..=0xff, ..] => (big, 0),
        _ => match first_line {
            Some(line) => (by_line_end(line, front.get(line.len() + 1))?, 0),
            None => (Encoding::Plain, 0),
        },
    }))
}

/// The bytes before the first CR or LF, if they include zeros or control bytes, as UTF-16 and
/// UTF-32 do.
fn wide_line(front: &[u8]) -> Option<&[u8]> {
    let end = front.iter().take(FRONT_BYTES).position(|byte| matches!(byte, b'\n' | b'\r'))?;
    Some(&front[..end]).filter(|line| line.iter().any(|byte| *byte < b'\t'))
}

/// Detects the encoding from the zero bytes around the end of the first line. `next` is the byte
/// after its CR or LF.
fn by_line_end(line: &[u8], next: Option<&u8>) -> Result<Encoding, NotText> {
    let (quads, rest) = line.as_chunks::<4>();
    // Letters in use lie in the first three planes of Unicode.
    let are_letters = |letter: fn([u8; 4]) -> u32| {
        !quads.is_empty() && quads.iter().all(|quad| (9..0x3_0000).contains(&letter(*quad)))
    };
    let (pairs, half) = line.as_chunks::<2>();
    // A plain line with a binary value has zeros too, but its tab is not half of a code unit.
    let has_units =
        |tab: [u8; 2]| !pairs.contains(&[0, 0]) && (pairs.contains(&tab) || !line.contains(&b'\t'));
    Ok(match (rest, half, next) {
        ([], _, Some(0)) if are_letters(u32::from_le_bytes) => {
            return Err(NotText::Utf32(UTF_32_LITTLE));
        }
        ([0, 0, 0], ..) if are_letters(u32::from_be_bytes) => {
            return Err(NotText::Utf32(UTF_32_BIG));
        }
        (_, [], Some(0)) if has_units([b'\t', 0]) => Encoding::Utf16(u16::from_le_bytes),
        (_, [0], _) if has_units([0, b'\t']) => Encoding::Utf16(u16::from_be_bytes),
        _ => Encoding::Plain,
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::utf16;
    use super::*;

    fn byte_by_byte(bytes: &[u8]) -> Result<Vec<u8>, NotText> {
        let (mut decoder, mut text) = (Decoder::default(), Vec::new());
        bytes.chunks(1).try_for_each(|byte| decoder.push(byte, false, &mut text))?;
        decoder.push(&[], true, &mut text).map(|()| text)
    }

    #[test]
    fn pieces_of_any_size_give_the_same_text() {
        let meant = "née\n🕊";
        for bytes in [meant.as_bytes().to_vec(), utf16(meant, u16::to_le_bytes)] {
            assert_eq!(byte_by_byte(&bytes), Ok(meant.into()));
        }
        assert_eq!(byte_by_byte(&[0xfd, 1, 0, 0xff]), Ok(vec![0xfd, 1, 0, 0xff]));
        assert!(matches!(byte_by_byte(b"BZh91AY&SY\n"), Err(NotText::Format(_))));
    }

    #[test]
    fn wide_encodings_without_a_mark_are_told_from_binary_values() {
        for meant in ["ключ\tзначение\n", "Łódź\t1\r\nb\t2\r\n", "键\t值\n", "ключ\nдва\n"]
        {
            for unit in [u16::to_le_bytes, u16::to_be_bytes] {
                assert_eq!(byte_by_byte(&utf16(meant, unit)), Ok(meant.into()), "{meant}");
            }
            let utf32 = |unit: fn(u32) -> [u8; 4]| {
                byte_by_byte(&meant.chars().flat_map(|it| unit(it.into())).collect::<Vec<u8>>())
            };
            assert_eq!(utf32(u32::to_le_bytes), Err(NotText::Utf32(UTF_32_LITTLE)), "{meant}");
            assert_eq!(utf32(u32::to_be_bytes), Err(NotText::Utf32(UTF_32_BIG)), "{meant}");
        }
        for plain in [&b"ab\t\0xy\nc\t1\n"[..], b"key\tvalue\0\n", b"key\t\x01\x02\n"] {
            assert_eq!(byte_by_byte(plain), Ok(plain.to_vec()));
        }
    }

    #[test]
    fn a_whole_line_is_given_without_waiting_for_more() {
        let mut text = Vec::new();
        Decoder::default().push(b"a\n", false, &mut text).expect("text");
        assert_eq!(text, b"a\n");
    }
}
