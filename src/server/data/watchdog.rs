//! Shows the [`Watchdog`] what a node's threads are doing. That has a thread of its own, which touches no
//! disk, and which also measures the pauses of the process. A second thread runs the [`DiskProbe`].
//!
//! Not here: when a node counts as stalled or as slow, and what follows from that (`control`).

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use ringdove_control::{Activity, DelayCause, NEGLIGIBLE_DELAY, Watchdog};
use ringdove_core::storage::lacks_room;
use ringdove_protocol::timeouts::TimeoutFactor;
use ringdove_protocol::wire::gossip::StallCause;

use super::disk_probe::{self, DiskProbe, Fsyncs, LogActivity};

/// How often the watchdog's thread wakes for each tick. It finds a pause by how late it wakes, and so
/// misses at most 21 ms of one.
const WAKES_PER_TICK: u32 = 12;

/// What the threads of a node are doing.
#[derive(Debug)]
pub(in crate::server) struct Progress {
    operations: Mutex<Operations>,
    /// The fsyncs of the logs since the last round of the disk probe.
    fsyncs: Mutex<Fsyncs>,
    rounds: Box<[Rounds]>,
    is_probe_failing: AtomicBool,
    is_disk_hung: AtomicBool,
}

/// The disk operations in flight, numbered in the order in which they began.
#[derive(Debug, Default)]
struct Operations {
    begun: u64,
    in_flight: BTreeSet<u64>,
}

/// Counts the beginnings and the ends of a shard's rounds, so it is odd during one. Each shard has a cache
/// line of its own.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Rounds(AtomicU64);

/// A disk operation, which is in flight until this is dropped.
#[derive(Debug)]
pub(in crate::server) struct DiskOperation {
    progress: Arc<Progress>,
    number: u64,
}

impl Drop for DiskOperation {
    fn drop(&mut self) {
        self.progress.operations().in_flight.remove(&self.number);
    }
}

impl Progress {
    pub(in crate::server) fn new(shards: u16) -> Arc<Self> {
        Arc::new(Progress {
            operations: Mutex::default(),
            fsyncs: Mutex::default(),
            rounds: (0..shards).map(|_| Rounds::default()).collect(),
            is_probe_failing: AtomicBool::new(false),
            is_disk_hung: AtomicBool::new(false),
        })
    }

    fn operations(&self) -> MutexGuard<'_, Operations> {
        self.operations.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the beginning of a disk operation for which requests may wait.
    pub(in crate::server) fn begin_operation(self: &Arc<Self>) -> DiskOperation {
        let mut operations = self.operations();
        let number = operations.begun;
        operations.begun += 1;
        operations.in_flight.insert(number);
        DiskOperation { progress: Arc::clone(self), number }
    }

    fn fsyncs(&self) -> MutexGuard<'_, Fsyncs> {
        self.fsyncs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records how long an fsync of a log has taken.
    pub(in crate::server) fn record_fsync(&self, took: Duration) {
        self.fsyncs().record(took);
    }

    /// Records that a shard begins a round, or ends it. Only that shard's thread may call this.
    #[inline]
    pub(in crate::server) fn toggle_round(&self, shard: u16) {
        let Rounds(count) = &self.rounds[usize::from(shard)];
        count.store(count.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
    }

    fn activity(&self) -> Activity {
        let counts = self.rounds.iter().map(|Rounds(count)| count.load(Ordering::Relaxed));
        let operations = self.operations();
        Activity {
            operations_begun: operations.begun,
            oldest_operation: operations.in_flight.first().copied(),
            rounds: counts.map(|count| (count % 2 == 1).then_some(count)).collect(),
            is_probe_failing: self.is_probe_failing.load(Ordering::Relaxed),
        }
    }

    /// Whether a disk operation has been in flight for so long that it may never end.
    #[cfg(feature = "http")]
    pub(in crate::server) fn is_disk_hung(&self) -> bool {
        self.is_disk_hung.load(Ordering::Relaxed)
    }
}

/// What the watchdog watches.
pub(in crate::server) struct Watched<'a> {
    pub(in crate::server) progress: &'a Arc<Progress>,
    /// The node's data directory.
    pub(in crate::server) data: &'a Path,
    /// How many bytes the shards have written to their logs since the start.
    pub(in crate::server) written_bytes: Box<dyn Fn() -> u64 + Send>,
    /// For how long a demo or a test makes the shards pause before each round.
    pub(in crate::server) simulated_pause: Box<dyn Fn() -> Duration + Send>,
    pub(in crate::server) writes_wait_for_fsync: bool,
    /// Multiplies the time between two ticks, in which the watchdog counts all ages.
    pub(in crate::server) timeout_factor: TimeoutFactor,
}

/// Dropping this ends the watchdog's threads. Nothing waits for them, because a probe may hang.
#[derive(Debug)]
pub(in crate::server) struct WatchdogHandle {
    _running: Sender<Infallible>,
}

/// What the watchdog has found. Each is repeated for as long as it lasts.
#[derive(Debug, Clone, Copy)]
pub(in crate::server) enum Report {
    Stalled(StallCause),
    /// An operation of the disk was slow a short while ago.
    DiskWasSlow,
    Delayed(DelayCause, Duration),
}

