//! The progress of rebalancing and of catching up, which the released
//! [`Status`](crate::wire::Status) has only among its sentences.
//!
//! Invariant: as for questions, fields are added, never renamed.

use serde::{Deserialize, Serialize};

/// How far the copying of data between members has got.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ProgressInfo {
    /// `None` if no replica is being moved, added or removed.
    pub rebalancing: Option<RebalancingInfo>,
    /// A sentence about the members that copy writes which they have missed. `None` if there are
    /// none, and during a rebalancing.
    pub catching_up: Option<String>,
    /// The cause and the remedy for each copy that is stuck, as sentences.
    pub stuck_copies: Vec<String>,
}

impl ProgressInfo {
    /// The sentence about rebalancing, or else the one about catching up.
    pub fn summary(&self) -> Option<&str> {
        self.rebalancing.as_ref().map(|it| &*it.text).or(self.catching_up.as_deref())
    }
}

/// The progress of a rebalancing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RebalancingInfo {
    /// How many replicas of partitions have been moved, added or removed.
    pub replicas_done: u32,
    /// The sum of the replicas that are done and those that are left.
    pub replicas_total: u32,
    /// The share of the bytes that is copied, from 0 to 100. `None` while rebalancing is paused or
    /// waits for members, and if the members report no bytes.
    pub bytes_percent: Option<u8>,
    /// The figures, the rate and the remaining time, as a sentence.
    pub text: String,
}
