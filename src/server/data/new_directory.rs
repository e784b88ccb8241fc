//! A data directory that a start makes. If the start fails, nothing of it is left.
//!
//! Invariant: only what this start has made is removed, and only while no other process can use the directory. Not here: what
//! is in the directory (`data_directory`).

use std::fs;
use std::path::{Path, PathBuf};

use crate::storage::MetaFiles;

/// The most shards of a directory.
pub(super) const SHARDS_MAX: u16 = 64;
/// What opening a directory makes, the lock last.
const CREATED_BY_OPEN: [&str; 2] = ["notes.spare", "lock"];
const NOTES: [&str; 2] = ["node.note", "control.note"];

/// The parts of a data directory that do not exist.
#[derive(Debug)]
pub(super) struct MissingParts {
    /// Files and directories in it.
    parts: Vec<PathBuf>,
    /// The directory itself and those around it, the innermost first.
    around: Vec<PathBuf>,
}

impl MissingParts {
    /// Looks before the directory is opened.
    pub(super) fn in_directory(path: &Path) -> Self {
        let shards = (0..SHARDS_MAX).map(|shard| format!("shard-{shard}"));
        let names = shards.chain(NOTES.into_iter().chain(CREATED_BY_OPEN).map(str::to_owned));
        let parts = names.map(|name| path.join(name)).filter(|part| !part.exists()).collect();
        let around = path.ancestors().take_while(|at| !at.as_os_str().is_empty() && !at.exists());
        MissingParts { parts, around: around.map(Path::to_owned).collect() }
    }

    /// The directory is open, and has no notes yet.
    pub(super) fn made(mut self, notes: &MetaFiles) -> NewDirectory {
        // Another process may have put something there before this one had the lock.
        let opened = |part: &Path| CREATED_BY_OPEN.iter().any(|name| part.ends_with(name));
        self.parts.retain(|part| opened(part) || !part.exists());
        NewDirectory { made: self, _locked: notes.clone() }
    }
}

/// A new directory, which is removed when this is dropped.
#[derive(Debug)]
pub(super) struct NewDirectory {
    made: MissingParts,
    _locked: MetaFiles,
}

impl NewDirectory {
    /// The start also made this file, which is elsewhere.
    pub(super) fn add(&mut self, file: &Path) {
        self.made.parts.insert(0, file.to_owned());
    }

    /// The directory is used from now on, so it stays.
    pub(super) fn keep(mut self) {
        (self.made.parts, self.made.around) = (Vec::new(), Vec::new());
    }
}

impl Drop for NewDirectory {
    /// The start has failed already, so what cannot be removed is left, and the start's own error is told.
    fn drop(&mut self) {
        for part in &self.made.parts {
            let _ = if part.is_dir() { fs::remove_dir_all(part) } else { fs::remove_file(part) };
        }
        // This ends at the first one that has something else in it.
        let _ = self.made.around.iter().try_for_each(fs::remove_dir);
    }
}
