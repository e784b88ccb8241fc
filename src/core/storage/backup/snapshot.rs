//! A point-in-time view of a log, read without its lock while a node may keep writing to it.
//!
//! A node only appends. So the last segment with data is read first and buffered in memory. All
//! earlier segments are sealed by then and no longer change. Later segments were empty, and are
//! left out.
//!
//! A batch that is being written while the last segment is read may look like a hole with later
//! batches after it. Such a location is therefore read again: a write in flight completes soon,
//! while damage stays as it is.
//!
//! Compaction may replace the checkpoint and remove segments in the meantime. The newest segments
//! are read last and are often removed first, so they are kept open. If any other segment
//! disappears, [`with_snapshot`] starts again.
//!
//! Invariant: nothing is changed. To the store a snapshot looks like a full disk, on which a log
//! can be opened for reading. Not here: copying the files (`log_copy`).

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::manifest::MANIFEST;
use crate::storage::files::index_files::IndexFiles;
use crate::storage::files::names::{file_name, segment_number};
use crate::storage::files::read_only::ReadOnlyLog;
use crate::storage::files::real_index_files::ScratchFiles;
use crate::storage::files::zeros;
use crate::storage::log::batch;
use crate::storage::log::checkpoint::Checkpoint;
use crate::storage::{FileName, StoreError};

/// The maximum number of attempts to read a log from which compaction keeps removing segments.
const MAX_SNAPSHOT_ATTEMPTS: u32 = 20;
/// The maximum number of segments kept open: half of the lowest common limit on file descriptors.
const OPEN_MAX: usize = 128;
/// How often an incomplete batch is read again at most, with `PAUSE` before each read.
const SETTLING_TRIES: u32 = 200;
const PAUSE: Duration = Duration::from_millis(5);

/// The files of a log at one moment. Clones share the buffered and the open files.
#[derive(Debug, Clone, Default)]
pub(in crate::storage) struct Snapshot {
    dir: PathBuf,
    /// The checkpoint, which says where the log begins.
    pub(in crate::storage) start: Checkpoint,
    /// The existing segments in ascending order, from the log's first to the last one with data.
    pub(in crate::storage) segments: Vec<u32>,
    /// The files that are buffered in memory: the last segment and the checkpoint.
    buffered: BTreeMap<FileName, Bytes>,
    /// The newest segments, kept open so that they stay readable if they are removed.
    pub(in crate::storage) open: BTreeMap<FileName, Arc<File>>,
}

/// Runs `read` on a snapshot of the log, and again on a new one if a compaction removed segments
/// meanwhile.
pub(in crate::storage) fn with_snapshot<T>(
    dir: &Path,
    mut read: impl FnMut(&mut Snapshot) -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    for _ in 0..MAX_SNAPSHOT_ATTEMPTS {
        let mut snapshot = Snapshot::take(dir)?;
        // A missing segment is damage only if no newer checkpoint explains it.
        if !snapshot.is_unbroken() && snapshot.later_start()?.is_some() {
            continue;
        }
        match read(&mut snapshot) {
            // A compaction may have caused the error, so try a new snapshot.
            Err(_) if snapshot.later_start()?.is_some() => {}
            done => return done,
        }
    }
    let why = format!(
        "the node removed old segments of {} during each of {MAX_SNAPSHOT_ATTEMPTS} attempts to read them; try again when it \
         has less to write",
        dir.display()
    );
    Err(io::Error::new(ErrorKind::TimedOut, why).into())
}

impl Snapshot {
    fn take(dir: &Path) -> Result<Self, StoreError> {
        let mut snapshot = Snapshot { dir: dir.to_owned(), ..Snapshot::default() };
        if let Some((start, _)) = Checkpoint::load(&mut snapshot)? {
            // Buffer the checkpoint, because the node may replace it with one that does not match
            // this list of segments.
            snapshot.buffered.extend(start.files().into_iter().map(|(name, it)| (name, it.into())));
            snapshot.start = start;
        }
        let mut segments: Vec<u32> =
            snapshot.directory_names()?.iter().filter_map(|name| segment_number(name)).collect();
        // Files that the checkpoint lists as removed may not have been unlinked yet.
        segments.retain(|segment| !snapshot.start.removed.contains(*segment));
        segments.sort_unstable();
        for name in segments.iter().rev().take(OPEN_MAX).copied().map(file_name) {
            // The error is reported when the segment is read.
            let Ok(file) = File::open(dir.join(&name)) else { continue };
            snapshot.open.insert(name, Arc::new(file));
        }
        // The node preallocates segments, so the last ones may still be empty.
        while let Some(last) = segments.last() {
            let name = file_name(*last);
            let bytes = read_active_segment(&dir.join(&name))?;
            // A segment that follows removed ones must exist even if it is empty, or the log would
            // not open.
            let must_exist = segments.len() == 1 || snapshot.start.removed.before(*last).is_some();
            if must_exist || zeros::written(&bytes).is_some() {
                // No node writes to a backup, so its last segment can be read again.
                if !dir.with_file_name(MANIFEST).exists() {
                    snapshot.buffered.insert(name, bytes.into());
                }
                break;
            }
            segments.pop();
        }
        snapshot.segments = segments;
        Ok(snapshot)
    }

