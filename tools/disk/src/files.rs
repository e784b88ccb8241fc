//! Temporary directories, and the space that files take.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use tempfile::TempDir;

/// Creates a temporary directory under the given one. It is removed when the result is dropped.
pub fn temporary(place: &Path) -> Result<TempDir, String> {
    TempDir::with_prefix_in("ringdove-disk-", place)
        .map_err(|why| format!("no directory can be made in {}: {why}", place.display()))
}

/// The allocated bytes of all files in a directory. Files that are removed meanwhile are skipped.
pub fn allocated(path: &Path) -> io::Result<u64> {
    let found = match fs::symlink_metadata(path) {
        Err(why) if why.kind() == ErrorKind::NotFound => return Ok(0),
        found => found?,
    };
    if !found.is_dir() {
        return Ok(found.blocks() * 512);
    }
    fs::read_dir(path)?.map(|entry| allocated(&entry?.path())).sum()
}
