//! Writes a backup of a data directory.
//!
//! Invariant: a backup gets its name only when it is complete and durable. Until then it is called
//! `NAME.unfinished` and has no manifest. If the user may not write to the parent directory, the
//! backup is made in `NAME/backup.unfinished`, and its files are then moved up, the manifest last.
//!
//! Not here: the contents of the meta files (`server`), and copying a log (`log_copy`).

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

use thiserror::Error;

use super::log_copy::{LogCopy, TargetError, copy_log, write};
use super::manifest::{FileChecksum, MANIFEST, Manifest, Origin};
use crate::storage::files::directory::{Directory, DirectoryError};
use crate::storage::files::meta_files::note_file;
use crate::storage::files::private;
use crate::storage::{Batch, MetaFiles, StoreError};

/// The lock file of a directory.
const LOCK: &str = "lock";
/// The suffix of a backup that is not complete.
const UNFINISHED: &str = ".unfinished";
/// The directory of an incomplete backup inside its target.
const INSIDE: &str = "backup.unfinished";

/// The reason why a backup could not be made, checked or restored.
#[derive(Debug, Error)]
pub enum BackupError {
    /// The target has files in it, and they are never overwritten.
    #[error("{0} is not empty")]
    NotEmpty(PathBuf),
    /// A running node uses the target, so it must be neither overwritten nor moved away.
    #[error("a running node uses {0}")]
    InUse(PathBuf),
    /// The target is a mount point, which a directory cannot be renamed to.
    #[error("{0} is the root of a file system, and a backup is a directory in one")]
    Mounted(PathBuf),
    /// The directory has no `node.note`.
    #[error("{0} is not the data directory of a node, nor a backup of one")]
    NotData(PathBuf),
    /// A meta file is intact, but in a format of another release.
    #[error("{dir}: {why}")]
    Foreign {
        /// The directory.
        dir: PathBuf,
        /// What this release cannot read.
        #[source]
        why: io::Error,
    },
    /// There is no manifest.
    #[error("{0} is not a complete backup: it has no backup.manifest")]
    NoManifest(PathBuf),
    /// A meta file cannot be read.
    #[error(transparent)]
    Note(io::Error),
    /// Another process uses the directory.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// A log cannot be read.
    #[error("{dir}: {why}")]
    Log {
        /// The shard's directory.
        dir: PathBuf,
        /// The cause.
        #[source]
        why: StoreError,
    },
    /// The system returned an error.
    #[error("{path}: {why}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        #[source]
        why: io::Error,
    },
}

/// Returns a function that attaches this path to an I/O error.
pub(in crate::storage) fn failed(path: &Path) -> impl Fn(io::Error) -> BackupError + use<> {
    let path = path.to_owned();
    move |why| BackupError::Io { path: path.clone(), why }
}

/// A finished backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupSummary {
    /// The backup's directory.
    pub dir: PathBuf,
    /// The backup's manifest.
    pub manifest: Manifest,
    /// The total size of the files that are hard links into the data directory.
    pub linked: u64,
    /// The total size of the files that were copied.
    pub copied: u64,
}

/// A backup that is being written. Dropping it before [`BackupWriter::finish`] removes its files.
pub struct BackupWriter {
    /// The final path of the backup.
    dir: PathBuf,
    unfinished: PathBuf,
    held: Option<Directory>,
    /// The directory whose file ownership the backup will get.
    source: Option<PathBuf>,
    manifest: Manifest,
    linked: u64,
    copied: u64,
}

impl BackupWriter {
    /// Starts a backup that will end up in `dir`.
    pub fn begin(dir: &Path, origin: Origin) -> Result<Self, BackupError> {
        let dir = std::path::absolute(dir).map_err(failed(dir))?;
        undo_interrupted_move(&dir)?;
        require_empty_except(&dir, INSIDE)?;
        // The backup is renamed to `dir` in the end, which is impossible for a mount point.
        let Some(name) = dir.file_name().filter(|_| !is_mounted(&dir)) else {
            return Err(BackupError::Mounted(dir));
        };
        let mut name = name.to_owned();
        name.push(UNFINISHED);
        let inside = dir.join(INSIDE);
        // The final rename would fail on a symbolic link, and on a directory that has the remains
        // of an interrupted backup. In both cases, work inside the target.
        let held = if dir.is_dir() && (dir.is_symlink() || inside.exists()) {
            lock_unfinished(&inside)?
        } else {
            match lock_unfinished(&dir.with_file_name(name)) {
                // The user may be allowed to write to the target but not to its parent.
                Err(why) if is_forbidden(&why) && dir.is_dir() => lock_unfinished(&inside)?,
                held => held?,
            }
        };
        let (unfinished, held) = (held.path.clone(), Some(held));
        let manifest = Manifest { origin, ..Manifest::default() };
        let (source, linked, copied) = (None, 0, 0);
        let writer = BackupWriter { dir, unfinished, held, source, manifest, linked, copied };
        writer.clear().map_err(failed(&writer.unfinished))?;
        Ok(writer)
    }

