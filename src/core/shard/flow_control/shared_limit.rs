//! A limit on bytes that the threads of a node share, and for which they wait in turn.
//!
//! Invariant: claims are granted in the order in which they were made, unless a later one leaves
//! room for all before it. A claim that exceeds the limit is granted when it is alone, so every
//! claim gets through eventually. Not here: waiting. The owner of a claim asks again later.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A limit in bytes. Its clones refer to the same limit.
#[derive(Debug, Clone)]
pub struct SharedLimit(Arc<Mutex<Ledger>>);

#[derive(Debug)]
struct Ledger {
    limit: u64,
    granted: u64,
    /// The claims that are not granted yet, oldest first.
    waiting: VecDeque<WaitingClaim>,
    next_id: u64,
}

#[derive(Debug)]
struct WaitingClaim {
    id: u64,
    bytes: u64,
}

/// Bytes that are wanted or held. Dropping the claim gives up its place or its bytes.
#[derive(Debug)]
pub struct Claim {
    limit: SharedLimit,
    id: u64,
    bytes: u64,
    is_granted: bool,
}

impl SharedLimit {
    /// A limit of which nothing is used.
    pub fn new(limit: u64) -> Self {
        let ledger = Ledger { limit, granted: 0, waiting: VecDeque::new(), next_id: 0 };
        SharedLimit(Arc::new(Mutex::new(ledger)))
    }

    /// Joins the queue for `bytes`.
    pub fn claim(&self, bytes: u64) -> Claim {
        let mut ledger = self.ledger();
        ledger.next_id += 1;
        let id = ledger.next_id;
        ledger.waiting.push_back(WaitingClaim { id, bytes });
        Claim { limit: self.clone(), id, bytes, is_granted: false }
    }

    /// Takes `bytes` if that needs no waiting.
    pub fn try_take(&self, bytes: u64) -> Option<Claim> {
        let mut claim = self.claim(bytes);
        claim.try_grant().then_some(claim)
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Claim {
    /// The bytes that were claimed.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Takes the bytes if it is this claim's turn. Returns whether the claim holds them now.
    pub fn try_grant(&mut self) -> bool {
        if self.is_granted {
            return true;
        }
        let mut ledger = self.limit.ledger();
        let earlier = ledger.waiting.iter().take_while(|it| it.id != self.id);
        let taken = ledger.granted + earlier.map(|it| it.bytes).sum::<u64>();
        self.is_granted = taken == 0 || taken + self.bytes <= ledger.limit;
        if self.is_granted {
            ledger.waiting.retain(|it| it.id != self.id);
            ledger.granted += self.bytes;
        }
        self.is_granted
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut ledger = self.limit.ledger();
        match self.is_granted {
            true => ledger.granted -= self.bytes,
            false => ledger.waiting.retain(|it| it.id != self.id),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_claims_cannot_keep_a_large_one_waiting() {
        let limit = SharedLimit::new(100);
        let first = limit.try_take(10).expect("there is room");
        let mut large = limit.claim(500);
        assert!(!large.try_grant());
        assert!(limit.try_take(10).is_none());
        drop(first);
        assert!(large.try_grant(), "it is alone");
        drop(large);
        assert!(limit.try_take(100).is_some());
    }

    #[test]
    fn a_claim_need_not_wait_for_one_that_it_leaves_room_for() {
        let limit = SharedLimit::new(100);
        let mut earlier = limit.claim(60);
        let later = limit.try_take(40);
        assert!(later.is_some() && limit.try_take(1).is_none());
        assert!(earlier.try_grant());
    }
}
