//! Reads that do not wait for the disk: they are served from the page cache, or become jobs for
//! another thread.
//!
//! Not here: those threads (`server`), and the requests that wait for them (`shard`).

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// The most reads that miss the page cache which one step of any work begins. The kernel submits such a read
/// even if the caller does not wait for it, and puts the caller to sleep once the device's queue is full.
pub const READS_PER_STEP: usize = 32;

/// Identifies a read in flight. A disk never reuses a ticket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadTicket(pub u64);

/// A read that has to wait for the disk. It can run on any thread.
#[derive(Debug)]
pub struct ReadJob {
    pub(super) ticket: ReadTicket,
    pub(super) file: Arc<File>,
    pub(super) offset: u64,
    pub(super) len: u32,
    /// Whether no client waits for it.
    pub is_background: bool,
    /// Its clones count the jobs that have not ended.
    pub(super) _in_flight: Arc<()>,
}

impl ReadJob {
    /// Reads the bytes, and returns them with the ticket that the shard waits for. Blocks.
    pub fn run(self) -> (ReadTicket, Result<Vec<u8>, String>) {
        let mut bytes = vec![0; self.len as usize];
        let read = self.file.read_exact_at(&mut bytes, self.offset);
        (self.ticket, read.map(|()| bytes).map_err(|error| error.to_string()))
    }
}

/// Fills `bytes` if all of them are in the page cache, and returns whether it did. The answer is
/// always no on a file system that cannot tell.
#[cfg(target_os = "linux")]
pub(super) fn fill_if_cached(file: &File, offset: u64, bytes: &mut [u8]) -> bool {
    use rustix::io::{ReadWriteFlags, preadv2};
    let len = bytes.len();
    // A short read may mean the end of the cached pages, or that of the file. The blocking read
    // that follows tells them apart, and reports any error.
    preadv2(file, &mut [io::IoSliceMut::new(bytes)], offset, ReadWriteFlags::NOWAIT) == Ok(len)
}

#[cfg(not(target_os = "linux"))]
pub(super) fn fill_if_cached(_: &File, _: u64, _: &mut [u8]) -> bool {
    false
}

/// Turns the kernel's read-ahead off for a file. Values are read in the order of their keys, so it would
/// fetch many times their size for nothing. Scans of a segment use large reads or another descriptor.
pub(super) fn advise_random_reads(file: &File) {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::Random) {
        log::debug!("read-ahead stays on: {error}");
    }
    #[cfg(not(target_os = "linux"))]
    let _ = file;
}

/// Whether a directory is on tmpfs. That has no disk to wait for, but refuses the flag above.
pub(super) fn is_in_memory(directory: &File) -> bool {
    const TMPFS_MAGIC: u64 = 0x0102_1994;
    let kind = rustix::fs::fstatfs(directory).map_err(io::Error::from).map(|it| it.f_type);
    cfg!(target_os = "linux") && kind.is_ok_and(|kind| u64::try_from(kind) == Ok(TMPFS_MAGIC))
}