    /// Removes the files of an interrupted backup.
    fn clear(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.unfinished)? {
            let entry = entry?;
            match entry.file_type()?.is_dir() {
                true => fs::remove_dir_all(entry.path())?,
                // This process holds the lock, which keeps a second backup out of the directory.
                false if entry.file_name() == LOCK => {}
                false => fs::remove_file(entry.path())?,
            }
        }
        Ok(())
    }

    /// Adds the next shard's log, which is in the directory `from`. It is damaged if it ends before
    /// the batch `synced`.
    pub fn log_synced_to(&mut self, from: &Path, synced: Batch) -> Result<(), BackupError> {
        let shard = format!("shard-{}", self.manifest.logs.len());
        let to = self.unfinished.join(&shard);
        private::make_directory(&to).map_err(failed(&to))?;
        let copied = copy_log(from, &to, synced);
        let copied = copied.map_err(|why| match why {
            // Name the target in the error, because that is the disk that needs attention.
            StoreError::Io(why) if TargetError::is(&why) => failed(&self.dir)(why),
            why => BackupError::Log { dir: from.to_owned(), why },
        })?;
        let LogCopy { end, files, linked, copied } = copied;
        self.manifest.logs.push(end);
        let files = files.into_iter().map(|(name, sum)| (format!("{shard}/{name}"), sum));
        self.manifest.files.extend(files);
        self.linked += linked;
        self.copied += copied;
        self.source = Some(from.to_owned());
        fsync_directory(&to)
    }

    /// Adds a meta file with this document.
    pub fn note(&mut self, name: &str, document: &[u8]) -> Result<(), BackupError> {
        let (file, bytes) = (note_file(name), MetaFiles::seal(document));
        let path = self.unfinished.join(&file);
        write(&path, &bytes).map_err(failed(&path))?;
        self.copied += bytes.len() as u64;
        self.manifest.files.insert(file, FileChecksum::of(&bytes));
        Ok(())
    }

    /// Makes the backup durable, and gives it its name.
    pub fn finish(mut self) -> Result<BackupSummary, BackupError> {
        let path = self.unfinished.join(MANIFEST);
        write(&path, self.manifest.encode().as_bytes()).map_err(failed(&path))?;
        if let Some(source) = &self.source {
            copy_ownership(source, &self.unfinished).map_err(failed(&self.unfinished))?;
        }
        // The directory entries must be durable before the rename makes the backup look complete.
        fsync_directory(&self.unfinished)?;
        if self.unfinished.starts_with(&self.dir) {
            self.move_up()?;
            self.held = None;
        } else {
            fs::rename(&self.unfinished, &self.dir).map_err(failed(&self.dir))?;
            // The backup is in place. `drop` cleans up only while `held` is set, so it must be
            // cleared before the fsync, which may fail.
            self.held = None;
            fsync_directory(self.dir.parent().unwrap_or(Path::new("/")))?;
            // The lock file is not part of the backup. It goes last, because it tells the next backup
            // that it may clear an unfinished directory.
            let lock = self.dir.join(LOCK);
            fs::remove_file(&lock).map_err(failed(&lock))?;
            fsync_directory(&self.dir)?;
        }
        let (dir, manifest) = (self.dir.clone(), std::mem::take(&mut self.manifest));
        Ok(BackupSummary { dir, manifest, linked: self.linked, copied: self.copied })
    }

    /// Moves the files of a backup that was made inside its target to their final place.
    fn move_up(&self) -> Result<(), BackupError> {
        let move_up = |name: &str| {
            fs::rename(self.unfinished.join(name), self.dir.join(name)).map_err(failed(&self.dir))
        };
        entries_of(&self.manifest).try_for_each(|name| move_up(&name))?;
        // The manifest marks the backup as complete, so everything else must be durable first.
        fsync_directory(&self.dir)?;
        move_up(MANIFEST)?;
        // Likewise the lock file, which marks it as unfinished, must not go before the manifest is there.
        fsync_directory(&self.dir)?;
        fs::remove_dir_all(&self.unfinished).map_err(failed(&self.unfinished))?;
        fsync_directory(&self.dir)
    }
}

