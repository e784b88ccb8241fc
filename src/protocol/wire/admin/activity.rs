//! What the clients of the nodes are doing: hot keys, slow requests and subscriptions.
//!
//! The node that a client asks sends the query to every member that is up, and adds their answers to
//! its own. The same exchange fills the script caches, and waits for a ring. The server handles these
//! messages, and no shard sees them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::wire::Scope;

/// A request that takes at least this long counts as slow, in microseconds.
pub const SLOW_MICROS: u64 = 10_000;
/// The most hot keys, and the most slow requests, that a shard keeps or an answer has.
pub const TOP_MAX: usize = 128;

/// A question about the clients of all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ActivityQuery {
    /// The hottest keys and the slowest recent requests.
    Top {
        /// Only in this bucket; everywhere when `None`.
        bucket: Option<String>,
    },
    /// The subscriptions that a message of the asking client could reach.
    Subscriptions {
        /// The bucket of the client's connection.
        bucket: String,
        /// Whether the client may read all buckets.
        crosses_buckets: bool,
        /// Which of them.
        wanted: WantedSubscriptions,
    },
    /// Has the asked node tell the others of its last `SCRIPT FLUSH`, and send them the cached script with
    /// this digest.
    ShareScript(Option<String>),
    /// Each node answers once it serves under the ring with this epoch.
    AwaitEpoch(u32),
}

/// A selection of subscriptions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WantedSubscriptions {
    /// Those to these channels.
    Named(Vec<Bytes>),
    /// Those to the channels that match a pattern.
    Matching(Bytes),
    /// Those to patterns.
    Patterns,
}

impl ActivityQuery {
    /// The data that the client's token must cover.
    pub fn scope(&self) -> Scope<'_> {
        match self {
            ActivityQuery::Top { bucket } => {
                bucket.as_deref().map_or(Scope::AllBuckets, Scope::Bucket)
            }
            ActivityQuery::Subscriptions { crosses_buckets: true, .. } => Scope::AllBuckets,
            ActivityQuery::Subscriptions { bucket, .. } => Scope::Bucket(bucket),
            // A script runs with the rights of its caller, whoever has loaded it.
            ActivityQuery::ShareScript(_) | ActivityQuery::AwaitEpoch(_) => Scope::Cluster,
        }
    }
}

/// The answer to an [`ActivityQuery`], from one node or from all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Activity {
    /// The hottest keys, the hottest first.
    pub hot_keys: Vec<HotKey>,
    /// The slowest recent requests, the slowest first.
    pub slow_requests: Vec<SlowRequest>,
    /// The number of subscriptions to each channel or pattern.
    pub subscriptions: BTreeMap<Bytes, u64>,
    /// Whether a node has more subscriptions than fit into an answer.
    pub is_incomplete: bool,
    /// The names of the members that did not answer.
    pub missing: Vec<String>,
}

/// A key that clients use often.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HotKey {
    /// The key's bucket.
    pub bucket: String,
    /// The key.
    pub key: Bytes,
    /// Its requests per minute, estimated from a sample of the last seconds.
    pub per_minute: u64,
}

/// The protocol of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClientFront {
    /// The native protocol, of the command line and the Rust client.
    Native,
    /// The Redis protocol.
    Redis,
    /// HTTP.
    Http,
}

/// A request that has taken long.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowRequest {
    /// The name of the client's node.
    pub node: String,
    /// The client's protocol.
    pub front: ClientFront,
    /// When it was answered, in milliseconds since 1970.
    pub time_ms: u64,
    /// How long it took, in microseconds.
    pub micros: u64,
    /// The name of the Redis command, or the kind of request.
    pub command: String,
    /// The bucket that it was about, if it was about one.
    pub bucket: Option<String>,
    /// Its first key, if it had any.
    pub key: Option<Bytes>,
}

/// An [`ActivityQuery`] or its answer, between two members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ActivityMessage {
    /// Asks for the receiver's part.
    Query(ActivityQuery),
    /// The sender's part.
    Part(Activity),
    /// Scripts for the receiver's cache. It answers with an empty part.
    Scripts(SharedScripts),
}

/// Some of the scripts in a node's cache.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedScripts {
    /// A number that grows with each `SCRIPT FLUSH` in the cluster. It keeps a node that has missed one
    /// from bringing the old scripts back.
    pub generation: u64,
    /// The sources, with the most recently used last.
    pub sources: Vec<Bytes>,
}

impl Activity {
    /// Adds the part of another node or shard.
    pub fn add(&mut self, part: Activity) {
        self.hot_keys.extend(part.hot_keys);
        self.slow_requests.extend(part.slow_requests);
        for (name, count) in part.subscriptions {
            let sum = self.subscriptions.entry(name).or_default();
            *sum = sum.saturating_add(count);
        }
        self.is_incomplete |= part.is_incomplete;
    }

    /// Adds up the rates of each key, sorts both lists, and keeps the first `limit` of each.
    pub fn rank(&mut self, limit: usize) {
        let mut rates = BTreeMap::new();
        for HotKey { bucket, key, per_minute } in self.hot_keys.drain(..) {
            let sum: &mut u64 = rates.entry((bucket, key)).or_default();
            *sum = sum.saturating_add(per_minute);
        }
        let hot_key = |((bucket, key), per_minute)| HotKey { bucket, key, per_minute };
        self.hot_keys.extend(rates.into_iter().map(hot_key));
        self.hot_keys.sort_by_key(|it| Reverse(it.per_minute));
        self.hot_keys.truncate(limit);
        self.slow_requests.sort_by_key(|it| Reverse(it.micros));
        self.slow_requests.truncate(limit);
    }
}
