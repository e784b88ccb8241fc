//! How long the free space of the disk lasts while the log grows as it did lately.
//!
//! Invariant: it remembers an hour, and is silent until it has seen [`LEAST`]. Not here: where the sizes come from
//! (`control`).

use std::collections::VecDeque;
use std::time::Duration;

/// How often the size of the log is noted.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(60);
/// How far back it is remembered.
const WINDOW: Duration = Duration::from_secs(3600);
/// How much time the growth must span: one burst of writes says nothing.
const MIN_SAMPLE_SPAN: Duration = Duration::from_secs(300);
/// A disk that lasts longer than this is not worth a word.
const MAX_FORECAST: Duration = Duration::from_secs(365 * 24 * 3600);

/// The sizes of the log in the last hour.
#[derive(Debug, Default)]
pub(in crate::server) struct LogGrowth {
    sizes: VecDeque<(Duration, u64)>,
}

impl LogGrowth {
    /// Whether it is time to note the size again.
    pub(in crate::server) fn is_due(&self, now: Duration) -> bool {
        self.sizes.back().is_none_or(|(last, _)| now >= *last + SAMPLE_INTERVAL)
    }

    /// Notes how many bytes the log has now.
    pub(in crate::server) fn record(&mut self, now: Duration, bytes: u64) {
        self.sizes.push_back((now, bytes));
        while self.sizes.get(1).is_some_and(|(second, _)| *second + WINDOW <= now) {
            self.sizes.pop_front();
        }
    }

    /// How long this many free bytes last at the present rate; `None` if the log does not grow, or hardly.
    pub(in crate::server) fn time_until_full(&self, free: u64) -> Option<Duration> {
        let ((from, before), (to, after)) = (*self.sizes.front()?, *self.sizes.back()?);
        let (span, grown) = (to - from, after.saturating_sub(before));
        if span < MIN_SAMPLE_SPAN || grown == 0 {
            return None;
        }
        let seconds = free as f64 / grown as f64 * span.as_secs_f64();
        (seconds <= MAX_FORECAST.as_secs_f64()).then(|| Duration::from_secs(seconds as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = SAMPLE_INTERVAL;

    /// The log had these sizes, a minute apart.
    fn grown(sizes: impl IntoIterator<Item = u64>) -> LogGrowth {
        let mut growth = LogGrowth::default();
        for (minute, bytes) in (0..).zip(sizes) {
            assert!(growth.is_due(MINUTE * minute));
            growth.record(MINUTE * minute, bytes);
            assert!(!growth.is_due(MINUTE * minute + MINUTE / 2));
        }
        growth
    }

    #[test]
    fn free_space_lasts_as_the_log_grew_since_the_start() {
        let growth = grown((0..=10).map(|minute| 1_000 + minute * 100));
        assert_eq!(growth.time_until_full(6_000), Some(MINUTE * 60));
        assert_eq!(growth.time_until_full(0), Some(Duration::ZERO));
    }

    #[test]
    fn a_few_minutes_or_no_growth_say_nothing() {
        assert_eq!(LogGrowth::default().time_until_full(6_000), None);
        assert_eq!(grown((0..5).map(|minute| minute * 100)).time_until_full(6_000), None);
        assert_eq!(grown([500; 30]).time_until_full(6_000), None);
        assert_eq!(grown((0..30).map(|minute| 5_000 - minute * 100)).time_until_full(6_000), None);
        assert_eq!(grown((0..30).map(|minute| 5_000 + minute)).time_until_full(u64::MAX), None);
    }

    #[test]
    fn only_the_last_hour_counts() {
        // A load, and then an hour of little growth.
        let load = (0..100).map(|minute| minute * 1_000_000);
        let growth = grown(load.chain((0..=60).map(|minute| 100_000_000 + minute * 10)));
        assert_eq!(growth.sizes.len(), 61);
        assert_eq!(growth.time_until_full(600), Some(MINUTE * 60));
    }
}
