//! Spare connections: those to other nodes, at which a request is retried that its own node refused
//! for lack of replicas.
//!
//! Often every node refuses such a request, as at level all while a replica is down. So the client
//! keeps its connection until another node has served the request. Spares stay open for a while and
//! unreachable endpoints are skipped, so that a stream of refusals is not a stream of handshakes.
//!
//! Invariant: this module is pure; time is passed in. Not here: dialling (`pool`).

use std::time::{Duration, Instant};

/// An endpoint that could not be dialled is skipped for this many times as long as the attempt
/// took. That bounds the share of the time in which refusals wait for a frozen node.
const BACKOFF_FACTOR: u32 = 10;
/// The least time for which it is skipped.
const BACKOFF_MIN: Duration = Duration::from_millis(250);

/// The spare connection of each endpoint, of type `C`, or its backoff.
#[derive(Debug)]
pub(super) struct Spares<C>(Vec<Spare<C>>);

#[derive(Debug)]
enum Spare<C> {
    None,
    Open(C),
    UnreachableUntil(Instant),
}

impl<C> Spares<C> {
    /// No spares yet, for `count` endpoints.
    pub(super) fn new(count: usize) -> Self {
        Spares((0..count).map(|_| Spare::None).collect())
    }

    /// The open connections.
    pub(super) fn open(&self) -> impl Iterator<Item = &C> {
        self.0.iter().filter_map(|spare| match spare {
            Spare::Open(connection) => Some(connection),
            Spare::None | Spare::UnreachableUntil(_) => None,
        })
    }

    pub(super) fn keep(&mut self, at: usize, connection: C) {
        self.0[at] = Spare::Open(connection);
    }

    /// Forgets an endpoint's connection, if it is the one for which `is_it` is true.
    pub(super) fn remove(&mut self, at: usize, is_it: impl FnOnce(&C) -> bool) {
        if matches!(&self.0[at], Spare::Open(connection) if is_it(connection)) {
            self.0[at] = Spare::None;
        }
    }

    /// Records a dial that has ended without a connection.
    pub(super) fn on_dial_failed(&mut self, at: usize, began: Instant, now: Instant) {
        let backoff = (now.saturating_duration_since(began) * BACKOFF_FACTOR).max(BACKOFF_MIN);
        self.0[at] = Spare::UnreachableUntil(now + backoff);
    }

    pub(super) fn may_dial(&self, at: usize, now: Instant) -> bool {
        !matches!(self.0[at], Spare::UnreachableUntil(until) if now < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_skipped_for_longer_the_longer_its_dial_took() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut spares = Spares::<()>::new(3);
        spares.on_dial_failed(0, start, start);
        spares.on_dial_failed(1, start, at(3_000));
        let dialled = |ms| [0, 1, 2].map(|endpoint| spares.may_dial(endpoint, at(ms)));
        assert_eq!(dialled(249), [false, false, true]);
        assert_eq!(dialled(32_999), [true, false, true]);
        assert_eq!(dialled(33_000), [true; 3]);
    }
}
