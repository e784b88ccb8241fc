//! The files of a log's directory, and the interface between the store and a disk.
//!
//! `disk` defines the interface. `real` implements it on a file system, and `memory` for tests and
//! the simulator. The other modules are their building blocks, such as locks, file names and
//! atomically replaced meta files. Not here: the contents of the files (`log`).

pub(super) mod contents;
pub(super) mod directory;
pub(super) mod disk;
mod free_space;
pub(super) mod index_files;
mod last_page;
pub(super) mod lock;
pub(super) mod memory;
mod memory_pages;
pub(super) mod meta_files;
pub(super) mod names;
pub(super) mod open_files;
pub(super) mod page_cache;
pub(super) mod private;
pub(super) mod read_only;
pub(super) mod real;
pub(super) mod real_index_files;
pub(super) mod zeros;
