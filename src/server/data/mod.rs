//! The node's configuration and data directory, and the threads that wait for its disk.
//!
//! `data_directory` → `config` → `syncer`; `backup`, `described` and `data_directory` → `node_note`; `data_directory` →
//! `new_directory`.

pub(super) mod backup;
pub(super) mod config;
pub(super) mod data_directory;
pub(super) mod describe;
pub(super) mod growth;
mod new_directory;
pub(super) mod node_note;
pub(super) mod options;
pub(super) mod revoked;
pub(super) mod segment_worker;
pub(super) mod standalone;
pub(super) mod syncer;
