//! The limits on the data that a shard copies from its peers, and the record of how that goes.
//!
//! The `window` protects all that lies between a request and its answer. The limits here cover the
//! rest: the operator's rate, this node's disk, which no page waits for, and the clients' share of the processors.
//!
//! Invariant: each limit only delays the next request. Not here: what is copied (`anti_entropy`).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::{CopyLimit, CopyProgress, StuckCause, StuckCopy};

use super::window::Window;
use crate::shard::config::ShardConfig;

const SECOND: Duration = Duration::from_secs(1);

/// By how much copied data may make an fsync longer.
const FSYNC_TARGET: Duration = Duration::from_millis(100);

/// The least, the first and the highest limit on copied bytes that are not fsynced.
const UNSYNCED_BYTES_MIN: u64 = 256 << 10;
const UNSYNCED_BYTES_FIRST: u64 = 4 << 20;
const UNSYNCED_BYTES_MAX: u64 = 128 << 20;

/// From this many bytes of hints in a second, fallbacks are taken to deliver a backlog.
const HINT_BACKLOG_BYTES: u64 = 8 << 10;

/// The rate is the mean over about this many seconds.
const SAMPLES_MAX: usize = 10;

/// About how long the window takes to open on a distant link.
const SLOW_START_TIME: Duration = Duration::from_secs(5);

/// A copy is stuck after this time without progress, and has ended after this time without work.
const STUCK_TIME: Duration = Duration::from_secs(30);
const END_TIME: Duration = Duration::from_secs(5);

/// A shard that works for this share of its time is limited by its processor.
const BUSY_SHARE: f64 = 0.6;

/// A source is named as the limit if it takes this share of the time of all requests.
const SLOW_SOURCE_SHARE: f64 = 0.75;

/// A shard is serving clients if it has handled this many of their frames in this time.
const CLIENT_FRAMES_MIN: u64 = 50;
const CLIENT_SAMPLE_TIME: Duration = Duration::from_millis(200);

/// Beside clients, data is requested only at the beginning of each period.
const BURST_TIME: Duration = Duration::from_millis(1);
const BURST_PERIOD: Duration = Duration::from_millis(4);

/// Leaves the processors to clients for a part of the time.
///
/// Where no link or disk limits a copy, it keeps a thread busy at both ends, and each request of a client
/// waits for that. The pauses are too short to matter on a slow or distant link.
#[derive(Debug, Default)]
pub(in crate::shard) struct DutyCycle {
    /// The count of clients' frames at the last sample, and the time of that.
    frames: u64,
    sampled_at: Duration,
    pub(in crate::shard) has_clients: bool,
    burst_began: Duration,
}

impl DutyCycle {
    /// Until when a copy must pause, if it must. `frames` counts all that the shard has done for clients.
    pub(in crate::shard) fn pauses_until(
        &mut self,
        now: Duration,
        frames: u64,
    ) -> Option<Duration> {
        if now >= self.sampled_at + CLIENT_SAMPLE_TIME {
            let samples = (now - self.sampled_at).div_duration_f64(CLIENT_SAMPLE_TIME);
            self.has_clients = (frames - self.frames) as f64 / samples >= CLIENT_FRAMES_MIN as f64;
            self.frames = frames;
            self.sampled_at = now;
        }
        if now >= self.burst_began + BURST_PERIOD {
            self.burst_began = now;
        }
        let pauses = self.has_clients && now >= self.burst_began + BURST_TIME;
        pauses.then(|| self.burst_began + BURST_PERIOD)
    }
}

/// Spaces bytes out so that they keep to a rate.
#[derive(Debug, Default)]
pub(in crate::shard) struct RateLimit {
    /// When the bytes so far have been paid for.
    pub(in crate::shard) free_at: Duration,
}

impl RateLimit {
    /// Charges bytes, or refunds them. `rate` is in bytes per second, if there is a limit.
    pub(in crate::shard) fn charge(&mut self, now: Duration, rate: Option<u64>, bytes: i64) {
        // A little unused time carries over, because timers fire late.
        let from = self.free_at.max(now.saturating_sub(SECOND / 10)).as_secs_f64();
        self.free_at = rate.map_or(Duration::ZERO, |rate| {
            Duration::from_secs_f64((from + bytes as f64 / rate as f64).max(0.0))
        });
    }
}

