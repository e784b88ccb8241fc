//! The estimate of one connection's latency, and the comparison of two such estimates.
//!
//! One request at a time is timed. A moving average says when an answer is overdue. The worst latency
//! of each recent second says whether the node is slow, because an average would forget a pause
//! before the next one begins. If two nodes have both been slow, the last request tells which still is.
//!
//! Invariant: this module is pure; time is passed in. Not here: which requests are timed
//! (`retry_policy`), and what follows for a slow replica (`pool::replicas`) or endpoint (`pool::trial`).

use std::time::{Duration, Instant};

use ringdove_protocol::wire::HEARTBEAT_ID;

/// The duration of a request or a reply above this size says more about its size than about the node.
pub(super) const TIMED_BYTES_MAX: usize = 64 * 1024;

/// How long a latency is remembered. It exceeds the interval of an idle connection's heartbeats, so a
/// slow link stays known without any request.
const MEMORY_SECONDS: usize = 16;
/// A latency is steady if it was reached in this many of those seconds.
const STEADY_SECONDS: usize = 3;
/// The weight of a new sample in the average is one in this many.
const AVERAGE_DIVISOR: u32 = 8;

/// A read is hedged after this many times the average.
const HEDGE_FACTOR: u32 = 4;
const HEDGE_DELAY_MIN: Duration = Duration::from_millis(5);
/// The further delay for each request in flight, so that a burst does not hedge its own tail.
const QUEUE_DELAY: Duration = Duration::from_micros(125);

/// No latency up to this one counts as slow.
const SLOW_MIN: Duration = Duration::from_millis(20);
/// A node is slower than another if it takes more than this many times as long.
const SLOWER_FACTOR: u32 = 3;

/// The latency of one connection.
#[derive(Debug, Default)]
pub(super) struct Latency {
    timed: Option<Timed>,
    average: Duration,
    last: Duration,
    /// The worst latency of each second in microseconds, beginning with the current one.
    worst: [u32; MEMORY_SECONDS],
    second_began: Option<Instant>,
}

/// The request that is being timed.
#[derive(Debug)]
struct Timed {
    request: u64,
    sent_at: Instant,
    overdue_at: Instant,
}

/// What a [`Latency`] says at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Estimate {
    /// The worst recent latency, including the age of the request that is being timed.
    pub worst: Duration,
    /// The latency of the last timed request that was answered.
    pub last: Duration,
    /// Whether the request that is being timed is much older than the average explains.
    pub is_overdue: bool,
}

impl Latency {
    /// How long a read that is sent behind `in_flight` requests waits before it is hedged.
    pub(super) fn hedge_delay(&self, in_flight: usize) -> Duration {
        (self.average * HEDGE_FACTOR).max(HEDGE_DELAY_MIN) + queue_delay(in_flight)
    }

    pub(super) fn is_timing(&self) -> bool {
        self.timed.is_some()
    }

    /// Times a request, unless another one is being timed.
    pub(super) fn on_sent(&mut self, request: u64, in_flight: usize, now: Instant) {
        if self.timed.is_none() {
            let overdue_at = now + self.hedge_delay(in_flight) * 2;
            self.timed = Some(Timed { request, sent_at: now, overdue_at });
        }
    }

    /// Records a reply of this many bytes. Returns whether it was a sample.
    pub(super) fn on_answered(&mut self, request: u64, bytes: usize, now: Instant) -> bool {
        let timed = self.timed.take_if(|it| it.request == request);
        let Some(timed) = timed.filter(|_| bytes <= TIMED_BYTES_MAX) else { return false };
        let took = now.saturating_duration_since(timed.sent_at);
        self.forget_old(now);
        self.worst[0] = self.worst[0].max(u32::try_from(took.as_micros()).unwrap_or(u32::MAX));
        // A heartbeat waits for no replica, so it says nothing about the usual time of a request.
        if request != HEARTBEAT_ID {
            self.last = took;
            // The limit keeps one pause from delaying the hedges of the next.
            let sample = took.min(self.hedge_delay(0));
            self.average = (self.average * (AVERAGE_DIVISOR - 1) + sample) / AVERAGE_DIVISOR;
        }
        true
    }

