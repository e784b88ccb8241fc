//! Blocking disk work that the shard hands to other threads: fsyncs, and creating and removing
//! files.
//!
//! Invariant: a store hands out one job of a kind at a time, and is told its outcome. Not here: the
//! threads (`server`).

use std::io;

use ringdove_protocol::rules::{Rule, holds};

use crate::storage::{Batch, MakeHandle, SyncHandle};

/// The files that must be synced before batches up to `upto` are durable.
#[derive(Debug)]
pub struct SyncJob {
    /// The last batch that the job makes durable.
    pub upto: Batch,
    /// The files to fsync.
    pub handles: Vec<Box<dyn SyncHandle>>,
}

impl SyncJob {
    /// Fsyncs all the files. Blocks.
    ///
    /// A failed fsync is never retried: the kernel may have dropped the data that it could not
    /// write, and then report success for the next fsync.
    pub fn run(&self) -> io::Result<()> {
        self.handles.iter().try_for_each(|handle| match handle.sync() {
            Err(_) if !holds(Rule::SyncOnce) => handle.sync(),
            synced => synced,
        })
    }
}

/// Background work on the files of a log, such as creating or removing segments. It can run on any
/// thread.
#[derive(Debug)]
pub struct SegmentJob {
    pub(in crate::storage) change: JobKind,
    pub(in crate::storage) handle: Box<dyn MakeHandle>,
}

/// The kind of a [`SegmentJob`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::storage) enum JobKind {
    /// Creates this segment.
    Create(u32),
    /// Checks that the disk has the space that is kept free for deletes and compaction.
    CheckSpace,
    /// Checks that it also has the space that rebalancing leaves to clients.
    CheckHeadroom,
    /// Reads the victim segments into the page cache.
    ReadAhead,
    /// Saves the checkpoint and removes the victim segments.
    Remove,
}

impl SegmentJob {
    /// Runs the job. Blocks until it is done.
    pub fn run(self) -> SegmentJobResult {
        SegmentJobResult { change: self.change, result: self.handle.make() }
    }
}

/// The outcome of a [`SegmentJob`].
#[derive(Debug)]
pub struct SegmentJobResult {
    pub(in crate::storage) change: JobKind,
    /// The error, if the job failed. A segment that could not be created leaves no partial file.
    pub result: io::Result<()>,
}

impl SegmentJobResult {
    /// Whether the job was to remove segments.
    pub fn removes(&self) -> bool {
        matches!(self.change, JobKind::Remove)
    }

    /// What the job was to do, in words for an error message.
    pub fn purpose(&self) -> &'static str {
        match self.change {
            JobKind::Create(_) => "make the log's next segment",
            JobKind::CheckSpace => "keep enough space free",
            JobKind::CheckHeadroom => "copy more without taking the space of clients",
            JobKind::ReadAhead => "read old segments of the log",
            JobKind::Remove => "remove old segments of the log",
        }
    }

    /// Whether the job was to check the free space.
    pub fn checks_space(&self) -> bool {
        matches!(self.change, JobKind::CheckSpace)
    }

    /// Whether the job was to check the headroom. Lacking that is no failure.
    pub fn checks_headroom(&self) -> bool {
        matches!(self.change, JobKind::CheckHeadroom)
    }

    /// Whether the job was to create a segment.
    pub fn makes(&self) -> bool {
        matches!(self.change, JobKind::Create(_))
    }
}
