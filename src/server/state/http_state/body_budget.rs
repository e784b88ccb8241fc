//! The memory budget for the bodies of HTTP requests and responses.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ringdove_protocol::wire::FailureReason;

use crate::http::problem::Problem;

/// Bodies up to this size are not counted.
const UNCOUNTED_BODY_BYTES: usize = 16 * 1024;

/// The memory that all bodies together may use, in bytes.
#[derive(Debug)]
pub(in crate::server) struct BodyBudget {
    used: Arc<AtomicU64>,
    limit: u64,
}

/// A share of the budget. It is released when it is dropped.
#[derive(Debug)]
pub(in crate::server) struct Reservation {
    used: Arc<AtomicU64>,
    bytes: u64,
}

impl BodyBudget {
    /// A budget of `limit` bytes.
    pub(in crate::server) fn new(limit: u64) -> Self {
        BodyBudget { used: Arc::default(), limit }
    }

    /// Reserves `bytes`, or fails if the budget is used up.
    pub(in crate::server) fn try_reserve(&self, bytes: usize) -> Result<Reservation, Problem> {
        let bytes = if bytes <= UNCOUNTED_BODY_BYTES { 0 } else { bytes as u64 };
        let reservation = Reservation { used: Arc::clone(&self.used), bytes };
        // Count first, so that two tasks cannot both take the last bytes. On failure, dropping the
        // reservation undoes the count.
        if self.used.fetch_add(bytes, Ordering::AcqRel) + bytes > self.limit && bytes > 0 {
            return Err(FailureReason::TooManyLargeBodies.into());
        }
        Ok(reservation)
    }
}

impl Reservation {
    /// Whether the body was too small to count.
    pub(in crate::server) fn is_uncounted(&self) -> bool {
        self.bytes == 0
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.used.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_reservation_is_released() {
        let budget = BodyBudget::new(100_000);
        let first = budget.try_reserve(60_000).unwrap();
        assert_eq!(budget.try_reserve(60_000).unwrap_err().code, "overloaded");
        assert!(budget.try_reserve(UNCOUNTED_BODY_BYTES).unwrap().is_uncounted());
        drop(first);
        assert!(!budget.try_reserve(100_000).unwrap().is_uncounted());
    }
}
