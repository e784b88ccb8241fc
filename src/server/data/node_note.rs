//! `node.note`, the metadata file in which a data directory describes itself.
//!
//! Invariant: a later release reads what an earlier one wrote. Not here: the rest of the directory
//! (`data_directory`).

use std::io;
use std::net::SocketAddr;

use ringdove_core::storage::{Batch, ProcessEnd};
use ringdove_protocol::pack::{pack, unpack};
use ringdove_protocol::wire::PROTOCOL_MAX;
use serde::{Deserialize, Serialize};

/// The names of the metadata files, without the extension `.note`.
pub(in crate::server) const NODE: &str = "node";
pub(in crate::server) const CONTROL: &str = "control";
/// The protocol of a directory is this much higher than its format.
const PROTOCOL_ABOVE_FORMAT: u16 = 3;
/// The newest format that this release opens.
pub(crate) const NEWEST_FORMAT: u16 = format_for(PROTOCOL_MAX);

/// The format of a directory that needs this protocol. Each protocol switch raises the format,
/// because every release refuses a later format before it reads anything else.
pub(in crate::server) const fn format_for(protocol: u16) -> u16 {
    protocol - PROTOCOL_ABOVE_FORMAT
}

/// The newest protocol whose data a directory of this format may hold.
pub(in crate::server) const fn protocol_of(format: u16) -> u16 {
    format + PROTOCOL_ABOVE_FORMAT
}

/// The directory's description of itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::server) struct NodeNote {
    /// The directory's format.
    pub(in crate::server) format: u16,
    /// The number of shards.
    pub(in crate::server) shards: u16,
    /// The nonce (random part) of the last process's actor ID.
    #[serde(rename = "life")]
    pub(in crate::server) actor_nonce: u64,
    /// How often a node was started on the directory.
    pub(in crate::server) starts: u64,
    /// The directory ID, which only copies of this directory share. Zeros in format 1.
    #[serde(default)]
    pub(in crate::server) directory: [u64; 2],
    /// How the processes under earlier actor IDs ended. A restore-detection file that names one of
    /// them is only stale, and shows no loss.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(in crate::server) ended: Vec<ProcessEnd>,
    /// The node ID under which the last process started. Zeros if it was not recorded.
    #[serde(default)]
    pub(in crate::server) used_by: [u64; 2],
    /// The address that the last process advertised, if it was recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::server) addr: Option<SocketAddr>,
    /// The last durable batch of each log when the node last started or stopped. A copy whose logs
    /// end earlier is incomplete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(in crate::server) reached: Vec<u64>,
    /// Whether the directory is a backup, which is complete only with its manifest.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::server) backup: bool,
    /// Whether a log was replaced by its salvaged part, and no process has acted on that yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::server) salvaged: bool,
    /// Whether the directory was restored from a backup, and no process has acted on that yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::server) restored: bool,
}

impl NodeNote {
    /// The directory ID, which names the restore-detection file.
    pub(in crate::server) fn directory_id(&self) -> u128 {
        let [high, low] = self.directory;
        u128::from(high) << 64 | u128::from(low)
    }

    /// The last batch of a shard's log that is known to be durable. 0 if that is unknown.
    pub(in crate::server) fn synced(&self, shard: u16) -> Batch {
        Batch(self.reached.get(usize::from(shard)).copied().unwrap_or(0))
    }
}

/// A node ID in the form of [`NodeNote::used_by`].
pub(in crate::server) fn halves(id: u128) -> [u64; 2] {
    [(id >> 64) as u64, id as u64]
}

pub(in crate::server) fn encode_node(note: &NodeNote) -> Vec<u8> {
    pack(note)
}

pub(in crate::server) fn decode_node(bytes: &[u8]) -> io::Result<NodeNote> {
    let invalid = |why: String| io::Error::new(io::ErrorKind::InvalidData, why);
    let note: NodeNote =
        unpack(bytes).map_err(|error| invalid(format!("node.note cannot be read: {error}")))?;
    if note.format > NEWEST_FORMAT {
        let why = format!(
            "the directory has format {}; this release knows formats up to {NEWEST_FORMAT}; use a later release",
            note.format
        );
        return Err(invalid(why));
    }
    if !note.shards.is_power_of_two() {
        return Err(invalid(format!("node.note speaks of {} shards", note.shards)));
    }
    Ok(note)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mark_of_a_restore_keeps_its_bytes_and_is_left_out_without_one() {
        let note = |restored| NodeNote {
            format: NEWEST_FORMAT,
            shards: 1,
            starts: 3,
            directory: [1, 2],
            restored,
            ..NodeNote::default()
        };
        let (with, without) = (encode_node(&note(true)), encode_node(&note(false)));
        assert!(with.ends_with(b"\xa8restored\xc3"));
        assert!(!without.windows(8).any(|bytes| bytes == b"restored"));
        assert!(decode_node(&with).unwrap().restored && !decode_node(&without).unwrap().restored);
    }
}
