//! Limits how many small pages a node requests at once while it serves clients.
//!
//! A small page costs both nodes far more CPU time than its bytes suggest, so the limit on bytes
//! per second does not hold such pages back. Thousands would arrive at once, and requests would
//! wait behind them.
//!
//! Invariant: a burst has at least one page, so pulling all slots once is delayed by less than a
//! minute and a half. Not here: the limit on bytes per second (`flow_control`), and the number of
//! slots in flight (`pull`).

use std::time::Duration;

/// The time from one burst to the next.
const BURST_INTERVAL: Duration = Duration::from_millis(5);
/// A burst ends once its pages are expected to have this many bytes.
const BURST_BYTES: u64 = 8 << 10;
/// The bytes that are charged for each page besides its contents, because even an empty page must
/// be requested and answered.
const PAGE_OVERHEAD: u64 = 512;
/// The factor by which pages for a replica set change are charged more. Other pages are more
/// urgent, because a slot that has missed writes slows its requests.
const TRANSITION_WEIGHT: u64 = 3;

/// The budget of the current burst.
#[derive(Debug, Default)]
pub(super) struct BurstLimiter {
    /// When the next burst may begin.
    next: Duration,
    /// The bytes that this burst has left.
    bytes_left: u64,
    /// Whether a page was deferred to the next burst.
    has_deferred: bool,
}

impl BurstLimiter {
    /// Begins a new burst if it is time.
    pub(super) fn refill(&mut self, now: Duration) {
        if now >= self.next {
            *self = BurstLimiter {
                next: now + BURST_INTERVAL,
                bytes_left: BURST_BYTES,
                has_deferred: false,
            };
        }
    }

    /// Charges a page of about this size. Returns whether it may be requested now.
    pub(super) fn try_take(&mut self, bytes: u64, is_for_step: bool) -> bool {
        let weight = if is_for_step { TRANSITION_WEIGHT } else { 1 };
        // Any rest of the budget admits a page, so that a large page is never starved.
        self.has_deferred = self.bytes_left == 0;
        self.bytes_left = self.bytes_left.saturating_sub((bytes + PAGE_OVERHEAD) * weight);
        !self.has_deferred
    }

    /// When the next burst begins, if a page waits for it.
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
