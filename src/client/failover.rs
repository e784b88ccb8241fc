//! Failover and failback: the order in which a client tries its endpoints, when it looks for a faster
//! one, and when it returns to the first one.
//!
//! The first endpoint is preferred. A client that has to leave it tries the others, starting at a
//! random one, and fails back after a random delay. So the clients of a failed node spread over the
//! other nodes, and do not all return at the same moment.
//!
//! Invariant: this module is pure; time and randomness are passed in. Not here: connections
//! (`pool`).

use std::time::{Duration, Instant};

use super::endpoints::MEMBERS_MAX;

/// The index of the endpoint that a client fails back to.
pub(super) const PREFERRED_ENDPOINT: usize = 0;
/// The average time that a client waits before it fails back.
const FAILBACK_DELAY_MIN: Duration = Duration::from_secs(30);
/// The limit of that average, which doubles each time the preferred endpoint fails again soon.
const FAILBACK_DELAY_MAX: Duration = Duration::from_secs(480);
/// The average time from a trial of a slow endpoint to the next. It doubles with each further one, up
/// to [`FAILBACK_DELAY_MAX`], so that a client which is slow everywhere comes to rest.
const TRIAL_DELAY_MIN: Duration = Duration::from_secs(20);

/// What a client remembers about its endpoints.
#[derive(Debug)]
pub(super) struct FailoverOrder {
    /// For each endpoint, whether its last use ended without a connection or without a reply.
    /// The places for members follow.
    failed: Vec<bool>,
    /// Whether any endpoint has accepted this client.
    has_connected: bool,
    /// When to try the preferred endpoint again. `None` unless another endpoint is in use.
    failback_at: Option<Instant>,
    failback_delay: Duration,
    /// Since when the preferred endpoint has been in use.
    preferred_since: Option<Instant>,
    /// Whether the client has left the preferred endpoint because it was slow.
    was_preferred_slow: bool,
    /// The earliest time for the next trial.
    trial_at: Option<Instant>,
    trial_delay: Duration,
}

impl FailoverOrder {
    /// The state for `count` given endpoints, none of which has been tried yet.
    pub(super) fn new(count: usize) -> Self {
        FailoverOrder {
            failed: vec![false; count + MEMBERS_MAX],
            has_connected: false,
            failback_at: None,
            failback_delay: FAILBACK_DELAY_MIN,
            preferred_since: None,
            was_preferred_slow: false,
            trial_at: None,
            trial_delay: TRIAL_DELAY_MIN,
        }
    }

    /// The order of the next round of dialling. It starts at the preferred endpoint until the
    /// client has connected once, and at a random one after that. Endpoints that failed at their
    /// last use go to the end. `has_member` says which places for members are taken.
    pub(super) fn order(&self, random: usize, has_member: impl Fn(usize) -> bool) -> Vec<usize> {
        let count = self.failed.len() - MEMBERS_MAX;
        let rotated = |mut order: Vec<usize>, from: usize| {
            let from = from.checked_rem(order.len()).unwrap_or(0);
            order.rotate_left(from);
            order.sort_by_key(|at| self.failed[*at]);
            order
        };
        let from = if self.has_connected { random } else { PREFERRED_ENDPOINT };
        let mut order = rotated((0..count).collect(), from);
        let members = (count..self.failed.len()).filter(|at| has_member(*at));
        let mut members = rotated(members.collect(), random).into_iter();
        // Only one member goes before the endpoints that have failed. Behind NAT no member may
        // answer, and each would delay the return to an endpoint that has merely restarted.
        if let Some(first) = members.next() {
            order.insert(order.partition_point(|at| !self.failed[*at]), first);
        }
        order.extend(members);
        order
    }

    /// Records that an endpoint is being dialled. It counts as failed until it accepts this client:
    /// if a round is cancelled because a request times out, the next round must not begin with the
    /// same endpoint.
    pub(super) fn on_dial(&mut self, at: usize) {
        self.failed[at] = true;
    }

    /// Records that an endpoint has accepted this client, and is in use from now on.
    pub(super) fn on_connected(&mut self, at: usize, now: Instant, random: f64) {
        self.failed[at] = false;
        self.has_connected = true;
        if at == PREFERRED_ENDPOINT {
            (self.preferred_since, self.failback_at) = (Some(now), None);
            self.was_preferred_slow = false;
        } else if self.failback_at.is_none() {
            self.failback_at = Some(now + self.jittered_delay(random));
        }
    }

    /// Records that the endpoint in use broke its connection, or did not reply in time.
    pub(super) fn on_disconnected(&mut self, at: usize, now: Instant) {
        self.failed[at] = true;
        if at == PREFERRED_ENDPOINT
            && let Some(since) = self.preferred_since.take()
        {
            // Exponential backoff keeps a flapping node from drawing its clients back again and
            // again.
            let lasted = now.saturating_duration_since(since) > self.failback_delay;
            self.failback_delay = if lasted {
                FAILBACK_DELAY_MIN
            } else {
                FAILBACK_DELAY_MAX.min(self.failback_delay * 2)
            };
        }
    }

    /// Records that the client leaves the endpoint in use for a faster one.
    pub(super) fn on_left_slow(&mut self, at: usize) {
        self.failed[at] = true;
        self.was_preferred_slow |= at == PREFERRED_ENDPOINT;
    }

