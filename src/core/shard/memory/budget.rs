//! A count of the bytes that one part of a node uses, which any thread can change.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The memory that a part uses and may use, in bytes.
#[derive(Debug)]
pub struct Budget {
    used: AtomicU64,
    limit: u64,
}

/// Bytes that count towards a budget until this is dropped.
#[derive(Debug)]
pub struct Reservation {
    budget: Arc<Budget>,
    bytes: u64,
}

impl Budget {
    /// A budget of `limit` bytes, none of which are used.
    pub fn new(limit: u64) -> Arc<Self> {
        Arc::new(Budget { used: AtomicU64::new(0), limit })
    }

    /// The bytes of all reservations.
    #[inline]
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// The bytes that the reservations may have.
    #[inline]
    pub fn limit(&self) -> u64 {
        self.limit
    }

    /// A reservation of no bytes.
    pub fn empty_reservation(self: &Arc<Self>) -> Reservation {
        Reservation { budget: Arc::clone(self), bytes: 0 }
    }

    /// Whether `bytes` fit, or would be alone. So an item that is larger than the limit gets its turn.
    pub(crate) fn has_turn_for(&self, bytes: u64) -> bool {
        let used = self.used();
        used == 0 || used.saturating_add(bytes) <= self.limit
    }

    /// Reserves `bytes`, even beyond the limit.
    pub(crate) fn charge(self: &Arc<Self>, bytes: u64) -> Reservation {
        let mut reservation = self.empty_reservation();
        reservation.set(bytes);
        reservation
    }

    /// Reserves `bytes` if they fit.
    pub fn try_reserve(self: &Arc<Self>, bytes: u64) -> Option<Reservation> {
        let with_them = |used: u64| used.checked_add(bytes).filter(|sum| *sum <= self.limit);
        self.used.try_update(Ordering::Relaxed, Ordering::Relaxed, with_them).ok()?;
        Some(Reservation { budget: Arc::clone(self), bytes })
    }
}

impl Reservation {
    /// The bytes that are reserved.
    #[inline]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Counts `bytes` from now on, even beyond the limit. It is for memory that is already in use.
    #[inline]
    pub fn set(&mut self, bytes: u64) {
        // The counter's cache line is shared by all drivers, so it is written only for a change.
        if bytes != self.bytes {
            self.budget.used.fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
            self.bytes = bytes;
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_count_until_they_are_dropped() {
        let budget = Budget::new(100);
        let mut first = budget.try_reserve(60).expect("there is room");
        assert!(budget.try_reserve(41).is_none());
        first.set(150);
        assert_eq!(budget.used(), 150);
        first.set(10);
        let second = budget.try_reserve(90).expect("there is room again");
        drop(first);
        assert_eq!((budget.used(), second.bytes()), (90, 90));
    }
}
