//! Blocking work on the files of the index, which the shard hands to other threads.
//!
//! Invariant: a job that fails changes nothing that the index or its manifest depends on. Not here:
//! when jobs are needed (`cuts`), and the threads (`server`).

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use crate::storage::index::cut::Cut;
use crate::storage::index::manifest::LogPlace;
use crate::storage::index::stored::remove_all;
use crate::storage::runs::merge::Merge;
use crate::storage::runs::run::{Run, RunName, RunPlan};
use crate::storage::{FileName, IndexFiles};

/// What the manifest of a cut names besides the cut. It is fixed when the cut begins.
#[derive(Debug)]
pub(super) struct Surroundings {
    pub(super) place: LogPlace,
    /// The runs before the cut's own.
    pub(super) runs: Vec<RunName>,
    /// The files that only earlier manifests name.
    pub(super) obsolete: Vec<FileName>,
    /// How many rows the index needs.
    pub(super) rows: u64,
}

/// A complete cut that has yet to be written.
#[derive(Debug)]
pub(super) struct Flush {
    pub(super) cut: Cut,
    pub(super) plan: RunPlan,
    pub(super) surroundings: Surroundings,
}

impl Flush {
    fn run(
        &self,
        files: &dyn IndexFiles,
        spare: u64,
        merged: &[FileName],
    ) -> io::Result<Option<Run>> {
        let Surroundings { place, runs, obsolete, .. } = &self.surroundings;
        let bytes = self.cut.bytes() + spare;
        if files.check_room(bytes).is_err() {
            // This spoils the manifest until the next one is written, but a rebuild only costs time.
            remove_all(files, obsolete);
            remove_all(files, merged);
            files.check_room(bytes)?;
        }
        let run = self.cut.write_run(files, self.plan)?;
        let runs = Vec::from_iter(runs.iter().copied().chain(run.as_ref().map(|it| it.name)));
        self.cut.write_manifest(files, place, &runs)?;
        remove_all(files, obsolete);
        Ok(run)
    }
}

#[derive(Debug)]
pub(super) enum Work {
    /// It must leave `spare` bytes of the disk free, and may remove the `merged` runs for that.
    Flush { flush: Arc<Flush>, spare: u64, merged: Vec<FileName> },
    /// It writes about `bytes`, and must leave `spare` bytes of the disk to the log.
    Merge { merge: Merge, bytes: u64, spare: u64, cancel: Arc<AtomicBool> },
}

/// Writes a cut, or merges runs. It can run on any thread, and one job of each kind at a time.
#[derive(Debug)]
pub struct IndexJob {
    pub(super) files: Arc<dyn IndexFiles>,
    pub(super) work: Work,
}

/// The outcome of an [`IndexJob`].
#[derive(Debug)]
pub struct IndexJobResult {
    pub(super) work: Work,
    pub(super) run: io::Result<Option<Run>>,
}

impl IndexJob {
    /// Runs the job. Blocks until it is done.
    pub fn run(mut self) -> IndexJobResult {
        let files = &*self.files;
        let run = match &self.work {
            Work::Flush { flush, spare, merged } => flush.run(files, *spare, merged),
            Work::Merge { merge, bytes, spare, cancel } => {
                let room = files.check_room(bytes + spare);
                room.and_then(|()| merge.run(files, *spare, cancel)).map(Some)
            }
        };
        if let (Work::Flush { flush, .. }, Ok(_)) = (&mut self.work, &run)
            && let Some(flush) = Arc::get_mut(flush)
        {
            // That takes up to 9 ms, which the shard's thread does not have.
            flush.cut.free_copies();
        }
        IndexJobResult { work: self.work, run }
    }
}

impl IndexJobResult {
    /// Why the job has failed, if it has.
    pub fn error(&self) -> Option<&io::Error> {
        self.run.as_ref().err()
    }

    /// Whether the job was to merge runs.
    pub fn is_merge(&self) -> bool {
        matches!(self.work, Work::Merge { .. })
    }
}
