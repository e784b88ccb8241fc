//! Finds that a disk operation, or a round of a shard, takes too long. It has a thread of its own, which
//! touches no disk. A second thread writes to the disk while nothing else does.
//!
//! Ages are counted in the watchdog's own ticks and not by the clock. So a process that was paused as a
//! whole finds no stall when it resumes.
//!
//! Not here: what follows from a stall (`control`).

use std::collections::{BTreeSet, VecDeque};
use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};

use crate::storage::lacks_room;
use crate::wire::gossip::StallCause;

const TICK: Duration = Duration::from_millis(250);
/// An operation is slow after half of the default timeout of a request, because a write may have to wait
/// for the fsync in progress and then for its own.
const SLOW_TICKS: usize = 10;
/// The disk is slow if this many of the last [`RECENT_TICKS`] have found a slow operation. So one operation
/// of 4 s is forgiven, and two are not.
const SLOW_TICKS_MIN: usize = 8;
const RECENT_TICKS: u64 = 60;
/// A shard has stalled once its round has outlasted the default timeout. A shorter one may be a large
/// request, which would end as unknown if its node were avoided.
const ROUND_TICKS: usize = 20;
/// A disk hangs after 10 s.
const HUNG_TICKS: usize = 40;
/// How often the disk is probed while no shard syncs its log.
const PROBE_INTERVAL: Duration = Duration::from_secs(3);

/// What the threads of a node are doing.
#[derive(Debug)]
pub(in crate::server) struct Progress {
    operations: Mutex<Operations>,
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

    /// Records that a shard begins a round, or ends it. Only that shard's thread may call this.
    #[inline]
    pub(in crate::server) fn toggle_round(&self, shard: u16) {
        let Rounds(count) = &self.rounds[usize::from(shard)];
        count.store(count.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
    }

    /// Whether a disk operation has been in flight for so long that it may never end.
    #[cfg(feature = "http")]
    pub(in crate::server) fn is_disk_hung(&self) -> bool {
        self.is_disk_hung.load(Ordering::Relaxed)
    }
}

/// What the watchdog has seen at its last ticks.
#[derive(Debug)]
struct Watchdog {
    progress: Arc<Progress>,
    /// An fsync that covers many seconds of writes may take long on a good disk, so only then can it be slow.
    writes_wait_for_fsync: bool,
    ticks: u64,
    /// The recent ticks that have found a slow operation.
    slow_ticks: VecDeque<u64>,
    /// How many operations had begun at each tick, the latest first.
    begun: VecDeque<u64>,
    /// Each shard's count of rounds, and for how many ticks it has been the same.
    rounds: Vec<(u64, usize)>,
}

impl Watchdog {
    fn new(progress: Arc<Progress>, writes_wait_for_fsync: bool) -> Self {
        let rounds = vec![(0, 0); progress.rounds.len()];
        Watchdog {
            progress,
            writes_wait_for_fsync,
            ticks: 0,
            slow_ticks: VecDeque::new(),
            begun: VecDeque::new(),
            rounds,
        }
    }

    fn tick(&mut self) -> Option<StallCause> {
        let operations = self.progress.operations();
        let oldest = operations.in_flight.first().copied();
        self.begun.truncate(HUNG_TICKS);
        self.begun.push_front(operations.begun);
        drop(operations);
        let has_lasted =
            |ticks| oldest.zip(self.begun.get(ticks)).is_some_and(|(it, begun)| it < *begun);
        for ((last, ticks), Rounds(count)) in self.rounds.iter_mut().zip(&self.progress.rounds) {
            let count = count.load(Ordering::Relaxed);
            *ticks = if count == *last && count % 2 == 1 { *ticks + 1 } else { 0 };
            *last = count;
        }
        self.ticks += 1;
        let is_slow = self.writes_wait_for_fsync && has_lasted(SLOW_TICKS);
        self.slow_ticks.extend(is_slow.then_some(self.ticks));
        self.slow_ticks.retain(|tick| self.ticks < tick + RECENT_TICKS);
        self.progress.is_disk_hung.store(has_lasted(HUNG_TICKS), Ordering::Relaxed);
        // The disk comes first, because a shard also stalls when its appends do.
        if has_lasted(HUNG_TICKS) {
            Some(StallCause::HungDisk)
        } else if is_slow && self.slow_ticks.len() >= SLOW_TICKS_MIN {
            Some(StallCause::SlowDisk)
        } else if self.progress.is_probe_failing.load(Ordering::Relaxed) {
            Some(StallCause::FailingDisk)
        } else {
            self.rounds.iter().any(|(_, ticks)| *ticks >= ROUND_TICKS).then_some(StallCause::Shard)
        }
    }
}

/// What the watchdog watches.
pub(in crate::server) struct Watched<'a> {
    pub(in crate::server) progress: &'a Arc<Progress>,
    /// The node's data directory.
    pub(in crate::server) data: &'a Path,
    /// The last durable batch of each shard's log.
    pub(in crate::server) positions: &'a [Arc<AtomicU64>],
    pub(in crate::server) writes_wait_for_fsync: bool,
}

