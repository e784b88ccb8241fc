//! How fast data are copied from peers: as fast as possible without slowing this node's clients. And how long requests
//! usually take.
//!
//! Pages take from a budget that fills at a *rate*. During copying, the latency of requests that this shard coordinates
//! is compared with the usual latency without copying. If it is much longer the rate is halved, else it grows by a
//! factor: additive steps are of no use where disks differ by a thousand (the idea of AIMD: Chiu and Jain, 1989).
//!
//! Invariant: the rate is never zero, so that every copy catches up. A page that is larger than the budget runs it into
//! debt, which is paid off before the next. Not here: which data are copied (`sync`).

use std::time::Duration;

/// How often the rate is adjusted.
const ADJUST_INTERVAL: Duration = Duration::from_millis(250);
/// How much of a second's budget may be saved up.
const BURST_SECONDS: f64 = 0.25;
/// How much longer requests may take during copying: a factor, and this many seconds on top.
const TOLERATED_SLOWDOWN: (f64, f64) = (2.0, 0.002);
/// A member is late after this many times the usual wait, and at least this long. One needless extra request costs
/// little, but many at once, when all nodes are busy, would be a burden: then the usual wait is longer, too.
const HEDGE_DELAY: (f64, Duration) = (4.0, Duration::from_millis(5));
/// For so many reads under way a member has so much longer. When it stalls, all of them are late together, and to ask others
/// would take about that long: a node with much to do would only fall further behind.
const HEDGE_DELAY_PER_READS: (usize, Duration) = (8, Duration::from_millis(1));
/// How fast averages follow: of the usual waits, and of those during copying.
const SMOOTHING: (f64, f64) = (1.0 / 64.0, 1.0 / 8.0);
/// The factors for the rate: when clients are slowed, and when they are not.
const RATE_FACTORS: (f64, f64) = (0.5, 1.25);

/// The budget of bytes to be copied.
#[derive(Debug)]
pub(in crate::shard) struct Pacer {
    /// Bytes a second, at least and at most.
    bounds: (f64, f64),
    rate: f64,
    /// Bytes that may be copied now; negative is debt.
    budget: f64,
    filled_at: Duration,
    next_adjustment: Duration,
    /// The usual wait of requests, in seconds.
    typical: Option<f64>,
    /// The usual wait of reads.
    read_latency: Option<f64>,
    /// The recent wait of requests during copying; `None` when there were none.
    copying_latency: Option<f64>,
    /// Whether slots are being copied, or wait to be.
    pub(in crate::shard) copying: bool,
}

impl Pacer {
    /// A budget that fills at `least` to `most` bytes per second.
    pub(in crate::shard) fn new(least: u64, most: u64) -> Self {
        let bounds = (least as f64, most as f64);
        let rate = bounds.1 / 4.0;
        Pacer {
            bounds,
            rate: rate.max(bounds.0),
            budget: rate * BURST_SECONDS,
            filled_at: Duration::ZERO,
            next_adjustment: Duration::ZERO,
            typical: None,
            read_latency: None,
            copying_latency: None,
            copying: false,
        }
    }

    /// A client's request was answered after this time.
    #[inline]
    pub(in crate::shard) fn record_latency(&mut self, waited: Duration) {
        let waited = waited.as_secs_f64();
        let follow = |average: Option<f64>, part: f64| {
            Some(average.map_or(waited, |average| average + (waited - average) * part))
        };
        if self.copying {
            self.copying_latency = follow(self.copying_latency, SMOOTHING.1);
        } else {
            self.typical = follow(self.typical, SMOOTHING.0);
        }
    }

    /// The same for a read.
    #[inline]
    pub(in crate::shard) fn record_read_latency(&mut self, waited: Duration) {
        self.record_latency(waited);
        let waited = waited.as_secs_f64();
        self.read_latency =
            Some(self.read_latency.map_or(waited, |reads| reads + (waited - reads) * SMOOTHING.0));
    }

    /// When a replica that was asked to read is late: after a few times the usual wait for a read, later if many are under
    /// way, and after `patience` at the latest.
    #[inline]
    pub(in crate::shard) fn hedge_delay(&self, in_flight: usize, patience: Duration) -> Duration {
        let crowd = HEDGE_DELAY_PER_READS
            .1
            .saturating_mul(u32::try_from(in_flight / HEDGE_DELAY_PER_READS.0).unwrap_or(u32::MAX));
        let typical = self
            .read_latency
            .map(|typical| Duration::from_secs_f64(typical * HEDGE_DELAY.0).max(HEDGE_DELAY.1));
        typical.map_or(patience, |typical| (typical + crowd).min(patience))
    }

