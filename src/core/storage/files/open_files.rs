//! The files of a directory that are open: as many as the process can spare, because a log has as many files as segments and
//! reads come from all of them.
//!
//! Invariant: a file that waits for a sync stays open, so that its next handle is of the same file. Otherwise each append could
//! leave an open file behind until that sync. Not here: what is read and written (`real`).

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;
use std::sync::Arc;

use foldhash::HashMap;

use crate::storage::{FileName, lacks_room};

/// The most files that a directory keeps open, unless it is told otherwise.
pub(super) const OPEN_MAX: usize = 32;

/// The open files of a directory.
#[derive(Debug)]
pub(super) struct OpenFiles {
    files: HashMap<FileName, OpenFile>,
    /// How often one was asked for.
    uses: u64,
    /// The most that stay open, without those that wait for a sync.
    pub(super) most: usize,
}

#[derive(Debug)]
struct OpenFile {
    file: Arc<File>,
    /// The use that was the last one of it.
    used: u64,
}

impl Default for OpenFiles {
    fn default() -> Self {
        OpenFiles { files: HashMap::default(), uses: 0, most: OPEN_MAX }
    }
}

impl OpenFiles {
    /// A file of this directory.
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
                // The process may open no more for now.
                Err(error) if lacks_room(&error) && self.close_one() => {}
                opened => return opened,
            }
        }
    }

    /// Closes the file that was not used for longest. `false` when all are needed.
    fn close_one(&mut self) -> bool {
        let idle = self.files.iter().filter(|(_, open)| Arc::strong_count(&open.file) == 1);
        let oldest = idle.min_by_key(|(_, open)| open.used).map(|(name, _)| name.clone());
        oldest.is_some_and(|name| self.files.remove(&name).is_some())
    }

    /// Closes files that are removed: an open one would go on taking up space.
    pub(super) fn close(&mut self, names: &[FileName]) {
        self.files.retain(|name, _| !names.contains(name));
    }
}
