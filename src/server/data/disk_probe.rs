//! Tests a node's disk: writes to it while nothing else does, and measures how long its fsyncs take.
//!
//! The disk's *delay* is the shortest fsync of a second, so a single long one does not count. Not here:
//! the thread that runs the rounds (`watchdog`), and what follows from a delay (`control`).

use std::io;
use std::time::Duration;

use ringdove_control::{SLOW_LATENCY_MIN, Watchdog};
use ringdove_protocol::timeouts::TimeoutFactor;

/// The time between two calls of [`DiskProbe::round`].
pub(super) const ROUND: Duration = Duration::from_secs(1);
/// In a round with more bytes than this, a healthy disk may be busy with large batches all the time.
const BUSY_BYTES: u64 = 32 << 20;

/// The fsyncs of one round.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Fsyncs {
    count: u64,
    shortest: Option<Duration>,
}

impl Fsyncs {
    pub(super) fn record(&mut self, took: Duration) {
        self.count += 1;
        self.shortest = Some(self.shortest.map_or(took, |it| it.min(took)));
    }
}

/// What the logs of all shards have done in one round.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LogActivity {
    pub(super) fsyncs: Fsyncs,
    /// The bytes that were written, including those of compaction.
    pub(super) bytes: u64,
}

/// What is known of the disk.
#[derive(Debug, Default)]
pub(super) struct DiskProbe {
    writes_wait_for_fsync: bool,
    timeout_factor: TimeoutFactor,
    /// For how long nothing has been fsynced.
    idle: Duration,
    /// By how much the disk delays a write. It stays zero if writes do not wait for fsyncs.
    pub(super) delay: Duration,
    /// Why the last test write has failed, until another fsync succeeds.
    pub(super) failure: Option<io::Error>,
}

impl DiskProbe {
    pub(super) fn new(writes_wait_for_fsync: bool, timeout_factor: TimeoutFactor) -> Self {
        DiskProbe { writes_wait_for_fsync, timeout_factor, ..DiskProbe::default() }
    }

    /// Takes the activity of the logs since the last round, and adds test writes if that shows too little.
    /// `test_write` returns how long it has taken.
    pub(super) fn round(
        &mut self,
        logs: LogActivity,
        mut test_write: impl FnMut() -> io::Result<Duration>,
    ) {
        let least = SLOW_LATENCY_MIN * self.timeout_factor;
        let mut fsyncs = logs.fsyncs;
        self.idle += ROUND;
        if fsyncs.count == 0 && self.idle < Watchdog::PROBE_INTERVAL && self.delay < least {
            return;
        }
        self.idle = Duration::ZERO;
        self.failure = None;
        if fsyncs.count == 0 {
            self.failure = test_write().map(|took| fsyncs.record(took)).err();
        }
        if !self.writes_wait_for_fsync {
            return;
        }
        if fsyncs.count == 1 && fsyncs.shortest >= Some(least) {
            self.failure = test_write().map(|took| fsyncs.record(took)).err();
        }
        let shortest = fsyncs.shortest.unwrap_or_default();
        self.delay = if logs.bytes > BUSY_BYTES { shortest.min(self.delay) } else { shortest };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn logs(fsyncs_ms: &[u64]) -> LogActivity {
        let mut logs = LogActivity::default();
        fsyncs_ms.iter().for_each(|took| logs.fsyncs.record(ms(*took)));
        logs
    }

    /// Runs a round on a disk whose test writes take this long, and returns how many there were.
    fn round(probe: &mut DiskProbe, logs: LogActivity, test_write_ms: u64) -> u32 {
        let mut count = 0;
        probe.round(logs, || {
            count += 1;
            Ok(ms(test_write_ms))
        });
        count
    }

    #[test]
    fn a_single_long_fsync_is_no_delay() {
        let mut probe = DiskProbe::new(true, TimeoutFactor::ONE);
        assert_eq!(round(&mut probe, logs(&[2, 900, 3]), 1), 0);
        assert_eq!(probe.delay, ms(2));
        assert_eq!(round(&mut probe, logs(&[900]), 1), 1);
        assert_eq!(probe.delay, ms(1));
        assert_eq!(round(&mut probe, logs(&[100, 110]), 1), 0);
        assert_eq!(probe.delay, ms(100));
    }

    #[test]
    fn an_idle_disk_is_tested_in_every_round_only_while_its_delay_is_long() {
        let mut probe = DiskProbe::new(true, TimeoutFactor::ONE);
        let writes = [10, 10, 10, 100, 100, 100, 100, 10, 10];
        let seen = writes.map(|took| (round(&mut probe, logs(&[]), took), probe.delay.as_millis()));
        assert_eq!(seen.map(|(writes, _)| writes), [0, 0, 1, 0, 0, 2, 2, 1, 0]);
        assert_eq!(seen.map(|(_, delay)| delay), [0, 0, 10, 10, 10, 100, 100, 10, 10]);
    }

    #[test]
    fn large_batches_can_only_lower_the_delay() {
        let mut probe = DiskProbe::new(true, TimeoutFactor::ONE);
        let flood = |fsyncs_ms| LogActivity { bytes: 100 << 20, ..logs(fsyncs_ms) };
        round(&mut probe, logs(&[10, 10]), 10);
        round(&mut probe, flood(&[300, 400]), 10);
        assert_eq!(probe.delay, ms(10));
        round(&mut probe, flood(&[2, 400]), 10);
        assert_eq!(probe.delay, ms(2));
    }

    #[test]
    fn fsyncs_for_which_no_write_waits_are_no_delay() {
        let mut probe = DiskProbe::new(false, TimeoutFactor::ONE);
        assert_eq!(round(&mut probe, logs(&[500]), 500), 0);
        assert_eq!([(); 3].map(|()| round(&mut probe, logs(&[]), 500)), [0, 0, 1]);
        assert_eq!(probe.delay, Duration::ZERO);
    }

    #[test]
    fn a_failure_lasts_until_another_fsync_succeeds() {
        let mut probe = DiskProbe::new(true, TimeoutFactor::ONE);
        let has_failed = [&[][..], &[], &[], &[], &[1]].map(|fsyncs_ms| {
            probe.round(logs(fsyncs_ms), || Err(io::Error::other("bad sector")));
            probe.failure.is_some()
        });
        assert_eq!(has_failed, [false, false, true, true, false]);
    }
}
