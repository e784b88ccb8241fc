//! Locks on keys: lines that write the same key are sent one after another, and all others
//! concurrently.
//!
//! Invariant: at most one line holds the lock of a key. Only the single reader thread waits for
//! locks, so lines get them in the order of the file. Not here: sending the writes (`request`).

use std::collections::HashSet;
use std::sync::{Arc, Condvar, Mutex};

const NOT_POISONED: &str = "nobody panics while holding this lock";

/// The keys of the lines in flight. Another line with one of these keys has to wait.
#[derive(Clone, Default)]
pub(crate) struct KeyLocks(Arc<(Mutex<HashSet<Vec<u8>>>, Condvar)>);

/// The lock on one key, which is released when the guard is dropped.
pub(crate) struct KeyGuard {
    locks: KeyLocks,
    key: Vec<u8>,
}

impl KeyLocks {
    /// Blocks until no earlier line with this key is in flight.
    pub(crate) fn lock(&self, key: &[u8]) -> KeyGuard {
        let (busy, freed) = &*self.0;
        let busy = busy.lock().expect(NOT_POISONED);
        let mut busy = freed.wait_while(busy, |busy| busy.contains(key)).expect(NOT_POISONED);
        busy.insert(key.to_vec());
        KeyGuard { locks: self.clone(), key: key.to_vec() }
    }
}

impl Drop for KeyGuard {
    fn drop(&mut self) {
        let (busy, freed) = &*self.locks.0;
        busy.lock().expect(NOT_POISONED).remove(&self.key);
        freed.notify_one();
    }
}
