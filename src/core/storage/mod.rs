//! The log is the store: entry heads and hints in checksummed, all-or-nothing batches.
//!
//! One directory per shard holds segments, append-only files of batches. A [`Store`] keeps in memory, per slot, the
//! clock and an index ordered by (token, key) with the place of each value's bytes. Staged data are visible at once to
//! readers in this process, are appended by [`Store::flush`], and are durable when the syncer reports the batch's
//! [`SyncJob`] done. (Bitcask, Sheehy and Smith 2010, for the index in memory; the write-ahead log is never written
//! twice.)
//!
//! | chapter | what is in it | uses |
//! |---|---|---|
//! | `files` | the disk, real or in memory | |
//! | `log` | what is in the files | `files` |
//! | `index` | the keys in memory | `log` |
//! | `opening` | reading a log back | the three above |
//! | `store` | the [`Store`]: staging, appending, reading, compaction | `opening` and above |
//! | `backup`, `repair` | checks, copies and salvage of whole logs | `store` and above |
//! | `detection` | the restore-detection file | `files` |
//!
//! The files are described byte by byte on the page about formats (`src/docs/formats.md`).
//!
//! Invariant: after a crash the store holds every synced batch whole, then a prefix of the later ones, and nothing
//! else. A clock and the entries that belong to it change in one batch. Not here: the effect of a delta on an entry
//! (`causality`, called by `shard`), and the requests that wait for a sync.

mod backup;
mod error;
mod files;
mod index;
mod log;
mod recovery;
mod repair;
mod restore_guard;
mod store;
#[cfg(test)]
mod tests;
mod types;

pub use backup::check::{CheckReport, DetailedCheckReport, check, examine};
pub use backup::entries::read_entries;
pub use backup::manifest::{MANIFEST, Manifest, Origin};
pub use backup::restore::{restore, restore_with};
pub use backup::scan::Damage;
pub use backup::verify::{CheckedLog, check_log};
pub use backup::writer::require_empty;
pub use backup::writer::{BackupError, BackupSummary, BackupWriter};
pub use error::StoreError;
pub use files::contents::{DiskCall, Fault};
pub use files::directory::DirectoryError;
pub use files::disk::{
    Disk, DiskRead, Examine, Extract, FileName, FileRead, MakeHandle, ReadTicket, SyncHandle,
    free_bytes, key_file_bytes, lacks_room,
};
pub use files::memory::{MemoryDisk, MemoryMake, MemorySync};
pub use files::notes::MetaFiles;
pub use files::real::{RealDisk, RealMake, RealSync};
pub use index::expiries::Expiry;
pub use log::checkpoint::Counters;
pub use repair::dump::{dump, is_foreign};
pub use repair::live::LiveRecord;
pub use repair::salvage::{SalvageReport, salvage};
#[doc(hidden)]
pub use restore_guard::file::RestoreFile as Page;
pub use restore_guard::file::{NonceChoice, PreviousRun, RestoreFile, RestoreFileError};
pub use restore_guard::rollback::{RunEnd, Witness, note_end};
pub use store::compact::{CompactionProgress, UnmovableValue};
pub use store::fast_path::FoundKey;
pub use store::jobs::{SegmentJob, SegmentJobResult, SyncJob};
pub use store::listed::IndexedKey;
pub use store::{Opened, Options, Store};
pub use types::{
    Batch, Body, HintHead, HintId, LogEnd, Position, ReadResult, ValuePointer, VictimSegments,
};
