//! Load shedding: an adaptive limit on the requests in flight.
//!
//! A saturated node answers a request only after all that came before it. So it admits as many
//! requests as it can answer within [`TARGET_QUEUE_DELAY`] at its recent rate, and rejects the
//! others at once. This is a concurrency limit by Little's law, with the queueing delay as its
//! target, as in CoDel (Nichols and Jacobson, 2012). A node that is not saturated rejects nothing:
//! its requests wait for other nodes or for the disk, and one more delays no other.
//!
//! A driver counts as saturated if its rounds are long, because new requests wait in the sockets
//! during a round. Clients that await their answers before they send more are no overload, however
//! many they are, and neither is a burst. So nothing is rejected until clients have exceeded their
//! limit of pipelined requests for [`BURST_TOLERANCE`].
//!
//! Invariant: the limit is never below [`MIN_REQUEST_LIMIT`]. Not here: the fixed limits on
//! requests and bytes (`admission`).

use std::time::Duration;

/// How long a request may have to wait behind earlier ones.
const TARGET_QUEUE_DELAY: Duration = Duration::from_millis(25);
/// This many requests in flight are always admitted.
const MIN_REQUEST_LIMIT: usize = 1024;
/// How long a backlog in the sockets is tolerated before any request is rejected.
const BURST_TOLERANCE: Duration = Duration::from_secs(1);
/// If an overload returns within this time, shedding resumes at once. It is likely the same
/// overload, because rejected clients turn to other nodes for a while.
const RELAPSE_WINDOW: Duration = Duration::from_secs(3);
/// A round of the driver that takes at least this long counts as long.
const LONG_ROUND: Duration = Duration::from_millis(3);
/// A driver counts as busy until this many short rounds have followed a long one.
const SHORT_ROUNDS_UNTIL_IDLE: u32 = 32;
/// How often the limit is recomputed.
const UPDATE_INTERVAL: Duration = Duration::from_millis(20);
/// A driver with a backlog is saturated if long rounds take more than this share of its time.
const SATURATED_SHARE: f64 = 0.5;
/// How long a driver still counts as saturated after it last was, so that a short lull changes
/// nothing.
const SATURATION_HOLD: Duration = Duration::from_millis(200);
/// The time over which the rate of answers is averaged.
const RATE_WINDOW: Duration = Duration::from_millis(100);

/// Tracks whether a shard is saturated, and how many requests it admits if so.
#[derive(Debug, Default)]
pub(in crate::shard) struct LoadShedder {
    updated_at: Duration,
    /// The time spent in long rounds since the last update.
    long_round_time: Duration,
    /// How many more short rounds must pass before the driver stops counting as busy.
    busy_rounds: u32,
    /// Whether requests were left in the sockets, or rejected, since the last update.
    had_backlog: bool,
    /// How many requests had completed at the last update.
    completed: u64,
    /// The moving average of answers per second.
    rate: f64,
    /// When the current period of saturation began.
    saturated_since: Option<Duration>,
    /// When that period ends, unless it is extended.
    saturated_until: Duration,
    /// Until when a new overload is shed at once.
    relapse_until: Duration,
    /// The limit on requests in flight, or `None` while no load is shed.
    limit: Option<usize>,
    /// The time of all rounds since the start, and that of the long ones.
    pub(in crate::shard) worked: Duration,
    pub(in crate::shard) delayed: Duration,
}

impl LoadShedder {
    /// Records the duration of a round of the driver. `left` says whether the round left requests
    /// in the sockets.
    pub(in crate::shard) fn record_round(&mut self, time: Duration, left: bool) {
        self.busy_rounds = self.busy_rounds.saturating_sub(1);
        if time >= LONG_ROUND {
            self.busy_rounds = SHORT_ROUNDS_UNTIL_IDLE;
            self.long_round_time += time;
            self.delayed += time;
        }
        self.worked += time;
        self.had_backlog |= left;
    }

    /// Whether one more request is admitted. `begun` counts all requests since the start, including
    /// those `in_flight`.
    #[inline]
    pub(in crate::shard) fn admits(&mut self, now: Duration, begun: u64, in_flight: usize) -> bool {
        if now >= self.updated_at + UPDATE_INTERVAL {
            self.update_limit(now, begun.saturating_sub(in_flight as u64));
        }
        let admits = self.limit.is_none_or(|limit| in_flight < limit);
        // While load is shed the sockets are drained, so rejections take the place of the backlog.
        self.had_backlog |= !admits;
        admits
    }

    /// Records a request that the driver rejected without asking `admits`.
    pub(in crate::shard) fn record_rejection(&mut self) {
        self.had_backlog = true;
    }

    /// Whether a recent round was long.
    pub(in crate::shard) fn is_busy(&self) -> bool {
        self.busy_rounds > 0
    }

    /// Whether load is being shed.
    pub(in crate::shard) fn is_shedding(&self) -> bool {
        self.limit.is_some()
    }

