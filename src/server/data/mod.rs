//! The node's configuration and data directory, and the threads that wait for its disk.
//!
//! - `config` and `options` are the settings of a node.
//! - `data_directory` opens a directory, with `node_note` and `new_directory`.
//! - `note_salvage` replaces damaged metadata files, and `salvaged` records what a salvage lost.
//! - `backup`, `describe`, `revoked` and `standalone` read a directory without starting a node.
//! - `syncer`, `segment_worker` and `pool` are the disk threads of each shard.
//! - `watchdog` observes the node's threads, and `disk_probe` its disk.
//! - `growth` forecasts when the disk will be full.
//! - `journal_file` keeps the feed's journals over a graceful restart.

pub(super) mod backup;
pub(super) mod config;
pub(super) mod data_directory;
pub(super) mod describe;
mod disk_probe;
pub(super) mod growth;
pub(super) mod journal_file;
mod new_directory;
pub(super) mod node_note;
pub(super) mod note_salvage;
pub(super) mod pool;
pub(super) mod revoked;
pub(super) mod salvaged;
pub(super) mod segment_worker;
pub(super) mod standalone;
pub(super) mod syncer;
pub(super) mod upkeep_file;
pub(super) mod watchdog;
