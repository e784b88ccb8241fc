//! A directory that one process uses at a time, and files that appear in it complete or not at all.
//!
//! Invariant: a file has its name only when all of it is durable. Not here: what the files are for.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Seek};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};

use thiserror::Error;

use super::disk::FileName;
use super::lock::LockedFile;
use super::private;

pub(super) const LOCK_FILE: &str = "lock";
/// The suffix of files that are not complete yet. Those that a crash left behind are removed.
const UNFINISHED: &str = ".new";
pub(in crate::storage) const NOTE: &str = ".note";
/// The suffixes of the files that a store makes.
const OWN_SUFFIXES: [&str; 3] = [".seg", ".keys", NOTE];

/// The reason why a directory cannot be used. Nothing in it was changed.
#[derive(Debug, Error)]
pub enum DirectoryError {
    /// Another process uses it.
    #[error(
        "the directory {dir} is in use by another process (it holds {dir}/lock); stop that \
         process, or use another directory"
    )]
    InUse {
        /// The directory.
        dir: PathBuf,
    },
    /// The system returned an error.
    #[error("the directory {dir} cannot be used: {why}")]
    Io {
        /// The directory.
        dir: PathBuf,
        /// The system's error.
        #[source]
        why: io::Error,
    },
}

/// A directory that only this process uses, until the last clone of this is dropped.
#[derive(Debug, Clone)]
pub(in crate::storage) struct Directory {
    pub(in crate::storage) path: PathBuf,
    /// The directory itself, kept open so that syncing it needs no new descriptor.
    pub(super) itself: Arc<File>,
    _lock: Arc<LockedFile>,
    /// Held while a segment is made: at most one thread makes one at a time.
    pub(super) making: Arc<Mutex<()>>,
    /// Whether all new segments only reserve their space.
    pub(super) reserves: bool,
    /// The syncs since the last segment was made.
    pub(super) syncs: Arc<AtomicU64>,
}

impl Directory {
    pub(in crate::storage) fn open(path: &Path) -> Result<Self, DirectoryError> {
        let failed = |why| DirectoryError::Io { dir: path.to_owned(), why };
        make_directory(path, private::make_directory).map_err(failed)?;
        let mut options = private::file();
        let lock = options.create(true).truncate(false).open(path.join(LOCK_FILE));
        let lock = lock.map_err(failed)?;
        let lock = LockedFile::lock(lock).map_err(|why| match why {
            TryLockError::WouldBlock => DirectoryError::InUse { dir: path.to_owned() },
            TryLockError::Error(why) => failed(why),
        })?;
        let directory = Directory {
            path: path.to_owned(),
            itself: Arc::new(File::open(path).map_err(failed)?),
            _lock: Arc::new(lock),
            making: Arc::default(),
            reserves: false,
            syncs: Arc::default(),
        };
        directory.remove_unfinished().map_err(failed)?;
        Ok(directory)
    }

    /// Whether a process uses the directory. Nothing is made in it.
    pub(in crate::storage) fn is_in_use(path: &Path) -> bool {
        let lock = OpenOptions::new().write(true).open(path.join(LOCK_FILE));
        lock.is_ok_and(|lock| matches!(LockedFile::lock(lock), Err(TryLockError::WouldBlock)))
    }

    /// The path of a file until it is complete.
    pub(in crate::storage) fn unfinished(&self, name: &str) -> PathBuf {
        self.path.join(format!("{name}{UNFINISHED}"))
    }

    pub(super) fn names(&self) -> io::Result<Vec<FileName>> {
        let names =
            fs::read_dir(&self.path)?.map(|entry| Ok(entry?.file_name().into_string().ok()));
        names.filter_map(io::Result::transpose).collect()
    }

    fn remove_unfinished(&self) -> io::Result<()> {
        for name in self.names()? {
            let ours = |whole: &str| OWN_SUFFIXES.iter().any(|ending| whole.ends_with(ending));
            if name.strip_suffix(UNFINISHED).is_some_and(ours) {
                fs::remove_file(self.path.join(name))?;
            }
        }
        Ok(())
    }

    /// Makes a file complete and durable before it gets its name. Replaces an existing file of that name. After an
    /// error the file may exist all the same: complete, and perhaps not durable.
    pub(in crate::storage) fn write_atomically(
        &self,
        name: &str,
        fill: impl FnOnce(&mut File) -> io::Result<()>,
    ) -> io::Result<()> {
        let unfinished = self.unfinished(name);
        let placed = (|| {
            // An existing file is overwritten, so that its space is used.
            let mut options = private::file();
            let mut file = options.create(true).truncate(false).open(&unfinished)?;
            fill(&mut file)?;
            let end = file.stream_position()?;
            file.set_len(end)?;
            file.sync_all()?;
            fs::rename(&unfinished, self.path.join(name))?;
            self.itself.sync_all()
        })();
        if placed.is_err() {
            // Leaves no incomplete file that takes up space; the first error is the one to report.
            let _ = fs::remove_file(&unfinished);
        }
        placed
    }
}

/// Makes a directory and its missing parents, durably. The parents have the usual rights: they are not ours alone.
fn make_directory(path: &Path, make: fn(&Path) -> io::Result<()>) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let parent = parent.unwrap_or(Path::new("."));
    make_directory(parent, |parent| fs::create_dir(parent))?;
    match make(path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        Err(_) | Ok(()) => sync_directory(parent),
    }
}

pub(super) fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}
