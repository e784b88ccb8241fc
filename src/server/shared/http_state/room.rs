//! The memory for bodies of requests and responses.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::http::problem::Problem;

/// Bodies up to this size are not counted.
const SMALL: usize = 16 * 1024;

/// The memory for bodies, in bytes.
#[derive(Debug)]
pub(in crate::server) struct Room {
    taken: Arc<AtomicU64>,
    most: u64,
}

/// A part of the memory; given back when it is dropped.
#[derive(Debug)]
pub(in crate::server) struct Held {
    taken: Arc<AtomicU64>,
    bytes: u64,
}

impl Room {
    /// Room for so many bytes in all.
    pub(in crate::server) fn of(most: u64) -> Self {
        Room { taken: Arc::default(), most }
    }

    /// Room for so many bytes, if there is any.
    pub(in crate::server) fn take(&self, bytes: usize) -> Result<Held, Problem> {
        let bytes = if bytes <= SMALL { 0 } else { bytes as u64 };
        let held = Held { taken: Arc::clone(&self.taken), bytes };
        // Counted first, so that two at once cannot both take the last bytes.
        if self.taken.fetch_add(bytes, Ordering::AcqRel) + bytes > self.most && bytes > 0 {
            return Err(Problem::busy(
                "this node holds too many large bodies; nothing was done; try again later",
            ));
        }
        Ok(held)
    }
}

impl Held {
    /// Whether the body was too small to count.
    pub(in crate::server) fn is_nothing(&self) -> bool {
        self.bytes == 0
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.taken.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn room_is_given_back() {
        let room = Room::of(100_000);
        let first = room.take(60_000).unwrap();
        assert_eq!(room.take(60_000).unwrap_err().code, "overloaded");
        assert!(room.take(SMALL).unwrap().is_nothing());
        drop(first);
        assert!(!room.take(100_000).unwrap().is_nothing());
    }
}
