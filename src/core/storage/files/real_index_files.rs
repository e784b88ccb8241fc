//! The files of an index on a real file system: in a shard's directory, or as temporary files.

use std::collections::BTreeMap;
use std::env::temp_dir;
use std::fs::{self, File};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::os::unix::fs::FileExt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::directory::Directory;
use super::index_files::{Contents, IndexFiles, ReadableFile};
use super::names::FileName;
use super::page_cache::fill_if_cached;
use super::private;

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

/// Temporary files, for the index of a log that must not be changed. They have no names on the disk,
/// so they go with the process however it ends.
#[derive(Debug, Default)]
pub(in crate::storage) struct ScratchFiles(Mutex<BTreeMap<FileName, File>>);

impl ScratchFiles {
    fn files(&self) -> MutexGuard<'_, BTreeMap<FileName, File>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl IndexFiles for ScratchFiles {
    fn names(&self) -> io::Result<Vec<FileName>> {
        Ok(self.files().keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn ReadableFile>> {
        let file = self.files().get(name).ok_or(ErrorKind::NotFound)?.try_clone()?;
        let size = file.metadata()?.len();
        Ok(Box::new(RealFile { file, size, defers_reads: false }))
    }

    fn create(&self, name: &str, contents: &mut Contents<'_>) -> io::Result<()> {
        let path = temp_dir().join(format!("ringdove-index-{:016x}", rand::random::<u64>()));
        let named =
            |why: io::Error| io::Error::new(why.kind(), format!("{}: {why}", path.display()));
        let file = private::file().read(true).create_new(true).open(&path).map_err(named)?;
        fs::remove_file(&path).map_err(named)?;
        let mut out = BufWriter::with_capacity(WRITE_BUFFER_BYTES, &file);
        contents(&mut out).and_then(|()| out.flush()).map_err(named)?;
        drop(out);
        self.files().insert(name.to_owned(), file);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.files().remove(name);
        Ok(())
    }

    /// No log needs the space, so a write may as well fail by itself.
    fn check_room(&self, _: u64) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn a_scratch_file_can_be_read_but_has_no_name_that_a_killed_process_would_leave() {
        let files = ScratchFiles::default();
        files.create("run", &mut |out| out.write_all(b"rows")).expect("there is room");
        let mut bytes = [0; 4];
        files.open("run").and_then(|it| it.fill(0, &mut bytes)).expect("it is there");
        assert_eq!(&bytes, b"rows");
        assert_eq!(files.files()["run"].metadata().expect("it is open").nlink(), 0);
    }
}
