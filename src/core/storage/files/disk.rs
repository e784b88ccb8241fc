//! The interface between the store and a disk.
//!
//! Invariant: all file access of the data plane goes through [`Disk`], [`IndexFiles`] and
//! [`MetaFiles`](crate::storage::MetaFiles). The exceptions are the restore-detection file outside
//! the directory (`restore_guard`), and backups, which only read a directory that is in use. Not
//! here: the real disk (`real`), and the simulator's disk with its injected faults (`memory`).

use std::any::Any;
use std::fmt;
use std::fs::{self, DirEntry};
use std::io::{self, ErrorKind, Read};
use std::path::Path;
use std::sync::Arc;

use super::index_files::IndexFiles;
use super::names::{FileName, run_number};
use super::page_cache::{ReadJob, ReadTicket};

/// The result of a read: the bytes, or a ticket for them.
#[derive(Debug)]
pub enum DiskRead {
    /// The bytes.
    Now(Vec<u8>),
    /// The bytes come later, with this ticket, as an event to the shard.
    Later(ReadTicket),
}

/// One directory of files, as the store uses it. All calls except [`Disk::read`] are synchronous.
///
/// The store holds it as a trait object. With a type parameter instead, every crate that names a
/// disk would compile the store and the shard again.
pub trait Disk: Any + Send {
    /// The names of all files, in any order.
    fn list(&mut self) -> io::Result<Vec<FileName>>;
    /// A file's length in bytes.
    fn len(&mut self, name: &str) -> io::Result<u64>;
    /// A handle with which another thread creates a file of `len` zero bytes.
    ///
    /// An existing file of that name and length is accepted, because an earlier attempt may have
    /// failed after creating it. A file of another length is an error. The job fails for lack of
    /// space if fewer than `spare` bytes would stay free.
    fn make_handle(&mut self, name: &str, len: u64, spare: u64) -> Box<dyn MakeHandle>;
    /// A handle with which another thread checks that `bytes` are free. The job fails for lack of
    /// space if they are not.
    fn room_handle(&mut self, bytes: u64) -> Box<dyn MakeHandle>;
    /// Like [`Disk::room_handle`], before much of that space is taken. It may take longer.
    fn headroom_handle(&mut self, bytes: u64) -> Box<dyn MakeHandle> {
        self.room_handle(bytes)
    }
    /// A handle with which another thread reads files into the page cache, so that later reads do
    /// not wait for the disk. `reader` gets the contents of each readable file.
    fn read_ahead_handle(
        &mut self,
        names: Vec<FileName>,
        reader: Arc<dyn Examine>,
    ) -> Box<dyn MakeHandle>;
    /// A handle with which another thread atomically replaces each of the `saved` files, in order,
    /// and then removes the `gone` files. A crash may bring removed files back.
    fn trim_handle(
        &mut self,
        saved: Vec<(FileName, Vec<u8>)>,
        gone: Vec<FileName>,
    ) -> Box<dyn MakeHandle>;
    /// Creates a file of `len` zero bytes now. Blocks while another thread is creating one.
    fn create(&mut self, name: &str, len: u64) -> io::Result<()> {
        self.make_handle(name, len, 0).make()
    }
    /// Overwrites bytes, which are durable only after an fsync. After an error some of them may
    /// have been written.
    fn write(&mut self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Like [`Disk::write`], at the end of the written part of a file whose rest is zeros.
    fn append(&mut self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write(name, offset, bytes)
    }
    /// Reads exactly `len` bytes.
    fn read(&mut self, name: &str, offset: u64, len: u32) -> io::Result<DiskRead>;
    /// Like [`Disk::read`], for bytes that no client waits for.
    fn read_in_background(&mut self, name: &str, offset: u64, len: u32) -> io::Result<DiskRead> {
        self.read(name, offset, len)
    }

    /// The reads that [`Disk::read`] has put off since the last call, if other threads must do them.
    fn take_read_jobs(&mut self) -> Vec<ReadJob> {
        Vec::new()
    }
    /// Fills `bytes` if that is possible without waiting. Otherwise returns `false`, and the caller
    /// must use [`Disk::read`].
    fn fill_at_once(&mut self, name: &str, offset: u64, bytes: &mut [u8]) -> io::Result<bool> {
        let _ = (name, offset, bytes);
        Ok(false)
    }
    /// Fills `bytes` synchronously. For recovery and tools.
    fn fill(&mut self, name: &str, offset: u64, bytes: &mut [u8]) -> io::Result<()>;
    /// Reads exactly `len` bytes synchronously.
    fn read_now(&mut self, name: &str, offset: u64, len: u32) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; len as usize];
        self.fill(name, offset, &mut bytes)?;
        Ok(bytes)
    }
    /// A handle with which the syncer makes everything written to the file so far durable.
    fn sync_handle(&mut self, name: &str) -> io::Result<Box<dyn SyncHandle>>;
    /// Where the index keeps its files. Without such a place, all of it stays in memory.
    fn index_files(&self) -> Option<Arc<dyn IndexFiles>> {
        None
    }
}

/// Inspects files while they are read ahead.
pub trait Examine: fmt::Debug + Send + Sync {
    /// Reads as much of one file as it needs.
    fn examine(&self, name: &str, contents: &mut dyn Read);
}

