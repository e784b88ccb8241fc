//! Work on files that waits for the disk, for other threads than the shard's: syncs, new segments, and segments that go.
//!
//! Invariant: a store hands out one job of a kind at a time, and is told its outcome. Not here: the threads (`server`).

use std::io;

use crate::rules::{Rule, holds};
use crate::storage::{Batch, MakeHandle, SyncHandle};

/// The files that must be synced before batches up to `upto` are durable.
#[derive(Debug)]
pub struct SyncJob<S> {
    /// The last batch that the job makes durable.
    pub upto: Batch,
    /// All of these must be synced.
    pub handles: Vec<S>,
}

impl<S: SyncHandle> SyncJob<S> {
    /// Syncs all of them. Blocks. A failed sync is never retried: the system may have dropped the data that it could
    /// not write, and then report success for the next sync.
    pub fn run(&self) -> io::Result<()> {
        self.handles.iter().try_for_each(|handle| match handle.sync() {
            Err(_) if !holds(Rule::SyncOnce) => handle.sync(),
            synced => synced,
        })
    }
}

/// The next change to the files of a log, to be made on any thread: another segment, or the removal of old ones.
#[derive(Debug)]
pub struct SegmentJob<M> {
    pub(in crate::storage) change: JobKind,
    pub(in crate::storage) handle: M,
}

/// A change to the files of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::storage) enum JobKind {
    /// This segment is made.
    Create(u32),
    /// The disk has the space that is kept free for deletes and compaction, or not.
    CheckSpace,
    /// The segments that go are read, so that the system has them in memory.
    ReadAhead,
    /// The key file of this segment is written.
    WriteKeyFile(u32),
    /// The emptied segments are removed.
    Remove,
}

impl<M: MakeHandle> SegmentJob<M> {
    /// Whether it writes a key file.
    pub fn writes_keys(&self) -> bool {
        matches!(self.change, JobKind::WriteKeyFile(_))
    }

    /// Makes the change. Blocks until it is durable.
    pub fn run(self) -> SegmentJobResult {
        SegmentJobResult { change: self.change, result: self.handle.make() }
    }
}

/// The outcome of a [`SegmentJob`].
#[derive(Debug)]
pub struct SegmentJobResult {
    pub(in crate::storage) change: JobKind,
    /// The reason why the change failed, if it did. Nothing is left of a segment that could not be made.
    pub result: io::Result<()>,
}

impl SegmentJobResult {
    /// Whether the job was to remove segments.
    pub fn removes(&self) -> bool {
        matches!(self.change, JobKind::Remove)
    }

    /// The job, for a message that it failed.
    pub fn purpose(&self) -> &'static str {
        match self.change {
            JobKind::Create(_) => "make the log's next segment",
            JobKind::CheckSpace => "keep enough space free",
            JobKind::ReadAhead => "read old segments of the log",
            JobKind::WriteKeyFile(_) => "write a segment's key file",
            JobKind::Remove => "remove old segments of the log",
        }
    }

    /// Whether the job was to see whether there is enough free space.
    pub fn checks_space(&self) -> bool {
        matches!(self.change, JobKind::CheckSpace)
    }

    /// Whether the job was to make a segment.
    pub fn makes(&self) -> bool {
        matches!(self.change, JobKind::Create(_))
    }
}
