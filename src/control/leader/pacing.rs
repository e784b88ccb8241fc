//! Paces new rings while partitions move.
//!
//! Each ring costs every node several fsyncs and a new view, and clients wait for those. So
//! progress reports are batched into one ring per interval, and the interval is longer under high
//! load. The leader goes by the load of its own node, because all nodes serve alike.
//!
//! A partition that is being copied sends its writes to one more node, which takes them on the slow
//! path. So under high load a member copies only a part of the keys at any time.

use std::time::Duration;

use ringdove_protocol::ring::steps::Limits;

use crate::event::Now;

/// The least time between two rings.
const RING_INTERVAL: Duration = Duration::from_millis(200);
/// The least time between two rings while the node is busy.
const BUSY_RING_INTERVAL: Duration = Duration::from_secs(1);
/// A node is busy if requests wait for its shards during this share of the time.
const BUSY_SHARE: f64 = 0.5;
/// The least time over which the recent load is measured.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// How many partitions a member copies at a time while the node is not busy. A new member of a
/// large cluster gets many small ones, and each further batch would cost two more rings.
const IDLE_COPIES: usize = 256;
/// While the node is busy, a member copies at most the number of partitions divided by this.
const BUSY_COPIES_DIVISOR: usize = 4;
/// The least that this limit can be.
const BUSY_COPIES_MIN: usize = 4;

/// The time that a cluster is given to decide and adopt a ring. Each member handles the whole ring several
/// times, and its size grows with the members too.
pub(super) fn spreading_time(members: usize) -> Duration {
    // The usual pause is enough for up to 25 members.
    let excess = members.pow(2).saturating_sub(25 * 25);
    Duration::from_micros(850 * excess as u64).min(Duration::from_millis(2_500))
}

/// Measures the node's load.
#[derive(Debug, Default)]
pub(crate) struct Pacing {
    /// For how long requests have waited for the shards since the start.
    pub(crate) delayed: Duration,
    /// When the last sample of the load ended, and `delayed` at that time.
    sampled: (Now, Duration),
    /// Whether the node was busy during that sample.
    is_busy: bool,
}

impl Pacing {
    /// Measures the recent load, if it is time.
    pub(crate) fn sample(&mut self, now: Now) {
        let (then, before) = self.sampled;
        if now >= then + SAMPLE_INTERVAL {
            self.is_busy =
                self.delayed.saturating_sub(before).div_duration_f64(now - then) >= BUSY_SHARE;
            self.sampled = (now, self.delayed);
        }
    }

    /// How many partitions one member may copy at a time, in a ring that has this many.
    pub(crate) fn copies(&self, partitions: usize) -> usize {
        let most = Limits::default().copies;
        let few = (partitions / BUSY_COPIES_DIVISOR).clamp(BUSY_COPIES_MIN, most);
        if self.is_busy { few } else { IDLE_COPIES }
    }

    /// The pause between a ring that is adopted now and the next.
    pub(super) fn pause(&mut self, now: Now, members: usize) -> Duration {
        self.sample(now);
        spreading_time(members).max(if self.is_busy { BUSY_RING_INTERVAL } else { RING_INTERVAL })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rebalancing_slows_down_while_requests_wait() {
        let mut pacing = Pacing::default();
        let mut pace = |ms: u64, delayed_ms: u64| {
            pacing.delayed += Duration::from_millis(delayed_ms);
            (
                pacing.pause(Duration::from_millis(ms), 3).as_millis(),
                [32, 64, 400].map(|partitions| pacing.copies(partitions)),
            )
        };
        assert_eq!(pace(86_400_000, 50_000), (200, [256; 3]));
        assert_eq!(pace(86_401_000, 500), (1_000, [8, 16, 64]), "an idle day does not count");
        assert_eq!(pace(86_401_250, 0), (1_000, [8, 16, 64]), "nor does a short lull");
        assert_eq!(pace(86_402_000, 499), (200, [256; 3]));
    }
}
