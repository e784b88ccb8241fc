//! An LRU cache of open files. A log has one file per segment and reads hit all of them, so the
//! cache is as large as the process can afford.
//!
//! Invariant: a file that waits for an fsync stays open, so that later handles share its
//! descriptor. Otherwise each append could hold one more descriptor until that fsync. Not here:
//! reading and writing (`real`).

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};

use foldhash::HashMap;

use super::names::run_number;
use crate::storage::{FileName, lacks_room};

/// The default limit on the open files of a directory.
pub(super) const OPEN_MAX: usize = 32;

/// The open files of a directory.
#[derive(Debug)]
pub(super) struct OpenFiles {
    files: HashMap<FileName, OpenFile>,
    /// The runs that reads in flight have open.
    runs: HashMap<FileName, Weak<File>>,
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
        OpenFiles { files: HashMap::default(), runs: HashMap::default(), uses: 0, most: OPEN_MAX }
    }
}

impl OpenFiles {
    /// Returns an open file of this directory, and opens it if necessary.
    pub(super) fn get(&mut self, directory: &Path, name: &str) -> io::Result<&Arc<File>> {
        if !self.files.contains_key(name) {
            let file = Arc::new(self.open(&directory.join(name))?);
            super::page_cache::advise_random_reads(&file);
            self.files.insert(name.to_owned(), OpenFile { file, used: 0 });
        }
        self.uses += 1;
        let open = self.files.get_mut(name).expect("it was put there just now");
        open.used = self.uses;
        Ok(&open.file)
    }

    /// Returns an open file for a read that may go to another thread. A run stays open only as long as
    /// such reads, because the index removes runs without telling this cache.
    pub(super) fn share(&mut self, directory: &Path, name: &str) -> io::Result<Arc<File>> {
        if run_number(name).is_none() {
            return self.get(directory, name).cloned();
        }
        if let Some(file) = self.runs.get(name).and_then(Weak::upgrade) {
            return Ok(file);
        }
        let file = Arc::new(File::open(directory.join(name))?);
        self.runs.retain(|_, file| file.strong_count() > 0);
        self.runs.insert(name.to_owned(), Arc::downgrade(&file));
        Ok(file)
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

    /// Closes files that are about to be removed or replaced, because an open file keeps its disk space.
    pub(super) fn close<'a>(&mut self, names: impl Iterator<Item = &'a FileName>) {
        for name in names {
            self.files.remove(name);
        }
    }
}