    pub(super) fn estimate(&mut self, now: Instant) -> Estimate {
        self.forget_old(now);
        let worst = Duration::from_micros(self.worst.into_iter().max().unwrap_or(0).into());
        let last = self.last;
        let Some(timed) = &self.timed else { return Estimate { worst, last, is_overdue: false } };
        let age = now.saturating_duration_since(timed.sent_at);
        Estimate { worst: worst.max(age), last, is_overdue: now >= timed.overdue_at }
    }

    /// The latency that was reached in several different seconds. One hiccup does not raise it.
    pub(super) fn steady(&self) -> Duration {
        let mut worst = self.worst;
        let (_, steady, _) = worst.select_nth_unstable(MEMORY_SECONDS - STEADY_SECONDS);
        Duration::from_micros((*steady).into())
    }

    fn forget_old(&mut self, now: Instant) {
        let began = self.second_began.get_or_insert(now);
        let passed = now.saturating_duration_since(*began).as_secs();
        if passed > 0 {
            *began += Duration::from_secs(passed);
            let passed = passed.min(MEMORY_SECONDS as u64) as usize;
            self.worst.rotate_right(passed);
            self.worst[..passed].fill(0);
        }
    }
}

impl Estimate {
    /// Whether no other node could be preferred to this one.
    pub(super) fn is_prompt(self) -> bool {
        !self.is_overdue && !is_slow(self.worst)
    }

    /// Whether a request should rather go to the `other` node.
    fn is_worse_than(self, other: Estimate) -> bool {
        // After a hiccup of all nodes, or of the client, only an overdue answer shows a new pause.
        let is_stuck = self.is_overdue && !other.is_overdue;
        // An endpoint that once waited for a slow replica has the same worst latency as that replica.
        let is_still_slow = is_slower(self.last, other.last) && !other.is_overdue;
        is_slower(self.worst, other.worst)
            || (is_stuck || is_still_slow) && !is_slower(other.worst, self.worst)
    }
}

/// The first of the candidates, unless a later one is clearly faster. The candidates after a prompt
/// one are not looked at.
pub(super) fn fastest<T>(mut candidates: impl Iterator<Item = (T, Estimate)>) -> Option<T> {
    let (mut best, mut estimate) = candidates.next()?;
    while !estimate.is_prompt()
        && let Some((next, other)) = candidates.next()
    {
        if estimate.is_worse_than(other) {
            (best, estimate) = (next, other);
        }
    }
    Some(best)
}

/// Whether a latency is high enough to matter.
pub(super) fn is_slow(latency: Duration) -> bool {
    latency > SLOW_MIN
}

/// Whether a latency is clearly higher than an `other`.
pub(super) fn is_slower(latency: Duration, other: Duration) -> bool {
    is_slow(latency) && latency > other * SLOWER_FACTOR
}

/// The shortest delay of a hedge behind `in_flight` requests.
pub(super) fn hedge_delay_min(in_flight: usize) -> Duration {
    HEDGE_DELAY_MIN + queue_delay(in_flight)
}

