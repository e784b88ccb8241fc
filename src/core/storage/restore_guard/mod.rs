//! Detects that a data directory was rolled back, for example restored from a backup or a snapshot.
//!
//! `file` is the record kept outside the directory, and `rollback` decides what that record proves.
//! Not here: how a node reacts (`server`).

pub(super) mod file;
pub(super) mod rollback;
