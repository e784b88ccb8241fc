//! Backups: copying a running node's data, verifying the copy, and restoring it.
//!
//! - `writer` makes a backup, which has a `log_copy` of each log and a `manifest`.
//! - `check` compares a backup with its manifest, and uses `verify` for each log and its
//!   `live_values`.
//! - `restore` copies a backup into a data directory, and `entries` reads its keys, with `typed`
//!   for counters and collections.
//! - `snapshot` gives a stable view of a log that is in use, and `scan` finds the log's end and
//!   every damaged location.
//!
//! Not here: salvaging a damaged log (`repair`).

pub(super) mod check;
pub(super) mod entries;
pub(super) mod live_values;
pub(super) mod log_copy;
pub(super) mod manifest;
pub(super) mod restore;
pub(super) mod scan;
pub(super) mod snapshot;
pub(super) mod typed;
pub(super) mod verify;
pub(super) mod writer;
