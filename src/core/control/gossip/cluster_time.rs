//! Chooses the time by which this node sets and judges deadlines, so that one wrong clock expires
//! nothing early.
//!
//! Each clock is described by its *origin*: the wall time, in milliseconds since 1970, that it
//! gives to the zero of this node's monotonic clock. An origin stays the same while time passes,
//! and those of other members are not affected when this node's clock jumps.
//!
//! | this node's clock and those of the members that answered last | the time in use |
//! |---|---|
//! | most agree with this node's | this node's clock |
//! | most agree with another one | that clock |
//! | no majority, or no member answers | runs on as before |
//! | no majority after a start | a time that a member has chosen, or else the earliest clock |
//!
//! Invariant: only system clocks count towards a majority, so corrections never feed back. Not
//! here: reporting the clocks that differ (`clocks`).

use std::time::Duration;

use ringdove_protocol::ring::MemberNumber;

use crate::control::event::Now;

/// Clocks agree unless they certainly differ by more than this many milliseconds.
pub const CLOCK_TOLERANCE_MS: u64 = 1000;
/// How many members' clocks count. In a large cluster, more readings would only be older ones.
const READINGS_MAX: usize = 6;
/// For how long a reading counts.
const READING_AGE_MAX: Duration = Duration::from_secs(10);
/// How long a node that has just started waits for the clocks of more members.
const STARTUP_WAIT: Duration = Duration::from_secs(1);

/// What an ack has shown of a member's clock.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reading {
    pub member: MemberNumber,
    pub at: Now,
    pub origin_ms: i64,
    /// By how much the origin can be wrong.
    pub error_ms: u64,
    /// What the member adds to its clock; `None` if it has not chosen a time yet.
    pub correction_ms: Option<i64>,
}

impl Reading {
    fn agrees_with(&self, origin_ms: i64) -> bool {
        self.origin_ms.abs_diff(origin_ms) <= CLOCK_TOLERANCE_MS + self.error_ms
    }
}

/// The recent readings of other clocks, and the time that was chosen from them.
#[derive(Debug, Default)]
pub(in crate::control) struct ClusterTime {
    started: Now,
    /// The last reading of each member, the oldest first.
    readings: Vec<Reading>,
    first_reading: Option<Now>,
    /// The origin of this node's clock; `None` if the machine is given no wall clock.
    own_ms: Option<i64>,
    /// The origin of the time in use.
    chosen_ms: Option<i64>,
}

/// The origin of a clock that shows `wall_ms` now.
pub(super) fn origin_of(wall_ms: u64, now: Now) -> i64 {
    i64::try_from(wall_ms).unwrap_or(i64::MAX).saturating_sub_unsigned(now.as_millis() as u64)
}

impl ClusterTime {
    pub(super) fn new(started: Now) -> Self {
        ClusterTime { started, ..ClusterTime::default() }
    }

    /// The origin of the time in use; `None` until one is chosen.
    pub fn origin_ms(&self) -> Option<i64> {
        self.chosen_ms
    }

    /// What this node adds to its clock.
    pub fn correction_ms(&self) -> i64 {
        self.chosen_ms.zip(self.own_ms).map_or(0, |(chosen, own)| chosen.saturating_sub(own))
    }

    /// Whether this node has a clock, but has not chosen a time yet.
    pub(super) fn is_unchecked(&self) -> bool {
        self.own_ms.is_some() && self.chosen_ms.is_none()
    }

    /// Whether the answers to the first probes may still lead to a choice.
    pub(super) fn is_awaited(&self, now: Now) -> bool {
        self.chosen_ms.is_none() && now < self.first_reading.unwrap_or(self.started) + STARTUP_WAIT
    }

    pub(super) fn record(&mut self, reading: Reading) {
        self.first_reading.get_or_insert(reading.at);
        self.readings.retain(|it| it.member != reading.member);
        if self.readings.len() == READINGS_MAX {
            self.readings.remove(0);
        }
        self.readings.push(reading);
    }

    /// Chooses the time, given this node's clock and the number of other members.
    pub(super) fn update(&mut self, now: Now, wall_ms: u64, others: usize) {
        if wall_ms == 0 {
            return;
        }
        let own = origin_of(wall_ms, now);
        self.own_ms = Some(own);
        self.readings.retain(|it| now < it.at + READING_AGE_MAX);
        let chosen = match others {
            0 => Some(own),
            _ => self.majority(own).or(self.chosen_ms).or_else(|| {
                let may_hear_more = self.readings.len() < others && self.is_awaited(now);
                if may_hear_more { None } else { self.without_majority(own) }
            }),
        };
        self.chosen_ms =
            chosen.map(|it| if it.abs_diff(own) <= CLOCK_TOLERANCE_MS { own } else { it });
    }

    /// An origin with which most clocks agree, if at least two do.
    fn majority(&self, own: i64) -> Option<i64> {
        let support = |origin| self.readings.iter().filter(|it| it.agrees_with(origin)).count();
        let is_majority = |clocks: usize| clocks > 1 && 2 * clocks > self.readings.len() + 1;
        if is_majority(support(own) + 1) {
            return Some(own);
        }
        // The same member is followed each time, so that the time does not jump between theirs.
        let agreed = self.readings.iter().filter(|it| is_majority(support(it.origin_ms)));
        let followed = agreed.min_by_key(|it| it.member)?;
        // For the same reason the time moves only if a reading proves it wrong. Both origins were
        // rounded to milliseconds.
        let fits = |chosen: &i64| chosen.abs_diff(followed.origin_ms) <= followed.error_ms + 2;
        Some(self.chosen_ms.filter(fits).unwrap_or(followed.origin_ms))
    }

    /// The first choice among clocks that disagree. The earliest expires no stored value early.
    fn without_majority(&self, own: i64) -> Option<i64> {
        let in_use = |it: &Reading| Some(it.origin_ms.saturating_add(it.correction_ms?));
        let earliest = || self.readings.iter().map(|it| it.origin_ms.min(own)).min();
        self.readings.iter().filter_map(in_use).min().or_else(earliest)
    }
}