    pub(super) fn was_preferred_slow(&self) -> bool {
        self.was_preferred_slow
    }

    /// Whether an endpoint that seems slow may be compared with another now. After `true`, the next
    /// trial is put off.
    pub(super) fn should_try_another(&mut self, now: Instant, random: f64) -> bool {
        self.trial_delay = match self.trial_at {
            Some(at) if now < at => return false,
            Some(at) if now < at + FAILBACK_DELAY_MAX => {
                FAILBACK_DELAY_MAX.min(self.trial_delay * 2)
            }
            Some(_) | None => TRIAL_DELAY_MIN,
        };
        self.trial_at = Some(now + self.trial_delay.mul_f64(0.5 + random));
        true
    }

    /// Whether it is time to try the preferred endpoint again. After `true`, the next attempt is
    /// scheduled.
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

    /// A delay between 0.5 and 1.5 times the average. `random` is between 0 and 1.
    fn jittered_delay(&self, random: f64) -> Duration {
        // A node may be slow only every other minute, which one trial cannot see.
        let delay = if self.was_preferred_slow { FAILBACK_DELAY_MAX } else { self.failback_delay };
        delay.mul_f64(0.5 + random)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_that_failed_come_last() {
        let now = Instant::now();
        let mut failover = FailoverOrder::new(3);
        assert_eq!(failover.order(2, |_| false), [0, 1, 2], "as given at first");
        failover.on_dial(0);
        assert_eq!(failover.order(2, |_| false), [1, 2, 0], "the round was cancelled");
        failover.on_connected(0, now, 0.5);
        failover.on_disconnected(0, now);
        assert_eq!(failover.order(1, |_| false), [1, 2, 0]);
        assert_eq!(failover.order(2, |_| false), [2, 1, 0], "clients spread over the others");
        failover.on_connected(2, now, 0.5);
        failover.on_disconnected(2, now);
        assert_eq!(failover.order(0, |_| false), [1, 0, 2]);
    }

    #[test]
    fn one_member_is_tried_before_the_endpoints_that_failed() {
        let now = Instant::now();
        let mut failover = FailoverOrder::new(2);
        let has_member = |at| at != 3;
        failover.on_connected(0, now, 0.5);
        failover.on_disconnected(0, now);
        assert_eq!(failover.order(0, has_member), [1, 2, 0, 4, 5]);
        assert_eq!(failover.order(1, has_member), [1, 4, 0, 5, 2], "clients spread over them");
        [1, 2].into_iter().for_each(|at| failover.on_dial(at));
        assert_eq!(failover.order(0, has_member), [4, 0, 1, 5, 2]);
    }

    #[test]
    fn trials_become_rare_while_every_endpoint_seems_slow() {
        let start = Instant::now();
        let mut failover = FailoverOrder::new(2);
        let mut is_due =
            |at: &u64| failover.should_try_another(start + Duration::from_secs(*at), 0.5);
        let trials = Vec::from_iter((0..1_600).chain(3_000..3_030).filter(&mut is_due));
        assert_eq!(trials, [0, 20, 60, 140, 300, 620, 1_100, 1_580, 3_000, 3_020]);
    }

    #[test]
    fn a_client_returns_late_to_an_endpoint_that_was_slow() {
        let start = Instant::now();
        let mut failover = FailoverOrder::new(2);
        failover.on_connected(0, start, 0.5);
        failover.on_left_slow(0);
        failover.on_connected(1, start, 0.5);
        let due = start + FAILBACK_DELAY_MAX;
        assert!(!failover.should_fail_back(due - FAILBACK_DELAY_MIN, 0.5));
        assert!(failover.should_fail_back(due, 0.5) && failover.was_preferred_slow());
        failover.on_connected(0, due, 0.5);
        assert!(!failover.was_preferred_slow());
    }

    #[test]
    fn a_client_returns_to_the_first_endpoint_each_at_its_own_time() {
        let start = Instant::now();
        let failed_over = |random| {
            let mut failover = FailoverOrder::new(2);
            failover.on_connected(0, start, random);
            assert!(
                !failover.is_failed_over()
                    && !failover.should_fail_back(start + FAILBACK_DELAY_MAX, random)
            );
            failover.on_disconnected(0, start + FAILBACK_DELAY_MIN * 2);
            failover.on_connected(1, start, random);
            assert!(failover.is_failed_over());
            failover
        };
        assert!(failed_over(0.0).should_fail_back(start + FAILBACK_DELAY_MIN / 2, 0.0));
        let mut late = failed_over(1.0);
        assert!(!late.should_fail_back(start + FAILBACK_DELAY_MIN, 1.0));
        let due = start + FAILBACK_DELAY_MIN * 3 / 2;
        assert!(
            late.should_fail_back(due, 1.0) && !late.should_fail_back(due, 1.0),
            "one attempt at a time"
        );
        late.on_connected(0, due, 1.0);
        assert!(!late.is_failed_over());
        // The preferred endpoint fails again soon, so the delay doubles.
        late.on_disconnected(0, due);
        late.on_connected(1, due, 0.0);
        assert!(
            !late.should_fail_back(due + FAILBACK_DELAY_MIN / 2, 0.0)
                && late.should_fail_back(due + FAILBACK_DELAY_MIN, 0.0)
        );
    }
}
