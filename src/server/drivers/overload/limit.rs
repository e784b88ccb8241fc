//! The adaptive limit on the commands that the clients of one driver have in flight.
//!
//! A saturated node answers a command only after all that came before it. So a driver admits as many
//! commands as it completes within a target delay at its recent rate. This is a concurrency limit by
//! Little's law. It holds wherever the queue forms: in this shard, in another one, or at another node.
//!
//! The target includes the time that commands spend on the network and in fsyncs without any queue.
//! That time is measured apart from the commands, because an estimate from their own latency would
//! take the queues of other drivers for it, and the drivers would raise each other's limits.

use std::time::Duration;

/// How long a command may have to wait behind earlier ones.
const TARGET_QUEUE_DELAY: Duration = Duration::from_millis(25);
/// How many round trips and fsyncs in a row a command may need. A forwarded serial write needs most.
const STEPS_PER_COMMAND: u32 = 4;
/// The longest target, so that a queue stays far from the timeout of a request.
const TARGET_MAX: Duration = Duration::from_secs(1);
/// The limit is never lower than this.
pub(super) const LIMIT_MIN: usize = 64;
/// How many commands one connection may have in flight.
const ONE_CONNECTION: usize = 256;
/// Below this limit batches are small, which costs more for each command.
const EFFICIENT_LIMIT: usize = 1_024;
/// How much longer than the target a command may wait, so that the limit need not fall below that.
const EFFICIENCY_DELAY: Duration = Duration::from_millis(50);
/// Many drivers share this instead, because all their commands may be for one shard.
const EFFICIENT_LIMIT_OF_NODE: usize = 4_096;
/// The commands per second that are taken to be possible while no client waits.
const ASSUMED_RATE: f64 = 10_240.0;
/// How often the limit is recomputed.
const UPDATE_INTERVAL: Duration = Duration::from_millis(20);
/// The time over which the rate is averaged, unless commands take longer.
const RATE_WINDOW: Duration = Duration::from_millis(100);

/// The limit of one driver.
#[derive(Debug)]
pub(super) struct ConcurrencyLimit {
    efficient: usize,
    most: usize,
    current: usize,
    /// How long a command may take.
    target: Duration,
    /// The moving average of completed commands per second.
    rate: f64,
    updated_at: Duration,
    /// How many commands have completed since the last update.
    completed: usize,
    /// Whether a client has had to wait since the last update.
    was_reached: bool,
}

impl ConcurrencyLimit {
    /// The limit of one of a node's `shards` drivers, which has memory for `most` commands.
    pub(super) fn new(most: usize, shards: u16) -> Self {
        let most = most.max(ONE_CONNECTION);
        let efficient =
            (EFFICIENT_LIMIT_OF_NODE / usize::from(shards)).clamp(ONE_CONNECTION, EFFICIENT_LIMIT);
        let mut limit = ConcurrencyLimit {
            efficient,
            most,
            current: 0,
            target: TARGET_QUEUE_DELAY,
            rate: 0.0,
            updated_at: Duration::ZERO,
            completed: 0,
            was_reached: false,
        };
        limit.current = limit.by_rate();
        limit
    }

    pub(super) fn current(&self) -> usize {
        self.current
    }

    /// How many commands there is memory for.
    pub(super) fn most(&self) -> usize {
        self.most
    }

    /// How long a command may take.
    pub(super) fn target(&self) -> Duration {
        self.target
    }

    pub(super) fn on_completed(&mut self, commands: usize) {
        self.completed += commands;
    }

    /// Records that a client has had to wait.
    pub(super) fn on_reached(&mut self) {
        self.was_reached = true;
    }

    pub(super) fn is_update_due(&self, now: Duration) -> bool {
        now >= self.updated_at + UPDATE_INTERVAL
    }

    /// Recomputes the limit. `step` is the time of one round trip and one fsync.
    pub(super) fn update(&mut self, now: Duration, step: Duration) {
        self.target = (TARGET_QUEUE_DELAY + step * STEPS_PER_COMMAND).min(TARGET_MAX);
        let passed = (now - self.updated_at).as_secs_f64();
        let sample = self.completed as f64 / passed;
        // Updates come at irregular times, so each sample is weighted by the time that it covers.
        let window = RATE_WINDOW.max(self.target / 2).as_secs_f64();
        self.rate += (sample - self.rate) * passed / (passed + window);
        self.current = self.by_rate();
        self.updated_at = now;
        self.completed = 0;
        self.was_reached = false;
    }

    fn by_rate(&self) -> usize {
        let commands = |rate: f64, time: Duration| (rate * time.as_secs_f64()) as usize;
        // Without waiting clients, the rate says what they ask for, and not what is possible.
        let assumed = if self.was_reached { 0 } else { commands(ASSUMED_RATE, self.target) };
        let generous = commands(self.rate, self.target + EFFICIENCY_DELAY).max(assumed);
        let limit = commands(self.rate, self.target).max(generous.min(self.efficient));
        limit.clamp(LIMIT_MIN, self.most)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limit after five seconds of a flood, if the cluster completes `capacity` commands per
    /// second, and each takes at least two steps.
    fn settled(mut limit: ConcurrencyLimit, capacity: f64, step: Duration) -> usize {
        for update in 1..=250 {
            let rate = capacity.min(limit.current() as f64 / (step * 2).as_secs_f64());
            limit.on_completed((rate * UPDATE_INTERVAL.as_secs_f64()) as usize);
            limit.on_reached();
            limit.update(UPDATE_INTERVAL * update, step);
        }
        limit.current()
    }

    fn roomy() -> ConcurrencyLimit {
        ConcurrencyLimit::new(32_768, 1)
    }

    #[test]
    fn the_limit_is_the_rate_times_the_target_delay() {
        assert!((4_990..=5_000).contains(&settled(roomy(), 200_000.0, Duration::ZERO)));
    }

    #[test]
    fn only_expensive_commands_lower_the_limit_below_that_for_efficient_batches() {
        assert_eq!(settled(roomy(), 20_000.0, Duration::ZERO), EFFICIENT_LIMIT);
        assert_eq!(settled(roomy(), 500.0, Duration::ZERO), LIMIT_MIN);
    }

    #[test]
    fn a_slow_link_or_disk_costs_no_throughput() {
        let step = Duration::from_millis(100);
        let needed = 50_000.0 * (step * 2).as_secs_f64();
        assert!(settled(roomy(), 50_000.0, step) as f64 >= needed);
    }

    #[test]
    fn the_limit_stays_within_the_memory_and_falls_back_when_the_load_ends() {
        assert_eq!(settled(ConcurrencyLimit::new(2_000, 1), 1e6, Duration::ZERO), 2_000);
        let mut limit = roomy();
        limit.on_completed(200_000);
        limit.update(UPDATE_INTERVAL, Duration::ZERO);
        assert_eq!(limit.current(), limit.most());
        (2..100).for_each(|update| limit.update(UPDATE_INTERVAL * update, Duration::ZERO));
        assert_eq!(limit.current(), roomy().current());
    }
}
