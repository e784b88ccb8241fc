//! The connections for requests that wait for a change.
//!
//! A connection carries a limited number of requests at a time. So waits have connections of
//! their own, as many as they need, and never take the place of another request. Such a connection
//! is opened by its first wait, and closed with its last stream.
//!
//! Invariant: a connection has fewer waits than that limit, counting those that were given up.

use std::sync::{Arc, Mutex, Weak};
use std::time::Instant;

use super::{Pool, lock};

/// The most waits on one connection. It leaves room for heartbeats below the limit on requests in
/// flight.
const WAITS_MAX: usize = 240;

/// The pools of one client's waits.
#[derive(Debug, Default)]
pub(crate) struct WaitPools(Mutex<Vec<Weak<WaitPool>>>);

#[derive(Debug)]
struct WaitPool {
    pool: Arc<Pool>,
    usage: Mutex<Usage>,
}

#[derive(Debug, Default)]
struct Usage {
    reserved: usize,
    /// The ends of the waits whose streams were dropped. A wait cannot be cancelled, so the node
    /// counts it until then.
    abandoned: Vec<Instant>,
}

/// The right to have one wait at a time in a pool.
#[derive(Debug)]
pub(crate) struct Reservation {
    pool: Arc<WaitPool>,
    /// When the wait in flight ends at the latest.
    pub(crate) busy_until: Option<Instant>,
}

impl Usage {
    fn try_reserve(&mut self, now: Instant) -> bool {
        self.abandoned.retain(|until| *until > now);
        let has_room = self.reserved + self.abandoned.len() < WAITS_MAX;
        self.reserved += usize::from(has_room);
        has_room
    }

    fn release(&mut self, busy_until: Option<Instant>) {
        self.reserved -= 1;
        self.abandoned.extend(busy_until);
    }
}

impl WaitPools {
    /// Reserves room in a pool with the endpoints and the identity of `client`.
    pub(crate) fn reserve(&self, client: &Pool) -> Reservation {
        let (mut pools, now) = (lock(&self.0), Instant::now());
        pools.retain(|pool| pool.strong_count() > 0);
        let mut open = pools.iter().filter_map(Weak::upgrade);
        let pool = open.find(|pool| lock(&pool.usage).try_reserve(now)).unwrap_or_else(|| {
            let usage = Mutex::new(Usage { reserved: 1, abandoned: Vec::new() });
            let pool = Arc::new(WaitPool { pool: Arc::new(client.for_waits()), usage });
            pools.push(Arc::downgrade(&pool));
            pool
        });
        Reservation { pool, busy_until: None }
    }
}

impl Reservation {
    pub(crate) fn pool(&self) -> &Arc<Pool> {
        &self.pool.pool
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        lock(&self.pool.usage).release(self.busy_until);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_abandoned_wait_counts_until_it_ends() {
        let (mut usage, now) = (Usage::default(), Instant::now());
        assert_eq!((0..=WAITS_MAX).filter(|_| usage.try_reserve(now)).count(), WAITS_MAX);
        usage.release(None);
        assert!(usage.try_reserve(now));
        let end = now + Duration::from_secs(60);
        usage.release(Some(end));
        assert!(!usage.try_reserve(now));
        assert!(usage.try_reserve(end) && !usage.try_reserve(end));
    }
}
