//! The request that deletes many keys at once, and its answer.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Asks a node to delete keys at the level quorum, each as an overwrite does.
///
/// The node deletes a key only if that is simple: its coordinator is healthy, and its bucket is not
/// serial and has the default levels. The others need requests of their own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteKeys {
    /// The bucket of all keys.
    pub bucket: String,
    /// The keys. Those after the first [`DeleteKeys::KEYS_MAX`] are left alone.
    pub keys: Vec<Bytes>,
}

impl DeleteKeys {
    /// The most keys that one request deletes.
    pub const KEYS_MAX: usize = 1024;
}

/// The answer to [`DeleteKeys`]. It names keys by their indexes, in any order. The request has had no
/// effect on the others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedKeys {
    /// The keys whose delete a quorum has.
    pub deleted: Vec<u16>,
    /// The keys whose delete has an unknown outcome.
    pub unknown: Vec<u16>,
}

impl DeletedKeys {
    /// Splits what stands for the keys of the request into those that are deleted, and the others.
    pub fn split<T>(&self, keys: Vec<T>) -> (Vec<T>, Vec<T>) {
        let deleted = foldhash::HashSet::from_iter(self.deleted.iter().map(|it| usize::from(*it)));
        let mut indexes = 0..;
        keys.into_iter().partition(|_| indexes.next().is_some_and(|it| deleted.contains(&it)))
    }
}
