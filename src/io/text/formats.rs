//! Recognises compressed files, archives and other binary formats by their first bytes.
//!
//! Invariant: no signature is the beginning of a plausible text.

/// Every signature lies within this many bytes at the start of a file.
pub(super) const FRONT_BYTES: usize = 512;

/// A file format that is not text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Format {
    /// The name of the format, worded to follow "it is".
    pub(super) name: &'static str,
    /// What the user should do with such a file.
    pub(super) advice: &'static str,
    /// A command that prints the text of the file whose name is appended, if there is one.
    pub(super) command: Option<&'static str>,
}

const fn packed(name: &'static str, command: &'static str) -> Format {
    Format { name, advice: "unpack it", command: Some(command) }
}

const fn other(name: &'static str, advice: &'static str) -> Format {
    Format { name, advice, command: None }
}

/// The first bytes of a gzip file.
pub(super) const GZIP: &[u8] = b"\x1f\x8b\x08";

const SAVE_AS_TEXT: &str = "open it in its program, and save it as CSV or plain text in UTF-8";
const THROUGH_REDIS: &str =
    "load it into Redis, and copy the keys with `ringdove import redis://HOST:PORT`";
const ANOTHER_FILE: &str = "name a text file";

/// The format of a file that begins with these bytes, unless it may be text.
pub(super) fn recognise(front: &[u8]) -> Option<Format> {
    let front = &front[..front.len().min(FRONT_BYTES)];
    let at =
        |offset: usize, magic: &[u8]| front.get(offset..).is_some_and(|it| it.starts_with(magic));
    let begins = |magic: &[u8]| at(0, magic);
    // Office documents are zip archives, and are recognised by the name of their first entry.
    let office = [&b"[Content_Types]"[..], b"_rels/", b"docProps/", b"xl/", b"word/", b"mimetype"];
    Some(match front {
        _ if begins(GZIP) => packed("compressed with gzip", "gzip -dc <"),
        _ if begins(b"\x1f\x9d") => packed("packed with compress", "gzip -dc <"),
        // pzstd begins with a frame that is skipped.
        _ if begins(b"\x28\xb5\x2f\xfd") || begins(b"\x50\x2a\x4d\x18") => {
            packed("compressed with zstd", "zstd -dc <")
        }
        _ if begins(b"\xfd7zXZ\0") => packed("compressed with xz", "xz -dc <"),
        _ if begins(b"\x5d\0\0") => packed("compressed with lzma", "xz -dc --format=lzma <"),
        _ if begins(b"\x04\x22\x4d\x18") => packed("compressed with lz4", "lz4 -dc <"),
        _ if begins(b"BZh") && (at(4, b"1AY&SY") || at(4, b"\x17rE8P\x90")) => {
            packed("compressed with bzip2", "bzip2 -dc <")
        }
        _ if begins(b"PK\x03\x04") && office.iter().any(|name| at(30, name)) => {
            other("a spreadsheet or document (such as .xlsx, .ods or .docx)", SAVE_AS_TEXT)
        }
        _ if begins(b"PK\x03\x04") || begins(b"PK\x05\x06") => packed("a zip archive", "unzip -p"),
        _ if begins(b"7z\xbc\xaf\x27\x1c") => packed("a 7-Zip archive", "7z x -so"),
        _ if begins(b"Rar!\x1a\x07") => packed("a RAR archive", "unrar p -inul"),
        _ if at(257, b"ustar\0") || at(257, b"ustar  \0") => packed("a tar archive", "tar -xOf"),
        _ if begins(b"\xd0\xcf\x11\xe0") => {
            other("a spreadsheet or document (such as .xls or .doc)", SAVE_AS_TEXT)
        }
        _ if begins(b"{\\rtf1") => other("rich text (RTF)", SAVE_AS_TEXT),
        _ if begins(b"SQLite format 3\0") => other("an SQLite database", "export a table as CSV"),
        _ if begins(b"PAR1\x15") => other("a Parquet file", "export it as CSV or JSON lines"),
        _ if begins(b"REDIS00") && at(9, b"\xfa") => other("a Redis snapshot (RDB)", THROUGH_REDIS),
        _ if begins(b"*2\r\n$6\r\nSELECT\r\n") => other("a Redis log (AOF)", THROUGH_REDIS),
        _ if begins(b"%PDF-1.") || begins(b"%PDF-2.") => other("a PDF document", ANOTHER_FILE),
        _ if begins(b"\x89PNG") || begins(b"\xff\xd8\xff") => other("an image", ANOTHER_FILE),
        _ if begins(b"\x7fELF") => other("a program", ANOTHER_FILE),
        [0x30, 0x82, _, _, 0x30, 0x81 | 0x82, ..] => Format {
            name: "a certificate in the binary DER format",
            advice: "convert it to PEM",
            command: Some("openssl x509 -inform DER -in"),
        },
        [0x30, 0x82, _, _, 2, 1, 3, ..] => Format {
            name: "a PKCS #12 bundle (.p12 or .pfx)",
            advice: "convert it to PEM",
            command: Some("openssl pkcs12 -nodes -in"),
        },
        [0x30, 0x82, _, _, 2, 1, 0 | 1, ..] | [0x30, 0x81, _, 2, 1, 0 | 1, ..] => Format {
            name: "a private key in the binary DER format",
            advice: "convert it to PEM",
            command: Some("openssl pkey -inform DER -in"),
        },
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spreadsheet_is_not_advised_to_be_unzipped() {
        let zip = |member: &str| [b"PK\x03\x04", &[0; 26][..], member.as_bytes()].concat();
        let command = |member| recognise(&zip(member)).map(|format| format.command);
        assert_eq!(command("carts.csv"), Some(Some("unzip -p")));
        assert_eq!(command("[Content_Types].xml"), Some(None));
    }

    #[test]
    fn texts_that_begin_like_a_signature_are_text() {
        for text in ["BZh9\tx", "PK\t1", "PAR1\tParis", "REDIS0011\tx", "7z\tx", "0\t1", ""] {
            assert_eq!(recognise(text.as_bytes()), None, "{text}");
        }
    }
}
