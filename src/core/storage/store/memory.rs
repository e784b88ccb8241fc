//! Measures the memory that a store takes besides its cached entries.

use super::Store;

/// What some parts of a store take, in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StoreMemory {
    /// The filters and directories of the runs.
    pub(crate) runs: u64,
    /// What the changes that are in no run take besides their cached entries.
    pub(crate) unsaved: u64,
    /// The cached end of the log.
    pub(crate) tail: u64,
    /// The clocks and the empty cells of the slots.
    pub(crate) slots: u64,
}

impl Store {
    pub(crate) fn memory_by_part(&self) -> StoreMemory {
        let runs = self.index.stored.as_ref().map(|stored| stored.runs()).unwrap_or_default();
        StoreMemory {
            runs: runs.iter().map(|run| run.memory()).sum(),
            // The names, the notes of removals and the rows of a cut come to about half of what the
            // changes are counted with. The other half is their entries in the cache.
            unsaved: self.unsaved_bytes() / 2,
            tail: self.staging.tail.memory(),
            slots: self.index.slots_memory(),
        }
    }

    /// The memory of the delete log, in bytes.
    #[inline]
    pub(crate) fn delete_log_memory(&self) -> u64 {
        self.index.delete_log_memory()
    }
}
