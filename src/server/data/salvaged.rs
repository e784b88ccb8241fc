//! What a salvage leaves in a data directory: the damaged files, and a record of what it lost.
//!
//! Both are in one directory, such as `shard-0.damaged-1`, so the report of a loss survives restarts
//! and ends when an operator removes that directory. Not here: the salvage itself (`note_salvage`,
//! `node::salvage`).

use std::io;
use std::path::Path;

use ringdove_core::storage::MetaFiles;
use ringdove_protocol::pack::{pack, unpack};
use serde::{Deserialize, Serialize};

/// The name of the directories with damaged metadata files, without `.damaged-N`.
pub(in crate::server) const KEPT_NOTES: &str = "notes";
/// The name of the metadata file with a [`Loss`].
const LOSS: &str = "loss";

/// What a salvage could not recover.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::server) struct Loss {
    /// The lost data, in words.
    pub(in crate::server) what: String,
    /// Whether other replicas of all the node's data had answered before the salvage.
    pub(in crate::server) has_replicas: bool,
}

impl Loss {
    /// Records the loss durably, in the directory with the damaged files.
    pub(in crate::server) fn save(&self, damaged: &Path) -> io::Result<()> {
        MetaFiles::open(damaged).map_err(io::Error::other)?.save(LOSS, &pack(self))
    }
    /// The loss that is recorded beside these damaged files, if any.
    pub(in crate::server) fn load(damaged: &Path) -> io::Result<Option<Loss>> {
        let bytes = MetaFiles::read(damaged, LOSS)?;
        bytes
            .map(|bytes| unpack(&bytes).map_err(|why| io::Error::other(why.to_string())))
            .transpose()
    }
}
