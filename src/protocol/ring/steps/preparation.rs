//! Advances the preparation of a bucket's history when all members have reported its step.
//!
//! Not here: what the steps are for (`ring::history`).

use super::{Report, Stage, successor};
use crate::ring::{CLOCK_SKEW_MAX_MS, PreparationStep, Ring};

/// The next ring, in which the preparation has taken a step. `None` while a report is missing.
/// `now_ms` is the leader's wall clock.
pub fn advance_preparation(ring: &Ring, reports: &[Report], now_ms: u64) -> Option<Ring> {
    let preparation = ring.policies.preparation()?;
    let stage = Stage::Prepared(preparation.epoch);
    let mut members = ring.members.iter().map(|it| it.number).filter(|it| !ring.never_answers(*it));
    if !members.all(|member| reports.iter().any(|it| it.by == member && it.stage == stage)) {
        return None;
    }
    let mut next = successor(ring);
    match preparation.step {
        PreparationStep::Announce => next.policies.begin_backfill(next.epoch),
        // The last write without a version may be from a clock that is ahead of the leader's.
        PreparationStep::Backfill => next.policies.end_preparation(now_ms + CLOCK_SKEW_MAX_MS),
    }
    Some(next)
}
