//! Reads a file or pipe of any size as UTF-8, and unpacks it on the way if it is compressed with
//! gzip.
//!
//! Invariant: an error about the content is a [`NotText`] inside the `io::Error`. Memory does not
//! grow with the input.

use std::io::{self, Chain, Cursor, Read};

use flate2::read::MultiGzDecoder;

use super::decoder::Decoder;
use super::not_text::NotText;

/// The first bytes of a gzip file.
const GZIP: &[u8] = b"\x1f\x8b\x08";
/// The number of bytes read at once.
const CHUNK_BYTES: usize = 1 << 16;

/// A source that first returns the bytes which were already read from it.
type Rewound<R> = Chain<Cursor<Vec<u8>>, R>;

enum Source<R> {
    /// Nothing has been read yet. The option is `None` only during the change to another variant.
    Unread(Option<R>),
    Plain(Rewound<R>),
    Gzip(Box<MultiGzDecoder<Rewound<R>>>),
}

impl<R: Read> Read for Source<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Source::Plain(source) => source.read(buffer),
            Source::Gzip(source) => source.read(buffer).map_err(|error| {
                // Errors of the disk or pipe carry the operating system's code.
                if error.raw_os_error().is_some() { error } else { NotText::CorruptGzip.into() }
            }),
            Source::Unread(source) => {
                let Some(mut source) = source.take() else { return Ok(0) };
                let mut front = Vec::new();
                // Only input that begins like gzip waits for more bytes, so that a pipe's first
                // line is not held up.
                while front.len() < GZIP.len() && GZIP.starts_with(&front) {
                    let read = match source.read(buffer) {
                        Ok(0) => break,
                        Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                        read => read?,
                    };
                    front.extend_from_slice(&buffer[..read]);
                }
                if front.is_empty() {
                    return Ok(0);
                }
                let is_gzip = front.starts_with(GZIP);
                let source = Cursor::new(front).chain(source);
                *self = if is_gzip {
                    Source::Gzip(Box::new(MultiGzDecoder::new(source)))
                } else {
                    Source::Plain(source)
                };
                self.read(buffer)
            }
        }
    }
}

/// A reader that yields its source as UTF-8, without a byte order mark.
pub struct Reader<R> {
    source: Source<R>,
    decoder: Decoder,
    chunk: Vec<u8>,
    decoded: Cursor<Vec<u8>>,
    ended: bool,
}

impl<R: Read> Reader<R> {
    /// Creates a reader. It reads nothing yet, so this does not block.
    pub fn new(source: R) -> Self {
        Reader {
            source: Source::Unread(Some(source)),
            decoder: Decoder::default(),
            chunk: vec![0; CHUNK_BYTES],
            decoded: Cursor::default(),
            ended: false,
        }
    }

    fn fill(&mut self) -> io::Result<()> {
        let read = self.source.read(&mut self.chunk)?;
        self.ended = read == 0;
        self.decoded.set_position(0);
        self.decoded.get_mut().clear();
        Ok(self.decoder.push(&self.chunk[..read], self.ended, self.decoded.get_mut())?)
    }
}

impl<R: Read> Read for Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.decoded.read(buffer)?;
            if read > 0 || self.ended || buffer.is_empty() {
                return Ok(read);
            }
            self.fill()?;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::super::tests::utf16;
    use super::*;

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(bytes).expect("memory");
        encoder.finish().expect("memory")
    }

    /// Returns one byte at a time, like a slow pipe.
    struct Slow<'a>(&'a [u8]);

    impl Read for Slow<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.read(&mut buffer[..1])
        }
    }

    fn read(bytes: &[u8]) -> Result<String, Option<NotText>> {
        io::read_to_string(Reader::new(Slow(bytes))).map_err(|error| NotText::of(&error).cloned())
    }

    #[test]
    fn gzip_is_unpacked_before_it_is_decoded() {
        let meant = "née\n🕊";
        for bytes in [
            meant.as_bytes().to_vec(),
            gzip(&utf16(&format!("\u{feff}{meant}"), u16::to_le_bytes)),
            [gzip("née\n".as_bytes()), gzip("🕊".as_bytes())].concat(),
        ] {
            assert_eq!(read(&bytes).as_deref(), Ok(meant));
        }
        assert_eq!(read(b"").as_deref(), Ok(""));
    }

    #[test]
    fn a_truncated_or_corrupt_gzip_file_is_never_taken_as_whole() {
        let mut bytes = gzip(b"a\t1\nb\t2\n");
        for length in GZIP.len()..bytes.len() {
            assert_eq!(read(&bytes[..length]), Err(Some(NotText::CorruptGzip)), "{length}");
        }
        let checksum = bytes.len() - 8;
        bytes[checksum] ^= 1;
        assert_eq!(read(&bytes), Err(Some(NotText::CorruptGzip)));
    }
}
