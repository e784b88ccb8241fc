//! Removes a newly created data directory if the start that created it fails.
//!
//! Invariant: only what this start created is removed, and only while this process holds the
//! directory's lock. Not here: the directory's content (`data_directory`).

use std::fs;
use std::path::{Path, PathBuf};

use ringdove_core::storage::MetaFiles;

/// The most shards of a directory.
pub(super) const SHARDS_MAX: u16 = 64;
/// The files that opening a directory creates. The lock comes last, so that it is removed last.
const CREATED_BY_OPEN: [&str; 2] = ["notes.spare", "lock"];
const NOTES: [&str; 2] = ["node.note", "control.note"];

/// The parts of a data directory that do not exist.
#[derive(Debug)]
pub(super) struct MissingParts {
    /// The missing files and directories inside the data directory.
    parts: Vec<PathBuf>,
    /// The missing ones among the data directory and its ancestors, the innermost first.
    ancestors: Vec<PathBuf>,
}

impl MissingParts {
    /// Lists what is missing. Call it before the directory is opened.
    pub(super) fn in_directory(path: &Path) -> Self {
        let shards = (0..SHARDS_MAX).map(|shard| format!("shard-{shard}"));
        let names = shards.chain(NOTES.into_iter().chain(CREATED_BY_OPEN).map(str::to_owned));
        let parts = names.map(|name| path.join(name)).filter(|part| !part.exists()).collect();
        let ancestors =
            path.ancestors().take_while(|at| !at.as_os_str().is_empty() && !at.exists());
        MissingParts { parts, ancestors: ancestors.map(Path::to_owned).collect() }
    }

    /// Arms the cleanup, once the directory is open and has turned out to have no metadata files.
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
    /// Adds a file outside of the directory that this start also created.
    pub(super) fn add(&mut self, file: &Path) {
        self.made.parts.insert(0, file.to_owned());
    }

    /// Disarms the cleanup, because the directory is in use from now on.
    pub(super) fn keep(mut self) {
        (self.made.parts, self.made.ancestors) = (Vec::new(), Vec::new());
    }
}

impl Drop for NewDirectory {
    /// Ignores errors: the start has failed already, and its own error is the one to report.
    fn drop(&mut self) {
        for part in &self.made.parts {
            let _ = if part.is_dir() { fs::remove_dir_all(part) } else { fs::remove_file(part) };
        }
        // This stops at the first directory that is not empty.
        let _ = self.made.ancestors.iter().try_for_each(fs::remove_dir);
    }
}
