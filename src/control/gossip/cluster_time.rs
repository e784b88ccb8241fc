//! Chooses the time by which this node sets and judges deadlines, so that the wrong clocks of a
//! minority expire nothing early.
//!
//! Each clock is described by its *origin*: the wall time, in milliseconds since 1970, that it
//! gives to the zero of this node's monotonic clock. An origin stays the same while time passes,
//! and those of other members are not affected when this node's clock jumps.
//!
//! | case | the time in use |
//! |---|---|
//! | the clocks of most members agree with this node's | this node's clock |
//! | they agree on another time | that time |
//! | no majority of all members answers and agrees | runs on as before, also after a restart (`saved_time`) |
//! | no majority after the machine has booted | the time that running members use, or else a guess: the earliest clock |
//!
//! In a large cluster the regular probes reach only a few members while a reading counts. That
//! sample never changes the time. If it contradicts the time in use, all members are probed.
//!
//! Invariant: only system clocks count towards a majority, so corrections never feed back. Not
//! here: reporting the clocks that differ (`reports::clocks`).

use std::collections::BTreeMap;
use std::time::Duration;

use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::gossip::Heartbeat;

use crate::event::Now;
use crate::state::saved_time::{CLOCK_TOLERANCE_MS, StartTime};

/// How many members are probed for their clocks in a second, at most.
pub(super) const POLL_BATCH: usize = 64;
/// For how long a reading counts, plus a second for each [`POLL_BATCH`] members. It is short, so
/// that minorities whose clocks are wrong one after the other do not add up to a majority.
const READING_AGE_MAX: Duration = Duration::from_secs(3);
/// How long a node that has just started waits for the clocks of more members.
const STARTUP_WAIT: Duration = Duration::from_secs(1);

/// What the time that a node uses is based on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Basis {
    /// The node has just started, and has not compared its clock with others.
    Unchecked,
    /// It has reached neither a majority nor a node with a confirmed time.
    Guessed,
    /// Most members have agreed on it, though perhaps long ago.
    Confirmed,
}

/// What an ack has shown of a member's clock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reading {
    at: Now,
    /// The origin of the member's system clock.
    pub origin_ms: i64,
    /// The origin of the time that the member uses.
    pub used_ms: i64,
    /// By how much both origins can be wrong.
    pub error_ms: u64,
    basis: Basis,
}

impl Reading {
    /// The reading from an ack that has arrived now. Its sender read `time_ms` at some moment of
    /// the round trip, so the midpoint is wrong by at most half of it (Cristian 1989).
    pub(super) fn of(ack: &Heartbeat, time_ms: u64, now: Now, round_trip: Duration) -> Self {
        let error_ms = round_trip.as_millis() as u64 / 2;
        let origin_ms = origin_of(time_ms.saturating_add(error_ms), now);
        let basis = match (ack.clock_unchecked, ack.time_guessed) {
            (true, _) => Basis::Unchecked,
            (false, true) => Basis::Guessed,
            (false, false) => Basis::Confirmed,
        };
        let used_ms = origin_ms.saturating_add(ack.correction_ms);
        Reading { at: now, origin_ms, used_ms, error_ms, basis }
    }

    /// Whether the member's system clock may be within the tolerance of a time.
    pub fn agrees_with(&self, origin_ms: i64) -> bool {
        self.origin_ms.abs_diff(origin_ms) <= CLOCK_TOLERANCE_MS + self.error_ms
    }

    /// The same for the time that the member uses.
    pub fn uses(&self, origin_ms: i64) -> bool {
        self.used_ms.abs_diff(origin_ms) <= CLOCK_TOLERANCE_MS + self.error_ms
    }
}

/// The recent readings of other clocks, and the time that was chosen from them.
#[derive(Debug)]
pub(crate) struct ClusterTime {
    started: Now,
    start_time: StartTime,
    readings: BTreeMap<MemberNumber, Reading>,
    first_reading: Option<Now>,
    /// The origin of this node's clock; `None` if the machine is given no wall clock.
    own_ms: Option<i64>,
    /// The origin of the time in use; `None` until the first update.
    time_ms: Option<i64>,
    basis: Basis,
}

/// The origin of a clock that shows `wall_ms` now.
pub(crate) fn origin_of(wall_ms: u64, now: Now) -> i64 {
    i64::try_from(wall_ms).unwrap_or(i64::MAX).saturating_sub_unsigned(now.as_millis() as u64)
}

fn median(origins: impl Iterator<Item = i64>) -> Option<i64> {
    let mut origins = Vec::from_iter(origins);
    let middle = origins.len().checked_sub(1)? / 2;
    Some(*origins.select_nth_unstable(middle).1)
}

impl ClusterTime {
    pub(crate) fn new(started: Now, start_time: StartTime) -> Self {
        ClusterTime {
            started,
            start_time,
            readings: BTreeMap::new(),
            first_reading: None,
            own_ms: None,
            time_ms: None,
            basis: Basis::Unchecked,
        }
    }

    /// The origin of the chosen time. This node's clock is used while it is within the tolerance
    /// of that time.
    pub fn origin_ms(&self) -> Option<i64> {
        self.time_ms
    }

