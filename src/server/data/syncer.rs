//! The thread that calls fsync, so that the shard's thread never waits for the disk.
//!
//! While one fsync runs, all new jobs merge into one. That is group commit, and it keeps the queue
//! at one job whatever the write rate. Each fsync costs two hand-offs between threads: the job, and
//! its completion.
//!
//! Invariant: a batch is reported durable only after an fsync that began after the batch was
//! appended. After a failure nothing is ever reported durable again. Not here: batches (`storage`),
//! and the requests that wait for them (`shard`).

use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ringdove_core::storage::{Batch, SyncJob};

use super::watchdog::Progress;
use crate::server::metrics::counters::Counters;

/// When written data is made durable with fsync.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SyncMode {
    /// Before a write is acknowledged. Acknowledged writes survive a loss of power.
    #[default]
    Always,
    /// At this interval. Acknowledged means *written to the operating system*: a killed process
    /// loses nothing, and a machine that loses power loses at most the writes of one interval.
    Interval(Duration),
    /// As seldom as the operating system writes data back by itself. Acknowledged means *written to
    /// the operating system*, as with [`SyncMode::Interval`].
    Os,
}

/// The time after which Linux writes dirty file data back to the disk by itself.
const OS_WRITEBACK_INTERVAL: Duration = Duration::from_secs(30);

impl SyncMode {
    /// The time between two fsyncs, unless an urgent one is requested.
    fn interval(self) -> Duration {
        match self {
            SyncMode::Always => Duration::ZERO,
            SyncMode::Interval(interval) => interval,
            SyncMode::Os => OS_WRITEBACK_INTERVAL,
        }
    }
}

/// Who learns of each fsync.
pub(in crate::server) struct Observers {
    pub(in crate::server) counters: Arc<Counters>,
    pub(in crate::server) progress: Arc<Progress>,
}

/// The driver's handle to the syncer thread.
#[derive(Debug)]
pub(in crate::server) struct Syncer {
    queue: Arc<JobQueue>,
    thread: JoinHandle<()>,
}

#[derive(Debug)]
struct JobQueue {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug)]
struct State {
    waiting: Option<SyncJob>,
    /// Whether the waiting job runs at once, whatever the interval.
    urgent: bool,
    /// The moving average of the time of a job.
    mean_time: Duration,
    end: Option<End>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    /// Run the waiting job, then stop.
    Finish,
    /// Stop without another fsync.
    Abandon,
}

impl JobQueue {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Syncer {
    /// Starts a syncer that passes to `done` the last batch that has become durable, or the error
    /// that ends it.
    pub(in crate::server) fn start(
        name: String,
        mode: SyncMode,
        observers: Observers,
        done: impl Fn(Result<Batch, String>) + Send + 'static,
    ) -> io::Result<Self> {
        let state = Mutex::new(State {
            waiting: None,
            urgent: false,
            end: None,
            mean_time: Duration::ZERO,
        });
        let queue = Arc::new(JobQueue { state, changed: Condvar::new() });
        let shared = Arc::clone(&queue);
        let work = move || work(&shared, mode.interval(), &observers, done);
        let thread = std::thread::Builder::new()
            .name(name)
            .stack_size(super::pool::STACK_BYTES)
            .spawn(work)?;
        Ok(Syncer { queue, thread })
    }

    /// Queues a job, and merges it with the waiting one, if there is one.
    pub(in crate::server) fn submit(&self, job: SyncJob) {
        let mut state = self.queue.lock();
        let waiting = state.waiting.take();
        let is_first = waiting.is_none();
        state.waiting = Some(match waiting {
            None => job,
            Some(waiting) => merge(waiting, job),
        });
        drop(state);
        // Otherwise the thread already knows of a job and of when to run it. Waking it would cost
        // more than an append.
        if is_first {
            self.queue.changed.notify_one();
        }
    }

    /// Has the waiting data fsynced now, whatever the interval, because a request waits for
    /// durability.
    pub(in crate::server) fn sync_now(&self) {
        if !std::mem::replace(&mut self.queue.lock().urgent, true) {
            self.queue.changed.notify_one();
        }
    }

    /// How long recent fsyncs have taken.
    pub(in crate::server) fn mean_time(&self) -> Duration {
        self.queue.lock().mean_time
    }

    /// Runs the waiting job, then stops the thread. Blocks until then.
    pub(in crate::server) fn finish(self) {
        self.end(End::Finish);
    }

    /// Stops the thread without another fsync. Blocks while one is running.
    pub(in crate::server) fn abandon(self) {
        self.end(End::Abandon);
    }

    fn end(self, how: End) {
        self.queue.lock().end = Some(how);
        self.queue.changed.notify_one();
        if self.thread.join().is_err() {
            log::error!("a syncer thread panicked");
        }
    }
}

fn merge(mut waiting: SyncJob, job: SyncJob) -> SyncJob {
    waiting.upto = waiting.upto.max(job.upto);
    // One fsync per file is enough.
    waiting.handles.retain(|earlier| !job.handles.iter().any(|later| later.covers(&**earlier)));
    waiting.handles.extend(job.handles);
    waiting
}

fn work(
    queue: &JobQueue,
    interval: Duration,
    observers: &Observers,
    done: impl Fn(Result<Batch, String>),
) {
    let mut last = Instant::now();
    while let Some(job) = next(queue, last + interval) {
        last = Instant::now();
        observers.counters.syncs.add(job.handles.len() as u64);
        let _operation = observers.progress.begin_operation();
        if let Err(error) = job.run() {
            // A failed fsync is never retried, because the state of the file is unknown after it.
            return done(Err(error.to_string()));
        }
        let each = last.elapsed().checked_div(job.handles.len() as u32);
        done(Ok(job.upto));
        each.into_iter().for_each(|took| observers.progress.record_fsync(took));
        let mut state = queue.lock();
        state.mean_time = (state.mean_time * 7 + last.elapsed()) / 8;
    }
}

/// Waits for the next job, which runs no earlier than `due` unless it is urgent. `None` means that
/// the thread must stop.
fn next(queue: &JobQueue, due: Instant) -> Option<SyncJob> {
    let mut state = queue.lock();
    loop {
        match state.end {
            Some(End::Abandon) => return None,
            Some(End::Finish) => return state.waiting.take(),
            None => {}
        }
        let wait = due.saturating_duration_since(Instant::now());
        if state.waiting.is_some() && (wait.is_zero() || state.urgent) {
            state.urgent = false;
            return state.waiting.take();
        }
        state = if state.waiting.is_some() {
            let woken = queue.changed.wait_timeout(state, wait);
            woken.unwrap_or_else(PoisonError::into_inner).0
        } else {
            queue.changed.wait(state).unwrap_or_else(PoisonError::into_inner)
        };
    }
}

#[cfg(test)]
mod tests {
    use std::any::Any;

