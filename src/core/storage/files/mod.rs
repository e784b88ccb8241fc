//! The files of a log's directory, and the few calls that the store needs from a disk.
//!
//! `memory`, the disk of tests and the simulator, uses `disk`. That uses `notes`, `lock`, `names`, `private` and `zeros`. Not
//! here: what is in the files (`log`).

pub(super) mod contents;
pub(super) mod directory;
pub(super) mod disk;
pub(super) mod lock;
pub(super) mod memory;
pub(super) mod names;
pub(super) mod notes;
pub(super) mod open_files;
pub(super) mod private;
pub(super) mod real;
pub(super) mod zeros;
