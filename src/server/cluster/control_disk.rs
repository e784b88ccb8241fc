//! The thread that does the control machine's work on the disk, so that heartbeats never wait for it.
//!
//! Invariant: states are saved in order, and the machine hears of one only when it is durable. Not
//! here: what waits for that, such as a vote (`control`).

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use crossbeam_channel::Sender;
use ringdove_control::{ControlState, Event};
use ringdove_core::storage::{free_bytes, index_file_bytes};
use ringdove_io::rt;

use crate::server::data::data_directory::DataDirectory;
use crate::server::state::context::NodeContext;

/// How long an answer to a client waits for the disk, before it is given from what is known.
const PATIENCE: Duration = Duration::from_millis(250);
/// With this many jobs waiting the disk hangs, and no further measurement is queued.
const QUEUED_MAX: usize = 64;

enum Job {
    Save(u64, Box<ControlState>),
    /// The sender is dropped when the measurement is done.
    Measure(async_channel::Sender<()>),
    MeasureFreeSpace,
}

/// The last measurement of the data directory.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct DiskUsage {
    pub(super) free_bytes: Option<u64>,
    pub(super) index_file_bytes: u64,
}

/// The control loop's handle to the thread.
pub(in crate::server) struct ControlDisk {
    jobs: Sender<Job>,
    outcomes: async_channel::Receiver<Event>,
    usage: Arc<Mutex<DiskUsage>>,
    thread: JoinHandle<()>,
    patience: Duration,
    /// How many saves have not been reported yet, and since when there have been any.
    saves_in_flight: usize,
    saving_since: Duration,
}

impl ControlDisk {
    pub(in crate::server) fn start(
        directory: Arc<DataDirectory>,
        context: Arc<NodeContext>,
    ) -> io::Result<Self> {
        let (jobs, queue) = crossbeam_channel::unbounded();
        let (report, outcomes) = async_channel::unbounded();
        let usage = Arc::<Mutex<DiskUsage>>::default();
        let measured = Arc::clone(&usage);
        let patience = PATIENCE * context.timeout_factor;
        let run = move |job| match job {
            // A loop that has ended needs no outcome.
            Job::Save(number, state) => {
                drop(report.try_send(save(&directory, &context, number, *state)))
            }
            Job::MeasureFreeSpace => {
                let free = free_bytes(directory.path());
                measured.lock().unwrap_or_else(PoisonError::into_inner).free_bytes = free;
            }
            Job::Measure(_done) => {
                let path = directory.path();
                let usage = DiskUsage {
                    free_bytes: free_bytes(path),
                    index_file_bytes: index_file_bytes(path),
                };
                *measured.lock().unwrap_or_else(PoisonError::into_inner) = usage;
            }
        };
        let builder = std::thread::Builder::new().name("control-disk".to_owned());
        let thread = builder.spawn(move || queue.into_iter().for_each(run))?;
        Ok(ControlDisk {
            jobs,
            outcomes,
            usage,
            thread,
            patience,
            saves_in_flight: 0,
            saving_since: Duration::ZERO,
        })
    }

    /// Begins to save a state. [`ControlDisk::next_outcome`] reports the end.
    pub(super) fn save(&mut self, now: Duration, number: u64, state: Box<ControlState>) {
        if self.saves_in_flight == 0 {
            self.saving_since = now;
        }
        self.saves_in_flight += 1;
        self.jobs.send(Job::Save(number, state)).expect("the thread outlives its handle");
    }

    /// Waits for the end of a save. The caller must then call [`ControlDisk::on_outcome`].
    pub(super) async fn next_outcome(&self) -> Event {
        self.outcomes.recv().await.expect("the thread outlives its handle")
    }

    pub(super) fn on_outcome(&mut self) {
        self.saves_in_flight -= 1;
    }

    /// How much longer questions should wait for the saves in flight, so that the answers include a
    /// ring that has already arrived.
    pub(super) fn delay_of_questions(&self, now: Duration) -> Option<Duration> {
        (self.saving_since + self.patience).checked_sub(now).filter(|_| self.saves_in_flight > 0)
    }

    /// The last measurement.
    pub(super) fn usage(&self) -> DiskUsage {
        *self.usage.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins a measurement of the free bytes alone, which lists no files.
    pub(super) fn measure_free_space(&self) {
        if self.jobs.is_empty() {
            self.jobs.send(Job::MeasureFreeSpace).expect("the thread outlives its handle");
        }
    }

    /// Begins a measurement. The future gives its result, or the one before if the disk is slow.
    pub(super) fn measure(&self) -> impl Future<Output = DiskUsage> + use<> {
        let (done, until_done) = async_channel::bounded(1);
        if self.jobs.len() < QUEUED_MAX {
            self.jobs.send(Job::Measure(done)).expect("the thread outlives its handle");
        }
        let usage = Arc::clone(&self.usage);
        let patience = self.patience;
        async move {
            let _late = rt::timeout(patience, until_done.recv()).await;
            *usage.lock().unwrap_or_else(PoisonError::into_inner)
        }
    }

    /// Waits for the queued saves, because the next process may open the directory afterwards.
    pub(super) fn finish(self) {
        drop(self.jobs);
        self.thread.join().expect("saving does not panic");
    }
}

fn save(
    directory: &DataDirectory,
    context: &NodeContext,
    number: u64,
    state: ControlState,
) -> Event {
    if let Err(error) = directory.save_control(&state) {
        return Event::PersistFailed(number, error.to_string());
    }
    context.set_id(state.id);
    if let Some(ring) = state.ring {
        context.set_ring(Arc::new(ring));
    }
    Event::Persisted(number)
}