/// Limits the copied bytes that wait for an fsync, so that those of clients do not wait long.
#[derive(Debug)]
pub(in crate::shard) struct DiskBacklog {
    bytes: u64,
    bytes_max: u64,
    /// When the fsync in flight was requested, and for how many bytes.
    fsync: Option<(Duration, u64)>,
    fastest: Duration,
}

impl DiskBacklog {
    pub(in crate::shard) fn is_full(&self) -> bool {
        self.bytes >= self.bytes_max
    }

    /// Lowers the limit to its least, from where each fsync raises it a little.
    pub(in crate::shard) fn keep_small(&mut self) {
        self.bytes_max = UNSYNCED_BYTES_MIN;
    }

    /// Notes staged bytes. Returns whether the caller must request an fsync.
    pub(in crate::shard) fn add(&mut self, now: Duration, bytes: u64) -> bool {
        self.bytes += bytes;
        let is_due = self.fsync.is_none() && self.bytes >= self.bytes_max / 2;
        if is_due {
            self.fsync = Some((now, self.bytes));
        }
        is_due
    }

    pub(in crate::shard) fn on_fsync(&mut self, now: Duration) {
        let Some((at, bytes)) = self.fsync.take() else { return };
        self.bytes -= bytes;
        self.fastest = self.fastest.min(now - at);
        let ratio = (self.fastest + FSYNC_TARGET).div_duration_f64(now - at).clamp(0.5, 1.5);
        self.bytes_max =
            ((self.bytes_max as f64 * ratio) as u64).clamp(UNSYNCED_BYTES_MIN, UNSYNCED_BYTES_MAX);
    }
}

/// The size of copied data.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::shard) struct CopiedBytes {
    /// The keys, dots and values.
    pub(in crate::shard) all: u64,
    /// The values with their metadata, which is what a store counts for each slot.
    pub(in crate::shard) values: u64,
}

#[derive(Debug, Clone, Copy)]
struct Sample {
    at: Duration,
    copied: u64,
    /// For how long the shard had worked in all.
    worked: Duration,
}

/// Measures the current copy.
#[derive(Debug, Default)]
pub(in crate::shard) struct Meter {
    copied: CopiedBytes,
    samples: VecDeque<Sample>,
    /// How long the recent requests to each source have taken.
    request_times: BTreeMap<MemberNumber, Duration>,
    /// How much of that the sources have waited for their disks.
    pub(in crate::shard) source_disk_time: Duration,
    /// What has delayed a request last, and until when that counts.
    limit: Option<(CopyLimit, Duration)>,
    /// The slots that were left to copy in the last round.
    slots_left: usize,
    had_work_at: Duration,
    progressed_at: Duration,
    /// Why a request has failed since then.
    pub(in crate::shard) failure: Option<StuckCause>,
}

impl Meter {
    pub(in crate::shard) fn on_copied(
        &mut self,
        now: Duration,
        worked: Duration,
        bytes: CopiedBytes,
    ) {
        // The seconds of a stall say nothing about the time that is left after it.
        if self.failure.is_some() && now >= self.progressed_at + SECOND {
            self.samples.clear();
        }
        if self.samples.back().is_none_or(|last| now >= last.at + SECOND) {
            self.samples.push_back(Sample { at: now, copied: self.copied.all, worked });
            self.request_times.values_mut().for_each(|time| *time /= 2);
            self.source_disk_time /= 2;
            if self.samples.len() > SAMPLES_MAX {
                self.samples.pop_front();
            }
        }
        self.copied.all += bytes.all;
        self.copied.values += bytes.values;
        self.had_work_at = now;
        self.progressed_at = now;
        self.failure = None;
    }

    /// Counts from zero, so that a ring change does not inherit the bytes and the rate of an earlier copy.
    pub(in crate::shard) fn restart(&mut self) {
        self.copied = CopiedBytes::default();
        self.samples.clear();
    }

    /// Notes how long a source has taken to answer a request.
    pub(in crate::shard) fn on_answer(&mut self, source: MemberNumber, time: Duration) {
        *self.request_times.entry(source).or_default() += time;
    }

