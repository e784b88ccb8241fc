//! The few calls that the store needs from a disk.
//!
//! Invariant: all file access of the data plane goes through [`Disk`] and [`Notes`](crate::storage::Notes), except for
//! the restore-detection file outside the directory (`detection`), and for backups, which only read a directory that is
//! in use. Not here: the real disk (`real`), and the simulator's, which loses, tears, delays and fails on purpose
//! (`memory`).

use std::fmt;
use std::fs::{self, DirEntry};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use super::names::key_number;

/// The name of a file inside a shard's directory. No separators.
pub type FileName = String;

/// Names a read that is not done yet. Never reused by the same disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadTicket(pub u64);

/// The result of a read: the bytes, or a ticket for them.
#[derive(Debug)]
pub enum DiskRead {
    /// The bytes.
    Now(Vec<u8>),
    /// The bytes come later, with this ticket, as an event to the shard.
    Later(ReadTicket),
}

/// A file that is read from its start.
#[derive(Debug)]
pub struct FileRead<'a> {
    /// Its name.
    pub name: FileName,
    /// The room for its bytes.
    pub bytes: &'a mut [u8],
    /// Whether they are there.
    pub is_read: bool,
}

/// One directory of files, as the store uses it. All calls but [`Disk::read`] return when they are done.
pub trait Disk {
    /// A handle with which the syncer, on another thread, makes a file's contents durable.
    type Sync: SyncHandle;
    /// A handle with which another thread makes or removes files.
    type Make: MakeHandle;

    /// The names of all files, in any order.
    fn list(&mut self) -> io::Result<Vec<FileName>>;
    /// A file's length in bytes.
    fn len(&mut self, name: &str) -> io::Result<u64>;
    /// A handle with which another thread makes a file of `len` zero bytes. An existing file of that name and length is
    /// accepted: an earlier try may have made it and failed only afterwards. With another length it is an error. Fails for
    /// lack of space if fewer than `spare` bytes would stay free.
    fn make_handle(&mut self, name: &str, len: u64, spare: u64) -> Self::Make;
    /// A handle with which another thread finds out whether so many bytes are free. Fails for lack of space if not.
    fn room_handle(&mut self, bytes: u64) -> Self::Make;
    /// A handle with which another thread reads files, so that reading them again does not wait for the disk.
    /// `reader` gets the contents of each one that is readable.
    fn read_ahead_handle(&mut self, names: Vec<FileName>, reader: Arc<dyn Examine>) -> Self::Make;
    /// A handle with which another thread replaces the `saved` files, each as a whole and in this order, and then
    /// removes those that are `gone`. A crash may bring removed files back.
    fn trim_handle(&mut self, saved: Vec<(FileName, Vec<u8>)>, gone: Vec<FileName>) -> Self::Make;
    /// A handle with which another thread makes the file `to` from the contents of `from`, as a whole.
    fn extract_handle(&mut self, from: &str, to: &str, how: Arc<dyn Extract>) -> Self::Make;
    /// Makes such a file now; waits while another thread is making one.
    fn create(&mut self, name: &str, len: u64) -> io::Result<()> {
        self.make_handle(name, len, 0).make()
    }
    /// Overwrites bytes. Durable only after a sync. After an error some of them may have been written.
    fn write(&mut self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Reads exactly `len` bytes.
    fn read(&mut self, name: &str, offset: u64, len: u32) -> io::Result<DiskRead>;
    /// Fills `bytes` if that can be done at once. Otherwise returns `false`, and [`Disk::read`] must be asked.
    fn fill_at_once(&mut self, name: &str, offset: u64, bytes: &mut [u8]) -> io::Result<bool> {
        let _ = (name, offset, bytes);
        Ok(false)
    }
    /// Fills `bytes`, now. For recovery and tools.
    fn fill(&mut self, name: &str, offset: u64, bytes: &mut [u8]) -> io::Result<()>;
    /// Reads the files that are not read yet, side by side if the disk can.
    fn fill_all(&mut self, files: &mut [FileRead<'_>]) {
        for file in files.iter_mut().filter(|file| !file.is_read) {
            file.is_read = self.fill(&file.name, 0, file.bytes).is_ok();
        }
    }
    /// Reads exactly `len` bytes, now.
    fn read_now(&mut self, name: &str, offset: u64, len: u32) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; len as usize];
        self.fill(name, offset, &mut bytes)?;
        Ok(bytes)
    }
    /// A handle with which the syncer makes everything written to the file so far durable.
    fn sync_handle(&mut self, name: &str) -> io::Result<Self::Sync>;
}

