//! Copies a log while its node may keep writing to it.
//!
//! The copy is made from a [`Snapshot`], whose last segment was read first. Nothing that the node
//! does afterwards affects the copy:
//!
//! - If the node appends to the last segment, the copy has that segment as it was read: up to its
//!   last intact batch, followed by zeros.
//! - If the node starts another segment, the copy ends before that segment.
//! - If the node repairs corrupt bytes in an older segment, it writes the original bytes, so the
//!   logical contents stay the same.
//! - If compaction removes segments and saves a new checkpoint, the copy reads them through open
//!   file descriptors or starts again. Segments that were already copied are reused.
//! - If the node is killed or loses power, the copy stays valid, because a segment never changes
//!   once a later one is synced.
//!
//! The last case is why the source is fsynced, too. Otherwise a power loss could make its log end
//! in an older segment, and the next start would append to that segment, which the copy shares
//! through a hard link.
//!
//! Invariant: a finished copy is a log that ends at or after the last batch that was synced when
//! the copy began, and it shares no file that a node appends to. Not here: the other files of a
//! data directory (`writer`).

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;

use thiserror::Error;

use super::manifest::FileChecksum;
use super::scan::{Damage, End, Scan};
use super::snapshot::{Snapshot, with_snapshot};
use crate::storage::files::names::file_name;
use crate::storage::files::private;
use crate::storage::log::checkpoint::Checkpoint;
use crate::storage::{Batch, FileName, LogEnd, StoreError};

/// Files are written in blocks of this size. A block of zeros is skipped and becomes a hole.
const BLOCK_BYTES: usize = 64 << 10;

/// The description of a finished copy.
#[derive(Debug, Default)]
pub(in crate::storage) struct LogCopy {
    /// The last batch.
    pub(in crate::storage) end: LogEnd,
    pub(in crate::storage) files: BTreeMap<FileName, FileChecksum>,
    /// The total size of the segments that are hard links to the source.
    pub(in crate::storage) linked: u64,
    /// The total size of the files that were copied.
    pub(in crate::storage) copied: u64,
}

/// Marks an I/O error as coming from the target, so that the operator is told to free space there
/// and not on the source's disk.
#[derive(Debug, Error)]
#[error("{0}")]
pub(in crate::storage) struct TargetError(io::Error);

impl TargetError {
    fn mark(why: io::Error) -> io::Error {
        io::Error::new(why.kind(), TargetError(why))
    }

    pub(in crate::storage) fn is(why: &io::Error) -> bool {
        why.get_ref().is_some_and(|why| why.is::<TargetError>())
    }
}

/// A segment that is already in the copy.
struct CopiedSegment {
    sum: FileChecksum,
    linked: bool,
    /// The end of the log after this segment, if everything up to there is intact.
    end: Option<End>,
}

/// Copies the log in `from` into the empty directory `to`. The contents of the files are durable on
/// return; the caller must fsync the directory.
///
/// The log counts as damaged if it ends before the batch `least`.
pub(in crate::storage) fn copy_log(
    from: &Path,
    to: &Path,
    least: Batch,
) -> Result<LogCopy, StoreError> {
    // This outlives each attempt, so that a retry after a compaction does not copy or scan the same
    // segments again.
    let mut kept = BTreeMap::new();
    with_snapshot(from, |snapshot| copy(snapshot, to, least, &mut kept))
}

