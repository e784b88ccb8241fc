//! A locked directory in which files are created atomically.
//!
//! Invariant: a file gets its name only when all of it is durable. Not here: what the files are
//! for.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Seek};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};

use thiserror::Error;

use super::disk::{is_bad_sector, lacks_room};
use super::lock::LockedFile;
use super::names::FileName;
use super::private;

pub(super) const LOCK_FILE: &str = "lock";
/// The suffix of files that are not complete yet. Those that a crash left behind are removed.
const UNFINISHED: &str = ".new";
pub(in crate::storage) const NOTE: &str = ".note";
/// The suffixes of the files that a store creates.
const OWN_SUFFIXES: [&str; 4] = [".seg", ".keys", ".run", NOTE];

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
    /// The directory itself, kept open so that an fsync of it needs no new file descriptor.
    pub(super) itself: Arc<File>,
    _lock: Arc<LockedFile>,
    /// Held while a segment is created, so that only one thread does that at a time.
    pub(super) making: Arc<Mutex<()>>,
    /// Whether new segments are always preallocated with `fallocate` instead of filled with zeros.
    pub(super) reserves: bool,
    /// The number of fsyncs since the last segment was created.
    pub(super) syncs: Arc<AtomicU64>,
    pub(super) quota: Arc<Quota>,
}

/// What the trial allocations in a directory have shown (`free_space`).
#[derive(Debug, Default)]
pub(super) struct Quota {
    pub(super) has_tried: AtomicBool,
    pub(super) was_met: AtomicBool,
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
            quota: Arc::default(),
        };
        // Only under the lock is it certain that no other process is still writing these files.
        directory.remove_unfinished().map_err(failed)?;
        // An earlier process may have been killed between a rename and its fsync. A full disk takes
        // no writes that could rely on the name, and must still open for reads.
        match directory.itself.sync_all() {
            Err(why) if !lacks_room(&why) => return Err(failed(why)),
            Err(_) | Ok(()) => {}
        }
        Ok(directory)
    }

    /// Whether a process has locked the directory. This creates no files.
    pub(in crate::storage) fn is_in_use(path: &Path) -> bool {
        let lock = OpenOptions::new().write(true).open(path.join(LOCK_FILE));
        lock.is_ok_and(|lock| matches!(LockedFile::lock(lock), Err(TryLockError::WouldBlock)))
    }

    /// The temporary path of a file until it is complete.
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

    /// Creates or replaces a file atomically: writes a temporary file, fsyncs it, renames it, and
    /// fsyncs the directory. After an error the new file may exist nevertheless; it is then
    /// complete, but perhaps not durable.
    pub(in crate::storage) fn write_atomically(
        &self,
        name: &str,
        fill: impl FnOnce(&mut File) -> io::Result<()>,
    ) -> io::Result<()> {
        let unfinished = self.unfinished(name);
        let placed = (|| {
            // Do not truncate: on a full disk the temporary file is the renamed spare file, whose
            // blocks must be reused.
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
            // Free the space of the incomplete file. The first error is the one to report.
            let _ = fs::remove_file(&unfinished);
        }
        placed
    }
}

/// Creates a directory and its missing parents, durably. The parents get default permissions,
/// because other programs may use them.
fn make_directory(path: &Path, make: fn(&Path) -> io::Result<()>) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let parent = parent.unwrap_or(Path::new("."));
    if path.is_dir() {
        // An earlier process may have been killed between creating the directory and this fsync. If
        // the parent is closed to this user or read-only, that process has not created it.
        return sync_directory(parent)
            .or_else(|why| if is_bad_sector(&why) { Err(why) } else { Ok(()) });
    }
    make_directory(parent, |parent| fs::create_dir(parent))?;
    match make(path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        Err(_) | Ok(()) => sync_directory(parent),
    }
}

pub(super) fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}
