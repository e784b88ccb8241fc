//! Reads every text file that users supply: tables, bulk input, settings, secrets and certificates.
//!
//! A text is UTF-8, or UTF-16 with a byte order mark. The mark, and line ends of CR LF or CR, come
//! from the program that saved a file, and are not part of its text.
//! [`decode`] reads a whole file, and [`Decoder`] one that arrives in pieces.
//!
//! Invariant: a file is read as it was meant, or refused with its cause ([`NotText`]). Not here:
//! raw values, which stay byte for byte, and what the text means.

mod decoder;
mod lines;
mod not_text;
#[cfg(feature = "cli")]
mod reader;

pub use decoder::Decoder;
pub use lines::{LineEnds, Lines, with_line_feeds};
pub use not_text::NotText;
#[cfg(feature = "cli")]
pub use reader::Reader;
use zeroize::Zeroizing;

/// Decodes a whole file to text without a byte order mark, with all line ends converted to LF.
///
/// No other copy stays in memory, so a caller can protect a secret by putting the result into
/// `Zeroizing`.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    Ok(with_line_feeds(&Zeroizing::new(decode_keeping_line_ends(bytes)?)))
}

/// Decodes a whole file to text without a byte order mark, for texts whose line ends are data.
pub fn decode_keeping_line_ends(bytes: &[u8]) -> Result<String, NotText> {
    let mut decoded = Zeroizing::new(Vec::new());
    Decoder::default().push(bytes, true, &mut decoded)?;
    checked(&decoded, 1).map(str::to_owned)
}

/// Checks that decoded bytes, which begin in line `line`, are UTF-8 without a zero byte. UTF-32, and
/// UTF-16 without a byte order mark, can be valid UTF-8, but have zero bytes.
pub fn checked(bytes: &[u8], line: u64) -> Result<&str, NotText> {
    let valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let text = valid.split_once('\0').map_or(valid, |(before, _)| before);
    if text.len() == bytes.len() {
        return Ok(text);
    }
    let mut lines = Lines::new(LineEnds::Any);
    lines.count(text.as_bytes());
    Err(NotText::of_invalid_utf8(bytes, line + lines.number() - 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn every_encoding_and_line_end_gives_the_same_text() {
        let meant = "née\n\n🕊 tea\n";
        for end in ["\n", "\r\n", "\r"] {
            let saved = meant.replace('\n', end);
            let marked = format!("\u{feff}{saved}");
            for bytes in [
                saved.as_bytes().to_vec(),
                marked.as_bytes().to_vec(),
                utf16(&marked, u16::to_le_bytes),
                utf16(&marked, u16::to_be_bytes),
            ] {
                assert_eq!(decode(&bytes).as_deref(), Ok(meant), "{bytes:x?}");
                assert_eq!(decode_keeping_line_ends(&bytes), Ok(saved.clone()), "{bytes:x?}");
            }
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
        assert_eq!(decode(b"a").as_deref(), Ok("a"));
    }

    #[test]
    fn what_is_not_text_is_refused_by_its_cause() {
        for (bytes, cause) in [
            (&b"a\nS\xe3o\n"[..], "line 2 is not UTF-8"),
            (b"a\rb\rS\xe3o\r", "line 3 is not UTF-8"),
            (b"\xff\xfe\0\0a\0\0\0", "line 1 is not UTF-8 text"),
            (b"a\0\n\0", "line 1 is not UTF-8 text"),
            (b"a\nb\0", "line 2 is not UTF-8 text"),
            (b"\xff\xfe\n\0\0\xd8a\0", "line 2 has half a character"),
            (b"\xff\xfea\0b", "line 1 has half a character"),
            (b"\x1f\x8b\x08\0", "binary data"),
            (b"\x28\xb5\x2f\xfd\x04", "binary data"),
            (b"\x93\x01\0\0\xff", "binary data"),
        ] {
            let said = decode(bytes).expect_err(cause).to_string();
            assert!(said.contains(cause), "{said}");
        }
    }
}
