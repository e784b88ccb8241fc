//! Pacing: how fast background work runs, by the latency of client requests.
//!
//! The removal of expired values draws on a token bucket, and so do copied pages once they have
//! slowed clients down. While data is being copied, the latency of the requests
//! that this shard coordinates is compared with their latency without copying. If it is much
//! higher, the rate is halved. Otherwise the rate grows by a factor. This follows AIMD (Chiu and
//! Jain, 1989), but additive steps are of no use when disks differ in speed a thousandfold.
//!
//! Invariant: the rate is never zero, so every replica catches up. A page that exceeds the budget
//! leaves a debt, which is paid off before the next page. Not here: which data is copied
//! (`anti_entropy`).

use std::time::Duration;

/// How often the rate is adjusted.
const ADJUST_INTERVAL: Duration = Duration::from_millis(250);
/// The size of the token bucket, in seconds at the current rate.
const BURST_SECONDS: f64 = 0.25;
/// The latency that is tolerated during copying is the typical latency times this factor, plus
/// [`TOLERATED_EXTRA_SECONDS`].
const TOLERATED_FACTOR: f64 = 2.0;
const TOLERATED_EXTRA_SECONDS: f64 = 0.002;
/// The weight of a new sample in the moving average of the typical latency.
const TYPICAL_SMOOTHING: f64 = 1.0 / 64.0;
/// The weight of a new sample in the moving average of the latency during copying.
const COPYING_SMOOTHING: f64 = 1.0 / 8.0;
/// The factor by which the rate changes if clients are slowed down.
const RATE_DECREASE: f64 = 0.5;
/// The factor by which the rate changes if clients are not slowed down.
const RATE_INCREASE: f64 = 1.25;

/// The budget for copying data, and the latencies that steer it.
#[derive(Debug)]
pub(in crate::shard) struct Pacer {
    /// The lowest rate, in bytes per second.
    rate_min: f64,
    /// The highest rate, in bytes per second.
    rate_max: f64,
    rate: f64,
    /// The bytes that may be copied now. A negative number is a debt.
    budget: f64,
    filled_at: Duration,
    next_adjustment: Duration,
    /// The average latency of requests while nothing is copied, in seconds.
    typical: Option<f64>,
    /// The average latency of requests during copying, since the last adjustment. `None` if there
    /// were no requests.
    copying_latency: Option<f64>,
    /// Whether paced background work is running or waiting: the copying of slots, or the removal of
    /// expired values.
    pub(in crate::shard) copying: bool,
    /// Whether clients were slowed down, and the rate has not recovered since.
    is_throttled: bool,
}

impl Pacer {
    /// Creates a pacer whose rate stays between `min` and `max` bytes per second.
    pub(in crate::shard) fn new(min: u64, max: u64) -> Self {
        let rate_min = min as f64;
        let rate_max = max as f64;
        let rate = rate_max / 4.0;
        Pacer {
            rate_min,
            rate_max,
            rate: rate.max(rate_min),
            budget: rate * BURST_SECONDS,
            filled_at: Duration::ZERO,
            next_adjustment: Duration::ZERO,
            typical: None,
            copying_latency: None,
            copying: false,
            is_throttled: false,
        }
    }

    /// Records the latency of a client's request.
    #[inline]
    pub(in crate::shard) fn record_latency(&mut self, waited: Duration) {
        let waited = waited.as_secs_f64();
        let follow = |average: Option<f64>, part: f64| {
            Some(average.map_or(waited, |average| average + (waited - average) * part))
        };
        // Latencies during copying stay out of the baseline, or it would drift up to meet them.
        if self.copying {
            self.copying_latency = follow(self.copying_latency, COPYING_SMOOTHING);
        } else {
            self.typical = follow(self.typical, TYPICAL_SMOOTHING);
        }
    }

    /// Whether any budget is left.
    pub(in crate::shard) fn may_pull(&mut self, now: Duration) -> bool {
        self.refill(now);
        self.budget > 0.0
    }

