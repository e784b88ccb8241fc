//! Load shedding: when a driver refuses excess requests instead of leaving them in the sockets.
//!
//! A driver is saturated if requests stay in its sockets while its rounds are long, or while it has as
//! many requests in flight as it allows itself. Clients that await their answers before they send more
//! are no overload, and neither is a burst. So nothing is rejected until clients have exceeded their
//! limit of pipelined requests for [`BURST_TOLERANCE`].
//!
//! Invariant: only the node that a client has asked sheds its request, so work that has been forwarded
//! is not wasted. Not here: how many requests a driver admits, and whose (`server`), and the fixed
//! limits on requests and bytes (`admission`).

use std::time::Duration;

use ringdove_protocol::timeouts::TimeoutFactor;

/// How long a backlog in the sockets is tolerated before any request is rejected.
const BURST_TOLERANCE: Duration = Duration::from_secs(1);
/// If an overload returns within this time, shedding resumes at once. It is likely the same
/// overload, because rejected clients turn to other nodes for a while.
const RELAPSE_WINDOW: Duration = Duration::from_secs(3);
/// A round of the driver that takes at least this long counts as long.
const LONG_ROUND: Duration = Duration::from_millis(3);
/// A driver counts as busy until this many short rounds have followed a long one.
const SHORT_ROUNDS_UNTIL_IDLE: u32 = 32;
/// How often the decision is made again.
const UPDATE_INTERVAL: Duration = Duration::from_millis(20);
/// A driver with a backlog is saturated if long rounds take more than this share of its time.
const SATURATED_SHARE: f64 = 0.5;
/// How long a driver still counts as saturated after it last was, so that a short lull changes
/// nothing.
const SATURATION_HOLD: Duration = Duration::from_millis(200);

/// One round of a driver: its work between two polls.
#[derive(Debug, Clone, Copy)]
pub struct Round {
    /// When it ended, on the node's monotonic clock.
    pub ended_at: Duration,
    /// How long it took.
    pub time: Duration,
    /// Whether it left requests in the sockets that could be refused instead.
    pub has_backlog: bool,
    /// Whether a client had to wait or was refused because too many requests were in flight.
    pub was_at_limit: bool,
}

/// Tracks whether a shard's driver is saturated.
#[derive(Debug, Default)]
pub(in crate::shard) struct LoadShedder {
    updated_at: Duration,
    /// The time spent in long rounds since the last update.
    long_round_time: Duration,
    /// How many more short rounds must pass before the driver stops counting as busy.
    busy_rounds: u32,
    /// Whether requests were left in the sockets, or rejected, since the last update.
    had_backlog: bool,
    /// Whether the driver was at its limit of requests in flight since the last update.
    was_at_limit: bool,
    /// When the current period of saturation began.
    saturated_since: Option<Duration>,
    /// When that period ends, unless it is extended.
    saturated_until: Duration,
    /// Until when a new overload is shed at once.
    relapse_until: Duration,
    is_shedding: bool,
    /// Multiplies [`BURST_TOLERANCE`].
    timeout_factor: TimeoutFactor,
    /// The time of all rounds since the start, and that of the long ones.
    pub(in crate::shard) worked: Duration,
    pub(in crate::shard) delayed: Duration,
}

impl LoadShedder {
    pub(in crate::shard) fn new(timeout_factor: TimeoutFactor) -> Self {
        LoadShedder { timeout_factor, ..LoadShedder::default() }
    }

    /// Records a round of the driver.
    pub(in crate::shard) fn record_round(&mut self, round: Round) {
        self.busy_rounds = self.busy_rounds.saturating_sub(1);
        if round.time >= LONG_ROUND {
            self.busy_rounds = SHORT_ROUNDS_UNTIL_IDLE;
            self.long_round_time += round.time;
            self.delayed += round.time;
        }
        self.worked += round.time;
        self.had_backlog |= round.has_backlog;
        self.was_at_limit |= round.was_at_limit;
        if round.ended_at >= self.updated_at + UPDATE_INTERVAL {
            self.update(round.ended_at);
        }
    }

