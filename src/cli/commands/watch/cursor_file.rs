//! The file in which `watch --cursor-file` keeps its position in the feed.
//!
//! Invariant: the file has a whole cursor at any time, also after a crash. A file with any other
//! content is never replaced.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use ringdove_client::FeedCursor;

use crate::cli::error::CliError;
use crate::cli::input::expand_tilde;

/// The most that is read of the file. The longest cursor has less than a tenth of this.
const READ_BYTES_MAX: u64 = 1 << 20;

/// The place where a cursor is saved.
#[derive(Debug)]
pub(super) struct CursorFile(PathBuf);

impl CursorFile {
    /// Returns the file with its cursor. A file that is missing or empty has none.
    pub(super) fn open(path: &Path) -> Result<(Self, Option<FeedCursor>), CliError> {
        let path = expand_tilde(path)?;
        let shown = path.display().to_string();
        let unreadable = |error: io::Error| {
            CliError::io(format!("{shown} cannot be read"), &error, "nothing was sent")
        };
        // Saving replaces the file, and must replace neither a link nor a device.
        let path = match fs::canonicalize(&path) {
            Ok(target) => target,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok((CursorFile(path), None));
            }
            Err(error) => return Err(unreadable(error)),
        };
        let next = "name another file, or remove this one to watch from now on";
        if !path.is_file() {
            return Err(CliError::usage(format!("{shown} is not a regular file"), "name a file"));
        }
        let mut bytes = Vec::new();
        let read = File::open(&path).and_then(|it| it.take(READ_BYTES_MAX).read_to_end(&mut bytes));
        read.map_err(unreadable)?;
        let text = String::from_utf8_lossy(&bytes);
        let cursor = (!bytes.is_empty()).then(|| text.trim().parse()).transpose();
        let cursor = cursor.map_err(|error| CliError::usage(format!("{shown}: {error}"), next))?;
        Ok((CursorFile(path), cursor))
    }

    /// Replaces the cursor in the file.
    pub(super) fn save(&self, cursor: &FeedCursor) -> Result<(), CliError> {
        self.replace(cursor).map_err(|error| {
            let what = format!("the cursor cannot be saved in {}", self.0.display());
            CliError::io(what, &error, "the watch has ended; the file is unchanged")
        })
    }

    fn replace(&self, cursor: &FeedCursor) -> io::Result<()> {
        let folder = self.0.parent().filter(|folder| *folder != Path::new(""));
        let mut new = tempfile::Builder::new()
            .prefix(".ringdove-cursor-")
            .tempfile_in(folder.unwrap_or(Path::new(".")))?;
        new.write_all(format!("{cursor}\n").as_bytes())?;
        // Otherwise a power failure could leave an empty file, which means "from now on". If it
        // undoes the rename, events are only repeated.
        new.as_file().sync_data()?;
        new.persist(&self.0)?;
        Ok(())
    }
}
