//! How long the turns of a shard take, and on which kind of work the long ones were spent.
//!
//! A *turn* is a shard's work between two polls of its sockets. Every request that arrives meanwhile waits
//! for its end. Not here: what `doctor` says about them (`cluster/turn_notice.rs`).

use std::time::{Duration, Instant};

use nix::time::{ClockId, clock_gettime};

use super::counters::Counter;

/// The upper bounds of the histogram buckets, in seconds. One more bucket holds all longer turns.
pub(in crate::server) const TURN_BOUNDS: [f64; 10] =
    [0.0001, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0];
/// From this duration on, a turn is *long*.
pub(in crate::server) const LONG_TURN: Duration = Duration::from_millis(50);
/// The thread's CPU time costs a system call, so it is read at most this often before a turn.
const CPU_SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

/// What a shard spends its time on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::server) enum Work {
    /// The requests of clients.
    Clients,
    /// The frames of other members: replication, and copying.
    Members,
    /// Compaction, expiry, anti-entropy and the other work that timers begin.
    Background,
    /// Appending to the log, and saving the index.
    Log,
    /// Reads for which the shard itself has waited.
    DiskReads,
    /// The thread was ready, and had no processor.
    NoProcessor,
}

impl Work {
    /// All kinds, each with its label in the metrics.
    pub(in crate::server) const ALL: [(Work, &str); 6] = [
        (Work::Clients, "clients"),
        (Work::Members, "members"),
        (Work::Background, "background"),
        (Work::Log, "log"),
        (Work::DiskReads, "disk_reads"),
        (Work::NoProcessor, "no_processor"),
    ];
}

/// The turns of one shard. Only its thread writes them.
#[derive(Debug, Default)]
pub(in crate::server) struct TurnCounts {
    pub(in crate::server) buckets: [Counter; TURN_BOUNDS.len() + 1],
    pub(in crate::server) nanoseconds: Counter,
    /// The long turns, by the kind of work that took the most of each.
    pub(in crate::server) long: [Counter; Work::ALL.len()],
}

/// Measures the turns of the calling thread.
#[derive(Debug)]
pub(in crate::server) struct TurnMeter {
    long: Duration,
    began: Instant,
    work: Work,
    work_began: Instant,
    spent: [Duration; Work::ALL.len()],
    blocking_reads: u64,
    /// When the thread's CPU time was last read, and what it was.
    cpu_sample: Option<(Instant, Duration)>,
}

fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map_or(Duration::ZERO, Duration::from)
}

impl TurnMeter {
    /// A meter for which turns are long from this duration on.
    pub(in crate::server) fn new(long: Duration) -> Self {
        let now = Instant::now();
        TurnMeter {
            long,
            began: now,
            work: Work::Clients,
            work_began: now,
            spent: Default::default(),
            blocking_reads: 0,
            cpu_sample: None,
        }
    }

    /// Begins a turn.
    pub(in crate::server) fn begin(&mut self) {
        self.began = Instant::now();
        self.work = Work::Clients;
        self.work_began = self.began;
        self.spent = Default::default();
        if self.cpu_sample.is_none_or(|(at, _)| self.began - at >= CPU_SAMPLE_INTERVAL) {
            self.cpu_sample = Some((self.began, thread_cpu_time()));
        }
    }

    /// Counts the time from now on for this kind of work.
    pub(in crate::server) fn switch_to(&mut self, work: Work) {
        let now = Instant::now();
        self.spent[self.work as usize] += now - self.work_began;
        self.work = work;
        self.work_began = now;
    }

    /// Ends a turn. `blocking_reads` is how often the shard has waited for a read since its start.
    pub(in crate::server) fn end(&mut self, blocking_reads: u64, counts: &TurnCounts) {
        self.switch_to(Work::Clients);
        let took = self.work_began - self.began;
        let bucket = TURN_BOUNDS.partition_point(|bound| *bound < took.as_secs_f64());
        counts.buckets[bucket].add_single_writer(1);
        counts.nanoseconds.add_single_writer(took.as_nanos() as u64);
        let has_waited =
            std::mem::replace(&mut self.blocking_reads, blocking_reads) < blocking_reads;
        if took >= self.long {
            let cpu = thread_cpu_time().saturating_sub(self.cpu_sample.map_or(took, |(_, it)| it));
            counts.long[self.cause(cpu < took / 2, has_waited) as usize].add_single_writer(1);
        }
    }

    /// What has made the last turn long.
    fn cause(&self, was_mostly_idle: bool, has_waited_for_reads: bool) -> Work {
        let kinds = Work::ALL.into_iter().map(|(work, _)| work);
        match kinds.max_by_key(|work| self.spent[*work as usize]).unwrap_or(Work::Clients) {
            busiest if !was_mostly_idle => busiest,
            _ if has_waited_for_reads => Work::DiskReads,
            Work::Log => Work::Log,
            _ => Work::NoProcessor,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_turn_counts_for_the_work_that_took_the_most_unless_the_thread_was_idle() {
        let mut meter = TurnMeter::new(LONG_TURN);
        meter.spent[Work::Members as usize] = Duration::from_millis(20);
        meter.spent[Work::Background as usize] = Duration::from_millis(60);
        assert_eq!(meter.cause(false, true), Work::Background);
        assert_eq!(meter.cause(true, true), Work::DiskReads);
        assert_eq!(meter.cause(true, false), Work::NoProcessor);
        meter.spent[Work::Log as usize] = Duration::from_millis(90);
        assert_eq!(meter.cause(true, false), Work::Log, "an append may wait for the disk");
    }

    #[test]
    fn every_turn_is_in_one_bucket_and_a_sleep_is_no_work() {
        let counts = TurnCounts::default();
        let mut meter = TurnMeter::new(LONG_TURN);
        meter.begin();
        std::thread::sleep(LONG_TURN);
        meter.end(0, &counts);
        let buckets = counts.buckets.each_ref().map(Counter::get);
        assert_eq!([buckets[..7].iter().sum::<u64>(), buckets.iter().sum()], [0, 1]);
        assert_eq!(counts.long.each_ref().map(Counter::get), [0, 0, 0, 0, 0, 1]);
    }
}
