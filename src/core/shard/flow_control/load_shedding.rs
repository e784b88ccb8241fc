//! How many requests may be under way before more are refused.
//!
//! A node that has no time left answers a request only after all that came before. So it takes as many as it answers in
//! [`SOON`], by the rate at which it has answered lately, and refuses the others at once (a concurrency limit by Little's
//! law; the wait is what counts, as in CoDel: Nichols and Jacobson, 2012). A node that has time left refuses none: its
//! requests wait for other nodes or for the disk, and one more delays nobody.
//!
//! A driver has time left if its rounds are short: while one lasts, new requests wait in the sockets. Clients that await
//! answers before they send more are no overload, however many they are, and neither is a burst. So nothing is refused
//! until clients have sent more than may be under way for [`PATIENCE`].
//!
//! Invariant: up to [`FEW`] requests are never too many. Not here: the fixed limits on requests and bytes (`admission`).

use std::time::Duration;

/// How long a request may wait for those before it.
const TARGET_QUEUE_DELAY: Duration = Duration::from_millis(25);
/// So many requests are taken in any case.
const MIN_REQUEST_LIMIT: usize = 1024;
/// How long requests may be left in the sockets before any is refused.
const BURST_TOLERANCE: Duration = Duration::from_secs(1);
/// An overload that comes back within this time is the same one, and there is no patience for it: clients that were refused turn
/// to other nodes for a while.
const RELAPSE_WINDOW: Duration = Duration::from_secs(3);
/// A round of a driver that takes longer is long.
const LONG_ROUND: Duration = Duration::from_millis(3);
/// A driver is busy until so many short rounds have followed a long one.
const SHORT_ROUNDS_UNTIL_IDLE: u32 = 32;
/// How often the limit is set anew.
const UPDATE_INTERVAL: Duration = Duration::from_millis(20);
/// If long rounds take more than this part of the time, there is none left, ...
const SATURATED_SHARE: f64 = 0.5;
/// ... and a pause does not change that for so long.
const SATURATION_HOLD: Duration = Duration::from_millis(200);
/// The rate is an average over about this time.
const RATE_WINDOW: Duration = Duration::from_millis(100);

/// Whether a node has time left, and what it can take if not.
#[derive(Debug, Default)]
pub(in crate::shard) struct LoadShedder {
    updated_at: Duration,
    /// The time that long rounds have taken since then.
    long_round_time: Duration,
    /// The short rounds that must come before the driver is not busy any more.
    busy_rounds: u32,
    /// Whether requests were left in the sockets, or refused, since then.
    had_backlog: bool,
    /// How many requests had ended then.
    completed: u64,
    /// Answers per second.
    rate: f64,
    /// Since when there are too many requests without a pause, ...
    saturated_since: Option<Duration>,
    /// ... and until when they count as too many.
    saturated_until: Duration,
    /// Until when an overload would be a relapse.
    relapse_until: Duration,
    /// How many requests may be under way; `None` while there is time left.
    limit: Option<usize>,
}

impl LoadShedder {
    /// A round of the driver took so long. `left` says whether it left requests in the sockets.
    pub(in crate::shard) fn record_round(&mut self, time: Duration, left: bool) {
        self.busy_rounds = self.busy_rounds.saturating_sub(1);
        if time >= LONG_ROUND {
            self.busy_rounds = SHORT_ROUNDS_UNTIL_IDLE;
            self.long_round_time += time;
        }
        self.had_backlog |= left;
    }

    /// Whether one more request can be answered soon. So many have begun since the start, and so many are under way.
    #[inline]
    pub(in crate::shard) fn admits(&mut self, now: Duration, begun: u64, in_flight: usize) -> bool {
        if now >= self.updated_at + UPDATE_INTERVAL {
            self.update_limit(now, begun.saturating_sub(in_flight as u64));
        }
        let admits = self.limit.is_none_or(|limit| in_flight < limit);
        self.had_backlog |= !admits;
        admits
    }

    /// A request was refused for another reason: its client has too many under way.
    pub(in crate::shard) fn record_rejection(&mut self) {
        self.had_backlog = true;
    }

    /// Whether a round was long lately.
    pub(in crate::shard) fn is_busy(&self) -> bool {
        self.busy_rounds > 0
    }

    /// Whether there is no time left.
    pub(in crate::shard) fn is_shedding(&self) -> bool {
        self.limit.is_some()
    }

    fn update_limit(&mut self, now: Duration, ended: u64) {
        let passed = (now - self.updated_at).as_secs_f64();
        let rate = ended.saturating_sub(self.completed) as f64 / passed;
        self.rate += (rate - self.rate) * passed / (passed + RATE_WINDOW.as_secs_f64());
        if self.had_backlog && self.long_round_time.as_secs_f64() > passed * SATURATED_SHARE {
            self.saturated_until = now + SATURATION_HOLD;
        }
        self.saturated_since =
            (now < self.saturated_until).then(|| self.saturated_since.unwrap_or(now));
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

    /// A node that answers up to `capacity` requests in each round, and leaves what comes beyond `most` in the sockets.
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

        /// So many requests come in the next round, of which the driver works for `work`. Returns how many were answered.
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