    /// Records a request that the driver has rejected. While load is shed the sockets are drained, so
    /// rejections take the place of the backlog.
    pub(in crate::shard) fn record_rejection(&mut self) {
        self.had_backlog = true;
    }

    /// Whether a recent round was long.
    pub(in crate::shard) fn is_busy(&self) -> bool {
        self.busy_rounds > 0
    }

    /// Whether load is being shed.
    pub(in crate::shard) fn is_shedding(&self) -> bool {
        self.is_shedding
    }

    fn update(&mut self, now: Duration) {
        let has_long_rounds =
            self.long_round_time > (now - self.updated_at).mul_f64(SATURATED_SHARE);
        // Otherwise a few clients wait for other nodes or the disk, and shedding would not help them.
        if self.had_backlog && (has_long_rounds || self.was_at_limit) {
            self.saturated_until = now + SATURATION_HOLD;
        }
        self.saturated_since =
            (now < self.saturated_until).then(|| self.saturated_since.unwrap_or(now));
        self.is_shedding = self.saturated_since.is_some_and(|since| {
            now >= since + BURST_TOLERANCE * self.timeout_factor || now < self.relapse_until
        });
        if self.is_shedding {
            self.relapse_until = now + RELAPSE_WINDOW;
        }
        self.updated_at = now;
        self.long_round_time = Duration::ZERO;
        self.had_backlog = false;
        self.was_at_limit = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The time from one round to the next.
    const PERIOD: Duration = Duration::from_millis(5);
    const IDLE: Round = Round {
        ended_at: Duration::ZERO,
        time: Duration::from_millis(1),
        has_backlog: false,
        was_at_limit: false,
    };
    const SATURATED: Round = Round { time: PERIOD, has_backlog: true, ..IDLE };

    #[derive(Default)]
    struct Driver {
        shedder: LoadShedder,
        now: Duration,
    }

    impl Driver {
        /// Repeats a round for some time, and returns whether load is shed afterwards.
        fn sheds_after(&mut self, time: Duration, round: Round) -> bool {
            let end = self.now + time;
            while self.now < end {
                self.now += PERIOD;
                self.shedder.record_round(Round { ended_at: self.now, ..round });
            }
            self.shedder.is_shedding()
        }
    }

    #[test]
    fn a_burst_is_tolerated_and_a_lasting_overload_is_shed_until_it_ends() {
        let waits_for_busy_replica = Round { has_backlog: true, was_at_limit: true, ..IDLE };
        for overload in [SATURATED, waits_for_busy_replica] {
            let mut driver = Driver::default();
            assert!(!driver.sheds_after(BURST_TOLERANCE * 3 / 4, overload));
            assert!(driver.sheds_after(BURST_TOLERANCE / 2, overload));
            assert!(!driver.sheds_after(SATURATION_HOLD * 2, IDLE));
        }
    }

    #[test]
    fn an_overload_that_soon_comes_back_is_refused_at_once() {
        for (pause, refuses) in [(RELAPSE_WINDOW / 2, true), (RELAPSE_WINDOW * 2, false)] {
            let mut driver = Driver::default();
            assert!(driver.sheds_after(BURST_TOLERANCE * 2, SATURATED) && driver.shedder.is_busy());
            assert!(!driver.sheds_after(pause, IDLE) && !driver.shedder.is_busy());
            assert_eq!(driver.sheds_after(BURST_TOLERANCE / 5, SATURATED), refuses);
        }
    }

    #[test]
    fn clients_that_wait_for_answers_are_never_refused() {
        let round = Round { has_backlog: false, was_at_limit: true, ..SATURATED };
        assert!(!Driver::default().sheds_after(BURST_TOLERANCE * 5, round));
    }

    #[test]
    fn a_few_clients_that_wait_for_other_nodes_are_no_overload() {
        let round = Round { has_backlog: true, ..IDLE };
        assert!(!Driver::default().sheds_after(BURST_TOLERANCE * 5, round));
    }
}
