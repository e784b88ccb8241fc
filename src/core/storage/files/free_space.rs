//! Checks the free space of a directory, also under a quota that `statvfs` does not show.
//!
//! The quotas of users and of btrfs subvolumes show only when an allocation fails. So the wanted space
//! is also allocated for a moment, in a file without a name. That is done at the first check and before
//! each new segment, and at every check once it has failed.
//!
//! Not here: how much must stay free (`store::capacity`).

use std::fs;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, PoisonError};

use rustix::fs::{FallocateFlags, fallocate};

use super::directory::Directory;
use super::disk::{free_bytes, nearly_full, quota_nearly_used};
use super::page_cache::is_in_memory;
use super::private;

/// How often the range is halved in which the rest of a quota lies.
const BISECTIONS: usize = 4;

/// The shards of a node share their quota, so one trial must not take the space that another looks for.
static TRIAL: Mutex<()> = Mutex::new(());

impl Directory {
    /// Fails unless this many bytes are free.
    pub(super) fn check_free_space(&self, bytes: u64) -> io::Result<()> {
        let free = free_bytes(&self.path).unwrap_or(u64::MAX);
        if free < bytes {
            return Err(nearly_full(free, bytes));
        }
        let is_due = !self.quota.has_tried.swap(true, Ordering::Relaxed)
            || self.quota.was_met.load(Ordering::Relaxed);
        // A trial must not fill the file system, nor take memory for its zeros.
        if !is_due || free / 2 < bytes || is_in_memory(&self.itself) {
            return Ok(());
        }
        let _alone = TRIAL.lock().unwrap_or_else(PoisonError::into_inner);
        if !self.exceeds_quota(bytes) {
            return Ok(());
        }
        self.quota.was_met.store(true, Ordering::Relaxed);
        let mut range = 0..bytes;
        for _ in 0..BISECTIONS {
            let middle = range.start.midpoint(range.end);
            range =
                if self.exceeds_quota(middle) { range.start..middle } else { middle..range.end };
        }
        Err(quota_nearly_used(range.start, bytes))
    }

    /// Like [`Directory::check_free_space`], before much of that space is taken.
    pub(super) fn check_free_space_and_quota(&self, bytes: u64) -> io::Result<()> {
        self.quota.has_tried.store(false, Ordering::Relaxed);
        self.check_free_space(bytes)
    }

    /// Whether the system refuses to allocate this much. Any other error says nothing about a quota,
    /// and shows when a real file is written.
    fn exceeds_quota(&self, bytes: u64) -> bool {
        let path = self.unfinished("trial.seg");
        let allocate = || -> io::Result<()> {
            let file = private::file().create(true).truncate(true).open(&path)?;
            fs::remove_file(&path)?;
            // The file keeps its length of 0, which a limit on the size of files allows.
            let allocated = fallocate(&file, FallocateFlags::KEEP_SIZE, 0, bytes);
            // Closing frees nothing while a child process that is just starting has a copy of the descriptor.
            file.set_len(0)?;
            Ok(allocated?)
        };
        allocate().is_err_and(|it| {
            matches!(it.kind(), io::ErrorKind::QuotaExceeded | io::ErrorKind::StorageFull)
        })
    }
}
