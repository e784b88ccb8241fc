//! The order in which a client tries its endpoints, and when it goes back to the first.
//!
//! The first endpoint is preferred. A client that had to leave it tries the others from a random one, and returns after a
//! random pause: so the clients of a node that failed spread over the others, and do not all come back at once.
//!
//! Invariant: pure; time and randomness are passed in. Not here: connections (`pool`).

use std::time::{Duration, Instant};

/// The endpoint that a client returns to.
pub(super) const PREFERRED_ENDPOINT: usize = 0;
/// The average time that a client stays away from the first endpoint.
const FAILBACK_DELAY_MIN: Duration = Duration::from_secs(30);
/// The longest average, after leaving it again and again.
const FAILBACK_DELAY_MAX: Duration = Duration::from_secs(480);

/// The state of the endpoints.
#[derive(Debug)]
pub(super) struct FailoverOrder {
    /// The endpoints that gave no connection, or no answer, when they were used last.
    failed: Vec<bool>,
    /// Whether any endpoint has accepted this client.
    has_connected: bool,
    /// The time at which the first is tried again although another one is in use.
    failback_at: Option<Instant>,
    failback_delay: Duration,
    /// The time since which the first is in use.
    preferred_since: Option<Instant>,
}

impl FailoverOrder {
    /// `count` endpoints, none tried yet.
    pub(super) fn new(count: usize) -> Self {
        FailoverOrder {
            failed: vec![false; count],
            has_connected: false,
            failback_at: None,
            failback_delay: FAILBACK_DELAY_MIN,
            preferred_since: None,
        }
    }

    /// The order for the next round: as given at first, from a random one later; those that failed last come last.
    pub(super) fn order(&self, random: usize) -> Vec<usize> {
        let count = self.failed.len();
        let from = if self.has_connected { random % count } else { PREFERRED_ENDPOINT };
        let mut order: Vec<usize> = (0..count).map(|step| (from + step) % count).collect();
        order.sort_by_key(|at| self.failed[*at]);
        order
    }

    /// Notes that an endpoint is being dialled. It counts as failed until it accepts this client: if a round is
    /// cancelled because a request's time is over, the next one must not begin with the same endpoint.
    pub(super) fn on_dial(&mut self, at: usize) {
        self.failed[at] = true;
    }

    /// Notes that an endpoint has accepted this client, and is in use from now on.
    pub(super) fn on_connected(&mut self, at: usize, now: Instant, random: f64) {
        self.failed[at] = false;
        self.has_connected = true;
        if at == PREFERRED_ENDPOINT {
            (self.preferred_since, self.failback_at) = (Some(now), None);
        } else if self.failback_at.is_none() {
            self.failback_at = Some(now + self.jittered_delay(random));
        }
    }

    /// Notes that the endpoint in use broke its connection, or did not answer in time.
    pub(super) fn on_disconnected(&mut self, at: usize, now: Instant) {
        self.failed[at] = true;
        if at == PREFERRED_ENDPOINT
            && let Some(since) = self.preferred_since.take()
        {
            let lasted = now.saturating_duration_since(since) > self.failback_delay;
            self.failback_delay = if lasted {
                FAILBACK_DELAY_MIN
            } else {
                FAILBACK_DELAY_MAX.min(self.failback_delay * 2)
            };
        }
    }

    /// Whether to try the first endpoint now, while another one is in use. True only once in a while.
    pub(super) fn should_fail_back(&mut self, now: Instant, random: f64) -> bool {
        let due = self.failback_at.is_some_and(|at| at <= now);
        if due {
            self.failback_at = Some(now + self.jittered_delay(random));
        }
        due
    }

    /// Whether an endpoint other than the first is in use.
    pub(super) fn is_failed_over(&self) -> bool {
        self.failback_at.is_some()
    }

    /// A random pause between half of the average and one and a half of it; `random` is from 0 to 1.
    fn jittered_delay(&self, random: f64) -> Duration {
        self.failback_delay.mul_f64(0.5 + random)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_that_failed_come_last() {
        let now = Instant::now();
        let mut rotation = FailoverOrder::new(3);
        assert_eq!(rotation.order(2), [0, 1, 2], "as given at first");
        rotation.on_dial(0);
        assert_eq!(rotation.order(2), [1, 2, 0], "the round was cancelled");
        rotation.on_connected(0, now, 0.5);
        rotation.on_disconnected(0, now);
        assert_eq!(rotation.order(1), [1, 2, 0]);
        assert_eq!(rotation.order(2), [2, 1, 0], "clients spread over the others");
        rotation.on_connected(2, now, 0.5);
        rotation.on_disconnected(2, now);
        assert_eq!(rotation.order(0), [1, 0, 2]);
    }

    #[test]
    fn a_client_returns_to_the_first_endpoint_each_at_its_own_time() {
        let start = Instant::now();
        let away = |random| {
            let mut rotation = FailoverOrder::new(2);
            rotation.on_connected(0, start, random);
            assert!(
                !rotation.is_failed_over()
                    && !rotation.should_fail_back(start + FAILBACK_DELAY_MAX, random)
            );
            rotation.on_disconnected(0, start + FAILBACK_DELAY_MIN * 2);
            rotation.on_connected(1, start, random);
            assert!(rotation.is_failed_over());
            rotation
        };
        assert!(away(0.0).should_fail_back(start + FAILBACK_DELAY_MIN / 2, 0.0));
        let mut late = away(1.0);
        assert!(!late.should_fail_back(start + FAILBACK_DELAY_MIN, 1.0));
        let due = start + FAILBACK_DELAY_MIN * 3 / 2;
        assert!(
            late.should_fail_back(due, 1.0) && !late.should_fail_back(due, 1.0),
            "one attempt at a time"
        );
        late.on_connected(0, due, 1.0);
        assert!(!late.is_failed_over());
        // It fails again soon, so the client stays away for longer.
        late.on_disconnected(0, due);
        late.on_connected(1, due, 0.0);
        assert!(
            !late.should_fail_back(due + FAILBACK_DELAY_MIN / 2, 0.0)
                && late.should_fail_back(due + FAILBACK_DELAY_MIN, 0.0)
        );
    }
}
