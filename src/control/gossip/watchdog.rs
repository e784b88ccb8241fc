//! Decides whether a node has stalled, from the ages of its disk operations and of its shards' rounds.
//!
//! Ages are counted in the watchdog's own ticks and not by the clock. So a process that was paused as a
//! whole finds no stall when it resumes.
//!
//! Not here: the thread that observes the node (`server`), and what follows from a stall
//! (`stalls`).

use std::collections::VecDeque;
use std::time::Duration;

use ringdove_protocol::wire::gossip::StallCause;

/// An operation is slow after half of the default timeout of a request, because a write may have to wait
/// for the fsync in progress and then for its own.
const SLOW_TICKS: usize = 10;
/// An operation is slow after half of that if a shard is stuck for as long. Its appends then wait for
/// the disk, and so do all requests, even those that the other replicas could confirm.
const BLOCKING_TICKS: usize = 5;
/// The disk is slow if this many of the last [`RECENT_TICKS`] have found a slow operation. So one operation
/// of 4 s is forgiven, and two are not.
const SLOW_TICKS_MIN: usize = 8;
const RECENT_TICKS: u64 = 60;
/// It is also slow if this many rounds of shards have waited for it for over half a second each, within
/// [`BLOCKED_WINDOW_TICKS`]. No request times out then, but each one that the node coordinates waits.
const BLOCKED_ROUNDS_MIN: usize = 5;
const BLOCKED_ROUND_TICKS: usize = 2;
const BLOCKED_WINDOW_TICKS: u64 = 40;
/// A shard has stalled once its round has outlasted the default timeout. A shorter one may be a large
/// request, which would end as unknown if its node were avoided.
const ROUND_TICKS: usize = 20;
/// A disk hangs after 10 s.
const HUNG_TICKS: usize = 40;

/// What the threads of a node are doing at one moment.
#[derive(Debug, Clone, Default)]
pub struct Activity {
    /// How many disk operations have begun. They are numbered from 0 in that order.
    pub operations_begun: u64,
    /// The number of the oldest one that is in flight.
    pub oldest_operation: Option<u64>,
    /// For each shard, the number of the round that it is busy with, if any.
    pub rounds: Vec<Option<u64>>,
    /// Whether the last test write has failed.
    pub is_probe_failing: bool,
}

/// What the watchdog has seen at its last ticks.
#[derive(Debug, Default)]
pub struct Watchdog {
    /// An fsync that covers many seconds of writes may take long on a good disk, so only then can it be slow.
    writes_wait_for_fsync: bool,
    ticks: u64,
    /// The recent ticks that have found a slow operation.
    slow_ticks: VecDeque<u64>,
    /// The recent ticks that have found another round blocked by the disk.
    blocked_rounds: VecDeque<u64>,
    /// How many operations had begun at each tick, the latest first.
    begun: VecDeque<u64>,
    /// Each shard's round, and for how many ticks it has been the same.
    rounds: Vec<(Option<u64>, usize)>,
}

impl Watchdog {
    /// The time between two calls of [`Watchdog::tick`].
    pub const TICK: Duration = Duration::from_millis(250);
    /// How often the disk gets a test write while no shard syncs its log.
    pub const PROBE_INTERVAL: Duration = Duration::from_secs(3);

    /// A watchdog that has seen nothing yet.
    pub fn new(writes_wait_for_fsync: bool) -> Self {
        Watchdog { writes_wait_for_fsync, ..Watchdog::default() }
    }

    /// Whether a recent tick has found a slow operation, which alone is no stall.
    pub fn was_disk_slow(&self) -> bool {
        !self.slow_ticks.is_empty() || self.blocked_rounds.len() > 1
    }

