//! Decodes text that arrives in pieces to UTF-8.
//!
//! A byte order mark tells the encoding and is not part of the text. UTF-16 is also recognised without one, because
//! plain text has no zero bytes.
//!
//! Invariant: bytes without a mark pass unchanged, so the caller decides whether they must be valid UTF-8. Memory
//! does not grow with the input.

use zeroize::Zeroizing;

use super::formats::{self, FRONT_BYTES};
use super::refusal::NotText;

/// The length of the longest byte order mark.
const MARK_BYTES: usize = 4;

#[derive(Debug, Clone, Copy)]
enum Encoding {
    /// UTF-8, or bytes that are not text.
    Plain,
    /// Units of two bytes, which are decoded here.
    Utf16(fn([u8; 2]) -> u16),
}

/// Turns the pieces of a text into UTF-8 without a byte order mark.
#[derive(Default)]
pub(crate) struct Decoder {
    /// Unknown until the first bytes have arrived.
    encoding: Option<Encoding>,
    /// Bytes that cannot be decoded before more arrive.
    pending: Zeroizing<Vec<u8>>,
    /// The number of complete lines of UTF-16 so far, for errors.
    lines: u64,
}

impl Decoder {
    /// Appends as much as can be decoded to `text`. `last` says that nothing follows this piece.
    pub(crate) fn push(
        &mut self,
        piece: &[u8],
        last: bool,
        text: &mut Vec<u8>,
    ) -> Result<(), NotText> {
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
        // The other half of the last character may still come.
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

/// The encoding of a text with these first bytes, and the length of its mark; `None` while more bytes are needed.
fn sniff(front: &[u8], last: bool) -> Result<Option<(Encoding, usize)>, NotText> {
    let (little, big) = (Encoding::Utf16(u16::from_le_bytes), Encoding::Utf16(u16::from_be_bytes));
    let may_be_marked = matches!(front, [0xef | 0xff | 0xfe | 0, ..] | [_, 0, ..] | [_] | []);
    // A program that writes one line to a pipe and waits for the answer must not wait for ever.
    let has_line = front.iter().take(FRONT_BYTES).any(|byte| matches!(byte, b'\n' | b'\r'));
    let enough =
        (front.len() >= MARK_BYTES || !may_be_marked) && (has_line || front.len() >= FRONT_BYTES);
    if !enough && !last {
        return Ok(None);
    }
    if let Some(format) = formats::recognise(front) {
        return Err(NotText::Format(format));
    }
    Ok(Some(match front {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(NotText::Utf32),
        [0xef, 0xbb, 0xbf, ..] => (Encoding::Plain, 3),
        [0xff, 0xfe, ..] => (little, 2),
        [0xfe, 0xff, ..] => (big, 2),
        [1..=0xff, 0, 1..=0xff, 0, ..] => (little, 0),
        [0, 1..=0xff, 0, 1..=0xff, ..] => (big, 0),
        _ => (Encoding::Plain, 0),
    }))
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
    fn a_whole_line_is_given_without_waiting_for_more() {
        let mut text = Vec::new();
        Decoder::default().push(b"a\n", false, &mut text).expect("text");
        assert_eq!(text, b"a\n");
    }
}