    /// Keeps a pause out of the rate, unless bytes arrive in spite of it.
    pub(in crate::shard) fn on_pause(&mut self, now: Duration) {
        if self.samples.back().is_some_and(|last| now >= last.at + 2 * SECOND) {
            self.samples.clear();
        }
    }

    /// Notes what holds the copy back until about this time.
    pub(in crate::shard) fn on_limit(&mut self, limit: CopyLimit, until: Duration) {
        if self.limit.is_none_or(|(last, counts_until)| limit >= last || until >= counts_until) {
            self.limit = Some((limit, until + SECOND));
        }
    }

    /// Keeps the figures although the shard has no work, because it may get more of the same copy.
    pub(in crate::shard) fn keep(&mut self, now: Duration) {
        self.had_work_at = now;
    }

    /// Notes how many slots are left to copy.
    pub(in crate::shard) fn on_round(&mut self, now: Duration, slots_left: usize) {
        if slots_left > 0 {
            self.had_work_at = now;
        } else if now >= self.had_work_at + END_TIME {
            *self = Meter::default();
        }
        if std::mem::replace(&mut self.slots_left, slots_left) != slots_left || slots_left == 0 {
            self.progressed_at = now;
        }
    }

    /// The bytes per second since this time, or in the last seconds if it is longer ago.
    fn rate_since(&self, since: Duration, now: Duration) -> u64 {
        let since = since.max(now.saturating_sub(SECOND * SAMPLES_MAX as u32));
        let Some(first) = self.samples.iter().find(|it| it.at + SECOND > since) else { return 0 };
        ((self.copied.all - first.copied) as f64 / (now - since.min(first.at)).as_secs_f64()) as u64
    }

    /// The figures of the copy, apart from the bytes that it has yet to bring.
    pub(in crate::shard) fn progress(&self, now: Duration, worked: Duration) -> CopyProgress {
        let first = self.samples.front().filter(|first| now >= first.at + SECOND / 2);
        let is_busy = first.is_some_and(|first| {
            (worked - first.worked).div_duration_f64(now - first.at) >= BUSY_SHARE
        });
        let held_by = self.limit.filter(|(_, until)| now < *until).map(|(limit, _)| limit);
        let idle = now.saturating_sub(self.progressed_at);
        let is_stuck =
            self.slots_left > 0 && idle >= STUCK_TIME && held_by != Some(CopyLimit::Setting);
        let request_time: Duration = self.request_times.values().sum();
        let is_slow = |(_, time): &(_, &Duration)| **time > request_time.mul_f64(SLOW_SOURCE_SHARE);
        CopyProgress {
            slow_source: self.request_times.iter().find(is_slow).map(|(source, _)| *source),
            copied: self.copied.all,
            copied_values: self.copied.values,
            rate: first.map_or(0, |first| self.rate_since(first.at, now)),
            is_rate_steady: first.is_some_and(|first| now >= first.at + SLOW_START_TIME),
            limit: held_by.max(is_busy.then_some(CopyLimit::Processor)).unwrap_or(
                if 2 * self.source_disk_time > request_time {
                    CopyLimit::SourceDisk
                } else {
                    CopyLimit::Network
                },
            ),
            stuck: is_stuck.then(|| StuckCopy {
                cause: self.failure.unwrap_or(StuckCause::NoSource),
                seconds: idle.as_secs(),
            }),
            ..CopyProgress::default()
        }
    }
}

/// The flow of copied data into one shard.
#[derive(Debug)]
pub(in crate::shard) struct CopyFlow {
    pub(in crate::shard) window: Window,
    pub(in crate::shard) rate: RateLimit,
    pub(in crate::shard) disk: DiskBacklog,
    pub(in crate::shard) meter: Meter,
    pub(in crate::shard) duty_cycle: DutyCycle,
    /// Runs ahead of the time while hints arrive faster than [`HINT_BACKLOG_BYTES`] a second.
    hints: RateLimit,
    /// This shard's part of that rate.
    hint_backlog_bytes: u64,
}

impl CopyFlow {
    pub(in crate::shard) fn new(config: &ShardConfig) -> Self {
        let shards = config.shards;
        CopyFlow {
            // Pages may turn out several times as large as the window has expected.
            window: Window::new(shards).at_most(config.copy_bytes_max / 8),
            rate: RateLimit::default(),
            disk: DiskBacklog {
                bytes: 0,
                bytes_max: UNSYNCED_BYTES_FIRST,
                fsync: None,
                fastest: Duration::MAX,
            },
            meter: Meter::default(),
            duty_cycle: DutyCycle::default(),
            hints: RateLimit::default(),
            hint_backlog_bytes: (HINT_BACKLOG_BYTES / u64::from(shards)).max(1),
        }
    }

