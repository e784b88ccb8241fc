//! Requests about the whole cluster that the released [`Question`](super::Question) cannot hold.
//!
//! They travel as MessagePack with named fields, in frames of the kind
//! [`Kind::Cluster`](super::Kind::Cluster). Not here: how a change is decided (`control`).

use serde::{Deserialize, Serialize};

use super::{
    ChangePage, ChangePlan, ChangeQuery, ChangeSet, KeyQuery, PlacementInfo, TypedKeyPage,
};
use crate::ring::steps::SettingChange;
use crate::ring::{BucketPattern, BucketPolicy};

/// A request about the cluster's settings or keys. Since protocol 7.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterRequest {
    /// Lists the bucket policies. The response is a [`PolicyList`].
    Policies,
    /// Changes a setting. The response is that of any other ring change.
    Change(SettingChange),
    /// Like [`Question::Change`](super::Question::Change), for changes that include the copies.
    Apply {
        /// The basis of the plan that the operator has seen. Empty if any will do.
        basis: String,
        /// The changes.
        set: ChangeSet,
    },
    /// Plans changes without making them. The response is a [`ClusterAnswer::Plan`].
    Plan(ChangeSet),
    /// Shows the copies and the zones. The response is a [`ClusterAnswer::Placement`].
    Placement,
    /// Lists keys with their types. The response is a [`ClusterAnswer::Keys`].
    Keys(KeyQuery),
    /// Asks which keys have changed since a cursor. The response is a [`ClusterAnswer::Changes`].
    Changes(ChangeQuery),
}

/// The answer to a [`ClusterRequest`] that the released [`Answer`](super::Answer) cannot hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterAnswer {
    /// The answer to [`ClusterRequest::Plan`].
    Plan(Box<ChangePlan>),
    /// The answer to [`ClusterRequest::Placement`]; `None` from a node that is in no cluster.
    Placement(Option<PlacementInfo>),
    /// The answer to [`ClusterRequest::Keys`].
    Keys(TypedKeyPage),
    /// The answer to [`ClusterRequest::Changes`].
    Changes(ChangePage),
}

/// The bucket policies in the ring of the node that answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyList {
    /// The policies, sorted by their patterns.
    pub policies: Vec<(BucketPattern, BucketPolicy)>,
}