fn queue_delay(in_flight: usize) -> Duration {
    QUEUE_DELAY * u32::try_from(in_flight).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Times one request, and returns when it was answered.
    fn sample(latency: &mut Latency, sent_at: Instant, ms: u32) -> Instant {
        latency.on_sent(1, 0, sent_at);
        assert!(latency.on_answered(1, 100, sent_at + MS * ms));
        sent_at + MS * ms
    }

    #[test]
    fn a_pause_shows_while_it_lasts_and_is_remembered_for_a_while() {
        let start = Instant::now();
        let mut latency = Latency::default();
        latency.on_sent(1, 0, start);
        latency.on_sent(2, 1, start + MS * 5);
        assert!(latency.estimate(start + MS * 9).is_prompt());
        assert!(!latency.on_answered(2, 100, start + MS * 9), "only the first is timed");
        assert_eq!(
            latency.estimate(start + MS * 10),
            Estimate { worst: MS * 10, last: Duration::ZERO, is_overdue: true }
        );
        assert!(latency.on_answered(1, 100, start + MS * 200));
        sample(&mut latency, start + MS * 5_000, 1);
        let remembered = Estimate { worst: MS * 200, last: MS, is_overdue: false };
        assert_eq!(latency.estimate(start + MS * 15_900), remembered);
        assert_eq!(latency.estimate(start + MS * 16_100).worst, MS);
        assert_eq!(latency.estimate(start + MS * 3_600_000).worst, Duration::ZERO);
    }

    #[test]
    fn the_delay_of_a_hedge_follows_the_usual_latency_and_not_a_pause() {
        let mut latency = Latency::default();
        let mut now = (0..100).fold(Instant::now(), |now, _| sample(&mut latency, now, 1));
        assert_eq!((latency.hedge_delay(0), latency.hedge_delay(80)), (MS * 5, MS * 15));
        now = sample(&mut latency, now, 400);
        assert!(latency.hedge_delay(0) <= MS * 6);
        now = (0..100).fold(now, |now, _| sample(&mut latency, now, 50));
        let delay = latency.hedge_delay(0);
        assert!(delay > MS * 199 && delay <= MS * 200, "{delay:?}");
        latency.on_sent(HEARTBEAT_ID, 0, now);
        assert!(latency.on_answered(HEARTBEAT_ID, 100, now));
        assert_eq!(latency.hedge_delay(0), delay);
    }

    #[test]
    fn a_large_reply_is_no_sample() {
        let start = Instant::now();
        let mut latency = Latency::default();
        latency.on_sent(1, 0, start);
        assert!(!latency.on_answered(1, TIMED_BYTES_MAX + 1, start + MS * 300));
        assert!(latency.estimate(start + MS * 300).is_prompt());
    }

    #[test]
    fn only_a_latency_that_recurs_is_steady() {
        let mut latency = Latency::default();
        let mut now = sample(&mut latency, Instant::now(), 3_000);
        now = (0..5).fold(now, |now, _| sample(&mut latency, now, 100));
        now = sample(&mut latency, now + MS * 2_000, 200);
        assert_eq!(latency.steady(), Duration::ZERO);
        sample(&mut latency, now + MS * 2_000, 300);
        assert_eq!(latency.steady(), MS * 200);
    }

    #[test]
    fn a_slow_replica_is_left_for_an_endpoint_that_waited_for_it_only_at_first() {
        let mut replica = Latency::default();
        let mut endpoint = Latency::default();
        let mut now = sample(&mut endpoint, Instant::now(), 200);
        now = sample(&mut endpoint, now, 1);
        now = sample(&mut replica, now, 200);
        replica.on_sent(HEARTBEAT_ID, 0, now);
        assert!(replica.on_answered(HEARTBEAT_ID, 100, now));
        let mut chosen = |now| {
            let all = [("replica", replica.estimate(now)), ("endpoint", endpoint.estimate(now))];
            fastest(all.into_iter())
        };
        assert_eq!(chosen(now), Some("endpoint"));
        assert_eq!(chosen(now + MS * 17_000), Some("replica"), "it is tried again");
    }

    #[test]
    fn candidates_keep_their_order_unless_one_is_clearly_faster() {
        let answering = |ms| Estimate { worst: MS * ms, last: MS, is_overdue: false };
        let overdue = |ms| Estimate { worst: MS * ms, last: MS, is_overdue: true };
        let chosen = |all: &[Estimate]| fastest(all.iter().copied().enumerate());
        assert_eq!(chosen(&[answering(20), answering(0)]), Some(0));
        assert_eq!(chosen(&[answering(300), answering(100), answering(150)]), Some(0));
        assert_eq!(chosen(&[answering(50), answering(10), answering(0)]), Some(1));
        assert_eq!(chosen(&[answering(200), answering(200), answering(30)]), Some(2));
        assert_eq!(chosen(&[overdue(10), answering(15)]), Some(1));
        assert_eq!(chosen(&[overdue(300), answering(300)]), Some(1), "after a hiccup of all");
        assert_eq!(chosen(&[overdue(12), answering(200)]), Some(0), "the other is known as slow");
        assert_eq!(chosen(&[overdue(40), overdue(30)]), Some(0));
        assert_eq!(chosen(&[]), None);
    }
}