    use ringdove_core::storage::SyncHandle;

    use super::*;
    use crossbeam_channel::{Receiver, Sender, bounded, unbounded};

    /// A mock file that reports when an fsync begins, and completes it on command.
    #[derive(Debug)]
    struct File {
        name: u8,
        begun: Sender<u8>,
        end: Receiver<io::Result<()>>,
    }

    impl SyncHandle for File {
        fn sync(&self) -> io::Result<()> {
            self.begun.send(self.name).map_err(io::Error::other)?;
            self.end.recv().map_err(io::Error::other)?
        }

        fn covers(&self, earlier: &dyn SyncHandle) -> bool {
            (earlier as &dyn Any)
                .downcast_ref::<Self>()
                .is_some_and(|earlier| self.name == earlier.name)
        }
    }

    struct Bench {
        syncer: Syncer,
        begun: (Sender<u8>, Receiver<u8>),
        end: (Sender<io::Result<()>>, Receiver<io::Result<()>>),
        done: Receiver<Result<Batch, String>>,
    }

    impl Bench {
        fn new(mode: SyncMode) -> Self {
            let (told, done) = unbounded();
            let tell = move |synced| told.send(synced).unwrap();
            let observers = Observers { counters: Arc::default(), progress: Progress::new(1) };
            let syncer = Syncer::start("s".to_owned(), mode, observers, tell).unwrap();
            // The channel has no capacity, so an fsync begins only when the test receives.
            Bench { syncer, begun: bounded(0), end: unbounded(), done }
        }

        fn submit(&self, upto: u64, files: &[u8]) {
            let (begun, end) = (&self.begun.0, &self.end.1);
            let file = |name: &u8| File { name: *name, begun: begun.clone(), end: end.clone() };
            let handles = files.iter().map(|name| Box::new(file(name)) as _).collect();
            self.syncer.submit(SyncJob { upto: Batch(upto), handles });
        }

        fn next_sync(&self, result: io::Result<()>) -> u8 {
            let name = self.begun.1.recv().unwrap();
            self.end.0.send(result).unwrap();
            name
        }
    }

    #[test]
    fn jobs_that_arrive_during_an_fsync_share_the_next_one() {
        let bench = Bench::new(SyncMode::Always);
        bench.submit(1, &[7]);
        assert_eq!(bench.begun.1.recv(), Ok(7), "the first sync runs");
        bench.submit(2, &[7]);
        bench.submit(3, &[7, 8]);
        bench.submit(4, &[8]);
        assert!(bench.done.is_empty(), "nothing is durable yet");
        bench.end.0.send(Ok(())).unwrap();
        assert_eq!(bench.done.recv(), Ok(Ok(Batch(1))));
        assert_eq!([bench.next_sync(Ok(())), bench.next_sync(Ok(()))], [7, 8]);
        assert_eq!(bench.done.recv(), Ok(Ok(Batch(4))));
        bench.syncer.finish();
        assert!(bench.done.recv().is_err(), "and that was all");
    }

    #[test]
    fn after_a_failure_nothing_is_ever_called_durable() {
        let bench = Bench::new(SyncMode::Always);
        bench.submit(1, &[7]);
        bench.next_sync(Err(io::Error::other("bad sector")));
        assert_eq!(bench.done.recv(), Ok(Err("bad sector".to_owned())));
        bench.submit(2, &[7]);
        bench.syncer.finish();
        assert!(bench.done.recv().is_err());
        assert!(bench.begun.1.is_empty());
    }

    const SELDOM: [SyncMode; 2] = [SyncMode::Interval(Duration::from_secs(3600)), SyncMode::Os];

    #[test]
    fn an_urgent_fsync_does_not_wait_for_the_interval() {
        for mode in SELDOM {
            let bench = Bench::new(mode);
            bench.submit(1, &[7]);
            bench.syncer.sync_now();
            assert_eq!(bench.next_sync(Ok(())), 7);
            assert_eq!(bench.done.recv(), Ok(Ok(Batch(1))));
            bench.syncer.finish();
        }
    }

    #[test]
    fn an_orderly_end_syncs_what_waits_in_every_mode() {
        for mode in SELDOM {
            let bench = Bench::new(mode);
            bench.submit(1, &[7]);
            bench.end.0.send(Ok(())).unwrap();
            let Bench { syncer, begun, done, .. } = bench;
            let ended = std::thread::spawn(move || syncer.finish());
            // Both senders are dropped with the syncer, so this returns even without an fsync.
            drop(begun.0);
            assert_eq!(begun.1.recv(), Ok(7), "{mode:?}");
            ended.join().unwrap();
            assert_eq!(done.recv(), Ok(Ok(Batch(1))));
        }
    }
}
