//! The failure detector of one connection: when its node is sent a heartbeat, and when it counts as
//! silent.
//!
//! A frozen node keeps its connections open, and a write that is sent to it ends as unknown. So a
//! client that has other endpoints sends a heartbeat when it has heard nothing for an interval, and
//! holds writes back until the node has answered. Any bytes from the node count as an answer, so a
//! busy connection carries no heartbeats. An idle one carries few, and its next write makes up for
//! that by waiting for one.
//!
//! Invariant: this module is pure; time is passed in. Not here: sending (`connection`).

use std::time::{Duration, Instant};

/// The interval is the connect timeout divided by this, because both depend on how slow the network
/// may be.
const INTERVAL_DIVISOR: u32 = 3;
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(3_600);
/// A connection is idle after this many intervals without a request.
const IDLE_AFTER_INTERVALS: u32 = 30;
/// The heartbeats of an idle connection are this many intervals apart.
const IDLE_INTERVALS: u32 = 15;
/// A heartbeat queues behind the requests in flight, which may take a second for this many bytes.
const UPLOAD_BYTES_PER_SECOND: f64 = 1_000_000.0;

/// What a connection must do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Nothing before this time.
    Wait(Instant),
    /// Send a heartbeat.
    Send,
    /// Give the node up, because it has not answered.
    GiveUp,
}

/// When a connection's node was last heard from, and whether it owes an answer.
#[derive(Debug)]
pub(super) struct Heartbeat {
    interval: Duration,
    heard_at: Instant,
    /// When the last request was made.
    used_at: Instant,
    /// The deadline of the heartbeat in flight.
    answer_by: Option<Instant>,
}

impl Heartbeat {
    /// The detector of a connection whose handshake has just ended.
    pub(super) fn new(connect_timeout: Duration, now: Instant) -> Self {
        let interval = (connect_timeout / INTERVAL_DIVISOR).clamp(INTERVAL_MIN, INTERVAL_MAX);
        Heartbeat { interval, heard_at: now, used_at: now, answer_by: None }
    }

    /// Whether the node has been quiet for so long that writes must wait for a sign of life.
    pub(super) fn is_in_doubt(&self, now: Instant) -> bool {
        now >= self.heard_at + self.interval
    }

    /// Records that bytes have arrived. Returns whether writes may have been waiting for that.
    pub(super) fn on_heard(&mut self, now: Instant) -> bool {
        let was_in_doubt = self.is_in_doubt(now);
        (self.heard_at, self.answer_by) = (now, None);
        was_in_doubt
    }

    /// Records a request. Returns whether the next step may now be due sooner than it was.
    pub(super) fn on_request(&mut self, now: Instant) -> bool {
        let was_idle = self.is_idle(now);
        self.used_at = now;
        was_idle
    }

    fn is_idle(&self, now: Instant) -> bool {
        now >= self.used_at + self.interval * IDLE_AFTER_INTERVALS
    }

    /// The next step, while the requests in flight have this many bytes.
    pub(super) fn step(&mut self, now: Instant, bytes_in_flight: usize) -> Step {
        if let Some(deadline) = self.answer_by {
            // An answer may come long before the deadline, and then the next heartbeat is due.
            let next_look = deadline.min(now + self.interval);
            return if now < deadline { Step::Wait(next_look) } else { Step::GiveUp };
        }
        let intervals = if self.is_idle(now) { IDLE_INTERVALS } else { 1 };
        let due = self.heard_at + self.interval * intervals;
        if now < due {
            return Step::Wait(due);
        }
        let upload = Duration::from_secs_f64(bytes_in_flight as f64 / UPLOAD_BYTES_PER_SECOND);
        self.answer_by = Some(now + self.interval + upload);
        Step::Send
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_node_is_given_up_after_one_quiet_interval_and_one_without_an_answer() {
        let start = Instant::now();
        let at = |seconds| start + SECOND * seconds;
        let mut heartbeat = Heartbeat::new(SECOND * 3, start);
        assert!(!heartbeat.on_heard(start + SECOND / 2) && !heartbeat.on_heard(at(1)));
        assert_eq!(heartbeat.step(at(1), 0), Step::Wait(at(2)), "replies are signs of life");
        assert!(!heartbeat.is_in_doubt(at(1)) && heartbeat.is_in_doubt(at(2)));
        assert_eq!(heartbeat.step(at(2), 0), Step::Send);
        assert_eq!(heartbeat.step(at(2), 0), Step::Wait(at(3)));
        assert_eq!(heartbeat.step(at(3), 0), Step::GiveUp);

        let mut uploading = Heartbeat::new(SECOND * 3, start);
        assert_eq!(uploading.step(at(1), 8_000_000), Step::Send);
        assert_eq!(uploading.step(at(9), 8_000_000), Step::Wait(at(10)));
        assert!(uploading.on_heard(at(9)) && !uploading.is_in_doubt(at(9)));
    }

    #[test]
    fn an_idle_connection_sends_few_heartbeats_and_one_before_its_next_write() {
        let start = Instant::now();
        let (mut heartbeat, mut now, mut sent) = (Heartbeat::new(SECOND * 3, start), start, 0);
        while now < start + SECOND * 3_600 {
            match heartbeat.step(now, 0) {
                Step::Wait(until) => now = until,
                Step::Send => sent += u32::from(heartbeat.on_heard(now)),
                Step::GiveUp => panic!("every heartbeat was answered"),
            }
        }
        assert_eq!(sent, 29 + 238, "one a second at first, and then four a minute");
        now -= SECOND * 5;
        assert!(matches!(heartbeat.step(now, 0), Step::Wait(_)));
        assert!(heartbeat.on_request(now) && heartbeat.is_in_doubt(now));
        assert_eq!(heartbeat.step(now, 0), Step::Send);
    }
}
