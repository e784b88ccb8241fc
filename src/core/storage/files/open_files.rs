//! An LRU cache of open files. A log has one file per segment and reads hit all of them, so the
//! cache is as large as the process can afford.
//!
//! Invariant: a file that waits for an fsync stays open, so that later handles share its
//! descriptor. Otherwise each append could hold one more descriptor until that fsync. Not here:
//! reading and writing (`real`).

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;
use std::sync::Arc;

use foldhash::HashMap;

use crate::storage::{FileName, lacks_room};

/// The default limit on the open files of a directory.
pub(super) const OPEN_MAX: usize = 32;

/// The open files of a directory.
#[derive(Debug)]
pub(super) struct OpenFiles {
    files: HashMap<FileName, OpenFile>,
    /// The number of look-ups so far, which serves as the LRU clock.
    uses: u64,
    /// The limit on open files. Files that wait for an fsync may exceed it.
    pub(super) most: usize,
}

#[derive(Debug)]
struct OpenFile {
    file: Arc<File>,
    /// The value of `uses` at the file's last look-up.
    used: u64,
}

impl Default for OpenFiles {
    fn default() -> Self {
        OpenFiles { files: HashMap::default(), uses: 0, most: OPEN_MAX }
    }
}

impl OpenFiles {
    /// Returns an open file of this directory, and opens it if necessary.
    pub(super) fn get(&mut self, directory: &Path, name: &str) -> io::Result<&Arc<File>> {
        if !self.files.contains_key(name) {
            let file = Arc::new(self.open(&directory.join(name))?);
            self.files.insert(name.to_owned(), OpenFile { file, used: 0 });
        }
        self.uses += 1;
        let open = self.files.get_mut(name).expect("it was put there just now");
        open.used = self.uses;
        Ok(&open.file)
    }

    fn open(&mut self, path: &Path) -> io::Result<File> {
        while self.files.len() >= self.most && self.close_one() {}
        loop {
            match OpenOptions::new().read(true).write(true).open(path) {
                // The process is out of file descriptors, so give one back and retry.
                Err(error) if lacks_room(&error) && self.close_one() => {}
                opened => return opened,
            }
        }
    }

    /// Closes the least recently used file. Returns `false` if all files wait for an fsync.
    fn close_one(&mut self) -> bool {
        let idle = self.files.iter().filter(|(_, open)| Arc::strong_count(&open.file) == 1);
        let oldest = idle.min_by_key(|(_, open)| open.used).map(|(name, _)| name.clone());
        oldest.is_some_and(|name| self.files.remove(&name).is_some())
    }

    /// Closes files that are about to be removed, because an open file keeps its disk space.
    pub(super) fn close(&mut self, names: &[FileName]) {
        self.files.retain(|name, _| !names.contains(name));
    }
}
