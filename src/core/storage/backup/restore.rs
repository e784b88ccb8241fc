//! Copies a backup into a new data directory.
//!
//! `shard-0` is created first and `node.note` last. A node refuses to start on a directory that has
//! the former without the latter, so an interrupted restore never looks complete.
//!
//! Invariant: files are copied, never linked, because a node will write to them. Each file is
//! verified against its checksum in the manifest. Not here: checking the backup as a whole
//! (`check`).

use std::fs;
use std::io::{self, ErrorKind, Read, Write};
use std::path::Path;

use super::manifest::{FileChecksum, Manifest};
use super::writer::{BackupError, copy_ownership, failed, fsync_directory, require_empty};
use crate::storage::MetaFiles;
use crate::storage::files::directory::Directory;
use crate::storage::files::meta_files::note_file;
use crate::storage::files::private;

/// How much of a file is in memory at a time.
const PART_BYTES: u64 = 1 << 20;

/// Copies the files of a backup into `data`, which must be missing or empty. Returns the number of
/// bytes written.
///
/// `notes` are meta files to replace, each given by its name and its new document. They are written in
/// this order, so the node's meta file must come last.
pub fn restore(
    backup: &Path,
    manifest: &Manifest,
    data: &Path,
    notes: &[(&str, &[u8])],
) -> Result<u64, BackupError> {
    require_empty(data)?;
    let existed = data.exists();
    // Hold the lock, so that no node starts on the directory while it is incomplete.
    let held = Directory::open(data)?;
    let restored = copy(backup, manifest, data, notes);
    // Clean up, because another attempt would refuse a directory that is not empty.
    if restored.is_err() {
        let removed = remove(manifest, data, existed);
        removed.unwrap_or_else(|why| {
            log::warn!("{} has parts of a backup and can be removed: {why}", data.display());
        });
    }
    drop(held);
    restored
}

fn copy(
    backup: &Path,
    manifest: &Manifest,
    data: &Path,
    notes: &[(&str, &[u8])],
) -> Result<u64, BackupError> {
    let mut written = 0;
    // The shard directories become durable first. From then on a node recognises the directory as
    // incomplete, and does not take it for a new one.
    for shard in 0..manifest.logs.len() {
        let dir = data.join(format!("shard-{shard}"));
        private::make_directory(&dir).map_err(failed(&dir))?;
        fsync_directory(data)?;
    }
    let is_replaced = |file: &str| notes.iter().any(|(name, _)| note_file(name) == file);
    // Copy the shards' files before the meta files at the top level.
    let mut files: Vec<(&String, &FileChecksum)> =
        manifest.files.iter().filter(|(file, _)| !is_replaced(file)).collect();
    files.sort_by_key(|(file, _)| !file.contains('/'));
    for (file, sum) in files {
        // Verify the very bytes that are written, since an earlier check of the backup says nothing
        // about this read.
        if copy_file(&backup.join(file), &data.join(file))? != *sum {
            let why = "it changed while it was restored, or the disk is failing";
            let why = io::Error::new(ErrorKind::InvalidData, why);
            return Err(failed(&backup.join(file))(why));
        }
        written += sum.len;
    }
    // Everything else must be durable before the node's meta file marks the restore as complete.
    for shard in 0..manifest.logs.len() {
        fsync_directory(&data.join(format!("shard-{shard}")))?;
    }
    copy_ownership(backup, data).map_err(failed(data))?;
    fsync_directory(data)?;
    for (name, document) in notes {
        let (path, bytes) = (data.join(note_file(name)), MetaFiles::seal(document));
        write(&path, &bytes)?;
        copy_ownership(backup, &path).map_err(failed(&path))?;
        fsync_directory(data)?;
        written += bytes.len() as u64;
    }
    Ok(written)
}

/// Copies a file in parts and fsyncs the copy. Returns the checksum of what was copied. Zeros are
/// written, too, so that the space is preallocated for the node's appends.
fn copy_file(from: &Path, to: &Path) -> Result<FileChecksum, BackupError> {
    let source = fs::File::open(from).map_err(failed(from))?;
    let mut copy = private::file().create_new(true).open(to).map_err(failed(to))?;
    let mut sum = FileChecksum::of(&[]);
    let mut part = Vec::new();
    while (&source).take(PART_BYTES).read_to_end(&mut part).map_err(failed(from))? > 0 {
        copy.write_all(&part).map_err(failed(to))?;
        sum = sum.followed_by(&part);
        part.clear();
    }
    copy.sync_all().map_err(failed(to))?;
    Ok(sum)
}

/// Creates a file and fsyncs it.
fn write(path: &Path, bytes: &[u8]) -> Result<(), BackupError> {
    let written = private::file().create_new(true).open(path).and_then(|mut file| {
        file.write_all(bytes)?;
        file.sync_all()
    });
    written.map_err(failed(path))
}

/// Removes the files of a failed restore.
fn remove(manifest: &Manifest, data: &Path, existed: bool) -> io::Result<()> {
    // A directory that the operator created may be a mount point, so it is only emptied.
    if !existed {
        return fs::remove_dir_all(data);
    }
    for file in manifest.files.keys().filter(|file| !file.contains('/')) {
        let _ = fs::remove_file(data.join(file));
    }
    for shard in 0..manifest.logs.len() {
        fs::remove_dir_all(data.join(format!("shard-{shard}")))?;
    }
    fs::remove_file(data.join("lock"))
}
