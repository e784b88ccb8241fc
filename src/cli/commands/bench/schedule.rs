//! The schedule of a benchmark: when the next request is due.
//!
//! A closed loop keeps a fixed number of requests in flight, and the next is due when one has
//! ended, so a slow answer delays later requests. In an open loop, requests are due at fixed times
//! regardless of the answers, which avoids coordinated omission.
//!
//! Invariant: the number of requests of an open loop depends only on its rate and its duration.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The pause after a failed request, so that a node that refuses at once is not asked in a busy
/// loop.
const FAILURE_BACKOFF: Duration = Duration::from_millis(10);

/// The times at which requests are due.
pub(super) struct Schedule {
    /// The end of the warm-up. Requests that are due earlier are not measured.
    from: Instant,
    until: Instant,
    model: LoadModel,
}

enum LoadModel {
    Closed {
        /// How many more requests may be in flight.
        free: u32,
        /// For each recent failure, the time at which another request may take its place.
        backing_off: VecDeque<Instant>,
    },
    Open {
        start: Instant,
        rate: u64,
        /// The number of requests that were due so far. There are `all` in total, and the first
        /// `warm` are the warm-up.
        next: u64,
        warm: u64,
        all: u64,
    },
}

impl Schedule {
    /// A closed loop that keeps `places` requests in flight.
    pub(super) fn closed_loop(
        start: Instant,
        warm: Duration,
        length: Duration,
        places: u32,
    ) -> Self {
        let model = LoadModel::Closed { free: places, backing_off: VecDeque::new() };
        Schedule { from: start + warm, until: start + warm + length, model }
    }

    /// An open loop with `rate` requests per second.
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

    /// Takes the next request if it is due. Returns its due time, and whether it is measured.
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

    /// Notes that a request has ended.
    pub(super) fn ended(&mut self, now: Instant, failed: bool) {
        if let LoadModel::Closed { free, backing_off } = &mut self.model {
            match failed {
                true => backing_off.push_back(now + FAILURE_BACKOFF),
                false => *free += 1,
            }
        }
    }

    /// The next time at which a request becomes due without an answer from a node.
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

    /// The length of the measured period. It extends to the `last` answer if that came after the
    /// scheduled end.
    pub(super) fn took(&self, last: Option<Instant>) -> Duration {
        last.map_or(self.until, |last| last.max(self.until)) - self.from
    }
}

const NANOS: u128 = 1_000_000_000;

/// The time after the start at which the request with this number is due.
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
        let mut schedule = Schedule::open_loop(start, SECOND / 2, SECOND, 1_000);
        assert_eq!(schedule.next(start), Some((start, false)));
        assert_eq!(schedule.next(start), None, "the next is due a millisecond later");
        assert_eq!(schedule.next_wakeup(), Some(start + SECOND / 1_000));
        // After a long stall all requests are due, each with its original due time.
        let late = start + SECOND * 9;
        let due: Vec<_> = std::iter::from_fn(|| schedule.next(late)).collect();
        assert_eq!(due.len(), 1_499);
        assert_eq!(due.iter().filter(|(_, counts)| *counts).count(), 1_000);
        assert_eq!(due.last(), Some(&(start + SECOND * 1_499 / 1_000, true)));
        assert!(schedule.is_finished(late));
    }

    #[test]
    fn a_closed_loop_waits_for_answers_and_backs_off_after_failures() {
        let start = Instant::now();
        let mut schedule = Schedule::closed_loop(start, Duration::ZERO, SECOND, 2);
        assert!(schedule.next(start).is_some() && schedule.next(start).is_some());
        assert_eq!(schedule.next(start), None, "two are in flight");
        schedule.ended(start, false);
        assert!(schedule.next(start).is_some());
        schedule.ended(start, true);
        assert_eq!(schedule.next(start), None);
        assert_eq!(schedule.next_wakeup(), Some(start + FAILURE_BACKOFF));
        assert_eq!(schedule.next(start + FAILURE_BACKOFF), Some((start + FAILURE_BACKOFF, true)));
        schedule.ended(start, false);
        assert_eq!(schedule.next(start + SECOND), None, "the time is over");
    }
}
