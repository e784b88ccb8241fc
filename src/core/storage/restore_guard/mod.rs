//! Detecting that a directory is an old copy.
//!
//! `file` is the record outside of the directory, and `past` decides what it proves. Not here: what a node does then
//! (`server`).

pub(super) mod file;
pub(super) mod rollback;
