//! Carries the time that a node uses over its restarts, so that it needs no majority to get it back.
//!
//! A machine's uptime runs on while a process restarts, and nobody can set it. So a node saves the
//! time of its machine's boot, and the next process adds the uptime. After a reboot only the system
//! clock is left, and the node's last correction of it.
//!
//! Invariant: only a confirmed time is saved. Not here: how it is chosen (`gossip::cluster_time`).

use std::time::Duration;

use ringdove_protocol::rules::{Rule, holds};
use serde::{Deserialize, Serialize};

/// Clocks agree unless they certainly differ by more than this many milliseconds.
pub const CLOCK_TOLERANCE_MS: u64 = 1000;
/// By how many milliseconds the time in use may move before it is saved again.
const DRIFT_MAX_MS: u64 = CLOCK_TOLERANCE_MS / 4;
/// How often a node that corrects its clock saves the time, in milliseconds.
const SAVE_INTERVAL_MS: u64 = 60_000;

/// The current boot of the machine that a node runs on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MachineBoot {
    /// A number that differs with each boot of any machine.
    pub id: u64,
    /// The machine's uptime at the zero of the node's monotonic clock, in milliseconds.
    pub uptime_ms: u64,
}

/// The time that a node used. Times are in milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedTime {
    boot_id: u64,
    /// The time at which the machine booted.
    booted_ms: i64,
    /// The time at which this was saved.
    saved_ms: i64,
    /// What the node added to its system clock.
    correction_ms: i64,
}

impl SavedTime {
    pub(crate) fn new(
        boot: MachineBoot,
        origin_ms: i64,
        correction_ms: i64,
        now: Duration,
    ) -> Self {
        SavedTime {
            boot_id: boot.id,
            booted_ms: origin_ms.saturating_sub_unsigned(boot.uptime_ms),
            saved_ms: origin_ms.saturating_add_unsigned(now.as_millis() as u64),
            correction_ms,
        }
    }

    /// Whether this differs so much from an earlier record that it must replace it.
    pub(crate) fn outdates(&self, earlier: &SavedTime) -> bool {
        self.boot_id != earlier.boot_id
            || self.booted_ms.abs_diff(earlier.booted_ms) > DRIFT_MAX_MS
            || self.correction_ms.abs_diff(earlier.correction_ms) > CLOCK_TOLERANCE_MS
            || self.correction_ms != 0
                && self.saved_ms.abs_diff(earlier.saved_ms) > SAVE_INTERVAL_MS
    }
}

/// What a process knows of the time before it has heard of any other clock.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct StartTime {
    pub boot: Option<MachineBoot>,
    pub saved: Option<SavedTime>,
}

impl StartTime {
    /// The origin of the time that an earlier process used, if the machine has not booted since.
    pub fn kept_ms(&self) -> Option<i64> {
        let boot = self.boot.filter(|_| holds(Rule::TimeIsSaved))?;
        let saved = self.saved.filter(|saved| saved.boot_id == boot.id)?;
        Some(saved.booted_ms.saturating_add_unsigned(boot.uptime_ms))
    }

    /// The origin of the time to use for now, given that of the system clock.
    pub fn origin_ms(&self, own_ms: i64, now: Duration) -> i64 {
        // A clock that was wrong before a reboot may still be wrong, or may have been set. Of those
        // two times, one that lies before the saved time cannot be right. If both are possible, the
        // earlier one expires no stored value early.
        let after_reboot = || {
            let saved = self.saved?;
            let earliest = saved.saved_ms.saturating_sub_unsigned(now.as_millis() as u64);
            let times = [own_ms, own_ms.saturating_add(saved.correction_ms)];
            times
                .into_iter()
                .filter(|it| it.saturating_add_unsigned(CLOCK_TOLERANCE_MS) >= earliest)
                .min()
        };
        self.kept_ms().or_else(after_reboot).unwrap_or(own_ms)
    }
}