/// Makes the contents of one file from those of another.
pub trait Extract: fmt::Debug + Send + Sync {
    /// The new contents.
    fn extract(&self, bytes: &[u8]) -> io::Result<Vec<u8>>;
}

/// Looks at files that are read ahead.
pub trait Examine: fmt::Debug + Send + Sync {
    /// Takes the contents of one.
    fn examine(&self, name: &str, bytes: &[u8]);
}

/// Makes one file's contents durable. Used by the syncer, never by the shard's thread.
pub trait SyncHandle: Send + 'static {
    /// Returns when everything written to the file before this handle was made is durable.
    fn sync(&self) -> io::Result<()>;
    /// Whether syncing this handle makes syncing `earlier` needless: it belongs to the same file, and was made later.
    fn covers(&self, earlier: &Self) -> bool;
}

/// Makes, reads or removes files. Used ahead of need, so that the shard's thread does not wait for it.
pub trait MakeHandle: Send + 'static {
    /// Makes the change, durable with the directory's entries when this returns. It can be repeated after an error.
    fn make(&self) -> io::Result<()>;
}

/// How many bytes are free on the disk of a directory, for this process. `None` when the system does not say.
pub fn free_bytes(dir: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(dir).ok()?;
    Some(disk.f_bavail * disk.f_frsize)
}

/// How many bytes the key files in a data directory have. The logs do not count them, so that a write costs nothing more.
pub fn key_file_bytes(data: &Path) -> u64 {
    let entries = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten();
    let is_keys = |file: &DirEntry| file.file_name().to_str().and_then(key_number).is_some();
    let is_log = |dir: &DirEntry| dir.file_name().to_string_lossy().starts_with("shard-");
    let files = entries(data).filter(is_log).flat_map(|log| entries(&log.path()));
    files.filter(is_keys).filter_map(|file| file.metadata().ok()).map(|found| found.len()).sum()
}

/// Whether a call failed only because space or file descriptors ran out. Then it can be repeated once there are some,
/// and all data that were durable before still are.
pub fn lacks_room(error: &io::Error) -> bool {
    use rustix::io::Errno;
    let scarce = [Errno::NOSPC, Errno::DQUOT, Errno::MFILE, Errno::NFILE];
    let of_disk = [ErrorKind::StorageFull, ErrorKind::QuotaExceeded].contains(&error.kind());
    of_disk || Errno::from_io_error(error).is_some_and(|errno| scarce.contains(&errno))
}

/// A change to the files of a directory that is made on another thread.
#[derive(Debug)]
pub(in crate::storage) enum FileChange {
    /// A file of so many zeros, if `spare` bytes stay free.
    Zeros { name: FileName, len: u64, spare: u64 },
    /// None, but so many bytes must be free.
    Room(u64),
    /// These are read.
    ReadAhead(Vec<FileName>, Arc<dyn Examine>),
    /// One is made from another.
    Extract { from: FileName, to: FileName, how: Arc<dyn Extract> },
    /// These are replaced, then those are removed.
    Trim { saved: Vec<(FileName, Vec<u8>)>, gone: Vec<FileName> },
}

/// The error for a disk with less free space than it should have.
pub(in crate::storage) fn nearly_full(free: u64, wanted: u64) -> io::Error {
    let why = format!(
        "{} MiB are free, and {} MiB are kept for deletes and compaction",
        free >> 20,
        wanted >> 20
    );
    io::Error::new(ErrorKind::StorageFull, why)
}

/// The error for a file that cannot be made because another one has its name.
pub(in crate::storage) fn another_length(name: &str, found: u64, wanted: u64) -> io::Error {
    let why = format!("there is a file {name} of {found} bytes, and {wanted} are needed");
    io::Error::new(ErrorKind::AlreadyExists, why)
}
