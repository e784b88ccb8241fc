//! Makes the runs of a running store anew from its log, after one of them was found damaged.
//!
//! Invariant: the log is only read. The result is one run without tombstones, of a moment that is
//! not before the store's last cut.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::reader::LogReader;
use super::recover::read_all;
use crate::storage::files::read_only::ReadOnlyLog;
use crate::storage::index::slots::Index;
use crate::storage::index::stored::Stored;
use crate::storage::log::checkpoint::Checkpoint;
use crate::storage::log::segment::Segments;
use crate::storage::{FileName, IndexFiles, IndexOptions, StoreError};

/// How often the log is read at most. Another thread may be removing segments at first.
const ATTEMPTS: u32 = 3;
/// The store's own cache stays in memory, so the rebuild gets its size divided by this.
const MEMORY_DIVISOR: u64 = 2;

/// The log in the directory of the index.
struct OwnLog(Arc<dyn IndexFiles>);

impl ReadOnlyLog for OwnLog {
    fn names(&mut self) -> io::Result<Vec<FileName>> {
        self.0.names()
    }

    fn size(&mut self, name: &str) -> io::Result<u64> {
        Ok(self.0.open(name)?.size())
    }

    fn read_into(&mut self, name: &str, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.0.open(name)?.fill(offset, bytes)
    }

    fn place_for_index(&self) -> Arc<dyn IndexFiles> {
        Arc::clone(&self.0)
    }
}

/// Makes one run of the whole log, in the place of runs that are gone. Blocks.
pub(in crate::storage) fn rebuild(lost: &Stored) -> Result<Stored, StoreError> {
    let mut attempt = 1;
    loop {
        match replay(lost) {
            Err(_) if attempt < ATTEMPTS => attempt += 1,
            result => return result,
        }
    }
}

fn replay(lost: &Stored) -> Result<Stored, StoreError> {
    let mut log = OwnLog(Arc::clone(&lost.files));
    let (start, _) = Checkpoint::load(&mut log)?.unwrap_or_default();
    let (segments, _) = Segments::list(&mut log, start.removed.clone())?;
    let options = IndexOptions { memory: lost.options.memory / MEMORY_DIVISOR, ..lost.options };
    let mut index = Index::new(options);
    index.stored = Some(lost.successor());
    let mut reading = LogReader::after(&start, index, None)?;
    read_all(&mut log, &segments, &start, &mut reading)?;
    if reading.last < lost.covered.max(start.made_after) {
        let why = format!("the log ends before batch {}", lost.covered.max(start.made_after).0);
        return Err(io::Error::new(ErrorKind::InvalidData, why).into());
    }
    let mut index = reading.replay.index;
    index.spill()?;
    let mut stored = index.stored.expect("it was given runs");
    if !stored.runs().is_empty() {
        // The store knows nothing of the cuts and the floors of this replay.
        let mut merge = stored.merge_from(0);
        merge.plan.id.cut = lost.cut;
        let merged = merge.run(&*stored.files, 0, &AtomicBool::new(false))?;
        stored.replace(&merge.inputs, merged);
        stored.remove_obsolete();
    }
    stored.failure.take().map_or(Ok(stored), |error| Err(error.into()))
}
