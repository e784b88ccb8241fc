//! While a node serves requests, it asks for small pages a few at a time.
//!
//! A small page costs both nodes far more time than its bytes suggest, so the rate of bytes does not hold them back: thousands
//! would come at once, and requests would wait behind them.
//!
//! Invariant: a burst has at least one page, so one copy of all slots is delayed by less than a minute and a half. Not here: the
//! rate of bytes (`core::pace`), and how many slots are under way (`pull`).

use std::time::Duration;

/// The time from one burst to the next.
const BURST_INTERVAL: Duration = Duration::from_millis(5);
/// A burst ends when its pages will have so many bytes.
const BURST_BYTES: u64 = 8 << 10;
/// A page counts for so many more, because even an empty one must be asked for and answered.
const PAGE_OVERHEAD: u64 = 512;
/// Pages for a ring step count so many times. Other pages are more urgent: a slot that has missed writes slows its requests.
const TRANSITION_WEIGHT: u64 = 3;

/// The present burst.
#[derive(Debug, Default)]
pub(super) struct BurstLimiter {
    /// When the next one may begin.
    next: Duration,
    /// The bytes that this one has left.
    bytes_left: u64,
    /// Whether a page was put off until the next one.
    has_deferred: bool,
}

impl BurstLimiter {
    /// Begins a new one if it is time.
    pub(super) fn refill(&mut self, now: Duration) {
        if now >= self.next {
            *self = BurstLimiter {
                next: now + BURST_INTERVAL,
                bytes_left: BURST_BYTES,
                has_deferred: false,
            };
        }
    }

    /// Whether a page of about this size may be asked for now.
    pub(super) fn try_take(&mut self, bytes: u64, is_for_step: bool) -> bool {
        let weight = if is_for_step { TRANSITION_WEIGHT } else { 1 };
        self.has_deferred = self.bytes_left == 0;
        self.bytes_left = self.bytes_left.saturating_sub((bytes + PAGE_OVERHEAD) * weight);
        !self.has_deferred
    }

    /// When the next one begins, if a page waits for it.
    pub(super) fn deferred_until(&self) -> Option<Duration> {
        self.has_deferred.then_some(self.next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_has_a_few_small_pages_or_one_large_one() {
        let mut bursts = BurstLimiter::default();
        let mut pages = |now: Duration, bytes: u64| {
            bursts.refill(now);
            ((0..99).take_while(|_| bursts.try_take(bytes, false)).count(), bursts.deferred_until())
        };
        assert_eq!(pages(BURST_INTERVAL, 0), (16, Some(BURST_INTERVAL * 2)));
        assert_eq!(pages(BURST_INTERVAL * 3 / 2, 0), (0, Some(BURST_INTERVAL * 2)));
        assert_eq!(pages(BURST_INTERVAL * 2, 1_536), (4, Some(BURST_INTERVAL * 3)));
        assert_eq!(pages(BURST_INTERVAL * 9, 1 << 20), (1, Some(BURST_INTERVAL * 10)));
        bursts.refill(BURST_INTERVAL * 10);
        assert_eq!(bursts.deferred_until(), None, "nothing is due that has passed");
        assert_eq!((0..99).take_while(|_| bursts.try_take(1_536, true)).count(), 2);
    }
}
