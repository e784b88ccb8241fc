//! While a node serves requests, it asks for small pages a few at a time.
//!
//! A small page costs both nodes far more time than its bytes suggest, so the rate of bytes does not hold them back: thousands
//! would come at once, and requests would wait behind them.
//!
//! Invariant: a burst has at least one page, so one copy of all slots is delayed by less than a minute and a half. Not here: the
//! rate of bytes (`core::pace`), and how many slots are under way (`pull`).

use std::time::Duration;

/// The time from one burst to the next.
const APART: Duration = Duration::from_millis(5);
/// A burst ends when its pages will have so many bytes.
const BYTES: u64 = 8 << 10;
/// A page counts for so many more, because even an empty one must be asked for and answered.
const PAGE_BYTES: u64 = 512;
/// Pages for a ring step count so many times. Other pages are more urgent: a slot that has missed writes slows its requests.
const STEP_WEIGHT: u64 = 3;

/// The present burst.
#[derive(Debug, Default)]
pub(super) struct Bursts {
    /// When the next one may begin.
    next: Duration,
    /// The bytes that this one has left.
    room: u64,
    /// Whether a page was put off until the next one.
    is_awaited: bool,
}

impl Bursts {
    /// Begins a new one if it is time.
    pub(super) fn begin(&mut self, now: Duration) {
        if now >= self.next {
            *self = Bursts { next: now + APART, room: BYTES, is_awaited: false };
        }
    }

    /// Whether a page of about this size may be asked for now.
    pub(super) fn take(&mut self, bytes: u64, is_for_step: bool) -> bool {
        let weight = if is_for_step { STEP_WEIGHT } else { 1 };
        self.is_awaited = self.room == 0;
        self.room = self.room.saturating_sub((bytes + PAGE_BYTES) * weight);
        !self.is_awaited
    }

    /// When the next one begins, if a page waits for it.
    pub(super) fn awaited(&self) -> Option<Duration> {
        self.is_awaited.then_some(self.next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_has_a_few_small_pages_or_one_large_one() {
        let mut bursts = Bursts::default();
        let mut pages = |now: Duration, bytes: u64| {
            bursts.begin(now);
            ((0..99).take_while(|_| bursts.take(bytes, false)).count(), bursts.awaited())
        };
        assert_eq!(pages(APART, 0), (16, Some(APART * 2)));
        assert_eq!(pages(APART * 3 / 2, 0), (0, Some(APART * 2)));
        assert_eq!(pages(APART * 2, 1_536), (4, Some(APART * 3)));
        assert_eq!(pages(APART * 9, 1 << 20), (1, Some(APART * 10)));
        bursts.begin(APART * 10);
        assert_eq!(bursts.awaited(), None, "nothing is due that has passed");
        assert_eq!((0..99).take_while(|_| bursts.take(1_536, true)).count(), 2);
    }
}
