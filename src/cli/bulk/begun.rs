//! What an import remembers between the lines of one key.

use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringdove_protocol::key::Key;
use ringdove_protocol::types::DataType;

/// The keys of several lines that an import has begun.
#[derive(Debug, Default)]
pub(super) struct Begun {
    /// How far `--skip-existing` has got with each collection of several lines. The members of its
    /// earlier lines are not "other contents", so they must not make the later lines be skipped.
    collections: Mutex<HashMap<(Key, DataType), Progress>>,
    /// The keys with several types of which a line is in the cluster.
    mixed: Mutex<HashSet<Key>>,
}

/// What became of the earlier lines of one collection.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Progress {
    /// The members of earlier lines that the key had already, as after an interrupted import.
    pub found: u64,
    /// Whether a line was written. The rest then follows, so that no half of a collection stays.
    pub has_written: bool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Begun {
    /// The progress of each collection, locked.
    pub(super) fn collections(&self) -> MutexGuard<'_, HashMap<(Key, DataType), Progress>> {
        lock(&self.collections)
    }

    /// Records that a line of a key with several types is in the cluster.
    pub(super) fn add_imported(&self, key: &Key) {
        lock(&self.mixed).insert(key.clone());
    }

    /// Whether an earlier line of a key with several types is in the cluster.
    pub(super) fn is_imported(&self, key: &Key) -> bool {
        lock(&self.mixed).contains(key)
    }
}
