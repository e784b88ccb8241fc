//! Copies a log while its node may go on writing to it.
//!
//! The copy is made from a [`Snapshot`], whose last segment was read first. Whatever the node does after that changes
//! nothing in the copy:
//!
//! | the node | the copy |
//! |---|---|
//! | appends to the last segment | has that segment as it was read, up to its last whole batch, then zeros |
//! | begins another segment | ends before it |
//! | writes rotten bytes of an older segment again | has the same contents as before |
//! | removes segments, with a new checkpoint | reads them all the same, or is begun anew; segments that it has stay |
//! | is killed, or loses power | stays, because older segments change no more once the next one is synced |
//!
//! The last row is why the source is synced, too: otherwise its log could end in an older segment after a power cut, and
//! the next start would write to that segment, which the copy shares with it.
//!
//! Invariant: a finished copy is a log that ends at or after the last batch that was synced when the copy began, and no
//! file that a node writes to is shared. Not here: the other files of a data directory (`backup`).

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

/// Runs of zeros of this length are left out of a file.
const BLOCK_BYTES: usize = 64 << 10;

/// A finished copy.
#[derive(Debug, Default)]
pub(in crate::storage) struct LogCopy {
    /// The last batch.
    pub(in crate::storage) end: LogEnd,
    pub(in crate::storage) files: BTreeMap<FileName, FileChecksum>,
    /// The length of the segments that the copy shares with the log.
    pub(in crate::storage) linked: u64,
    /// The length of all others.
    pub(in crate::storage) copied: u64,
}

/// Marks an error as one of the copy's own files: people must free space there, and not where the log is.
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

/// A segment in the copy.
struct CopiedSegment {
    sum: FileChecksum,
    linked: bool,
    /// Where the log ends up to here, if all of that is whole.
    end: Option<End>,
}

/// Copies the log in `from` into `to`, an empty directory. All of it is durable then, but for the names.
///
/// The log is damaged if it ends before the batch `least`.
pub(in crate::storage) fn copy_log(
    from: &Path,
    to: &Path,
    least: Batch,
) -> Result<LogCopy, StoreError> {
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
    for gone in kept.keys().filter(|segment| removed.contains(**segment)) {
        remove(&to.join(file_name(*gone)))?;
    }
    kept.retain(|segment, _| !removed.contains(*segment));
    let mut scan = Scan::after(&snapshot.start);
    scan.must_reach(least);
    let last = snapshot.segments.last().copied();
    for segment in snapshot.expected() {
        if let Some(run) = removed.before(segment) {
            scan.skip_removed(run);
        }
        if Some(segment) == last {
            scan.segment(segment, &snapshot.read_segment(segment)?, || false)?;
        } else if let Some(end) = kept.get(&segment).and_then(|kept| kept.end) {
            scan.skip_to(end);
        } else if snapshot.segments.binary_search(&segment).is_ok() {
            let (bytes, linked) = link_or_copy(snapshot, segment, &to.join(file_name(segment)))?;
            scan.segment(segment, &bytes, || false)?;
            kept.insert(
                segment,
                CopiedSegment { sum: FileChecksum::of(&bytes), linked, end: scan.whole_end() },
            );
        } else {
            scan.missing(segment);
        }
    }
    let (end, damage) = scan.finish();
    if let Some(Damage { file, offset, why, .. }) = damage.into_iter().next() {
        return Err(StoreError::Damaged { file, offset, why });
    }
    if last.is_some() {
        copy_last_segment(snapshot, end, to, kept)?;
    }
    finished(snapshot, end, to, kept)
}

/// Puts a complete segment into the copy. Returns its contents, and whether it is linked.
fn link_or_copy(snapshot: &Snapshot, segment: u32, to: &Path) -> io::Result<(Vec<u8>, bool)> {
    remove(to)?;
    // Fails on another file system, and for a user who may only read the file.
    if fs::hard_link(snapshot.path(segment), to).is_ok() {
        File::open(to)?.sync_all()?;
        return Ok((fs::read(to)?, true));
    }
    let bytes = snapshot.read_segment(segment)?;
    write(to, &bytes)?;
    Ok((bytes, false))
}

/// Copies the segment in which the log ends, up to there: the node may write to it. Later ones are left out.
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
    bytes[end.offset..].fill(0);
    let path = to.join(file_name(end.segment));
    remove(&path)?;
    write(&path, &bytes)?;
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

/// Makes a file with these contents, and syncs it. Long runs of zeros take no space.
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
    file.set_len(bytes.len() as u64)?;
    file.sync_all()
}