/// The names in a backup's directory, besides that of the manifest.
fn entries_of(manifest: &Manifest) -> impl Iterator<Item = String> {
    let shards = (0..manifest.logs.len()).map(|shard| format!("shard-{shard}"));
    shards.chain(manifest.files.keys().filter(|path| !path.contains('/')).cloned())
}

/// Moves back the files that an interrupted backup inside `dir` has moved up already, so that they are
/// cleared with the rest.
fn undo_interrupted_move(dir: &Path) -> Result<(), BackupError> {
    let inside = dir.join(INSIDE);
    let Ok(Some(manifest)) = Manifest::load(&inside) else { return Ok(()) };
    if dir.join(MANIFEST).exists() {
        return Ok(());
    }
    let _held = lock_unfinished(&inside)?;
    for name in entries_of(&manifest).filter(|name| !inside.join(name).exists()) {
        match fs::rename(dir.join(&name), inside.join(&name)) {
            Err(why) if why.kind() != ErrorKind::NotFound => return Err(failed(dir)(why)),
            Err(_) | Ok(()) => {}
        }
    }
    fsync_directory(dir)
}

/// Makes and locks the directory of an incomplete backup.
fn lock_unfinished(unfinished: &Path) -> Result<Directory, BackupError> {
    // A directory without a lock file belongs to another program, and must not be cleared.
    if !unfinished.join(LOCK).exists() {
        require_empty(unfinished)?;
    }
    Ok(Directory::open(unfinished)?)
}

/// Whether a directory could not be made because this user may not write to its parent.
fn is_forbidden(error: &BackupError) -> bool {
    let BackupError::Directory(DirectoryError::Io { why, .. }) = error else { return false };
    matches!(why.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem)
}

impl Drop for BackupWriter {
    fn drop(&mut self) {
        if self.held.is_some()
            && let Err(why) = fs::remove_dir_all(&self.unfinished)
        {
            log::warn!("{} is left and can be removed: {why}", self.unfinished.display());
        }
    }
}

/// Refuses a directory that contains anything but `lost+found`.
pub fn require_empty(dir: &Path) -> Result<(), BackupError> {
    require_empty_except(dir, "")
}

/// Like [`require_empty`], but also accepts an entry with the name `allowed`.
fn require_empty_except(dir: &Path, allowed: &str) -> Result<(), BackupError> {
    let entries = match fs::read_dir(dir) {
        Err(why) if why.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(failed(dir))?,
    };
    for entry in entries {
        let name = entry.map_err(failed(dir))?.file_name();
        if name != "lost+found" && name != allowed {
            return Err(match Directory::is_in_use(dir) {
                true => BackupError::InUse(dir.to_owned()),
                false => BackupError::NotEmpty(dir.to_owned()),
            });
        }
    }
    Ok(())
}

/// Recursively gives `path` the user and group of `source`, as far as the caller is permitted to. A
/// node that does not run as root must be able to use files that root copied.
pub(in crate::storage) fn copy_ownership(source: &Path, path: &Path) -> io::Result<()> {
    let (wanted, found) = (fs::metadata(source)?, fs::symlink_metadata(path)?);
    if (wanted.uid(), wanted.gid()) != (found.uid(), found.gid()) {
        // Only root may give files away. Any other user keeps the copy under their own name.
        match lchown(path, Some(wanted.uid()), Some(wanted.gid())) {
            Err(error) if error.kind() != ErrorKind::PermissionDenied => return Err(error),
            Err(_) | Ok(()) => {}
        }
    }
    if found.is_dir() {
        for entry in fs::read_dir(path)? {
            copy_ownership(source, &entry?.path())?;
        }
    }
    Ok(())
}

/// Whether `dir` is a mount point.
fn is_mounted(dir: &Path) -> bool {
    let device = |dir: &Path| fs::metadata(dir).map(|found| found.dev()).ok();
    dir.parent().is_none_or(|parent| device(dir).is_some_and(|it| Some(it) != device(parent)))
}

/// Fsyncs a directory, which makes the file names in it durable.
pub(in crate::storage) fn fsync_directory(dir: &Path) -> Result<(), BackupError> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(failed(dir))
}