    /// All segments of a log to which no node writes, however damaged they and its checkpoint are.
    pub(super) fn of_damaged(dir: &Path) -> Result<Self, StoreError> {
        let mut snapshot = Snapshot { dir: dir.to_owned(), ..Snapshot::default() };
        let names = snapshot.directory_names()?;
        snapshot.segments = names.iter().filter_map(|name| segment_number(name)).collect();
        snapshot.segments.sort_unstable();
        Ok(snapshot)
    }

    /// Whether no segment is missing.
    fn is_unbroken(&self) -> bool {
        self.segments.iter().copied().eq(self.expected())
    }

    /// The segments that the log should have according to its checkpoint.
    pub(in crate::storage) fn expected(&self) -> impl Iterator<Item = u32> + '_ {
        self.start.removed.remaining(self.segments.last().copied())
    }

    /// The file of a segment.
    pub(in crate::storage) fn file(&self, segment: u32) -> io::Result<Arc<File>> {
        self.named(&file_name(segment))
    }

    fn named(&self, name: &str) -> io::Result<Arc<File>> {
        let open = self.open.get(name).cloned();
        open.map_or_else(|| File::open(self.dir.join(name)).map(Arc::new), Ok)
    }

    /// The current checkpoint, if compaction has removed segments since the snapshot was taken.
    pub(in crate::storage) fn later_start(&self) -> Result<Option<Checkpoint>, StoreError> {
        let mut now = Snapshot { dir: self.dir.clone(), ..Snapshot::default() };
        let start = Checkpoint::load(&mut now)?.map(|(start, _)| start);
        Ok(start.filter(|start| start.removed != self.start.removed))
    }

    /// The path of a segment, for linking it.
    pub(in crate::storage) fn path(&self, segment: u32) -> PathBuf {
        self.dir.join(file_name(segment))
    }

    /// The contents of a segment.
    pub(in crate::storage) fn read_segment(&self, segment: u32) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.read_segment_into(segment, &mut bytes).map(|()| bytes)
    }

    /// Replaces `bytes` by the contents of a segment.
    pub(in crate::storage) fn read_segment_into(
        &self,
        segment: u32,
        bytes: &mut Vec<u8>,
    ) -> io::Result<()> {
        if let Some(buffered) = self.buffered.get(&file_name(segment)) {
            buffered[..].clone_into(bytes);
            return Ok(());
        }
        let file = self.file(segment)?;
        bytes.resize(file.metadata()?.len() as usize, 0);
        file.read_exact_at(bytes, 0)
    }

    fn directory_names(&self) -> io::Result<Vec<FileName>> {
        let names = fs::read_dir(&self.dir)?.map(|entry| Ok(entry?.file_name().into_string().ok()));
        names.filter_map(io::Result::transpose).collect()
    }
}

/// Reads a segment to which a node may be appending. In the result, any data after the last intact
/// batch are a torn tail or damage.
fn read_active_segment(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = fs::read(path)?;
    let end = intact_prefix_len(&bytes);
    for _ in 0..SETTLING_TRIES {
        if zeros::written(&bytes[end..]).is_none() {
            break;
        }
        std::thread::sleep(PAUSE);
        let mut again = fs::read(path)?;
        // Nothing changed during the pause, so this is not a write in flight.
        if again == bytes {
            break;
        }
        if let Ok((header, _)) = batch::read(again.get(end..).unwrap_or_default()) {
            // The batch was being written. Cut after it, because the next one may be in flight too,
            // and waiting for a busy node would never end.
            again[end + header.stride()..].fill(0);
            return Ok(again);
        }
        bytes = again;
    }
    Ok(bytes)
}

/// The length of the chain of intact batches at the start of a segment.
fn intact_prefix_len(bytes: &[u8]) -> usize {
    let (mut end, mut before) = (0, None);
    while let Ok((header, _)) = batch::read(&bytes[end..])
        && before.is_none_or(|before| before == (header.batch.0, header.previous))
    {
        end += header.stride();
        before = Some((header.batch.0 + 1, header.link));
    }
    end
}

impl ReadOnlyLog for Snapshot {
    fn names(&mut self) -> io::Result<Vec<FileName>> {
        // While the snapshot is being taken, the checkpoint is looked up in the real directory.
        if self.segments.is_empty() {
            return self.directory_names();
        }
        let held = self.buffered.keys().filter(|name| segment_number(name).is_none()).cloned();
        Ok(held.chain(self.segments.iter().copied().map(file_name)).collect())
    }

    fn size(&mut self, name: &str) -> io::Result<u64> {
        match self.buffered.get(name) {
            Some(bytes) => Ok(bytes.len() as u64),
            None => Ok(self.named(name)?.metadata()?.len()),
        }
    }

    fn read_into(&mut self, name: &str, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        if let Some(held) = self.buffered.get(name) {
            let range = offset as usize..offset as usize + bytes.len();
            bytes.copy_from_slice(held.get(range).ok_or(ErrorKind::UnexpectedEof)?);
            return Ok(());
        }
        self.named(name)?.read_exact_at(bytes, offset)
    }

    fn place_for_index(&self) -> Arc<dyn IndexFiles> {
        Arc::new(ScratchFiles::default())
    }
}