    /// Charges copied bytes to the budget.
    pub(in crate::shard) fn record_pulled(&mut self, now: Duration, bytes: u64) {
        self.refill(now);
        self.budget -= bytes as f64;
    }

    /// Charges a copied page, which is free while clients are not slowed down.
    pub(in crate::shard) fn record_copied(&mut self, now: Duration, bytes: u64) {
        self.refill(now);
        if self.is_throttled {
            self.budget -= bytes as f64;
        }
    }

    /// Until when copying must wait for the sake of clients, if it must.
    pub(in crate::shard) fn holds_copy_until(&mut self, now: Duration) -> Option<Duration> {
        (!self.may_pull(now) && self.is_throttled).then(|| self.next_pull_at())
    }

    /// When the budget will be positive again.
    pub(in crate::shard) fn next_pull_at(&self) -> Duration {
        let wait = Duration::from_secs_f64((1.0 - self.budget).max(0.0) / self.rate);
        // At least a moment later, so that the caller does not spin.
        self.filled_at + wait.max(Duration::from_millis(1))
    }

    /// Adds to the budget what the time since the last call has earned.
    fn refill(&mut self, now: Duration) {
        if now >= self.next_adjustment {
            self.next_adjustment = now + ADJUST_INTERVAL;
            self.adjust_rate();
        }
        let passed = now.saturating_sub(self.filled_at).as_secs_f64();
        self.filled_at = self.filled_at.max(now);
        self.budget = (self.budget + self.rate * passed).min(self.rate * BURST_SECONDS);
    }

    /// Lowers the rate if clients were slowed down, and raises it otherwise.
    fn adjust_rate(&mut self) {
        let bearable =
            self.typical.map(|typical| typical * TOLERATED_FACTOR + TOLERATED_EXTRA_SECONDS);
        // Without requests, or without a baseline, there is no sign of harm, so the rate grows.
        let noticed =
            self.copying_latency.take().zip(bearable).is_some_and(|(lately, max)| lately > max);
        let step = if noticed { RATE_DECREASE } else { RATE_INCREASE };
        self.rate = (self.rate * step).clamp(self.rate_min, self.rate_max);
        self.is_throttled = (self.is_throttled || noticed) && self.rate < self.rate_max;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    /// Copies pages as fast as the pacer allows, while each client request takes `wait`. Returns
    /// the bytes per second.
    fn pull(pacer: &mut Pacer, from: Duration, seconds: u64, wait: Duration) -> f64 {
        let (end, mut pulled) = (from + Duration::from_secs(seconds), 0);
        let mut now = from;
        while now < end {
            pacer.copying = true;
            pacer.record_latency(wait);
            if pacer.may_pull(now) {
                pacer.record_pulled(now, MB / 4);
                pulled += MB / 4;
            }
            now = (now + Duration::from_millis(10)).max(pacer.next_pull_at().min(end));
        }
        pulled as f64 / seconds as f64
    }

    #[test]
    fn copies_make_way_for_clients_and_take_what_is_left() {
        let mut pacer = Pacer::new(MB, 64 * MB);
        let typical = Duration::from_millis(3);
        (0..200).for_each(|_| pacer.record_latency(typical));
        let free = pull(&mut pacer, Duration::ZERO, 20, typical);
        assert!(free > 20e6, "{free}");
        let noticed = pull(&mut pacer, Duration::from_secs(20), 20, typical * 10);
        assert!(noticed < free / 5.0 && noticed > 0.5e6, "{noticed} of {free}");
        let again = pull(&mut pacer, Duration::from_secs(40), 20, typical);
        assert!(again > noticed * 3.0, "{again} after {noticed}");
    }

    #[test]
    fn a_page_beyond_the_budget_is_paid_for() {
        let mut pacer = Pacer::new(MB, MB);
        assert!(pacer.may_pull(Duration::ZERO));
        pacer.record_pulled(Duration::ZERO, 5 * MB);
        assert!(!pacer.may_pull(Duration::from_secs(4)));
        assert!(pacer.next_pull_at() > Duration::from_secs(4));
        assert!(pacer.may_pull(Duration::from_secs(6)));
    }
}
