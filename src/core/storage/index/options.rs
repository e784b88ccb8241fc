//! The settings of the index, and its statistics.

/// The approximate memory of an item in the queue of deadlines.
pub(super) const DEADLINE_BYTES: u64 = 96;
/// The queue of deadlines may take the cache's size divided by this.
const DEADLINES_DIVISOR: u64 = 8;

/// The settings of the index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IndexOptions {
    /// Whether the index has files. Otherwise all entries stay in memory, and existing files are
    /// ignored.
    pub is_on_disk: bool,
    /// Whether the files have the names of the keys in byte order. Only a tool's files lack them.
    pub has_names: bool,
    /// Whether opening makes the files anew, and so reads and checks the whole log.
    pub is_rebuilt: bool,
    /// The size of the cache in bytes.
    pub memory: u64,
    /// The size of a block in a run.
    pub block_bytes: usize,
    /// A key with up to this many subkeys is loaded and evicted as a whole.
    pub small_entries: u64,
    /// A cut is taken when the log has grown by this many bytes, which bounds the replay after a
    /// crash.
    pub replay_bytes: u64,
}

impl IndexOptions {
    /// An index of any size without files.
    pub const IN_MEMORY: Self = IndexOptions {
        is_on_disk: false,
        has_names: true,
        is_rebuilt: false,
        memory: u64::MAX,
        block_bytes: 4 << 10,
        small_entries: 1_024,
        replay_bytes: 256 << 20,
    };

    /// The settings of a tool that reads a log of any size once.
    pub fn for_tool() -> Self {
        IndexOptions {
            is_on_disk: true,
            has_names: false,
            memory: 24 << 20,
            ..IndexOptions::IN_MEMORY
        }
    }

    /// The capacity of the queue of deadlines.
    pub(super) fn deadlines(&self) -> usize {
        (self.memory / DEADLINES_DIVISOR / DEADLINE_BYTES).clamp(4, 1 << 20) as usize
    }
}

/// What the index has done since it was opened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct IndexStats {
    /// Requests whose key needed no row of a run.
    pub hits: u64,
    /// Requests whose key did.
    pub misses: u64,
    /// Entries that have left the cache.
    pub evictions: u64,
    /// Cuts that were written.
    pub flushes: u64,
    /// Merges that were completed.
    pub merges: u64,
    /// How often the runs were made anew from the log, because they could not be trusted.
    pub rebuilds: u64,
    /// Blocks for which the caller's thread may have waited.
    pub blocking_reads: u64,
    /// The current number of runs.
    pub runs: u64,
}
