//! Opening a log, and recovery after a crash.
//!
//! `recover` has `reading` go through the segments, or their `key_files`, up to the log's end, and `mending` repair that end. `reading` gives the records
//! to `replay`, which applies them to the index and to `minted`, the counters of the previous process. Not here: logs too damaged to be opened (`repair`).

mod key_files;
pub(super) mod minted;
mod reader;
pub(super) mod recover;
pub(super) mod replay;
pub(super) mod tail_repair;