/// Dropping this ends the watchdog's threads. Nothing waits for them, because a probe may hang.
#[derive(Debug)]
pub(in crate::server) struct WatchdogHandle {
    _running: Sender<Infallible>,
}

/// Starts the watchdog. It calls `report` at each tick at which the node is stalled.
pub(in crate::server) fn start(
    watched: Watched<'_>,
    report: impl Fn(StallCause) + Send + 'static,
) -> io::Result<WatchdogHandle> {
    let (running, stopped) = bounded(0);
    let mut watchdog = Watchdog::new(Arc::clone(watched.progress), watched.writes_wait_for_fsync);
    repeat("watchdog", TICK, stopped.clone(), move || {
        watchdog.tick().into_iter().for_each(&report)
    })?;
    // The lock file exists in every data directory, and nothing reads its contents.
    let file = File::options().write(true).open(watched.data.join("lock"))?;
    let progress = Arc::clone(watched.progress);
    let positions = watched.positions.to_vec();
    let synced = move || positions.iter().map(|it| it.load(Ordering::Relaxed)).sum::<u64>();
    let mut last_synced = synced();
    repeat("disk-probe", PROBE_INTERVAL, stopped, move || {
        let is_idle = std::mem::replace(&mut last_synced, synced()) == last_synced;
        let failure = is_idle.then(|| probe(&progress, &file).err()).flatten();
        // The shards report a full disk.
        let failure = failure.filter(|error| !lacks_room(error));
        let was_failing = progress.is_probe_failing.swap(failure.is_some(), Ordering::Relaxed);
        if let Some(error) = failure.filter(|_| !was_failing) {
            log::error!("a test write to the data directory has failed: {error}");
        }
    })?;
    Ok(WatchdogHandle { _running: running })
}

fn probe(progress: &Arc<Progress>, file: &File) -> io::Result<()> {
    let _operation = progress.begin_operation();
    // The fsync of a file without changes need not reach the disk.
    file.write_all_at(b"\n", 0)?;
    file.sync_data()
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

#[cfg(test)]
mod tests {
    use super::*;

    /// What the watchdog says after this many more ticks.
    fn after(watchdog: &mut Watchdog, ticks: usize) -> Option<StallCause> {
        (0..ticks).map(|_| watchdog.tick()).last().flatten()
    }

    #[test]
    fn the_oldest_disk_operation_counts_however_many_others_end() {
        let progress = Progress::new(1);
        let mut watchdog = Watchdog::new(Arc::clone(&progress), true);
        let stuck = progress.begin_operation();
        for _ in 0..SLOW_TICKS + SLOW_TICKS_MIN - 1 {
            drop(progress.begin_operation());
            assert_eq!(watchdog.tick(), None);
        }
        assert_eq!(watchdog.tick(), Some(StallCause::SlowDisk));
        assert_eq!(after(&mut watchdog, HUNG_TICKS - SLOW_TICKS), Some(StallCause::HungDisk));
        drop(stuck);
        assert_eq!(watchdog.tick(), None);
    }

    #[test]
    fn one_slow_operation_is_forgiven_but_not_the_next() {
        let progress = Progress::new(1);
        let mut watchdog = Watchdog::new(Arc::clone(&progress), true);
        let mut fsync_of_4_s = |pause| {
            after(&mut watchdog, pause);
            let _operation = progress.begin_operation();
            after(&mut watchdog, 16)
        };
        assert_eq!([0, 12, 60].map(&mut fsync_of_4_s), [None, Some(StallCause::SlowDisk), None]);
    }

    #[test]
    fn a_disk_or_a_shard_that_is_always_busy_or_always_idle_is_not_stalled() {
        let progress = Progress::new(2);
        let mut watchdog = Watchdog::new(Arc::clone(&progress), true);
        for _ in 0..2 * HUNG_TICKS {
            let _operation = progress.begin_operation();
            progress.toggle_round(0);
            assert_eq!(watchdog.tick(), None);
            progress.toggle_round(0);
        }
        progress.toggle_round(1);
        assert_eq!(after(&mut watchdog, ROUND_TICKS), None);
        assert_eq!(watchdog.tick(), Some(StallCause::Shard));
    }

    #[test]
    fn a_long_fsync_for_which_no_write_waits_counts_only_once_it_hangs() {
        let progress = Progress::new(1);
        let mut watchdog = Watchdog::new(Arc::clone(&progress), false);
        let _stuck = progress.begin_operation();
        assert_eq!(after(&mut watchdog, HUNG_TICKS), None);
        assert_eq!(watchdog.tick(), Some(StallCause::HungDisk));
    }
}
