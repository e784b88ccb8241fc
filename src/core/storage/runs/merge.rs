//! Chooses runs to merge, and merges them.
//!
//! Runs of similar size are merged when there are four, so a row is rewritten about once for each
//! factor of four by which the index grows.
//!
//! Invariant: the merged runs are neighbours in age, so the result can take their place. A
//! tombstone is dropped only if no older run is left.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::rules::{Rule, holds};

use super::cursor::{Cursor, uncached};
use super::run::{Run, RunPlan};
use super::{NAME_FRONT, token_of};
use crate::storage::files::index_files::IndexFiles;

/// How many runs of similar size are merged.
const FAN_IN: usize = 4;
/// With more runs than this, the newest are merged whatever their sizes.
const RUNS_MAX: usize = 16;
/// All runs are merged when they have this many rows for each one that is needed, to free the disk.
const ROWS_PER_ENTRY_MAX: u64 = 3;
/// On a full disk a merge is worthwhile if it drops one row in so many.
const WASTE_DIVISOR: u64 = 16;
/// A merge looks at the free space whenever it has written so many bytes.
const ROOM_CHECK_BYTES: usize = 256 << 10;

/// For each slot that was reset, the first cut whose rows count.
pub(in crate::storage) type Floors = BTreeMap<Slot, u64>;

/// Of runs that are ordered from old to new, the first of those that should be merged with all newer
/// ones. `entries` is the number of rows that are needed.
pub(in crate::storage) fn first_to_merge(runs: &[Arc<Run>], entries: u64) -> Option<usize> {
    let all_rows: u64 = runs.iter().map(|run| run.rows()).sum();
    if runs.len() > 1 && all_rows > ROWS_PER_ENTRY_MAX * entries {
        return Some(0);
    }
    let mut first = runs.len().checked_sub(1)?;
    let mut newer_rows = runs[first].rows();
    // Cuts differ in size, so a run may be somewhat larger than the one after it.
    while first > 0 && runs[first - 1].rows() <= newer_rows.max(2 * runs[first].rows()) {
        first -= 1;
        newer_rows += runs[first].rows();
    }
    if runs.len() - first >= FAN_IN {
        return Some(first);
    }
    (runs.len() > RUNS_MAX).then(|| runs.len() - FAN_IN)
}

/// Whether a merge of these runs would free some space, if this many rows are needed.
pub(in crate::storage) fn has_waste(runs: &[Arc<Run>], rows: u64) -> bool {
    let all_rows: u64 = runs.iter().map(|run| run.rows()).sum();
    runs.len() > 1 && all_rows - all_rows / WASTE_DIVISOR > rows
}

/// About the size of the merge of these runs, if it keeps at most this many rows.
pub(in crate::storage) fn merged_bytes(runs: &[Arc<Run>], rows: u64) -> u64 {
    let all_rows: u64 = runs.iter().map(|run| run.rows()).sum();
    let bytes: u64 = runs.iter().map(|run| run.bytes()).sum();
    bytes.div_ceil(all_rows.max(1)) * rows.min(all_rows)
}

/// Some runs, and what their merge must know.
#[derive(Debug)]
pub(in crate::storage) struct Merge {
    /// From old to new.
    pub(in crate::storage) inputs: Vec<Arc<Run>>,
    /// Whether there is no older run.
    pub(in crate::storage) has_oldest: bool,
    pub(in crate::storage) floors: Floors,
    pub(in crate::storage) plan: RunPlan,
}

impl Merge {
    /// Writes the merged run, unless it is cancelled, or would leave less than `spare` bytes free. Blocks.
    pub(in crate::storage) fn run(
        &self,
        files: &dyn IndexFiles,
        spare: u64,
        cancel: &AtomicBool,
    ) -> io::Result<Run> {
        let keeps_tombstones = !self.has_oldest && holds(Rule::RunTombstones);
        Run::create(files, self.plan, &mut |writer| {
            let mut cursor =
                Cursor::seek(self.inputs.iter().rev(), &[], Token(u64::MAX), &uncached)?;
            let mut unchecked_bytes = 0;
            while let Some(row) = cursor.row() {
                if cancel.load(Ordering::Relaxed) {
                    return Err(io::Error::new(
                        ErrorKind::ConnectionAborted,
                        "the node is stopping",
                    ));
                }
                let floor = self.floors.get(&token_of(row.key).slot());
                let is_hidden = floor.is_some_and(|floor| row.cut < *floor)
                    && !(row.key.starts_with(&NAME_FRONT) && holds(Rule::NamesHaveNoSlot));
                if !is_hidden && (row.value.is_some() || keeps_tombstones) {
                    writer.add(row.key, row.value)?;
                    unchecked_bytes += row.key.len() + row.value.map_or(0, <[u8]>::len);
                }
                // The size of the result is only an estimate, because rows differ in length.
                if unchecked_bytes >= ROOM_CHECK_BYTES {
                    unchecked_bytes = 0;
                    files.check_room(spare)?;
                }
                cursor.advance(&uncached)?;
            }
            Ok(())
        })
    }
}