/// Makes one file's contents durable. Used by the syncer, never by the shard's thread.
pub trait SyncHandle: Any + fmt::Debug + Send {
    /// Returns when everything that was written to the file before this handle was created is
    /// durable.
    fn sync(&self) -> io::Result<()>;
    /// Whether an fsync through this handle makes one through `earlier` unnecessary, because both
    /// belong to the same file and this one is newer.
    fn covers(&self, earlier: &dyn SyncHandle) -> bool;
}

/// Creates, reads or removes files on another thread, so that the shard's thread does not wait for
/// the disk.
pub trait MakeHandle: fmt::Debug + Send {
    /// Does the work. New files and their directory entries are durable on return. The call can be
    /// repeated after an error.
    fn make(&self) -> io::Result<()>;
}

/// The free bytes that this process may use on the file system of `dir`, or `None` if the system
/// does not report them.
pub fn free_bytes(dir: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(dir).ok()?;
    // A file system that does not know its size reports 0 blocks in all, and 0 free (statfs(2)).
    (disk.f_blocks > 0).then(|| disk.f_bavail * disk.f_frsize)
}

/// The total size of the index's runs in a data directory. It is read from the file system because the
/// logs do not track it, which keeps that cost off the write path.
pub fn index_file_bytes(data: &Path) -> u64 {
    let entries = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten();
    let is_run = |file: &DirEntry| file.file_name().to_str().and_then(run_number).is_some();
    let is_log = |dir: &DirEntry| dir.file_name().to_string_lossy().starts_with("shard-");
    let files = entries(data).filter(is_log).flat_map(|log| entries(&log.path()));
    files.filter(is_run).filter_map(|file| file.metadata().ok()).map(|found| found.len()).sum()
}

/// Whether a call failed only because disk space or file descriptors ran out. Such a call can be
/// retried later, and all data that were durable before still are.
pub fn lacks_room(error: &io::Error) -> bool {
    use rustix::io::Errno;
    let scarce = [Errno::NOSPC, Errno::DQUOT, Errno::MFILE, Errno::NFILE];
    let of_disk = [ErrorKind::StorageFull, ErrorKind::QuotaExceeded].contains(&error.kind());
    of_disk || Errno::from_io_error(error).is_some_and(|errno| scarce.contains(&errno))
}

/// Whether a read failed because the bytes are lost. That is how a disk reports a bad sector, and how
/// btrfs and ZFS report a wrong checksum.
pub(in crate::storage) fn is_bad_sector(error: &io::Error) -> bool {
    use rustix::io::Errno;
    // ext4, XFS and ZFS report corrupt metadata with the last three.
    #[cfg(target_os = "linux")]
    let lost = [Errno::IO, Errno::BADMSG, Errno::UCLEAN, Errno::BADE];
    #[cfg(not(target_os = "linux"))]
    let lost = [Errno::IO, Errno::BADMSG];
    Errno::from_io_error(error).is_some_and(|errno| lost.contains(&errno))
}

/// Work on the files of a directory that is done on another thread.
#[derive(Debug)]
pub(in crate::storage) enum FileChange {
    /// Creates a file of `len` zeros, if `spare` bytes stay free.
    Zeros { name: FileName, len: u64, spare: u64 },
    /// Changes nothing, but fails unless this many bytes are free.
    Room(u64),
    /// The same, but also looks for a quota that has not been met yet.
    Headroom(u64),
    /// Reads these files into the page cache.
    ReadAhead(Vec<FileName>, Arc<dyn Examine>),
    /// Replaces the `saved` files, then removes the `gone` files.
    Trim { saved: Vec<(FileName, Vec<u8>)>, gone: Vec<FileName> },
}

/// The error for a disk with less free space than it should have.
pub(in crate::storage) fn nearly_full(free: u64, wanted: u64) -> io::Error {
    io::Error::new(ErrorKind::StorageFull, NearlyFull { free, wanted, is_quota: false })
}

/// Like [`nearly_full`], under a quota that `statvfs` does not show.
pub(in crate::storage) fn quota_nearly_used(free: u64, wanted: u64) -> io::Error {
    io::Error::new(ErrorKind::StorageFull, NearlyFull { free, wanted, is_quota: true })
}

#[derive(Debug, thiserror::Error)]
#[error("{} MiB are free, and {} MiB are kept for deletes and compaction", free >> 20, wanted >> 20)]
struct NearlyFull {
    free: u64,
    wanted: u64,
    is_quota: bool,
}

/// The free bytes of the disk, if this error is [`nearly_full`].
pub(in crate::storage) fn free_bytes_in(error: &io::Error) -> Option<u64> {
    Some(error.get_ref()?.downcast_ref::<NearlyFull>()?.free)
}

/// The bytes that a quota has left, if this error is [`quota_nearly_used`].
pub(in crate::storage) fn quota_left_in(error: &io::Error) -> Option<u64> {
    let full = error.get_ref()?.downcast_ref::<NearlyFull>()?;
    full.is_quota.then_some(full.free)
}

/// The error for a file that cannot be created because one of another length has its name.
pub(in crate::storage) fn another_length(name: &str, found: u64, wanted: u64) -> io::Error {
    let why = format!("there is a file {name} of {found} bytes, and {wanted} are needed");
    io::Error::new(ErrorKind::AlreadyExists, why)
}
