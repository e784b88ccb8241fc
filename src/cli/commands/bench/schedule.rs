//! When the next request is due.
//!
//! A closed loop keeps a number of requests under way, and the next is due when one has ended: a slow answer delays later
//! requests. An open loop has one due at fixed times, whatever the answers do.
//!
//! Invariant: the number of due requests of an open loop follows from its rate and its duration alone.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The pause after a failed request, so that a node that refuses at once is not asked in a busy loop.
const FAILURE_BACKOFF: Duration = Duration::from_millis(10);

/// The times at which requests are due.
pub(super) struct Schedule {
    /// Requests that are due before do not count.
    from: Instant,
    until: Instant,
    model: LoadModel,
}

enum LoadModel {
    Closed {
        /// How many more requests may be under way.
        free: u32,
        /// When others may be, after failures.
        backing_off: VecDeque<Instant>,
    },
    Open {
        start: Instant,
        rate: u64,
        /// How many were due so far, of `all`, of which `warm` do not count.
        next: u64,
        warm: u64,
        all: u64,
    },
}

impl Schedule {
    /// Keeps this many requests under way.
    pub(super) fn closed_loop(
        start: Instant,
        warm: Duration,
        length: Duration,
        places: u32,
    ) -> Self {
        let model = LoadModel::Closed { free: places, backing_off: VecDeque::new() };
        Schedule { from: start + warm, until: start + warm + length, model }
    }

    /// Has this many requests due in a second.
    pub(super) fn open_loop(start: Instant, warm: Duration, length: Duration, rate: u64) -> Self {
        let within = |time: Duration| {
            let number = (u128::from(rate) * time.as_nanos()).div_ceil(NANOS);
            u64::try_from(number).unwrap_or(u64::MAX)
        };
        let before = within(warm);
        let all = before.saturating_add(within(length));
        let model = LoadModel::Open { start, rate, next: 0, warm: before, all };
        Schedule { from: start + warm, until: start + warm + length, model }
    }

    /// The moment when the next request is due, if it has come, and whether the request counts.
    pub(super) fn next(&mut self, now: Instant) -> Option<(Instant, bool)> {
        match &mut self.model {
            LoadModel::Closed { free, backing_off } => {
                while backing_off.front().is_some_and(|end| *end <= now) {
                    backing_off.pop_front();
                    *free += 1;
                }
                if *free == 0 || now >= self.until {
                    return None;
                }
                *free -= 1;
                Some((now, now >= self.from))
            }
            LoadModel::Open { start, rate, next, warm, all } => {
                let due = *start + offset(*next, *rate);
                if *next == *all || due > now {
                    return None;
                }
                *next += 1;
                Some((due, *next > *warm))
            }
        }
    }

    /// A request has ended.
    pub(super) fn ended(&mut self, now: Instant, failed: bool) {
        if let LoadModel::Closed { free, backing_off } = &mut self.model {
            match failed {
                true => backing_off.push_back(now + FAILURE_BACKOFF),
                false => *free += 1,
            }
        }
    }

    /// When a request may be due without news from a node.
    pub(super) fn next_wakeup(&self) -> Option<Instant> {
        match &self.model {
            LoadModel::Closed { backing_off, .. } => backing_off.front().copied(),
            LoadModel::Open { start, rate, next, all, .. } => {
                (next < all).then(|| *start + offset(*next, *rate))
            }
        }
    }

    /// Whether no more requests will be due.
    pub(super) fn is_finished(&self, now: Instant) -> bool {
        match &self.model {
            LoadModel::Closed { .. } => now >= self.until,
            LoadModel::Open { next, all, .. } => next == all,
        }
    }

    /// The time that is measured: up to the last answer if that came after the end.
    pub(super) fn took(&self, last: Option<Instant>) -> Duration {
        last.map_or(self.until, |last| last.max(self.until)) - self.from
    }
}

const NANOS: u128 = 1_000_000_000;

/// When the request of this number is due, after the start.
fn offset(number: u64, rate: u64) -> Duration {
    let nanos = u128::from(number) * NANOS / u128::from(rate);
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn an_open_loop_has_its_requests_due_whatever_the_answers_do() {
        let start = Instant::now();
        let mut pace = Schedule::open_loop(start, SECOND / 2, SECOND, 1_000);
        assert_eq!(pace.next(start), Some((start, false)));
        assert_eq!(pace.next(start), None, "the next is due a millisecond later");
        assert_eq!(pace.next_wakeup(), Some(start + SECOND / 1_000));
        // Nobody looked for a long time: all are due, each from its own moment.
        let late = start + SECOND * 9;
        let due: Vec<_> = std::iter::from_fn(|| pace.next(late)).collect();
        assert_eq!(due.len(), 1_499);
        assert_eq!(due.iter().filter(|(_, counts)| *counts).count(), 1_000);
        assert_eq!(due.last(), Some(&(start + SECOND * 1_499 / 1_000, true)));
        assert!(pace.is_finished(late));
    }

    #[test]
    fn a_closed_loop_waits_for_answers_and_rests_after_failures() {
        let start = Instant::now();
        let mut pace = Schedule::closed_loop(start, Duration::ZERO, SECOND, 2);
        assert!(pace.next(start).is_some() && pace.next(start).is_some());
        assert_eq!(pace.next(start), None, "two are under way");
        pace.ended(start, false);
        assert!(pace.next(start).is_some());
        pace.ended(start, true);
        assert_eq!(pace.next(start), None);
        assert_eq!(pace.next_wakeup(), Some(start + FAILURE_BACKOFF));
        assert_eq!(pace.next(start + FAILURE_BACKOFF), Some((start + FAILURE_BACKOFF, true)));
        pace.ended(start, false);
        assert_eq!(pace.next(start + SECOND), None, "the time is over");
    }
}
