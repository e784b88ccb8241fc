//! What recovery does with the files of the index: it resumes from the manifest if that belongs to
//! the log, and writes runs whenever the replayed entries do not fit into memory.
//!
//! Invariant: nothing in the files is believed unless the log has the very batch that the manifest
//! names, and every segment from there on.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::reader::LogReader;
use crate::storage::files::names::{MANIFEST_FILE, run_number};
use crate::storage::index::slots::Index;
use crate::storage::index::stored::Stored;
use crate::storage::log::checkpoint::Checkpoint;
use crate::storage::log::damage::read_file;
use crate::storage::log::segment::Segments;
use crate::storage::runs::merge::first_to_merge;
use crate::storage::{Disk, IndexFiles, IndexOptions, Options, StoreError};

/// No runs. All files of an earlier index are obsolete.
pub(in crate::storage) fn without_runs(
    files: Arc<dyn IndexFiles>,
    options: IndexOptions,
) -> io::Result<Stored> {
    let mut names = files.names()?;
    names.retain(|name| name == MANIFEST_FILE || run_number(name).is_some());
    let last_number = names.iter().filter_map(|name| run_number(name)).max().unwrap_or(0);
    let stored = Stored::new(files, options, last_number);
    stored.obsolete.replace(names);
    Ok(stored)
}

/// The log that is to be resumed.
pub(super) struct Log<'a> {
    pub(super) disk: &'a mut dyn Disk,
    pub(super) segments: &'a Segments,
    pub(super) start: &'a Checkpoint,
}

/// Reads the log from the place that the manifest names. The inner error says why the files of the
/// index cannot be used.
pub(super) fn resume(
    log: Log<'_>,
    stored: Stored,
    options: &Options,
) -> Result<io::Result<LogReader>, StoreError> {
    let stale = |why: &str| {
        Ok(Err(io::Error::new(ErrorKind::InvalidData, format!("{MANIFEST_FILE} {why}"))))
    };
    let (index, mut place) = match Index::resume(stored) {
        Ok(resumed) => resumed,
        Err(error) => return Ok(Err(error)),
    };
    let removed = &log.start.removed;
    if removed.start().0 > place.segment
        || removed.inner().iter().any(|range| range.next > place.segment)
    {
        return stale("is older than the last compaction");
    }
    place.ends.retain(|segment, _| log.segments.get(*segment).is_some());
    let mut reading = LogReader::resuming(index, &place, options.last_actor_nonce);
    let mut bytes = Vec::new();
    for file in &log.segments.all()[log.segments.before(place.segment).len()..] {
        bytes.resize(file.len as usize, 0);
        read_file(log.disk, &file.name, &mut bytes)?;
        let read = reading.segment(file.number, &file.name, &bytes);
        if reading.indexed.is_some() {
            break;
        }
        read?;
    }
    let stored = reading.replay.index.stored.as_ref().expect("it has been resumed");
    if let Some(error) = stored.failure.take() {
        return Ok(Err(error));
    }
    if reading.indexed.is_some() {
        return stale("is from another copy of the log, or from a later time");
    }
    let in_use = Vec::from_iter(stored.runs().iter().map(|run| run.file_name()));
    stored.obsolete.borrow_mut().retain(|name| name != MANIFEST_FILE && !in_use.contains(name));
    Ok(Ok(reading))
}

impl Index {
    /// Whether so much has been replayed that it should be written as a run.
    #[inline]
    pub(super) fn must_spill(&self) -> bool {
        self.unsaved.bytes > self.options.memory / 2 && self.stored.is_some()
    }

    /// Writes what has changed as a run without a manifest. Blocks.
    pub(super) fn spill(&mut self) -> io::Result<()> {
        self.begin_cut(false);
        let cut = self.continue_cut(usize::MAX).expect("it has copied all slots");
        let stored = self.stored.as_ref().expect("only an index with runs spills");
        stored.needs_manifest.set(true);
        stored.files.check_room(cut.bytes() + stored.kept_for_log)?;
        let run = cut.write_run(&*stored.files, stored.plan(cut.number, 0, cut.rows))?;
        self.on_cut_written(cut.number, run);
        self.drop_outdated_removals(usize::MAX);
        Ok(())
    }

    /// Merges runs while that is due, and removes the old ones. No valid manifest may name them.
    /// Blocks.
    pub(super) fn merge_now(&mut self) -> io::Result<()> {
        let stored = self.stored.as_mut().expect("only an index with runs merges");
        while let Some(first) = first_to_merge(&stored.runs(), self.counts.rows()) {
            let merge = stored.merge_from(first);
            let merged = merge.run(&*stored.files, 0, &AtomicBool::new(false))?;
            stored.replace(&merge.inputs, merged);
            stored.remove_obsolete();
        }
        Ok(())
    }
}
