//! Turns for keys: lines that write the same key are sent one after another, all others at once.
//!
//! Invariant: at most one turn is held per key. Only the one reader of the lines waits for turns, so lines get them in
//! their order. Not here: the writing (`lines`).

use std::collections::HashSet;
use std::sync::{Arc, Condvar, Mutex};

const UNBROKEN: &str = "nobody panics while holding this lock";

/// The keys of lines under way. Another line for one of them has to wait.
#[derive(Clone, Default)]
pub(crate) struct Turns(Arc<(Mutex<HashSet<Vec<u8>>>, Condvar)>);

/// One key's turn; it ends when this is dropped.
pub(crate) struct Turn {
    turns: Turns,
    key: Vec<u8>,
}

impl Turns {
    /// Waits until no earlier line with this key is under way. Blocks.
    pub(crate) fn take(&self, key: &[u8]) -> Turn {
        let (busy, freed) = &*self.0;
        let busy = busy.lock().expect(UNBROKEN);
        let mut busy = freed.wait_while(busy, |busy| busy.contains(key)).expect(UNBROKEN);
        busy.insert(key.to_vec());
        Turn { turns: self.clone(), key: key.to_vec() }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let (busy, freed) = &*self.turns.0;
        busy.lock().expect(UNBROKEN).remove(&self.key);
        freed.notify_one();
    }
}
