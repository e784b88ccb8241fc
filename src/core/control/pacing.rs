//! The least time between two rings while partitions move.
//!
//! Each ring costs every node several syncs and a new view, and clients wait for those. So the reports of some time share one
//! ring, and that time is longer while there are many requests. The leader goes by its own node, because all serve alike.

use std::time::Duration;

use super::event::Now;

/// The pause after a ring, ...
const RING_INTERVAL: Duration = Duration::from_millis(200);
/// ... and while the node handles so many frames of requests in a second.
const BUSY_RING_INTERVAL: Duration = Duration::from_secs(2);
const BUSY_FRAMES_PER_SECOND: f64 = 2_000.0;

/// How much the node has had to do since the last ring.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    /// The frames of requests that its shards have handled since the start, ...
    pub(super) frames: u64,
    /// ... and until the last ring.
    before: (Now, u64),
}

impl Pacing {
    /// A ring is in force. Returns the pause before the next.
    pub(super) fn pause(&mut self, now: Now) -> Duration {
        let (then, before) = std::mem::replace(&mut self.before, (now, self.frames));
        let time = now.saturating_sub(then).max(RING_INTERVAL);
        let rate = self.frames.saturating_sub(before) as f64 / time.as_secs_f64();
        if rate >= BUSY_FRAMES_PER_SECOND { BUSY_RING_INTERVAL } else { RING_INTERVAL }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rings_are_further_apart_while_there_are_many_requests() {
        let mut tempo = Pacing::default();
        let mut pause = |ms: u64, frames: u64| {
            tempo.frames += frames;
            tempo.pause(Duration::from_millis(ms)).as_millis()
        };
        assert_eq!(pause(60_000, 50_000), 200);
        assert_eq!(pause(60_200, 500), 2_000);
        assert_eq!(pause(61_200, 2_000), 2_000);
        assert_eq!(pause(62_200, 1_999), 200);
        assert_eq!(pause(62_200, 10), 200, "no time has passed");
    }
}
