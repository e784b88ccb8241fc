//! The storage engine: a segmented write-ahead log that is also the store, and an index of it.
//!
//! Each shard has a directory of segments, which are append-only files of checksummed, atomic
//! batches. For each slot, a [`Store`] has the clock and an index that is ordered by (token, key)
//! and points to each value's bytes in the log. As in Bitcask (Sheehy and Smith, 2010), values are
//! not written a second time to a separate store. As in WiscKey (Lu and others, 2016), the index is
//! a log-structured merge-tree, of which memory holds a cache.
//!
//! A write has three stages. Once *staged*, it is visible to readers in this process.
//! [`Store::flush`] *appends* it to the log. It is *durable* when the syncer reports that the
//! batch's [`SyncJob`] is done.
//!
//! | module | contents | uses |
//! |---|---|---|
//! | `files` | the disk, real or in memory | |
//! | `log` | the file formats | `files` |
//! | `runs` | sorted files of rows | `files` |
//! | `index` | the keys, in runs and in their cache | `log`, `runs` |
//! | `recovery` | log replay and crash recovery | the four above |
//! | `store` | the [`Store`]: staging, appending, reading, compaction | `recovery` and above |
//! | `backup`, `repair` | verifying, copying and salvaging whole logs | `store` and above |
//! | `restore_guard` | the restore-detection file | `files` |
//!
//! The files are described byte by byte in `src/core/storage/README.md`.
//!
//! Invariant: after a crash the store holds every synced batch, then a prefix of the later batches,
//! and nothing else. A clock and the entries that belong to it change in the same batch. Not here:
//! the effect of a delta on an entry (`causality`, called by `shard`), and the requests that wait
//! for an fsync.

mod backup;
mod error;
mod files;
mod index;
mod log;
mod recovery;
mod repair;
mod restore_guard;
mod runs;
mod saved_journal;
mod store;
#[cfg(test)]
mod tests;
mod types;

pub use backup::check::{CheckReport, DetailedCheckReport, examine};
pub use backup::entries::{BackupEntry, read_entries, salvage_copy};
pub use backup::manifest::{MANIFEST, Manifest, Origin};
pub use backup::restore::restore;
pub use backup::scan::Damage;
pub use backup::typed::{TypedValue, typed_values};
pub use backup::verify::{CheckedLog, check_log};
pub use backup::writer::require_empty;
pub use backup::writer::{BackupError, BackupSummary, BackupWriter};
pub use error::StoreError;
pub use files::contents::{DiskCall, Fault};
pub use files::directory::DirectoryError;
pub use files::disk::{
    Disk, DiskRead, Examine, MakeHandle, SyncHandle, free_bytes, index_file_bytes, lacks_room,
};
pub use files::index_files::{Contents, IndexFiles, ReadableFile};
pub use files::memory::{MemoryDisk, MemoryMake, MemorySync};
pub use files::meta_files::MetaFiles;
pub use files::names::FileName;
pub use files::page_cache::{READS_PER_STEP, ReadJob, ReadTicket};
pub use files::read_only::ReadOnlyDisk;
pub use files::real::{RealDisk, RealMake, RealSync};
pub use index::deadlines::{Due, Expiry};
pub use index::hints::PackedHint;
pub use index::options::{IndexOptions, IndexStats};

pub use index::summary::Collection;
pub use log::checkpoint::Counters;
pub use repair::dump::{dump, is_foreign};
pub use repair::live::LiveRecord;
pub use repair::salvage::{SalvageReport, salvage};
pub use restore_guard::file::{
    NonceChoice, PreviousProcess, RestoreFile, RestoreFileError, boot_id,
};
pub use restore_guard::rollback::{ProcessEnd, Witness, note_end};
pub use saved_journal::{JournalEnd, SavedJournal};
pub use store::capacity::Footprint;
pub use store::compact::{CompactionProgress, UnmovableValue};
pub use store::fast_path::FoundKey;
pub use store::index_jobs::{IndexJob, IndexJobResult};
pub use store::jobs::{SegmentJob, SegmentJobResult, SyncJob};
pub use store::listed::IndexedKey;
pub use store::loading::ColdRows;
pub use store::read_ahead::Scan;
pub use store::{Opened, Options, Store};
pub use types::{
    Batch, Body, HintHead, HintId, KeyUse, LogEnd, Position, RangeContext, ReadResult,
    ValuePointer, VictimSegments,
};
