//! Paces new rings while partitions move.
//!
//! Each ring costs every node several fsyncs and a new view, and clients wait for those. So
//! progress reports are batched into one ring per interval, and the interval is longer under high
//! load. The leader goes by the load of its own node, because all nodes serve alike.
//!
//! A partition that is being copied sends its writes to one more node, which takes them on the slow
//! path. So under high load a member copies only a part of the keys at any time.

use std::time::Duration;

use crate::control::event::Now;
use crate::ring::steps::Limits;

/// The least time between two rings.
const RING_INTERVAL: Duration = Duration::from_millis(200);
/// The least time between two rings while the node is busy.
const BUSY_RING_INTERVAL: Duration = Duration::from_secs(2);
/// The rate of request frames from which a node counts as busy.
const BUSY_FRAMES_PER_SECOND: f64 = 2_000.0;
/// The least time over which the recent load is measured.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// How many partitions a member copies at a time while the node is not busy. A new member of a
/// large cluster gets many small ones, and each further batch would cost two more rings.
const IDLE_COPIES: usize = 256;
/// While the node is busy, a member copies at most the number of partitions divided by this.
const BUSY_COPIES_DIVISOR: usize = 4;
/// The least that this limit can be.
const BUSY_COPIES_MIN: usize = 4;

/// Measures the node's load.
#[derive(Debug, Default)]
pub(in crate::control) struct Pacing {
    /// How many request frames the shards have handled since the start.
    pub(in crate::control) frames: u64,
    /// When the last ring was adopted, and the number of frames at that time.
    before: (Now, u64),
    /// When the last sample of the load ended, and the number of frames at that time.
    sampled: (Now, u64),
    /// Whether the node was busy during that sample.
    is_busy: bool,
}

impl Pacing {
    /// Measures the recent load, if it is time. The load since the last ring would not do for the
    /// start of a rebalancing, because that ring may be days old.
    pub(in crate::control) fn sample(&mut self, now: Now) {
        let (then, before) = self.sampled;
        if now >= then + SAMPLE_INTERVAL {
            let rate = self.frames.saturating_sub(before) as f64 / (now - then).as_secs_f64();
            (self.sampled, self.is_busy) = ((now, self.frames), rate >= BUSY_FRAMES_PER_SECOND);
        }
    }

    /// How many partitions one member may copy at a time, in a ring that has this many.
    pub(in crate::control) fn copies(&self, partitions: usize) -> usize {
        let most = Limits::default().copies;
        let few = (partitions / BUSY_COPIES_DIVISOR).clamp(BUSY_COPIES_MIN, most);
        if self.is_busy { few } else { IDLE_COPIES }
    }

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

    #[test]
    fn few_partitions_are_copied_at_a_time_while_there_are_many_requests() {
        let mut pacing = Pacing::default();
        let mut copies = |ms: u64, frames: u64| {
            pacing.frames += frames;
            pacing.sample(Duration::from_millis(ms));
            [32, 64, 400, 4_000].map(|partitions| pacing.copies(partitions))
        };
        assert_eq!(copies(86_400_000, 50_000), [256; 4]);
        assert_eq!(copies(86_401_000, 2_000), [8, 16, 64, 64], "an idle day does not count");
        assert_eq!(copies(86_401_250, 0), [8, 16, 64, 64], "nor does a short lull");
        assert_eq!(copies(86_402_000, 1_999), [256; 4]);
    }
}