    /// Recomputes the limit. `ended` counts all requests that have completed since the start.
    fn update_limit(&mut self, now: Duration, ended: u64) {
        let passed = (now - self.updated_at).as_secs_f64();
        let rate = ended.saturating_sub(self.completed) as f64 / passed;
        // Updates come at irregular times, so each sample is weighted by the time that it covers.
        self.rate += (rate - self.rate) * passed / (passed + RATE_WINDOW.as_secs_f64());
        // A backlog with short rounds waits for other nodes or the disk, and shedding would not
        // help it.
        if self.had_backlog && self.long_round_time.as_secs_f64() > passed * SATURATED_SHARE {
            self.saturated_until = now + SATURATION_HOLD;
        }
        self.saturated_since =
            (now < self.saturated_until).then(|| self.saturated_since.unwrap_or(now));
        // Little's law: requests in flight = rate × time in the queue.
        let limit = MIN_REQUEST_LIMIT.max((self.rate * TARGET_QUEUE_DELAY.as_secs_f64()) as usize);
        self.limit = self
            .saturated_since
            .filter(|since| now >= *since + BURST_TOLERANCE || now < self.relapse_until)
            .map(|_| limit);
        if self.is_shedding() {
            self.relapse_until = now + RELAPSE_WINDOW;
        }
        (self.updated_at, self.long_round_time, self.completed) = (now, Duration::ZERO, ended);
        self.had_backlog = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND: Duration = Duration::from_millis(5);

    /// A node that answers up to `capacity` requests in each round, and leaves requests in the
    /// sockets once `most` are in flight.
    struct Node {
        overload: LoadShedder,
        capacity: usize,
        most: usize,
        now: Duration,
        begun: u64,
        in_flight: usize,
        refused: usize,
    }

    impl Node {
        fn new(capacity: usize) -> Self {
            let (overload, most) = (LoadShedder::default(), 5_000);
            let now = Duration::ZERO;
            Node { overload, capacity, most, now, begun: 0, in_flight: 0, refused: 0 }
        }

        /// Runs one round, in which `requests` arrive and the driver works for `work`. Returns how
        /// many requests were answered.
        fn pass(&mut self, requests: usize, work: Duration) -> usize {
            let mut left = false;
            for _ in 0..requests {
                if self.in_flight == self.most {
                    left = true;
                } else if self.overload.admits(self.now, self.begun, self.in_flight) {
                    (self.begun, self.in_flight) = (self.begun + 1, self.in_flight + 1);
                } else {
                    self.refused += 1;
                }
            }
            let answered = self.in_flight.min(self.capacity);
            self.in_flight -= answered;
            self.overload.record_round(work, left);
            self.now += ROUND;
            answered
        }
    }

    #[test]
    fn at_twice_the_capacity_as_many_are_answered_and_none_waits_for_long() {
        let mut node = Node::new(500);
        for _ in 0..300 {
            assert_eq!(node.pass(1_000, ROUND), 500);
        }
        for _ in 0..1_000 {
            assert_eq!(node.pass(1_000, ROUND), 500);
            let wait = ROUND * (node.in_flight / node.capacity) as u32;
            assert!(wait <= TARGET_QUEUE_DELAY, "{wait:?}");
        }
        assert!(node.overload.is_shedding() && node.refused > 490_000, "{}", node.refused);
        // With less to do, nothing is refused any more.
        for _ in 0..100 {
            node.pass(250, ROUND / 2);
        }
        let refused = node.refused;
        for _ in 0..1_000 {
            node.pass(250, ROUND / 2);
        }
        assert!(node.refused == refused && !node.overload.is_shedding());
    }

    #[test]
    fn an_overload_that_soon_comes_back_is_refused_at_once() {
        for (pause, refuses) in [(RELAPSE_WINDOW / 2, true), (RELAPSE_WINDOW * 2, false)] {
            let mut node = Node::new(500);
            let mut go_on = |time: Duration, requests, work| {
                let end = node.now + time;
                while node.now < end {
                    node.pass(requests, work);
                }
                (node.overload.is_shedding(), node.overload.is_busy())
            };
            assert_eq!(go_on(BURST_TOLERANCE * 2, 1_000, ROUND), (true, true));
            assert_eq!(go_on(pause, 10, ROUND / 2), (false, false));
            assert_eq!(go_on(BURST_TOLERANCE / 5, 1_000, ROUND), (refuses, true));
        }
    }

    #[test]
    fn clients_that_wait_for_answers_are_never_refused() {
        let mut node = Node::new(1);
        let mut due = node.most;
        for _ in 0..1_000 {
            due = node.pass(due, ROUND);
        }
        assert_eq!(node.refused, 0);
    }

    #[test]
    fn a_burst_is_answered_whole() {
        let mut node = Node::new(500);
        for _ in 0..150 {
            node.pass(1_000, ROUND);
        }
        for _ in 0..1_000 {
            node.pass(0, ROUND);
        }
        assert_eq!((node.refused, node.in_flight), (0, 0));
    }

    #[test]
    fn requests_that_wait_for_other_nodes_are_no_overload() {
        let mut node = Node::new(0);
        for _ in 0..1_000 {
            node.pass(50, ROUND / 2);
        }
        assert_eq!((node.refused, node.in_flight), (0, node.most));
    }
}
