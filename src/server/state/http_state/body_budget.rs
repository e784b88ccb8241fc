//! The memory budget for the bodies of HTTP requests and responses.

use std::sync::Arc;

use ringdove_protocol::wire::FailureReason;

use crate::http::problem::Problem;
use crate::server::memory::{Budget, Reservation};

/// Bodies up to this size are not counted.
const UNCOUNTED_BODY_BYTES: usize = 16 * 1024;

/// The memory that all bodies together may use, in bytes.
#[derive(Debug)]
pub(in crate::server) struct BodyBudget(Arc<Budget>);

impl BodyBudget {
    /// A budget of `limit` bytes.
    pub(in crate::server) fn new(limit: u64) -> Self {
        BodyBudget(Budget::new(limit))
    }

    /// Reserves `bytes`, or fails if the budget is used up. A small body reserves nothing.
    pub(in crate::server) fn try_reserve(&self, bytes: usize) -> Result<Reservation, Problem> {
        if bytes <= UNCOUNTED_BODY_BYTES {
            return Ok(self.0.empty_reservation());
        }
        self.0.try_reserve(bytes as u64).ok_or_else(|| FailureReason::TooManyLargeBodies.into())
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
        assert_eq!(budget.try_reserve(UNCOUNTED_BODY_BYTES).unwrap().bytes(), 0);
        drop(first);
        assert_eq!(budget.try_reserve(100_000).unwrap().bytes(), 100_000);
    }
}
