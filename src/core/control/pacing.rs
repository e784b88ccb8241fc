//! Paces new rings while partitions move.
//!
//! Each ring costs every node several fsyncs and a new view, and clients wait for those. So
//! progress reports are batched into one ring per interval, and the interval is longer under high
//! load. The leader goes by the load of its own node, because all nodes serve alike.

use std::time::Duration;

use super::event::Now;

/// The least time between two rings.
const RING_INTERVAL: Duration = Duration::from_millis(200);
/// The least time between two rings while the node is busy.
const BUSY_RING_INTERVAL: Duration = Duration::from_secs(2);
/// The rate of request frames from which a node counts as busy.
const BUSY_FRAMES_PER_SECOND: f64 = 2_000.0;

/// Measures the node's load since the last ring.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    /// How many request frames the shards have handled since the start.
    pub(super) frames: u64,
    /// When the last ring was adopted, and the number of frames at that time.
    before: (Now, u64),
}

impl Pacing {
    /// Notes that a ring was adopted, and returns the pause before the next.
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
