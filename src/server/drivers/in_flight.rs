//! The requests of one client that are under way, and when no more of them are read.

use std::collections::hash_map::Entry;
use std::time::Duration;

use foldhash::HashMap;

use crate::server::queues::inbox::Permit;
use crate::wire::MetricLabel;

/// Requests of one client that may be under way; with more, the node stops reading from it.
const MAX_CLIENT_REQUESTS: usize = 256;
/// Bytes of one client's requests under way, or of its unread replies; with more, the node stops reading from it.
const MAX_CLIENT_BYTES: usize = 16 << 20;

/// The requests of one client that are under way.
#[derive(Debug)]
pub(in crate::server) struct InFlightRequests {
    /// By ID.
    requests: HashMap<u64, InFlight>,
    bytes: usize,
    /// Its place among the node's clients.
    _permit: Permit,
}

/// A request under way.
#[derive(Debug, Clone, Copy)]
pub(in crate::server) struct InFlight {
    /// Its size.
    pub(in crate::server) bytes: usize,
    /// Its kind.
    pub(in crate::server) kind: MetricLabel,
    /// When it came, on the node's clock.
    pub(in crate::server) at: Duration,
}

impl InFlightRequests {
    pub(in crate::server) fn new(permit: Permit) -> Self {
        InFlightRequests { requests: HashMap::default(), bytes: 0, _permit: permit }
    }

    /// Counts a request. `false` when a request with this ID is already under way.
    pub(in crate::server) fn begin(&mut self, request: u64, begun: InFlight) -> bool {
        let Entry::Vacant(place) = self.requests.entry(request) else { return false };
        place.insert(begun);
        self.bytes += begun.bytes;
        true
    }

    /// Discounts a request. `None` when it is not under way.
    pub(in crate::server) fn end(&mut self, request: u64) -> Option<InFlight> {
        let begun = self.requests.remove(&request)?;
        self.bytes -= begun.bytes;
        Some(begun)
    }

    /// Whether a request with this ID is under way.
    pub(in crate::server) fn contains(&self, request: u64) -> bool {
        self.requests.contains_key(&request)
    }

    /// Whether it has as many requests under way as it may.
    pub(in crate::server) fn is_at_limit(&self) -> bool {
        self.requests.len() >= MAX_CLIENT_REQUESTS
    }

    /// Whether no more of them are read. A node without time reads them to refuse them.
    pub(in crate::server) fn is_full(&self, pressure: Pressure) -> bool {
        self.bytes >= MAX_CLIENT_BYTES || self.is_at_limit() && !pressure.overloaded
    }

    /// How many requests are under way.
    pub(in crate::server) fn len(&self) -> usize {
        self.requests.len()
    }
}

/// What a driver has too little of for its clients.
#[derive(Debug, Clone, Copy)]
pub(in crate::server) struct Pressure {
    /// Their buffers take most of their memory.
    pub(in crate::server) low_memory: bool,
    /// Requests are refused, because they would wait for too long.
    pub(in crate::server) overloaded: bool,
}

impl Pressure {
    /// With so many bytes of unsent replies, a client's next request waits.
    pub(in crate::server) fn unsent_max(self) -> usize {
        if self.low_memory { 1 } else { MAX_CLIENT_BYTES }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn requests_beyond_the_limit_are_read_only_to_be_refused() {
        let permit = Permit::try_acquire(&Arc::default(), 1).expect("a place");
        let mut waiting = InFlightRequests::new(permit);
        let begun = |bytes| InFlight { bytes, kind: MetricLabel::Get, at: Duration::ZERO };
        let with = |overloaded| Pressure { low_memory: false, overloaded };
        for request in 0..MAX_CLIENT_REQUESTS as u64 {
            assert!(!waiting.is_full(with(false)));
            waiting.begin(request, begun(100));
        }
        assert!(waiting.is_full(with(false)) && !waiting.is_full(with(true)));
        waiting.begin(1_000, begun(MAX_CLIENT_BYTES));
        assert!(waiting.is_full(with(true)), "their bytes stay in memory");
    }
}
