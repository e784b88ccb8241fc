//! Forecasts when the disk will be full, from the recent growth of the log.
//!
//! Invariant: it keeps one hour of samples, and makes no forecast until they span
//! [`MIN_SAMPLE_SPAN`]. Not here: taking the samples (`cluster/control.rs`).

use std::collections::VecDeque;
use std::time::Duration;

/// How often the size of the log is sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(60);
/// How long samples are kept.
const WINDOW: Duration = Duration::from_secs(3600);
/// The least time that the samples must span, because one burst of writes is no trend.
const MIN_SAMPLE_SPAN: Duration = Duration::from_secs(300);
/// No forecast is made if the free space lasts longer than this.
const MAX_FORECAST: Duration = Duration::from_secs(365 * 24 * 3600);

/// The sizes of the log in the last hour.
#[derive(Debug, Default)]
pub(in crate::server) struct LogGrowth {
    sizes: VecDeque<(Duration, u64)>,
}

impl LogGrowth {
    /// Whether it is time for the next sample.
    pub(in crate::server) fn is_due(&self, now: Duration) -> bool {
        self.sizes.back().is_none_or(|(last, _)| now >= *last + SAMPLE_INTERVAL)
    }

    /// Records the current size of the log.
    pub(in crate::server) fn record(&mut self, now: Duration, bytes: u64) {
        self.sizes.push_back((now, bytes));
        while self.sizes.get(1).is_some_and(|(second, _)| *second + WINDOW <= now) {
            self.sizes.pop_front();
        }
    }

    /// How long `free` bytes last at the current rate. `None` if the log grows too little, or there
    /// are too few samples.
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

    /// The growth of a log that had these sizes, a minute apart.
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
        // A bulk load, and then an hour of little growth.
        let load = (0..100).map(|minute| minute * 1_000_000);
        let growth = grown(load.chain((0..=60).map(|minute| 100_000_000 + minute * 10)));
        assert_eq!(growth.sizes.len(), 61);
        assert_eq!(growth.time_until_full(600), Some(MINUTE * 60));
    }
}