/// Starts the watchdog. It reports nothing while all is well.
pub(in crate::server) fn start(
    watched: Watched<'_>,
    report: impl Fn(Report) + Clone + Send + 'static,
) -> io::Result<WatchdogHandle> {
    let (running, stopped) = bounded(0);
    let tick = Watchdog::TICK * watched.timeout_factor;
    let negligible = NEGLIGIBLE_DELAY * watched.timeout_factor;
    let mut threads = ThreadWatch {
        progress: Arc::clone(watched.progress),
        watchdog: Watchdog::new(watched.writes_wait_for_fsync),
        simulated_pause: watched.simulated_pause,
        tick,
        negligible,
        last_tick: Instant::now(),
        last_wake: Instant::now(),
        reported_pause: Duration::ZERO,
    };
    let mut disk = DiskWatch {
        progress: Arc::clone(watched.progress),
        // The lock file exists in every data directory, and nothing reads its contents.
        file: File::options().write(true).open(watched.data.join("lock"))?,
        probe: DiskProbe::new(watched.writes_wait_for_fsync, watched.timeout_factor),
        written_bytes: watched.written_bytes,
        last_written_bytes: 0,
        negligible,
    };
    let report_disk = report.clone();
    repeat("watchdog", tick / WAKES_PER_TICK, stopped.clone(), move || threads.wake(&report))?;
    repeat("disk-probe", disk_probe::ROUND, stopped, move || disk.round(&report_disk))?;
    Ok(WatchdogHandle { _running: running })
}

/// The state of the watchdog's own thread.
struct ThreadWatch {
    progress: Arc<Progress>,
    watchdog: Watchdog,
    simulated_pause: Box<dyn Fn() -> Duration + Send>,
    tick: Duration,
    negligible: Duration,
    last_tick: Instant,
    last_wake: Instant,
    /// The longest pause that was reported since the last tick. Shorter ones add nothing to it.
    reported_pause: Duration,
}

impl ThreadWatch {
    fn wake(&mut self, report: &impl Fn(Report)) {
        let now = Instant::now();
        if now >= self.last_tick + self.tick {
            self.last_tick = now;
            self.reported_pause = Duration::ZERO;
            self.look_for_stall(report);
        }
        let slept = now - std::mem::replace(&mut self.last_wake, now);
        let pause = slept.saturating_sub(self.tick / WAKES_PER_TICK).max((self.simulated_pause)());
        if pause > self.reported_pause.max(self.negligible) {
            self.reported_pause = pause;
            report(Report::Delayed(DelayCause::Pause, pause));
        }
    }

    fn look_for_stall(&mut self, report: &impl Fn(Report)) {
        let stall = self.watchdog.tick(&self.progress.activity());
        self.progress.is_disk_hung.store(stall == Some(StallCause::HungDisk), Ordering::Relaxed);
        if self.watchdog.was_disk_slow() {
            report(Report::DiskWasSlow);
        }
        stall.into_iter().for_each(|cause| report(Report::Stalled(cause)));
    }
}

/// The state of the thread that tests the disk.
struct DiskWatch {
    progress: Arc<Progress>,
    file: File,
    probe: DiskProbe,
    written_bytes: Box<dyn Fn() -> u64 + Send>,
    last_written_bytes: u64,
    negligible: Duration,
}

impl DiskWatch {
    fn round(&mut self, report: &impl Fn(Report)) {
        let written = (self.written_bytes)();
        let bytes =
            written.saturating_sub(std::mem::replace(&mut self.last_written_bytes, written));
        let fsyncs = std::mem::take(&mut *self.progress.fsyncs());
        self.probe.round(LogActivity { fsyncs, bytes }, || test_write(&self.progress, &self.file));
        // The shards report a full disk.
        let failure = self.probe.failure.as_ref().filter(|error| !lacks_room(error));
        let was_failing = self.progress.is_probe_failing.swap(failure.is_some(), Ordering::Relaxed);
        if let Some(error) = failure.filter(|_| !was_failing) {
            log::error!("a test write to the data directory has failed: {error}");
        }
        if self.probe.delay > self.negligible {
            report(Report::Delayed(DelayCause::Fsync, self.probe.delay));
        }
    }
}

/// Writes to the disk, and returns how long that has taken.
fn test_write(progress: &Arc<Progress>, file: &File) -> io::Result<Duration> {
    let _operation = progress.begin_operation();
    let began = Instant::now();
    // The fsync of a file without changes need not reach the disk.
    file.write_all_at(b"\n", 0)?;
    file.sync_data()?;
    Ok(began.elapsed())
}

/// Runs `work` on a new thread after each `pause`, until `stopped` disconnects.
fn repeat(
    name: &str,
    pause: Duration,
    stopped: Receiver<Infallible>,
    mut work: impl FnMut() + Send + 'static,
) -> io::Result<()> {
    let run = move || {
        while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            work();
        }
    };
    std::thread::Builder::new().name(name.to_owned()).spawn(run).map(drop)
}
