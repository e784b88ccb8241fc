//! The interface through which any thread reads and writes the files of the index.
//!
//! Unlike the log, these files never change once they have their name. So their users need no
//! exclusive access to the disk. Not here: their contents (`runs`, `index::manifest`).

use std::fmt;
use std::io::{self, Read, Write};

use super::names::FileName;

/// Writes the contents of a new file.
pub type Contents<'a> = dyn FnMut(&mut dyn Write) -> io::Result<()> + 'a;

/// The directory that holds the files of an index. All calls block.
pub trait IndexFiles: fmt::Debug + Send + Sync {
    /// The names of all files, in any order.
    fn names(&self) -> io::Result<Vec<FileName>>;
    /// Opens a file for reading.
    fn open(&self, name: &str) -> io::Result<Box<dyn ReadableFile>>;
    /// Creates or replaces a file atomically. It is durable on return.
    fn create(&self, name: &str, contents: &mut Contents<'_>) -> io::Result<()>;
    /// Removes a file if it exists. A crash may bring it back.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Fails for lack of space unless this many bytes are free.
    fn check_room(&self, bytes: u64) -> io::Result<()>;
}

/// A file that is open for reading.
pub trait ReadableFile: fmt::Debug + Send + Sync {
    /// The file's length when it was opened.
    fn size(&self) -> u64;
    /// Fills `bytes`. Blocks.
    fn fill(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()>;
    /// Fills `bytes` if that is possible without waiting, and returns whether it did.
    fn fill_at_once(&self, offset: u64, bytes: &mut [u8]) -> bool;
}

/// A file that has been read into memory.
impl ReadableFile for Vec<u8> {
    fn size(&self) -> u64 {
        self.len() as u64
    }

    fn fill(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.get(offset as usize..).unwrap_or_default().read_exact(bytes)
    }

    fn fill_at_once(&self, offset: u64, bytes: &mut [u8]) -> bool {
        ReadableFile::fill(self, offset, bytes).is_ok()
    }
}
