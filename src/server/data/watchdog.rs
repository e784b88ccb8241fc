//! Shows the [`Watchdog`] what a node's threads are doing. That has a thread of its own, which touches no
//! disk. A second thread writes to the disk while nothing else does.
//!
//! Not here: what counts as a stall, and what follows from one (`control`).

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use ringdove_core::control::{Activity, Watchdog};
use ringdove_core::storage::lacks_room;
use ringdove_protocol::timeouts::TimeoutFactor;
use ringdove_protocol::wire::gossip::StallCause;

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
    /// The last durable batch of each shard's log.
    pub(in crate::server) positions: &'a [Arc<AtomicU64>],
    pub(in crate::server) writes_wait_for_fsync: bool,
    /// Multiplies the time between two ticks, in which the watchdog counts all ages.
    pub(in crate::server) timeout_factor: TimeoutFactor,
}

/// Dropping this ends the watchdog's threads. Nothing waits for them, because a probe may hang.
#[derive(Debug)]
pub(in crate::server) struct WatchdogHandle {
    _running: Sender<Infallible>,
}

/// Starts the watchdog. At each tick it reports why the node is stalled, if it is, and whether its disk
/// was slow a short while ago.
pub(in crate::server) fn start(
    watched: Watched<'_>,
    report: impl Fn(Option<StallCause>, bool) + Send + 'static,
) -> io::Result<WatchdogHandle> {
    let (running, stopped) = bounded(0);
    let mut watchdog = Watchdog::new(watched.writes_wait_for_fsync);
    let progress = Arc::clone(watched.progress);
    repeat("watchdog", Watchdog::TICK * watched.timeout_factor, stopped.clone(), move || {
        let stall = watchdog.tick(&progress.activity());
        progress.is_disk_hung.store(stall == Some(StallCause::HungDisk), Ordering::Relaxed);
        report(stall, watchdog.was_disk_slow());
    })?;
    // The lock file exists in every data directory, and nothing reads its contents.
    let file = File::options().write(true).open(watched.data.join("lock"))?;
    let progress = Arc::clone(watched.progress);
    let positions = watched.positions.to_vec();
    let synced = move || positions.iter().map(|it| it.load(Ordering::Relaxed)).sum::<u64>();
    let mut last_synced = synced();
    repeat("disk-probe", Watchdog::PROBE_INTERVAL, stopped, move || {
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