    pub fn basis(&self) -> Basis {
        self.basis
    }

    /// The origin of this node's system clock.
    pub fn own_ms(&self) -> Option<i64> {
        self.own_ms
    }

    /// What this node adds to its clock.
    pub fn correction_ms(&self) -> i64 {
        let difference =
            self.time_ms.zip(self.own_ms).map_or(0, |(time, own)| time.saturating_sub(own));
        if difference.unsigned_abs() > CLOCK_TOLERANCE_MS { difference } else { 0 }
    }

    /// Whether this node has a clock, but has not compared it with others yet.
    pub(super) fn is_unchecked(&self) -> bool {
        self.own_ms.is_some() && self.basis == Basis::Unchecked
    }

    /// Whether the answers to the first probes may still lead to a choice.
    pub(super) fn is_awaited(&self, now: Now) -> bool {
        self.basis == Basis::Unchecked
            && now < self.first_reading.unwrap_or(self.started) + STARTUP_WAIT
    }

    /// Whether the clocks of all members are needed, because the time is not confirmed or most of
    /// the recent readings contradict it.
    pub(super) fn needs_poll(&self) -> bool {
        let (Some(time), Some(own)) = (self.time_ms, self.own_ms) else { return false };
        self.basis != Basis::Confirmed || 2 * self.support(time, own) <= self.readings.len()
    }

    pub(super) fn has_reading(&self, member: MemberNumber) -> bool {
        self.readings.contains_key(&member)
    }

    pub(super) fn record(&mut self, member: MemberNumber, reading: Reading) {
        self.first_reading.get_or_insert(reading.at);
        self.readings.insert(member, reading);
    }

    /// Forgets a member that was removed from the ring.
    pub(super) fn forget(&mut self, member: MemberNumber) {
        self.readings.remove(&member);
    }

    /// Chooses the time, given this node's clock and the number of other members.
    pub(super) fn update(&mut self, now: Now, wall_ms: u64, others: usize) {
        if wall_ms == 0 {
            return;
        }
        let own = origin_of(wall_ms, now);
        self.own_ms = Some(own);
        let age_max = READING_AGE_MAX + Duration::from_secs((others / POLL_BATCH) as u64);
        self.readings.retain(|_, it| now < it.at + age_max);
        if self.basis == Basis::Unchecked {
            self.time_ms = Some(self.start_time.origin_ms(own, now));
        }
        let may_hear_more = self.readings.len() < others && self.is_awaited(now);
        let confirmed = self.majority(own, others).or_else(|| match self.basis {
            Basis::Unchecked if may_hear_more => None,
            Basis::Unchecked | Basis::Guessed => {
                self.start_time.kept_ms().or_else(|| median(self.used_with(Basis::Confirmed)))
            }
            Basis::Confirmed => None,
        });
        if confirmed.is_some() {
            self.time_ms = confirmed;
            self.basis = Basis::Confirmed;
        } else if self.basis == Basis::Unchecked && !may_hear_more && !self.readings.is_empty() {
            // Nodes that already serve by a guess are followed. Otherwise the earliest time is
            // taken, because it expires no stored value early.
            let earliest = || self.used_with(Basis::Unchecked).chain(self.time_ms).min();
            self.time_ms = self.used_with(Basis::Guessed).min().or_else(earliest);
            self.basis = Basis::Guessed;
        }
    }

    /// The origins of the times that members use on this basis.
    fn used_with(&self, basis: Basis) -> impl Iterator<Item = i64> {
        self.readings.values().filter(move |it| it.basis == basis).map(|it| it.used_ms)
    }

    /// How many clocks agree with a time, including this node's.
    fn support(&self, origin_ms: i64, own: i64) -> usize {
        let others = self.readings.values().filter(|it| it.agrees_with(origin_ms)).count();
        others + usize::from(own.abs_diff(origin_ms) <= CLOCK_TOLERANCE_MS)
    }

    /// An origin with which the clocks of most members agree.
    fn majority(&self, own: i64, others: usize) -> Option<i64> {
        // Members that do not answer count against a change. The others may be a minority that
        // shares a bad time server.
        let voters = 1 + if holds(Rule::TimeByMajority) { others } else { self.readings.len() };
        let is_majority = |clocks: usize| 2 * clocks > voters && (clocks > 1 || others == 0);
        if !is_majority(self.readings.len() + 1) {
            return None;
        }
        if is_majority(self.support(own, own)) {
            return Some(own);
        }
        // If most clocks are close together, the median is one of them.
        let middle = median(self.readings.values().map(|it| it.origin_ms).chain([own]))?;
        if !is_majority(self.support(middle, own)) {
            return None;
        }
        // The time stays while it lies between those clocks, so that it does not jump from one to
        // another. Both origins were rounded to milliseconds.
        let is_between = |time: &i64| {
            let agreeing = || self.readings.values().filter(|it| it.agrees_with(middle));
            agreeing().any(|it| it.origin_ms.saturating_sub_unsigned(it.error_ms + 2) <= *time)
                && agreeing()
                    .any(|it| it.origin_ms.saturating_add_unsigned(it.error_ms + 2) >= *time)
        };
        Some(self.time_ms.filter(is_between).unwrap_or(middle))
    }
}
