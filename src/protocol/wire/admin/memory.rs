//! How a node's memory is divided, and how much of it is in use.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The memory of one node, in bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemoryInfo {
    /// What the node may use; `None` if its system does not say.
    pub available: Option<u64>,
    /// The resident set of its process.
    pub resident: u64,
    /// The parts among which the memory is divided, by name.
    pub parts: BTreeMap<String, MemoryUse>,
}

/// One part of a node's memory, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemoryUse {
    /// What the part takes.
    pub used: u64,
    /// What it may take; `None` if it has no limit.
    pub limit: Option<u64>,
}