    /// Takes an observation, and returns why the node is stalled, if it is.
    pub fn tick(&mut self, activity: &Activity) -> Option<StallCause> {
        self.begun.truncate(HUNG_TICKS);
        self.begun.push_front(activity.operations_begun);
        let has_lasted = |ticks| {
            let begun_then = self.begun.get(ticks);
            activity.oldest_operation.zip(begun_then).is_some_and(|(it, begun)| it < *begun)
        };
        self.rounds.resize(activity.rounds.len(), (None, 0));
        for ((last, ticks), round) in self.rounds.iter_mut().zip(&activity.rounds) {
            *ticks = if round.is_some() && round == last { *ticks + 1 } else { 0 };
            *last = *round;
        }
        self.ticks += 1;
        let is_shard_stuck = self.rounds.iter().any(|(_, ticks)| *ticks >= BLOCKING_TICKS);
        let is_slow = self.writes_wait_for_fsync && has_lasted(SLOW_TICKS)
            || is_shard_stuck && has_lasted(BLOCKING_TICKS);
        self.slow_ticks.extend(is_slow.then_some(self.ticks));
        self.slow_ticks.retain(|tick| self.ticks < tick + RECENT_TICKS);
        // Several shards that wait for the disk at the same time count once.
        let is_blocked = self.rounds.iter().any(|(_, ticks)| *ticks == BLOCKED_ROUND_TICKS)
            && has_lasted(BLOCKED_ROUND_TICKS)
            && self
                .blocked_rounds
                .back()
                .is_none_or(|last| self.ticks > last + BLOCKED_ROUND_TICKS as u64);
        self.blocked_rounds.extend(is_blocked.then_some(self.ticks));
        self.blocked_rounds.retain(|tick| self.ticks < tick + BLOCKED_WINDOW_TICKS);
        // The disk comes first, because a shard also stalls when its appends do.
        if has_lasted(HUNG_TICKS) {
            Some(StallCause::HungDisk)
        } else if is_slow && self.slow_ticks.len() >= SLOW_TICKS_MIN
            || is_blocked && self.blocked_rounds.len() >= BLOCKED_ROUNDS_MIN
        {
            Some(StallCause::SlowDisk)
        } else if activity.is_probe_failing {
            Some(StallCause::FailingDisk)
        } else {
            self.rounds.iter().any(|(_, ticks)| *ticks >= ROUND_TICKS).then_some(StallCause::Shard)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the watchdog says after this many more ticks.
    fn after(watchdog: &mut Watchdog, ticks: usize, activity: &Activity) -> Option<StallCause> {
        (0..ticks).map(|_| watchdog.tick(activity)).last().flatten()
    }

    fn busy_with(operation: u64) -> Activity {
        let oldest_operation = Some(operation);
        Activity { operations_begun: operation + 1, oldest_operation, ..Activity::default() }
    }

    #[test]
    fn the_oldest_disk_operation_counts_however_many_others_end() {
        let mut watchdog = Watchdog::new(true);
        let mut stuck = busy_with(0);
        for _ in 0..SLOW_TICKS + SLOW_TICKS_MIN - 1 {
            stuck.operations_begun += 1;
            assert_eq!(watchdog.tick(&stuck), None);
        }
        assert_eq!(watchdog.tick(&stuck), Some(StallCause::SlowDisk));
        let later = after(&mut watchdog, HUNG_TICKS - SLOW_TICKS, &stuck);
        assert_eq!(later, Some(StallCause::HungDisk));
        assert_eq!(watchdog.tick(&Activity { oldest_operation: None, ..stuck }), None);
    }

    #[test]
    fn one_slow_operation_is_forgiven_but_not_the_next() {
        let mut watchdog = Watchdog::new(true);
        let fsync_of_4_s = |(number, pause)| {
            let idle = Activity { operations_begun: number, ..Activity::default() };
            after(&mut watchdog, pause, &idle);
            after(&mut watchdog, 16, &busy_with(number))
        };
        let found = [(0, 0), (1, 12), (2, 60)].map(fsync_of_4_s);
        assert_eq!(found, [None, Some(StallCause::SlowDisk), None]);
    }

    #[test]
    fn appends_of_most_of_a_second_are_a_stall_but_shorter_ones_are_not() {
        for (ticks, expected) in [(2, None), (3, Some(StallCause::SlowDisk))] {
            let mut watchdog = Watchdog::new(true);
            let append = |number| Activity { rounds: vec![Some(number)], ..busy_with(number) };
            let found = [0, 1, 2, 3, 4].map(|number| after(&mut watchdog, ticks, &append(number)));
            assert_eq!(found, [None, None, None, None, expected]);
        }
    }

    #[test]
    fn operations_of_two_seconds_count_only_if_they_hold_a_shard_up() {
        for (round, expected) in [(None, None), (Some(0), Some(StallCause::SlowDisk))] {
            let mut watchdog = Watchdog::new(true);
            let found = (0..3).map(|number| {
                let rounds = vec![round.map(|first| first + number)];
                after(&mut watchdog, 8, &Activity { rounds, ..busy_with(number) })
            });
            assert_eq!(found.last().flatten(), expected);
        }
    }

    #[test]
    fn a_disk_or_a_shard_that_is_always_busy_or_always_idle_is_not_stalled() {
        let mut watchdog = Watchdog::new(true);
        for number in 0..2 * HUNG_TICKS as u64 {
            let busy = Activity { rounds: vec![Some(number), None], ..busy_with(number) };
            assert_eq!(watchdog.tick(&busy), None);
        }
        let stuck = Activity { rounds: vec![None, Some(0)], ..Activity::default() };
        assert_eq!(after(&mut watchdog, ROUND_TICKS, &stuck), None);
        assert_eq!(watchdog.tick(&stuck), Some(StallCause::Shard));
    }

    #[test]
    fn a_long_fsync_for_which_no_write_waits_counts_only_once_it_hangs() {
        let mut watchdog = Watchdog::new(false);
        assert_eq!(after(&mut watchdog, HUNG_TICKS, &busy_with(0)), None);
        assert_eq!(watchdog.tick(&busy_with(0)), Some(StallCause::HungDisk));
    }
}