    pub(in crate::shard) fn on_hint(&mut self, now: Duration, bytes: u64) {
        self.hints.charge(now, Some(self.hint_backlog_bytes), bytes as i64);
        // Behind a slow link, the hints for one shard come seconds apart.
        self.hints.free_at =
            self.hints.free_at.min(now + 2 * SECOND + (16 * self.window.delay()).min(END_TIME));
    }

    /// Whether fallbacks are delivering many hints to this shard.
    pub(in crate::shard) fn receives_hints(&self, now: Duration) -> bool {
        self.hints.free_at > now + SECOND
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_pauses_only_while_clients_are_served() {
        let mut cycle = DutyCycle::default();
        let mut frames = 0;
        let mut open_share = |second: u32, frames_per_second: u64| {
            let is_open = |tick: &u32| {
                frames += frames_per_second;
                let now = SECOND * second + SECOND * *tick / 10_000;
                cycle.pauses_until(now, frames / 10_000).is_none()
            };
            // The first half of the second is for the load to be noticed.
            (0..10_000).filter(is_open).filter(|tick| *tick >= 5_000).count() * 100 / 5_000
        };
        assert_eq!(open_share(0, 10), 100);
        assert_eq!(open_share(1, 5_000), 25);
        assert_eq!(open_share(2, 0), 100);
    }

    #[test]
    fn the_rate_is_that_of_the_last_ten_seconds() {
        let mut meter = Meter::default();
        for second in 0..20 {
            meter.on_copied(SECOND * second, Duration::ZERO, CopiedBytes { all: 1_000, values: 0 });
        }
        let rates = [20, 25, 30].map(|second| meter.progress(SECOND * second, Duration::ZERO).rate);
        assert_eq!(rates, [1_000, 500, 0]);
    }

    #[test]
    fn the_rate_after_a_stall_leaves_the_stall_out() {
        let mut meter = Meter::default();
        for second in (0..10).chain(18..20) {
            meter.on_copied(SECOND * second, Duration::ZERO, CopiedBytes { all: 1_000, values: 0 });
            meter.failure = (second == 9).then_some(StuckCause::Silent(MemberNumber(1)));
        }
        assert_eq!(meter.progress(SECOND * 20, Duration::ZERO).rate, 1_000);
    }

    #[test]
    fn the_rate_after_a_pause_leaves_the_pause_out() {
        let mut meter = Meter::default();
        for second in 0..20 {
            if (10..18).contains(&second) {
                meter.on_pause(SECOND * second);
                continue;
            }
            meter.on_copied(SECOND * second, Duration::ZERO, CopiedBytes { all: 1_000, values: 0 });
        }
        assert_eq!(meter.progress(SECOND * 20, Duration::ZERO).rate, 1_000);
    }

    #[test]
    fn a_source_is_named_only_if_it_takes_most_of_the_time() {
        let mut meter = Meter::default();
        (1..=3).for_each(|source| meter.on_answer(MemberNumber(source), SECOND));
        assert_eq!(meter.progress(SECOND, Duration::ZERO).slow_source, None);
        meter.on_answer(MemberNumber(2), 10 * SECOND);
        assert_eq!(meter.progress(SECOND, Duration::ZERO).slow_source, Some(MemberNumber(2)));
    }

    #[test]
    fn a_slow_disk_is_given_as_much_as_it_fsyncs_in_a_moment() {
        const DISK_BYTES_PER_SECOND: f64 = 10e6;
        let mut disk = CopyFlow::new(&ShardConfig::default()).disk;
        let mut now = Duration::ZERO;
        for _ in 0..100 {
            while !disk.add(now, 10_000) {}
            let took = Duration::from_secs_f64(disk.bytes as f64 / DISK_BYTES_PER_SECOND);
            while !disk.is_full() {
                disk.add(now, 10_000);
            }
            assert!(took < SECOND / 2, "{took:?}");
            now += took;
            disk.on_fsync(now);
        }
    }
}
