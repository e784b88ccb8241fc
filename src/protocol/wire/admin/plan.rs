//! Ring changes as operators request them, with their plans and outcomes.
//!
//! Invariant: as for questions, fields are added, never renamed.

use serde::{Deserialize, Serialize};

/// A change of the ring. Members are given by name, or by ID as hex.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProposedChange {
    /// A node joins.
    Join {
        /// The node's zone.
        zone: String,
        /// The node's share of the data, relative to the others'.
        weight: u32,
    },
    /// A member leaves.
    Leave {
        /// The leaving member.
        member: String,
        /// Whether the member is lost, with all data that only it had.
        #[serde(default)]
        lost: bool,
    },
    /// Another node replaces a member.
    Replace {
        /// The member that is replaced.
        member: String,
        /// The zone of a new node; `None` for that of the replaced member.
        zone: Option<String>,
        /// The replacing member. In a plan, `None` stands for a new node.
        #[serde(default)]
        with: Option<String>,
        /// Whether the replaced member is lost, with all data that only it had.
        #[serde(default)]
        lost: bool,
    },
    /// A member gets another share of the data.
    Weight {
        /// The member.
        member: String,
        /// The member's new weight.
        weight: u32,
    },
    /// A member gets another zone.
    Zone {
        /// The member.
        member: String,
        /// The member's new zone.
        zone: String,
    },
    /// Data is rebalanced across current members.
    Rebalance,
    /// Whether new members get data only after a rebalance (`true`), or at once.
    Manual(bool),
    /// Access tokens are revoked.
    Revoke {
        /// The numbers of the tokens.
        tokens: Vec<u32>,
        /// Whether these replace the list of revoked tokens, instead of being added to it.
        #[serde(default)]
        only: bool,
    },
    /// Rebalancing pauses.
    Pause,
    /// Rebalancing continues after a pause.
    Resume,
    /// Pending changes are cancelled.
    Abort,
}

/// The outcome of a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeOutcome {
    /// The epoch of the ring that has the change.
    pub epoch: u32,
    /// Whether anything changed.
    pub changed: bool,
    /// How many partitions will get other replicas, because of this or of earlier changes.
    pub partitions: u32,
    /// Whether those partitions wait because an operator has paused rebalancing.
    #[serde(default)]
    pub paused: bool,
}

/// The plan of a change. Shares are counted in slots, of which there are 16,384.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanInfo {
    /// The epoch of the ring that would be changed.
    pub epoch: u32,
    /// How many replicas partitions should have.
    pub copies: u8,
    /// Every member, and the nodes that would join.
    pub members: Vec<PlannedMember>,
    /// The data that would move, by pair of members.
    pub links: Vec<PlannedLink>,
    /// How many partitions there are.
    pub partitions: u32,
    /// How many partitions there would be. Splitting a partition moves no data.
    pub partitions_after: u32,
    /// How many partitions would get another replica set.
    pub rows: u32,
    /// How many of those would tolerate no failure at quorum while they change.
    pub rows_at_risk: u32,
    /// In how many partitions two replicas would share a zone.
    pub zones_shared: u32,
    /// How many partitions are rebalancing now.
    pub under_way: u32,
    /// A fingerprint, as hex, of the members with their weights and of the replica sets that
    /// partitions will have. While it stays the same, the same change has the same plan.
    #[serde(default)]
    pub basis: String,
    /// Whether new members get no data until an operator rebalances.
    #[serde(default)]
    pub manual: bool,
}

/// One member in a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedMember {
    /// The member's name.
    pub name: String,
    /// The member's zone.
    pub zone: String,
    /// The member's share of the data, relative to the others'.
    pub weight: u32,
    /// `stays`, `joins` or `leaves`.
    pub fate: String,
    /// How many slots the member holds.
    pub slots: u32,
    /// How many slots the member would hold.
    pub slots_after: u32,
    /// How many slots the member would copy from others.
    pub copies: u32,
    /// How many slots the member would send to others.
    pub sends: u32,
    /// Whether the member is unreachable now.
    #[serde(default)]
    pub down: bool,
}

/// The data that one member would copy from another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedLink {
    /// The name of the sender.
    pub from: String,
    /// The name of the member that copies.
    pub to: String,
    /// How many slots.
    pub slots: u32,
}
