//! Where a cluster keeps its copies, and plans that may change that.
//!
//! These types extend [`RingInfo`](crate::wire::RingInfo) and [`PlanInfo`].
//!
//! Invariant: as for questions, fields are added, never renamed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ring::Copies;
use crate::wire::{LatencyInfo, PlanInfo, ProgressInfo};

/// The replication factor and the zones, with their unfinished changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PlacementInfo {
    /// The ring's epoch.
    pub epoch: u32,
    /// The replication factor. During a change it is the new one.
    pub copies: Copies,
    /// While the replication factor changes, the one to which an abort returns. After an abort it
    /// equals `copies` until all replica sets are back at that size.
    pub previous: Option<Copies>,
    /// Every zone that has members or copies, by name. Members without a zone are under `""`.
    pub zones: Vec<ZoneInfo>,
    /// The members that hand over their partitions in order to change zones.
    pub zone_changes: Vec<ZoneChange>,
    /// The most bytes per second that one member copies, if there is a limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_rate: Option<u64>,
    /// The progress of rebalancing. A node collects the copied bytes from the members when it is
    /// asked for its status, so ask for that first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<ProgressInfo>,
    /// The memory of the node that answers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_memory: Option<super::memory::MemoryInfo>,
    /// The latencies of the members that are up, by their node IDs. A member reports none in its
    /// first seconds.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub latencies: BTreeMap<String, LatencyInfo>,
}

impl PlacementInfo {
    /// Whether a change of copies, or of a member's zone, is unfinished.
    pub fn is_changing(&self) -> bool {
        self.previous.is_some() || !self.zone_changes.is_empty()
    }

    /// The zone to which the member with this node ID is changing, if any.
    pub fn next_zone(&self, id: &str) -> Option<&str> {
        self.zone_changes.iter().find(|change| change.id == id).map(|change| change.to.as_str())
    }
}

/// One zone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ZoneInfo {
    /// The zone's name.
    pub name: String,
    /// How many replicas of each key it should have; `None` unless copies are counted by zone.
    pub copies: Option<u8>,
    /// How many members it has, including those that are leaving it.
    pub members: u32,
    /// How many of them are up.
    pub members_up: u32,
}

/// A member that is changing its zone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ZoneChange {
    /// The member's name.
    pub name: String,
    /// The member's node ID, as hex.
    pub id: String,
    /// The zone in which it counts until it has handed over its partitions.
    pub from: String,
    /// Its next zone.
    pub to: String,
}

/// The plan of a [`ChangeSet`](crate::wire::ChangeSet).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ChangePlan {
    /// The members' shares before and after, and the data that moves.
    pub info: PlanInfo,
    /// The replication factor now.
    pub copies_before: Copies,
    /// The replication factor after the changes.
    pub copies_after: Copies,
    /// Consequences that the figures do not show.
    pub warnings: Vec<PlanWarning>,
}

/// A consequence of a change that an operator should know beforehand.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PlanWarning {
    /// The kind of warning, for programs. It stays the same when the wording changes.
    pub code: String,
    /// The consequence and what helps, as sentences.
    pub text: String,
}
