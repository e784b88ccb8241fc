//! The requests that one client has in flight, and the limits at which backpressure stops reading
//! more.

use std::collections::hash_map::Entry;
use std::time::Duration;

use bytes::BytesMut;
use foldhash::HashMap;
use ringdove_protocol::wire::{ClientFront, Frame, MetricLabel, Request, SideEffect};

use super::client_room::CLIENT_KEEP_BYTES;
use super::repeatable::RepeatableRequests;
use crate::server::metrics::slow_log::Answered;
use crate::server::queues::inbox::Permit;

/// The most requests that one client may have in flight. At this limit the node stops reading from
/// it.
const MAX_CLIENT_REQUESTS: usize = 256;
/// The most bytes of one client's requests in flight, or of its unsent replies. At this limit the
/// node stops reading from it.
pub(super) const MAX_CLIENT_BYTES: usize = 16 << 20;
/// The capacity for requests that an idle client keeps when there are many clients.
const IDLE_CAPACITY: usize = 4;

/// The most requests of one client that may wait for a change. They count for no other limit, and
/// further ones are refused, as are those beyond [`MAX_CLIENT_BYTES`] of their own.
pub(in crate::server) const MAX_CLIENT_WAITS: usize = 16_384;

/// The requests that one client has in flight.
#[derive(Debug)]
pub(in crate::server) struct InFlightRequests {
    /// The requests, by their ID.
    requests: HashMap<u64, InFlight>,
    bytes: usize,
    /// How many of the requests wait for a change, and their bytes, which are not in `bytes`.
    waits: usize,
    wait_bytes: usize,
    /// Copies of the requests that may have to be repeated.
    pub(super) repeatable: RepeatableRequests,
    /// Counts the client against the node's limit.
    _permit: Permit,
}

/// A request in flight.
#[derive(Debug, Clone)]
pub(in crate::server) struct InFlight {
    /// The size of the request.
    pub(in crate::server) bytes: usize,
    /// The kind of the request, for the metrics.
    pub(in crate::server) kind: MetricLabel,
    /// When the request arrived, on the node's clock.
    pub(in crate::server) at: Duration,
    /// The bytes of its key, for the slow log. It is empty for a request without one, and for those
    /// of Redis commands, which are logged as a whole.
    pub(in crate::server) key: RequestKey,
}

/// The key of a request. For a read on the fast path it is kept with its whole frame, from which the
/// read can be repeated. That takes no second allocation.
#[derive(Debug, Clone, Default)]
pub(in crate::server) struct RequestKey {
    bytes: Box<[u8]>,
    /// Where the key is in `bytes`. It begins at 0 unless they are a frame.
    start: u32,
    end: u32,
}

impl RequestKey {
    #[inline]
    pub(in crate::server) fn of(key: &[u8]) -> Self {
        RequestKey { bytes: key.into(), start: 0, end: key.len() as u32 }
    }

    /// `key` must be a part of `frame`.
    #[inline]
    pub(in crate::server) fn in_frame(key: &[u8], frame: &[u8]) -> Self {
        let start = (key.as_ptr().addr() - frame.as_ptr().addr()) as u32;
        RequestKey { bytes: frame.into(), start, end: start + key.len() as u32 }
    }

    #[inline]
    fn as_bytes(&self) -> &[u8] {
        &self.bytes[self.start as usize..self.end as usize]
    }

    fn request(&self) -> Option<Request> {
        let mut frame = (self.start > 0).then(|| BytesMut::from(&self.bytes[..]))?;
        Some(Frame::<Request>::split(&mut frame).ok()??.message)
    }
}

impl InFlight {
    /// The request of a native client, now that it is answered.
    #[inline]
    pub(in crate::server) fn answered(&self, took: Duration, now_ms: u64) -> Answered<'_> {
        Answered {
            front: ClientFront::Native,
            kind: self.kind,
            key: self.key.as_bytes(),
            took,
            now_ms,
        }
    }

    fn is_wait(&self) -> bool {
        self.kind == MetricLabel::Watch
    }
}

impl InFlightRequests {
    pub(in crate::server) fn new(permit: Permit) -> Self {
        InFlightRequests {
            requests: HashMap::default(),
            bytes: 0,
            waits: 0,
            wait_bytes: 0,
            repeatable: RepeatableRequests::default(),
            _permit: permit,
        }
    }

    /// Registers a request. Returns `false` if a request with this ID is already in flight.
    pub(in crate::server) fn begin(&mut self, request: u64, entry: InFlight) -> bool {
        let Entry::Vacant(vacant) = self.requests.entry(request) else { return false };
        let entry = vacant.insert(entry);
        if entry.is_wait() {
            self.waits += 1;
            self.wait_bytes += entry.bytes;
        } else {
            self.bytes += entry.bytes;
        }
        true
    }

    /// Removes a request. If it is not in flight, this logs an error and returns `None`: its
    /// client has had a reply, so a second one can be dropped without harm.
    pub(in crate::server) fn end(&mut self, request: u64) -> Option<InFlight> {
        let Some(entry) = self.requests.remove(&request) else {
            log::error!("request {request} of a client got a second reply, which is dropped");
            return None;
        };
        self.repeatable.end(request);
        if entry.is_wait() {
            self.waits -= 1;
            self.wait_bytes -= entry.bytes;
        } else {
            self.bytes -= entry.bytes;
        }
        Some(entry)
    }

    /// Whether a request with this ID is in flight.
    pub(in crate::server) fn contains(&self, request: u64) -> bool {
        self.requests.contains_key(&request)
    }