fn copy(
    snapshot: &Snapshot,
    to: &Path,
    least: Batch,
    kept: &mut BTreeMap<u32, CopiedSegment>,
) -> Result<LogCopy, StoreError> {
    let removed = &snapshot.start.removed;
    // An earlier attempt may have copied segments that have been compacted away since.
    for gone in kept.keys().filter(|segment| removed.contains(**segment)) {
        remove(&to.join(file_name(*gone)))?;
    }
    kept.retain(|segment, _| !removed.contains(*segment));
    let mut scan = Scan::after(&snapshot.start);
    scan.must_reach(least);
    let last = snapshot.segments.last().copied();
    for segment in snapshot.expected() {
        if let Some(range) = removed.before(segment) {
            scan.skip_removed(range);
        }
        if Some(segment) == last {
            // The node may still append to the last segment, so it is never linked. It is copied
            // below, once the scan has found where the log ends.
            scan.segment(segment, &snapshot.read_segment(segment)?)?;
        } else if let Some(end) = kept.get(&segment).and_then(|kept| kept.end) {
            scan.skip_to(end);
        } else if snapshot.segments.binary_search(&segment).is_ok() {
            let (bytes, linked) = link_or_copy(snapshot, segment, &to.join(file_name(segment)))?;
            scan.segment(segment, &bytes)?;
            kept.insert(
                segment,
                CopiedSegment { sum: FileChecksum::of(&bytes), linked, end: scan.whole_end() },
            );
        } else {
            scan.missing(segment);
        }
    }
    let (end, damage) = scan.finish();
    // Fail on any damage: a backup that a node would refuse to open must not look finished.
    if let Some(Damage { file, offset, why, .. }) = damage.into_iter().next() {
        return Err(StoreError::Damaged { file, offset, why });
    }
    if last.is_some() {
        copy_last_segment(snapshot, end, to, kept)?;
    }
    finished(snapshot, end, to, kept)
}

/// Hard-links or copies a sealed segment. Returns its contents, and whether it was linked.
fn link_or_copy(snapshot: &Snapshot, segment: u32, to: &Path) -> io::Result<(Vec<u8>, bool)> {
    remove(to)?;
    // Linking fails across file systems, and for a user who may only read the file.
    if fs::hard_link(snapshot.path(segment), to).is_ok() {
        // The node may not have synced this segment yet.
        File::open(to)?.sync_all()?;
        return Ok((fs::read(to)?, true));
    }
    let bytes = snapshot.read_segment(segment)?;
    write(to, &bytes)?;
    Ok((bytes, false))
}

/// Copies the segment in which the log ends, up to that end, and drops any later segments. It is
/// not linked, because the node may append to it.
fn copy_last_segment(
    snapshot: &Snapshot,
    end: End,
    to: &Path,
    kept: &mut BTreeMap<u32, CopiedSegment>,
) -> io::Result<()> {
    for later in kept.split_off(&(end.segment + 1)).keys() {
        remove(&to.join(file_name(*later)))?;
    }
    let mut bytes = snapshot.read_segment(end.segment)?;
    // Drop a torn or half-written batch after the end.
    bytes[end.offset..].fill(0);
    let path = to.join(file_name(end.segment));
    remove(&path)?;
    write(&path, &bytes)?;
    // Sync the source, so that a power loss cannot move its end back into a linked segment.
    snapshot.file(end.segment)?.sync_all()?;
    let kept_end = CopiedSegment { sum: FileChecksum::of(&bytes), linked: false, end: None };
    kept.insert(end.segment, kept_end);
    Ok(())
}

fn finished(
    snapshot: &Snapshot,
    end: End,
    to: &Path,
    kept: &BTreeMap<u32, CopiedSegment>,
) -> Result<LogCopy, StoreError> {
    let mut copy = LogCopy { end: end.last, ..LogCopy::default() };
    for (segment, CopiedSegment { sum, linked, .. }) in kept {
        copy.files.insert(file_name(*segment), *sum);
        let bytes = if *linked { &mut copy.linked } else { &mut copy.copied };
        *bytes += sum.len;
    }
    // Write the checkpoint that belongs to the snapshot. The node may have replaced its own since.
    if snapshot.start != Checkpoint::default() {
        for (name, bytes) in snapshot.start.files() {
            remove(&to.join(&name))?;
            write(&to.join(&name), &bytes)?;
            copy.copied += bytes.len() as u64;
            copy.files.insert(name, FileChecksum::of(&bytes));
        }
    }
    Ok(copy)
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        Err(_) | Ok(()) => Ok(()),
    }
}

/// Creates a sparse file with these contents, and fsyncs it.
pub(in crate::storage) fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    fill(path, bytes).map_err(TargetError::mark)
}

fn fill(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = private::file().create_new(true).open(path)?;
    for (number, block) in bytes.chunks(BLOCK_BYTES).enumerate() {
        if crate::storage::files::zeros::written(block).is_some() {
            file.write_all_at(block, (number * BLOCK_BYTES) as u64)?;
        }
    }
    // Trailing blocks of zeros were skipped, so the file may still be too short.
    file.set_len(bytes.len() as u64)?;
    file.sync_all()
}