    /// Whether more may be copied now, when so many bytes are on their way.
    pub(in crate::shard) fn may_pull(&mut self, now: Duration, coming: u64) -> bool {
        self.refill(now);
        self.budget > coming as f64
    }

    /// This many bytes were copied.
    pub(in crate::shard) fn record_pulled(&mut self, now: Duration, bytes: u64) {
        self.refill(now);
        self.budget -= bytes as f64;
    }

    /// When more may be copied again.
    pub(in crate::shard) fn next_pull_at(&self) -> Duration {
        let wait = Duration::from_secs_f64((1.0 - self.budget).max(0.0) / self.rate);
        // At least a moment later, so that the caller does not spin.
        self.filled_at + wait.max(Duration::from_millis(1))
    }

    fn refill(&mut self, now: Duration) {
        if now >= self.next_adjustment {
            self.next_adjustment = now + ADJUST_INTERVAL;
            self.adjust_rate();
        }
        let passed = now.saturating_sub(self.filled_at).as_secs_f64();
        self.filled_at = self.filled_at.max(now);
        self.budget = (self.budget + self.rate * passed).min(self.rate * BURST_SECONDS);
    }

    /// Slows down when clients are slowed, else speeds up.
    fn adjust_rate(&mut self) {
        let bearable =
            self.typical.map(|typical| typical * TOLERATED_SLOWDOWN.0 + TOLERATED_SLOWDOWN.1);
        let noticed =
            self.copying_latency.take().zip(bearable).is_some_and(|(lately, most)| lately > most);
        let step = if noticed { RATE_FACTORS.0 } else { RATE_FACTORS.1 };
        self.rate = (self.rate * step).clamp(self.bounds.0, self.bounds.1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    /// Copies pages as fast as the pace allows, while each client request takes `wait`. Returns bytes per second.
    fn pull(pace: &mut Pacer, from: Duration, seconds: u64, wait: Duration) -> f64 {
        let (end, mut pulled) = (from + Duration::from_secs(seconds), 0);
        let mut now = from;
        while now < end {
            pace.copying = true;
            pace.record_latency(wait);
            if pace.may_pull(now, 0) {
                pace.record_pulled(now, MB / 4);
                pulled += MB / 4;
            }
            now = (now + Duration::from_millis(10)).max(pace.next_pull_at().min(end));
        }
        pulled as f64 / seconds as f64
    }

    #[test]
    fn copies_make_way_for_clients_and_take_what_is_left() {
        let mut pace = Pacer::new(MB, 64 * MB);
        let typical = Duration::from_millis(3);
        (0..200).for_each(|_| pace.record_latency(typical));
        let free = pull(&mut pace, Duration::ZERO, 20, typical);
        assert!(free > 20e6, "{free}");
        let noticed = pull(&mut pace, Duration::from_secs(20), 20, typical * 10);
        assert!(noticed < free / 5.0 && noticed > 0.5e6, "{noticed} of {free}");
        let again = pull(&mut pace, Duration::from_secs(40), 20, typical);
        assert!(again > noticed * 3.0, "{again} after {noticed}");
    }

    #[test]
    fn who_takes_many_times_as_long_as_usual_is_late() {
        let patience = Duration::from_secs(2);
        let after = |typical: Duration| {
            let mut pace = Pacer::new(MB, MB);
            (0..200).for_each(|_| pace.record_read_latency(typical));
            pace.hedge_delay(0, patience)
        };
        assert_eq!(Pacer::new(MB, MB).hedge_delay(0, patience), patience, "nothing is known yet");
        assert_eq!(after(Duration::from_millis(1)), Duration::from_millis(5));
        let slow = after(Duration::from_millis(20));
        assert!(slow > Duration::from_millis(75) && slow < Duration::from_millis(85), "{slow:?}");
        assert_eq!(after(Duration::from_secs(1)), patience);
    }

    #[test]
    fn many_reads_under_way_wait_longer_before_others_are_asked() {
        let (ms, mut pace) = (Duration::from_millis, Pacer::new(MB, MB));
        pace.record_read_latency(ms(1));
        let late = [7, 80, 2_000, 60_000].map(|in_flight| pace.hedge_delay(in_flight, ms(2_000)));
        assert_eq!(late, [5, 15, 255, 2_000].map(ms));
    }

    #[test]
    fn a_page_beyond_the_budget_is_paid_for() {
        let mut pace = Pacer::new(MB, MB);
        assert!(pace.may_pull(Duration::ZERO, 0));
        pace.record_pulled(Duration::ZERO, 5 * MB);
        assert!(!pace.may_pull(Duration::from_secs(4), 0));
        assert!(pace.next_pull_at() > Duration::from_secs(4));
        assert!(pace.may_pull(Duration::from_secs(6), 0));
    }
}
