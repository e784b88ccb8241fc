//! Meta files (`*.note`): small documents that are replaced atomically, even when the disk is full.
//!
//! A node must record its start before it serves requests. So each directory has a spare file,
//! whose space the next save uses if the disk has no other. Replacing the old version then frees
//! about as much again.
//!
//! Invariant: after a crash a meta file is the complete result of one save. Not here: the contents
//! of the documents (`server`).

use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use ringdove_protocol::checksum::{crc32c, crc32c_append};
use ringdove_protocol::fields::{Reader, WriteFields};

use super::directory::{Directory, DirectoryError, NOTE};
use super::disk::lacks_room;
use super::private;
use crate::storage::FileName;

/// The file that reserves space for saving meta files.
const SPARE: &str = "notes.spare";
/// The minimum size of the spare file. It grows to twice the size of the largest meta file.
const SPARE_BYTES: usize = 64 << 10;

/// Small named documents in a directory, such as a node's identity and its votes. Each is replaced
/// atomically, and has this format:
///
/// | offset | form | what |
/// |---|---|---|
/// | 0 | 4 bytes | `RDno` |
/// | 4 | u16 | format, 1 |
/// | 6 | u16 | 0 |
/// | 8 | u32 | length of the document |
/// | 12 | u32 | crc32c of bytes 0..12 and the document |
/// | 16 | | the document |
///
/// Invariant: after a crash a document is the complete result of one [`MetaFiles::save`].
#[derive(Debug, Clone)]
pub struct MetaFiles {
    directory: Directory,
}

impl MetaFiles {
    const MAGIC: [u8; 4] = *b"RDno";
    const FORMAT: u16 = 1;
    const HEADER_BYTES: usize = 16;
    const CRC_AT: usize = 12;

    /// Opens and locks a directory, and creates it if it does not exist. A
    /// [`RealDisk`](crate::storage::RealDisk) already holds the lock of its directory, so get a
    /// shard's meta files from the disk instead.
    pub fn open(dir: &Path) -> Result<Self, DirectoryError> {
        let notes = MetaFiles::of(Directory::open(dir)?);
        notes.keep_spare(0);
        Ok(notes)
    }

    /// The meta files of a directory that this process has locked.
    pub(in crate::storage) fn of(directory: Directory) -> Self {
        MetaFiles { directory }
    }

    /// The directory of the documents.
    pub fn dir(&self) -> &Path {
        &self.directory.path
    }

    /// The document of this name. `None` if none was ever saved.
    pub fn load(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        Self::read(&self.directory.path, name)
    }

    /// Like [`MetaFiles::load`], but without the lock, so another process may be using `dir`.
    pub fn read(dir: &Path, name: &str) -> io::Result<Option<Vec<u8>>> {
        let path = dir.join(note_file(name));
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        let document = Self::unseal(&bytes).map_err(|why| {
            io::Error::new(ErrorKind::InvalidData, format!("{} {why}", path.display()))
        })?;
        Ok(Some(document.to_vec()))
    }

    /// Verifies the bytes of a meta file. Returns its document, or the reason why it cannot be
    /// read.
    pub fn unseal(bytes: &[u8]) -> Result<&[u8], &'static str> {
        let (header, document) =
            bytes.split_at_checked(Self::HEADER_BYTES).ok_or("is cut short")?;
        if !header.starts_with(&Self::MAGIC) {
            return Err("is not a Ringdove note");
        }
        let mut fields = Reader::new(&header[Self::MAGIC.len()..]);
        let mut field = || fields.u32_le().map_err(|_| "is cut short");
        let (format, len, crc) = (field()?, field()?, field()?);
        if format != u32::from(Self::FORMAT) {
            return Err("was written by a later release, which can read it");
        }
        if len as usize != document.len() || crc != note_crc(&header[..Self::CRC_AT], document) {
            return Err("is damaged: it does not match its checksum");
        }
        Ok(document)
    }

    /// The bytes of a meta file with this document.
    pub(in crate::storage) fn seal(document: &[u8]) -> Vec<u8> {
        let len = u32::try_from(document.len()).expect("a note is much smaller than 4 GiB");
        let mut bytes = Vec::with_capacity(Self::HEADER_BYTES + document.len());
        bytes.extend_from_slice(&Self::MAGIC);
        bytes.put_u16_le(Self::FORMAT);
        bytes.put_u16_le(0);
        bytes.put_u32_le(len);
        bytes.put_u32_le(note_crc(&bytes, document));
        bytes.extend_from_slice(document);
        bytes
    }

    /// Replaces the document of this name, durably. After an error the old one may still be there.
    pub fn save(&self, name: &str, document: &[u8]) -> io::Result<()> {
        self.put(&note_file(name), &Self::seal(document))
    }

    /// Replaces a meta file by these bytes, durably.
    pub(in crate::storage) fn put(&self, file: &str, bytes: &[u8]) -> io::Result<()> {
        let write = || self.directory.write_atomically(file, |file| file.write_all(bytes));
        let mut written = write();
        if written.as_ref().is_err_and(lacks_room) {
            // First try to overwrite the spare file's blocks. On a copy-on-write file system that
            // fails, but the failure removes the spare, which frees space for a second attempt.
            let moved = fs::rename(self.spare(), self.directory.unfinished(file));
            written = moved.and_then(|()| write()).or_else(|_| write());
        }
        self.keep_spare(bytes.len());
        written
    }

    /// Whether the spare file exists, so that the next save can succeed on a full disk.
    pub fn has_spare(&self) -> bool {
        self.spare().exists()
    }

    fn spare(&self) -> PathBuf {
        self.directory.path.join(SPARE)
    }

    /// Makes sure that the spare file has room for a meta file of this size. It is not an error if
    /// the disk is too full for that.
    pub fn keep_spare(&self, note_bytes: usize) {
        let wanted = SPARE_BYTES.max(2 * note_bytes);
        let there = fs::metadata(self.spare()).is_ok_and(|found| found.len() >= wanted as u64);
        let fill = || {
            let mut spare = private::file().create(true).truncate(true).open(self.spare())?;
            spare.write_all(&vec![0; wanted])
        };
        if !there && let Err(error) = fill() {
            log::debug!("no space is kept for notes in {}: {error}", self.dir().display());
            let _ = fs::remove_file(self.spare());
        }
    }
}

pub(in crate::storage) fn note_file(name: &str) -> FileName {
    let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    assert!(!name.is_empty() && name.bytes().all(plain), "{name:?} is not a note's name");
    format!("{name}{NOTE}")
}

fn note_crc(header: &[u8], document: &[u8]) -> u32 {
    crc32c_append(crc32c(header), document)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_meta_file_is_intact_or_refused() {
        let dir = tempfile::tempdir().unwrap();
        let notes = MetaFiles::open(dir.path()).unwrap();
        assert_eq!(notes.load("identity").unwrap(), None);
        notes.save("identity", b"first").unwrap();
        notes.save("identity", b"second").unwrap();
        assert_eq!(notes.load("identity").unwrap().as_deref(), Some(&b"second"[..]));
        let path = dir.path().join("identity.note");
        let whole = fs::read(&path).unwrap();
        for bit in 0..whole.len() * 8 {
            let mut flipped = whole.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            fs::write(&path, &flipped).unwrap();
            assert_eq!(notes.load("identity").unwrap_err().kind(), ErrorKind::InvalidData);
        }
        for len in 0..whole.len() {
            fs::write(&path, &whole[..len]).unwrap();
            assert_eq!(notes.load("identity").unwrap_err().kind(), ErrorKind::InvalidData);
        }
    }
}
