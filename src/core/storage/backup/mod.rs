//! Checking the data of a node, copying them while it runs, and restoring the copy.
//!
//! `writer` makes a backup: a `log_copy` of each log, and a `manifest`. `check` compares all of it with the manifest,
//! and has `verify` check each log; `restore` copies it back, and `entries` reads its keys. A log is read through a `snapshot`, and `scan` finds its
//! end and every damaged place. Not here: saving what a damaged log still has (`repair`).

pub(super) mod check;
pub(super) mod entries;
pub(super) mod log_copy;
pub(super) mod manifest;
pub(super) mod restore;
pub(super) mod scan;
pub(super) mod snapshot;
pub(super) mod verify;
pub(super) mod writer;
