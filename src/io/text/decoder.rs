//! Decodes a text that arrives in pieces: UTF-16 with a byte order mark becomes UTF-8.
//!
//! Invariant: all other bytes pass unchanged, apart from a UTF-8 byte order mark, so the caller
//! decides whether they must be text. Memory does not grow with the input.

use encoding_rs::{DecoderResult, Encoding, UTF_8};
use zeroize::Zeroizing;

use super::not_text::NotText;

/// The most bytes that are held back while the first line is incomplete.
const FRONT_BYTES: usize = 512;

enum State {
    /// The first bytes. They wait for a line end, so that a byte order mark is whole, and a caller
    /// can tell the format from the first piece of text.
    Front(Zeroizing<Vec<u8>>),
    Plain,
    Utf16(encoding_rs::Decoder),
}

/// Turns the pieces of a text into UTF-8 without a byte order mark.
pub struct Decoder {
    state: State,
    /// The number of the current line of UTF-16, for errors.
    line: u64,
}

impl Default for Decoder {
    fn default() -> Self {
        Decoder { state: State::Front(Zeroizing::default()), line: 1 }
    }
}

impl Decoder {
    /// Appends as much as can be decoded to `text`. `last` says that nothing follows this piece.
    pub fn push(&mut self, piece: &[u8], last: bool, text: &mut Vec<u8>) -> Result<(), NotText> {
        match &mut self.state {
            State::Front(front) => {
                front.extend_from_slice(piece);
                if last || front.len() > FRONT_BYTES || piece.iter().any(|it| b"\n\r".contains(it))
                {
                    let front = std::mem::take(front);
                    let (encoding, mark) = Encoding::for_bom(&front).unwrap_or((UTF_8, 0));
                    self.state = if encoding == UTF_8 {
                        State::Plain
                    } else {
                        State::Utf16(encoding.new_decoder_without_bom_handling())
                    };
                    return self.push(&front[mark..], last, text);
                }
            }
            State::Plain => text.extend_from_slice(piece),
            State::Utf16(decoder) => {
                let start = text.len();
                let room = decoder.max_utf8_buffer_length_without_replacement(piece.len());
                text.resize(start + room.expect("a piece fits into memory"), 0);
                // A replacement character would be stored as if the file had it.
                let (result, _, written) =
                    decoder.decode_to_utf8_without_replacement(piece, &mut text[start..], last);
                text.truncate(start + written);
                self.line += text[start..].iter().filter(|byte| **byte == b'\n').count() as u64;
                if result != DecoderResult::InputEmpty {
                    return Err(NotText::Utf16(self.line));
                }
            }
        }
        Ok(())
    }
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
        let meant = "née\n🕊\u{fffd}";
        let marked = format!("\u{feff}{meant}");
        let wide = [u16::to_le_bytes, u16::to_be_bytes].map(|unit| utf16(&marked, unit));
        for bytes in wide.into_iter().chain([meant.into(), marked.into()]) {
            assert_eq!(byte_by_byte(&bytes), Ok(meant.into()));
        }
        assert_eq!(byte_by_byte(&[0xfd, 1, 0, 0xff]), Ok(vec![0xfd, 1, 0, 0xff]));
    }

    #[test]
    fn utf16_that_is_cut_inside_a_character_is_refused() {
        let bytes = utf16("\u{feff}a\n🕊", u16::to_le_bytes);
        for missing in 1..4 {
            assert_eq!(byte_by_byte(&bytes[..bytes.len() - missing]), Err(NotText::Utf16(2)));
        }
    }

    #[test]
    fn a_whole_line_is_given_without_waiting_for_more() {
        let mut text = Vec::new();
        Decoder::default().push(b"a\n", false, &mut text).expect("text");
        assert_eq!(text, b"a\n");
    }
}