    /// Whether the client has reached [`MAX_CLIENT_REQUESTS`].
    pub(in crate::server) fn is_at_limit(&self) -> bool {
        self.requests.len() - self.waits >= MAX_CLIENT_REQUESTS
    }

    /// Whether reading from the client must pause. An overloaded node reads past the limit on the
    /// count, in order to shed those requests.
    pub(in crate::server) fn is_full(&self, pressure: Pressure) -> bool {
        self.bytes >= pressure.client_bytes_max()
            || self.repeatable.has_postponed()
            || self.is_at_limit() && !pressure.overloaded
    }

    /// The size of the requests, apart from those that wait for a change.
    pub(in crate::server) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Makes a request wait for room for a reply of this size. Returns `false` if it cannot be repeated.
    pub(in crate::server) fn postpone(&mut self, request: u64, bytes: usize) -> bool {
        if let Some(message) = self.requests.get(&request).and_then(|it| it.key.request()) {
            self.repeatable.keep(request, &message);
        }
        self.repeatable.postpone(request, bytes)
    }

    /// Ends the wait of the postponed writes that are `wait_max` old, or have used up a quarter of their
    /// timeouts. Returns their IDs.
    pub(super) fn take_late_writes(&mut self, now: Duration, wait_max: Duration) -> Vec<u64> {
        self.repeatable.take_postponed_if(|id, request| {
            let spec = request.spec();
            let timeout_ms = spec.keyed().map(|it| it.timeout_ms).filter(|it| *it > 0);
            let share = timeout_ms.map_or(wait_max, |it| Duration::from_millis(it.into()) / 4);
            spec.effect != SideEffect::None
                && self.requests.get(&id).is_some_and(|it| now >= it.at + wait_max.min(share))
        })
    }

    /// Whether a request is being repeated, or waits for that.
    pub(in crate::server) fn has_repeats(&self) -> bool {
        self.repeatable.has_postponed() || self.repeatable.reserved_bytes() > 0
    }

    /// The memory of the tables of requests.
    #[inline]
    pub(in crate::server) fn table_memory(&self) -> usize {
        self.requests.capacity() * size_of::<(u64, InFlight)>() + self.repeatable.memory()
    }

    /// Frees the tables of a client that once had many requests in flight, and has none now.
    pub(in crate::server) fn shrink(&mut self) {
        if self.requests.is_empty() {
            self.requests.shrink_to(IDLE_CAPACITY);
            self.repeatable.shrink_to(IDLE_CAPACITY);
        }
    }

    /// Whether the request that was registered last has exceeded the limits on waiting requests.
    pub(in crate::server) fn has_too_many_waits(&self) -> bool {
        self.waits > MAX_CLIENT_WAITS || self.wait_bytes > MAX_CLIENT_BYTES
    }

    /// Whether any request waits for a change.
    pub(in crate::server) fn has_waits(&self) -> bool {
        self.waits > 0
    }

    /// The IDs of the requests that wait for a change.
    pub(in crate::server) fn waits(&self) -> impl Iterator<Item = u64> {
        self.requests.iter().filter(|(_, entry)| entry.is_wait()).map(|(request, _)| *request)
    }

    /// The number of requests in flight that do not wait for a change.
    pub(in crate::server) fn active(&self) -> usize {
        self.requests.len() - self.waits
    }

    /// How many more requests the client may have in flight.
    pub(in crate::server) fn room(&self) -> usize {
        MAX_CLIENT_REQUESTS.saturating_sub(self.active())
    }

    /// The number of requests in flight.
    pub(in crate::server) fn len(&self) -> usize {
        self.requests.len()
    }
}

/// The resources that a driver is short of.
#[derive(Debug, Clone, Copy)]
pub(in crate::server) struct Pressure {
    /// The clients' buffers are short of memory.
    pub(in crate::server) low_memory: bool,
    /// Requests are shed, because they would wait for too long.
    pub(in crate::server) overloaded: bool,
}

impl Pressure {
    /// The bytes of requests in flight, or of unsent replies, at which a client's next request waits.
    pub(in crate::server) fn client_bytes_max(self) -> usize {
        if self.low_memory { CLIENT_KEEP_BYTES } else { MAX_CLIENT_BYTES }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn requests_beyond_the_limit_are_read_only_to_be_refused() {
        let permit = Permit::try_acquire(&Arc::default(), 1).expect("a permit");
        let mut in_flight = InFlightRequests::new(permit);
        let entry = |bytes| InFlight {
            bytes,
            kind: MetricLabel::Get,
            at: Duration::ZERO,
            key: RequestKey::default(),
        };
        let with = |overloaded| Pressure { low_memory: false, overloaded };
        for request in 0..MAX_CLIENT_REQUESTS as u64 {
            assert!(!in_flight.is_full(with(false)));
            in_flight.begin(request, entry(100));
        }
        assert!(in_flight.is_full(with(false)) && !in_flight.is_full(with(true)));
        in_flight.begin(1_000, entry(MAX_CLIENT_BYTES));
        assert!(in_flight.is_full(with(true)), "their bytes stay in memory");
    }

    #[test]
    fn a_connection_may_have_16_384_waits_or_16_mib_of_them() {
        for (count, bytes) in [(16_384, 100), (16, 1 << 20)] {
            let permit = Permit::try_acquire(&Arc::default(), 1).expect("a permit");
            let mut in_flight = InFlightRequests::new(permit);
            let wait = InFlight {
                bytes,
                kind: MetricLabel::Watch,
                at: Duration::ZERO,
                key: RequestKey::default(),
            };
            for request in 1..=count + 1 {
                in_flight.begin(request, wait.clone());
                assert_eq!(in_flight.has_too_many_waits(), request > count);
            }
        }
    }
}
