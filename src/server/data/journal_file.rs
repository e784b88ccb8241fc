//! The file that keeps a shard's journal from a graceful stop to the next start.
//!
//! Invariant: no promise depends on the file, so it is not fsynced. Without it the consumers of the
//! feed have a gap at this node, as after a crash. Not here: its format (`storage`).

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use ringdove_core::shard::Shard;

fn path_of(data: &Path, number: u16) -> PathBuf {
    data.join(format!("journal-{number}"))
}

/// Writes the journal of a shard that has stopped, if it keeps one.
pub(in crate::server) fn save(data: &Path, number: u16, shard: &Shard) {
    let Some(bytes) = shard.save_journal() else { return };
    let path = path_of(data, number);
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&path);
    if let Err(error) = file.and_then(|mut file| file.write_all(&bytes)) {
        // A part of the file would only take space from a disk that may be full.
        let _ = fs::remove_file(&path);
        log::warn!("{} was not saved: {error}; the feed of changes may be reset", path.display());
    }
}

/// Gives a new shard its saved journal, if there is one, and removes the file.
pub(in crate::server) fn restore(data: &Path, number: u16, shard: &mut Shard) {
    let path = path_of(data, number);
    let restored = fs::read(&path).and_then(|bytes| {
        fs::remove_file(&path)?;
        shard.restore_journal(&bytes).map_err(io::Error::other)
    });
    if let Err(error) = restored
        && error.kind() != io::ErrorKind::NotFound
    {
        log::warn!("{} is ignored: {error}; the feed of changes may be reset", path.display());
    }
}
