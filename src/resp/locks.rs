//! Per-key read-write locks, which keep one connection's commands on each key in order.
//!
//! The cluster does not order requests that are in flight together: a hedged read or the second
//! round of an overwrite can overtake a later write. So a command starts only when the earlier
//! commands on its keys are done. Commands that only read a key share its lock.
//!
//! Invariant: a command requests all its locks at once, and each lock is granted in FIFO order. So
//! the oldest command always has its locks, and there is no deadlock. Not here: commands that wait
//! for all others (`session`).

use std::collections::VecDeque;
use std::collections::hash_map::Entry;
use std::hash::BuildHasher;

use foldhash::HashMap;
use foldhash::fast::FixedState;
use ringdove_protocol::ring::Token;

/// The locks of the keys in use, by the key's hash. Two keys with the same hash merely wait for
/// each other.
#[derive(Debug, Default)]
pub struct Locks {
    keys: HashMap<Token, Lock>,
}

#[derive(Debug)]
struct Lock {
    /// The number of commands that hold the lock.
    holders: usize,
    /// Whether the lock is held exclusively, by a writer.
    writes: bool,
    /// The numbers of the waiting commands, and whether each writes.
    queue: VecDeque<(u64, bool)>,
}

/// The name of a key's lock.
#[inline]
pub fn lock_of(key: &[u8]) -> Token {
    Token(FixedState::default().hash_one(key))
}

impl Locks {
    /// Takes the lock of one key, unless that would mean to wait. Returns whether it has.
    #[inline]
    pub fn try_acquire(&mut self, key: Token, writes: bool) -> bool {
        let free = || Lock { holders: 0, writes, queue: VecDeque::new() };
        let lock = self.keys.entry(key).or_insert_with(free);
        // A reader joins other readers only if no command is queued, or it would overtake a write.
        let is_granted = lock.holders == 0 || !writes && !lock.writes && lock.queue.is_empty();
        lock.holders += usize::from(is_granted);
        is_granted
    }

    /// Requests the locks for the distinct keys of a command. Returns how many it has to wait for.
    pub fn acquire(&mut self, command: u64, keys: &[Token], writes: bool) -> usize {
        let mut missing = 0;
        for key in keys {
            if !self.try_acquire(*key, writes) {
                self.keys.get_mut(key).expect("it is held").queue.push_back((command, writes));
                missing += 1;
            }
        }
        missing
    }

    /// Releases the locks of a command. `granted` is called for each lock that a waiting command
    /// gets.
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
