//! The counts, outcomes and latency histograms of client requests.
//!
//! Invariant: recording a request costs three additions. Not here: the work that requests cause
//! among the nodes (`metrics`).

use std::time::Duration;

use ringdove_protocol::wire::{MetricLabel, RequestOutcome};

use super::counters::Counter;

/// The upper bounds of the histogram buckets, in seconds. One more bucket holds all slower
/// requests.
pub(in crate::server) const BUCKET_BOUNDS: [f64; 14] =
    [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
const BUCKET_COUNT: usize = BUCKET_BOUNDS.len() + 1;

/// The request statistics of one front, or of one driver.
#[derive(Debug, Default)]
pub(in crate::server) struct Timings {
    outcomes: [[Counter; RequestOutcome::ALL.len()]; MetricLabel::ALL.len()],
    buckets: [[Counter; BUCKET_COUNT]; MetricLabel::ALL.len()],
    microseconds: [Counter; MetricLabel::ALL.len()],
}

/// The summed statistics of one kind of request.
#[cfg(feature = "http")]
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(in crate::server) struct Sums {
    /// The number of requests with each outcome.
    pub(in crate::server) outcomes: [u64; RequestOutcome::ALL.len()],
    /// The number of requests in each histogram bucket.
    pub(in crate::server) buckets: [u64; BUCKET_COUNT],
    /// The total latency of all requests, in seconds.
    pub(in crate::server) seconds: f64,
}

impl Timings {
    /// Records a finished request.
    pub(in crate::server) fn record(
        &self,
        kind: MetricLabel,
        outcome: RequestOutcome,
        took: Duration,
    ) {
        self.counters(kind, outcome, took)
            .into_iter()
            .for_each(|(counter, more)| counter.add(more));
    }

    /// Like [`Timings::record`], for timings that only one thread writes.
    pub(in crate::server) fn record_single_writer(
        &self,
        kind: MetricLabel,
        outcome: RequestOutcome,
        took: Duration,
    ) {
        self.counters(kind, outcome, took)
            .into_iter()
            .for_each(|(counter, more)| counter.add_single_writer(more));
    }

    fn counters(
        &self,
        kind: MetricLabel,
        outcome: RequestOutcome,
        took: Duration,
    ) -> [(&Counter, u64); 3] {
        let seconds = took.as_secs_f64();
        let bucket =
            BUCKET_BOUNDS.iter().position(|bound| seconds <= *bound).unwrap_or(BUCKET_BOUNDS.len());
        let kind = kind as usize;
        let took = took.as_micros() as u64;
        [
            (&self.outcomes[kind][outcome as usize], 1),
            (&self.buckets[kind][bucket], 1),
            (&self.microseconds[kind], took),
        ]
    }

    /// Adds the counts of one kind to `sums`.
    #[cfg(feature = "http")]
    pub(in crate::server) fn add_to(&self, kind: MetricLabel, sums: &mut Sums) {
        let add = |sums: &mut [u64], counters: &[Counter]| {
            sums.iter_mut().zip(counters).for_each(|(sum, counter)| *sum += counter.get());
        };
        add(&mut sums.outcomes, &self.outcomes[kind as usize]);
        add(&mut sums.buckets, &self.buckets[kind as usize]);
        sums.seconds += self.microseconds[kind as usize].get() as f64 / 1e6;
    }
}

#[cfg(all(test, feature = "http"))]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_counted_in_one_bucket_and_one_outcome() {
        let timings = Timings::default();
        for took in [0, 500, 501, 2_000_000, 60_000_000] {
            timings.record(MetricLabel::Put, RequestOutcome::Ok, Duration::from_micros(took));
        }
        timings.record(MetricLabel::Put, RequestOutcome::Unknown, Duration::from_secs(5));
        let mut sums = Sums::default();
        timings.add_to(MetricLabel::Put, &mut sums);
        assert_eq!(sums.outcomes, [5, 0, 1]);
        assert_eq!(sums.buckets, [2, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 1, 0, 1]);
        assert!((sums.seconds - 67.001_001).abs() < 1e-9, "{}", sums.seconds);
        let mut others = Sums::default();
        timings.add_to(MetricLabel::Get, &mut others);
        assert_eq!(others, Sums::default());
    }
}
