//! Ring changes as people name them, their plans and their outcomes.
//!
//! Invariant: as for questions, fields are added, never renamed.

use serde::{Deserialize, Serialize};

/// A possible change. Members are given by name, or by ID as hex.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProposedChange {
    /// A node joins.
    Join {
        /// Its zone.
        zone: String,
        /// Its share of the data, relative to the others'.
        weight: u32,
    },
    /// A member leaves.
    Leave {
        /// Which one.
        member: String,
        /// Whether it is lost, with all data that only it had.
        #[serde(default)]
        lost: bool,
    },
    /// Another node replaces a member.
    Replace {
        /// Which one.
        member: String,
        /// The zone of a new one; that of the old one when `None`.
        zone: Option<String>,
        /// The member that replaces it; in a plan, a new one when `None`.
        #[serde(default)]
        with: Option<String>,
        /// Whether it is lost, with all data that only it had.
        #[serde(default)]
        lost: bool,
    },
    /// A member gets another share.
    Weight {
        /// Which one.
        member: String,
        /// Its new share.
        weight: u32,
    },
    /// A member gets another zone.
    Zone {
        /// Which one.
        member: String,
        /// Its new zone.
        zone: String,
    },
    /// Data is rebalanced across current members.
    Rebalance,
    /// Whether new members get data only after a rebalance (`true`), or at once.
    Manual(bool),
    /// These clients' tokens are valid no more.
    Revoke {
        /// Their numbers.
        tokens: Vec<u32>,
        /// Whether those revoked before are forgotten.
        #[serde(default)]
        only: bool,
    },
    /// Rebalancing pauses.
    Pause,
    /// It continues.
    Resume,
    /// Pending changes are cancelled.
    Abort,
}

/// The outcome of a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeOutcome {
    /// The epoch that has it.
    pub epoch: u32,
    /// Whether anything changed.
    pub changed: bool,
    /// How many partitions will get other replicas, because of this or of earlier changes.
    pub partitions: u32,
    /// Whether they wait because an operator paused rebalancing.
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
    /// How many there would be: a split moves no data.
    pub partitions_after: u32,
    /// How many partitions would get other replicas.
    pub rows: u32,
    /// Of these, how many would tolerate no failure at quorum while they change.
    pub rows_at_risk: u32,
    /// In how many partitions two replicas would share a zone.
    pub zones_shared: u32,
    /// How many partitions are rebalancing now.
    pub under_way: u32,
    /// The basis of the plan, as hex: members with their shares, and the replicas that partitions will have. While it stays the
    /// same, the same change has the same plan.
    #[serde(default)]
    pub basis: String,
    /// Whether new members get no data until an operator rebalances.
    #[serde(default)]
    pub manual: bool,
}

/// One member in a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedMember {
    /// Its name for people.
    pub name: String,
    /// Its zone.
    pub zone: String,
    /// Its share of the data, relative to the others'.
    pub weight: u32,
    /// `stays`, `joins` or `leaves`.
    pub fate: String,
    /// The slots it holds.
    pub slots: u32,
    /// The slots it would hold.
    pub slots_after: u32,
    /// The slots it would copy from others.
    pub copies: u32,
    /// The slots it would send to others.
    pub sends: u32,
    /// Whether it is a member that does not answer now.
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
