//! Turns for keys: lines that write the same key are sent one after another, all others at once.
//!
//! Invariant: at most one turn is held per key. Only the one reader of the lines waits for turns, so lines get them in
//! their order. Not here: the writing (`lines`).

use std::collections::HashSet;
use std::sync::{Arc, Condvar, Mutex};

const NOT_POISONED: &str = "nobody panics while holding this lock";

/// The keys of lines under way. Another line for one of them has to wait.
#[derive(Clone, Default)]
pub(crate) struct KeyLocks(Arc<(Mutex<HashSet<Vec<u8>>>, Condvar)>);

/// One key's turn; it ends when this is dropped.
pub(crate) struct KeyGuard {
    turns: KeyLocks,
    key: Vec<u8>,
}

impl KeyLocks {
    /// Waits until no earlier line with this key is under way. Blocks.
    pub(crate) fn lock(&self, key: &[u8]) -> KeyGuard {
        let (busy, freed) = &*self.0;
        let busy = busy.lock().expect(NOT_POISONED);
        let mut busy = freed.wait_while(busy, |busy| busy.contains(key)).expect(NOT_POISONED);
        busy.insert(key.to_vec());
        KeyGuard { turns: self.clone(), key: key.to_vec() }
    }
}

impl Drop for KeyGuard {
    fn drop(&mut self) {
        let (busy, freed) = &*self.turns.0;
        busy.lock().expect(NOT_POISONED).remove(&self.key);
        freed.notify_one();
    }
}
