//! The part of a driver that has other threads write the files of its shard's index.
//!
//! Invariant: no request waits for these threads, and none of them outlives the driver's work. Not
//! here: when the files are written, and what they contain (`storage`).

use std::time::Duration;

use crossbeam_channel::{Receiver, unbounded};
use ringdove_core::storage::{IndexJob, IndexJobResult, Store};

use crate::server::data::pool::Pool;
use crate::server::state::driver_context::DriverContext;

/// One thread writes a cut while the other merges runs.
const THREADS: usize = 2;
/// The pause after a cut could not be written.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The driver's work on its shard's index.
pub(in crate::server) struct IndexWriter {
    shard: u16,
    pool: Pool<IndexJob>,
    results: Receiver<IndexJobResult>,
    retry_at: Option<Duration>,
}

impl IndexWriter {
    pub(super) fn new(context: &DriverContext) -> Self {
        let shard = context.number;
        let mailbox = context.drivers[usize::from(shard)].clone();
        let (done, results) = unbounded();
        let run = move |job: IndexJob| {
            if done.send(job.run()).is_ok() {
                mailbox.wake();
            }
        };
        let pool = Pool::new(format!("index-{shard}"), THREADS, run);
        IndexWriter { shard, pool, results, retry_at: None }
    }

    /// The time of the next attempt after a failure.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        self.retry_at
    }

    /// Takes the results of finished jobs, and submits the jobs that are due.
    pub(super) fn tend(&mut self, store: &mut Store, now: Duration) {
        while self.pool.is_busy()
            && let Ok(result) = self.results.try_recv()
        {
            self.pool.on_done();
            self.log_outcome(&result, store.is_index_failing());
            if result.error().is_some() && !result.is_merge() {
                self.retry_at = Some(now + RETRY_DELAY);
            }
            store.on_index_job(result);
        }
        self.retry_at = self.retry_at.filter(|at| *at > now);
        while self.retry_at.is_none()
            && let Some(job) = store.index_job()
        {
            self.pool.submit(job);
        }
    }

    fn log_outcome(&self, result: &IndexJobResult, was_failing: bool) {
        let shard = self.shard;
        match result.error() {
            Some(error) if result.is_merge() => {
                log::warn!("shard {shard}: cannot merge the runs of the index: {error}");
            }
            Some(error) if !was_failing => log::error!(
                "shard {shard}: cannot write the index: {error}; its changes stay in memory until \
                 that is possible"
            ),
            None if was_failing && !result.is_merge() => {
                log::info!("shard {shard}: the index can be written again");
            }
            Some(_) | None => {}
        }
    }

    /// Cancels a merge, and waits for the jobs in flight.
    pub(super) fn end(self, store: &mut Store) {
        store.cancel_merges();
        // The results end when the last thread has.
        drop(self.pool);
        self.results.into_iter().for_each(|result| store.on_index_job(result));
    }
}
