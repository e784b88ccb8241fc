//! How long each bucket keeps its history, and from when on that is complete.
//!
//! A new or longer period cannot be read at once: some members still write without versions or prune
//! by the old period, and older values have no version yet. So the members first *prepare* it, in two
//! steps that each ends with a report of all of them to the leader.
//!
//! Invariant: every time from [`Retention::first_readable`] on has all its versions. Not here: the
//! versions (`types`), and the work of the steps (`shard`).

use serde::{Deserialize, Serialize};

use super::Epoch;

/// The most by which the clocks of two members may differ, in milliseconds. Beyond that `doctor`
/// warns, and the members stop following each other's timestamps.
pub const CLOCK_SKEW_MAX_MS: u64 = 1_000;

/// The longest period that users can choose, which is 100 years.
pub const HISTORY_MAX_MS: u64 = 100 * 31_557_600_000;

/// The history that some buckets keep. The default is none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Retention {
    /// For how long a replaced value is kept, in milliseconds.
    pub period_ms: u64,
    /// The part of the period that is prepared.
    pub prepared_ms: u64,
    /// The earliest time with a complete history, in milliseconds since 1970.
    pub since_ms: u64,
}

impl Retention {
    /// The earliest time that can be read now; `None` until a new history is prepared.
    pub fn first_readable(self, now_ms: u64) -> Option<u64> {
        (self.prepared_ms > 0).then(|| self.since_ms.max(now_ms.saturating_sub(self.prepared_ms)))
    }

    pub(super) fn with_period(self, period_ms: u64) -> Self {
        match period_ms {
            0 => Retention::default(),
            _ => Retention { period_ms, prepared_ms: self.prepared_ms.min(period_ms), ..self },
        }
    }

    /// The retention that keeps for good what could be read at a time.
    pub(super) fn frozen_at(self, time_ms: u64) -> Self {
        match self.first_readable(time_ms) {
            Some(since_ms) => {
                Retention { period_ms: HISTORY_MAX_MS, prepared_ms: HISTORY_MAX_MS, since_ms }
            }
            None if self.period_ms > 0 => self.with_period(HISTORY_MAX_MS),
            None => self,
        }
    }

    pub(super) fn is_prepared(self) -> bool {
        self.prepared_ms == self.period_ms
    }

    /// The retention after a preparation that has ended before this time.
    pub(super) fn prepared_at(self, time_ms: u64) -> Self {
        if self.is_prepared() {
            return self;
        }
        let since_ms = self.since_ms.max(time_ms.saturating_sub(self.prepared_ms));
        Retention { prepared_ms: self.period_ms, since_ms, ..self }
    }
}

/// What every member must do and report before the next step of a preparation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PreparationStep {
    /// Learn of the policy, and deliver the hints from before it.
    Announce,
    /// Find a version for each value that it has.
    Backfill,
}

/// A preparation in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Preparation {
    /// The current step.
    pub step: PreparationStep,
    /// The epoch in which that has begun. The reports name it.
    pub epoch: Epoch,
}
