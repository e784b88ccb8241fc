//! The clock of deadlines, and the conversion of a lease's validity to it.
//!
//! An `Instant` cannot be passed to another process, and it stands still while the machine is
//! suspended, although the lease goes on running out. So deadlines are times since the boot.
//!
//! Invariant: a suspension can make a deadline earlier than the end of the validity, never later.

use std::time::{Duration, Instant};

/// The time since the machine was booted, including the time for which it was suspended.
pub(crate) fn now() -> Duration {
    ringdove_io::rt::since_boot()
}

/// One moment on both clocks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Moment {
    since_boot: Duration,
    instant: Instant,
}

impl Moment {
    pub(crate) fn now() -> Self {
        // In this order, a pause between the two readings makes deadlines earlier.
        Moment { since_boot: now(), instant: Instant::now() }
    }
}

/// Converts the ends of a lease's validity to deadlines.
#[derive(Debug)]
pub(crate) struct Deadlines {
    ttl: Duration,
    /// A moment before the request of the latest grant was sent. Deadlines are counted from it.
    base: Moment,
    /// The end of the latest grant, and the moment at which it was first seen.
    latest: Option<(Instant, Moment)>,
}

impl Deadlines {
    /// `began` is a moment before the lease was first asked for.
    pub(crate) fn new(ttl: Duration, began: Moment) -> Self {
        Deadlines { ttl, base: began, latest: None }
    }

    /// The deadline for a lease that is valid until then, unless it has been returned before.
    pub(crate) fn next(&mut self, valid_until: Instant, now: Moment) -> Option<Duration> {
        match self.latest {
            Some((known, _)) if known == valid_until => return None,
            // A grant lasts for less than the TTL, so its request was sent after `seen`.
            Some((_, seen)) if seen.instant + self.ttl <= valid_until => self.base = seen,
            _ => {}
        }
        self.latest = Some((valid_until, now));
        Some(self.base.since_boot + valid_until.saturating_duration_since(self.base.instant))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspension_does_not_prolong_a_grant_and_does_not_shorten_all_later_ones() {
        let (zero, s) = (Instant::now(), Duration::from_secs);
        let at = |awake, suspended| Moment {
            since_boot: s(100 + awake + suspended),
            instant: zero + s(awake),
        };
        let mut deadlines = Deadlines::new(s(10), at(0, 0));
        assert_eq!(deadlines.next(zero + s(9), at(1, 0)), Some(s(109)));
        assert_eq!(deadlines.next(zero + s(9), at(2, 0)), None);
        // The renewal was sent at 3 s, and the machine slept for 2 s before its answer was seen.
        assert_eq!(deadlines.next(zero + s(12), at(4, 2)), Some(s(112)));
        assert_eq!(deadlines.next(zero + s(15), at(7, 2)), Some(s(117)));
    }
}
