//! The files of an index on a real file system: in a shard's directory, or in a temporary one.

use std::fs::{self, File};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::os::unix::fs::FileExt;
use std::sync::{Mutex, PoisonError};

use super::directory::Directory;
use super::index_files::{Contents, IndexFiles, ReadableFile};
use super::names::FileName;
use super::page_cache::fill_if_cached;

/// The size of the buffer through which a file is written.
const WRITE_BUFFER_BYTES: usize = 256 << 10;

/// A directory of a real file system.
#[derive(Debug)]
pub(super) struct RealFiles {
    pub(super) directory: Directory,
    /// Whether reads that miss the page cache are told from others.
    pub(super) defers_reads: bool,
}

#[derive(Debug)]
struct RealFile {
    file: File,
    size: u64,
    defers_reads: bool,
}

impl IndexFiles for RealFiles {
    fn names(&self) -> io::Result<Vec<FileName>> {
        self.directory.names()
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn ReadableFile>> {
        let file = File::open(self.directory.path.join(name))?;
        let size = file.metadata()?.len();
        Ok(Box::new(RealFile { file, size, defers_reads: self.defers_reads }))
    }

    fn create(&self, name: &str, contents: &mut Contents<'_>) -> io::Result<()> {
        self.directory.write_atomically(name, |file| {
            let mut out = BufWriter::with_capacity(WRITE_BUFFER_BYTES, file);
            contents(&mut out)?;
            out.flush()
        })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        match fs::remove_file(self.directory.path.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn check_room(&self, bytes: u64) -> io::Result<()> {
        self.directory.check_free_space(bytes)
    }
}

impl ReadableFile for RealFile {
    fn size(&self) -> u64 {
        self.size
    }

    fn fill(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(bytes, offset)
    }

    fn fill_at_once(&self, offset: u64, bytes: &mut [u8]) -> bool {
        match self.defers_reads {
            true => fill_if_cached(&self.file, offset, bytes),
            false => self.fill(offset, bytes).is_ok(),
        }
    }
}

/// A temporary directory, for the index of a log that must not be changed. It is created when the
/// first file is, and removed when this is dropped.
#[derive(Debug, Default)]
pub(in crate::storage) struct ScratchFiles(Mutex<Option<RealFiles>>);

impl ScratchFiles {
    fn with<T>(&self, call: impl FnOnce(&RealFiles) -> io::Result<T>) -> io::Result<T> {
        let mut files = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if files.is_none() {
            let name = format!("ringdove-index-{:016x}", rand::random::<u64>());
            let directory = Directory::open(&std::env::temp_dir().join(name));
            let directory = directory.map_err(io::Error::other)?;
            *files = Some(RealFiles { directory, defers_reads: false });
        }
        call(files.as_ref().expect("it was made just now"))
    }
}

impl IndexFiles for ScratchFiles {
    fn names(&self) -> io::Result<Vec<FileName>> {
        let files = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        files.as_ref().map_or(Ok(Vec::new()), RealFiles::names)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn ReadableFile>> {
        self.with(|files| files.open(name))
    }

    fn create(&self, name: &str, contents: &mut Contents<'_>) -> io::Result<()> {
        self.with(|files| files.create(name, contents))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.with(|files| files.remove(name))
    }

    fn check_room(&self, bytes: u64) -> io::Result<()> {
        self.with(|files| files.check_room(bytes))
    }
}

impl Drop for ScratchFiles {
    fn drop(&mut self) {
        let files = self.0.get_mut().unwrap_or_else(PoisonError::into_inner);
        if let Some(RealFiles { directory, .. }) = files
            && let Err(error) = fs::remove_dir_all(&directory.path)
        {
            log::warn!("cannot remove {}: {error}", directory.path.display());
        }
    }
}
