//! What an import remembers between the lines of a large collection.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::key::Key;

/// How far `--skip-existing` has got with each collection of several lines. The members of its
/// earlier lines are not "other contents", so they must not make the later lines be skipped.
#[derive(Debug, Default)]
pub(super) struct Begun(Mutex<HashMap<Key, Progress>>);

/// What became of the earlier lines of one collection.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Progress {
    /// The members of earlier lines that the key had already, as after an interrupted import.
    pub found: u64,
    /// Whether a line was written. The rest then follows, so that no half of a collection stays.
    pub has_written: bool,
}

impl Begun {
    /// The progress of each key, locked.
    pub(super) fn keys(&self) -> MutexGuard<'_, HashMap<Key, Progress>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
