//! The order of one connection's commands on each key.
//!
//! The cluster does not order requests that are in flight together: a hedged read or the second
//! round of an overwrite can overtake a later write. So a command begins only when the earlier
//! commands on its keys are done. Commands that only read a key share it.
//!
//! Invariant: a command asks for all its keys at once, and each key is granted in the order of
//! asking. So the oldest command always has its keys. Not here: commands that wait for all others
//! (`session`).

use std::collections::VecDeque;
use std::collections::hash_map::Entry;

use foldhash::HashMap;

use crate::ring::Token;

/// The keys in use, by their hash. Two keys with one hash merely wait for each other.
#[derive(Debug, Default)]
pub struct Locks {
    keys: HashMap<Token, Lock>,
}

#[derive(Debug)]
struct Lock {
    /// How many commands have the key.
    holders: usize,
    /// Whether its only holder writes.
    writes: bool,
    /// The numbers of the commands that wait for it, and whether each writes.
    queue: VecDeque<(u64, bool)>,
}

impl Locks {
    /// Asks for the distinct keys of a command. Returns how many of them it has to wait for.
    pub fn acquire(&mut self, command: u64, keys: &[Token], writes: bool) -> usize {
        let mut missing = 0;
        for key in keys {
            let free = || Lock { holders: 0, writes, queue: VecDeque::new() };
            let lock = self.keys.entry(*key).or_insert_with(free);
            if lock.holders == 0 || !writes && !lock.writes && lock.queue.is_empty() {
                lock.holders += 1;
            } else {
                lock.queue.push_back((command, writes));
                missing += 1;
            }
        }
        missing
    }

    /// Gives back the keys of a command. `granted` is called for each key that another one gets.
    pub fn release(&mut self, keys: &[Token], mut granted: impl FnMut(u64)) {
        for key in keys {
            let Entry::Occupied(mut entry) = self.keys.entry(*key) else {
                unreachable!("a command releases only keys that it has")
            };
            let lock = entry.get_mut();
            lock.holders -= 1;
            while let Some(&(command, writes)) = lock.queue.front()
                && (lock.holders == 0 || !writes && !lock.writes)
            {
                lock.queue.pop_front();
                (lock.holders, lock.writes) = (lock.holders + 1, writes);
                granted(command);
            }
            if lock.holders == 0 {
                entry.remove();
            }
        }
    }
}
