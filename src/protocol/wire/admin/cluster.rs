//! Requests about the whole cluster other than a [`Question`](crate::wire::Question).
//!
//! They travel as MessagePack with named fields, in frames of the kind
//! [`Kind::Cluster`](crate::wire::Kind::Cluster). Not here: how a change is decided (`control`).

use std::iter::Sum;

use serde::{Deserialize, Serialize};

use crate::ring::steps::SettingChange;
use crate::ring::{BucketPattern, BucketPolicy, RedisSettings};
use crate::wire::{
    Activity, ActivityQuery, ChangePage, ChangePlan, ChangeQuery, ChangeSet, DeleteKeys,
    DeletedKeys, KeyBounds, KeyQuery, PlacementInfo, TypedKeyPage,
};

/// A request about the cluster's settings or keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterRequest {
    /// Lists the bucket policies. The response is a [`PolicyList`].
    Policies,
    /// Changes a setting. The response is that of any other ring change.
    Change(SettingChange),
    /// Like [`Question::Change`](crate::wire::Question::Change), for changes that include the copies.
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
    /// Lists a range of keys in byte order. The response is a [`ClusterAnswer::Keys`].
    SortedKeys {
        /// The page. Its cursor is that of a sorted list.
        query: KeyQuery,
        /// The range in each bucket.
        bounds: KeyBounds,
    },
    /// Shows the node's key cache. The response is a [`ClusterAnswer::KeyCache`].
    KeyCache,
    /// Asks for the size of the versions on the node. The response is a
    /// [`ClusterAnswer::HistoryBytes`].
    HistoryBytes,
    /// Asks what the clients of all nodes do. The response is a [`ClusterAnswer::Activity`].
    Activity(ActivityQuery),
    /// Asks for the time by the slowest clock of the members. The response is a
    /// [`ClusterAnswer::EarliestClock`].
    EarliestClock,
    /// Deletes many keys. The response is a [`ClusterAnswer::Deleted`].
    Delete(DeleteKeys),
    /// Asks for the mapped databases and the notifications. The response is a
    /// [`ClusterAnswer::RedisSettings`].
    RedisSettings,
}

/// The answer to a [`ClusterRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "a released variant cannot be boxed")]
pub enum ClusterAnswer {
    /// The answer to [`ClusterRequest::Plan`].
    Plan(Box<ChangePlan>),
    /// The answer to [`ClusterRequest::Placement`]; `None` from a node that is in no cluster.
    Placement(Option<PlacementInfo>),
    /// The answer to [`ClusterRequest::Keys`].
    Keys(TypedKeyPage),
    /// The answer to [`ClusterRequest::Changes`].
    Changes(ChangePage),
    /// The answer to [`ClusterRequest::KeyCache`].
    KeyCache(KeyCacheInfo),
    /// The answer to [`ClusterRequest::HistoryBytes`].
    HistoryBytes(u64),
    /// The answer to [`ClusterRequest::Activity`].
    Activity(Box<Activity>),
    /// The answer to [`ClusterRequest::EarliestClock`], in milliseconds since 1970.
    EarliestClock(u64),
    /// The answer to [`ClusterRequest::Delete`].
    Deleted(DeletedKeys),
    /// The answer to [`ClusterRequest::RedisSettings`].
    RedisSettings(RedisSettings),
}

/// The key cache of one node, with its counts since the node started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyCacheInfo {
    /// The memory in use, in bytes.
    pub bytes: u64,
    /// The key lookups that the cache has answered.
    pub hits: u64,
    /// The key lookups that have read the index files.
    pub misses: u64,
}

impl Sum for KeyCacheInfo {
    fn sum<I: Iterator<Item = Self>>(shards: I) -> Self {
        shards.fold(KeyCacheInfo::default(), |sum, one| KeyCacheInfo {
            bytes: sum.bytes + one.bytes,
            hits: sum.hits + one.hits,
            misses: sum.misses + one.misses,
        })
    }
}

impl KeyCacheInfo {
    /// The share of the lookups that the cache has answered, from 0 to 1; `None` before the first.
    pub fn hit_rate(&self) -> Option<f64> {
        let lookups = self.hits as f64 + self.misses as f64;
        (lookups > 0.0).then(|| self.hits as f64 / lookups)
    }
}

/// The bucket policies in the ring of the node that answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyList {
    /// The policies, sorted by their patterns.
    pub policies: Vec<(BucketPattern, BucketPolicy)>,
}
