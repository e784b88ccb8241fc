//! The threads that read from a shard's disk what is not in the page cache.
//!
//! Threads are started when reads would otherwise queue, so a node whose data is cached has none.
//!
//! Invariant: every job is answered. The queue is bounded by the shard's limits on requests and
//! loads in flight.

use std::sync::Arc;

use crossbeam_channel::{Receiver, Sender, unbounded};

use crate::storage::{ReadJob, ReadTicket};

/// The most threads, which is the queue depth that the disk sees from one shard.
const THREADS_MAX: usize = 16;
const STACK_BYTES: usize = 128 << 10;

type Done = dyn Fn(ReadTicket, Result<Vec<u8>, String>) + Send + Sync;

/// The driver's handle to the threads. They end when it is dropped.
pub(in crate::server) struct ReadPool {
    name: String,
    jobs: Sender<ReadJob>,
    queue: Receiver<ReadJob>,
    done: Arc<Done>,
    threads: usize,
    in_flight: usize,
}

impl ReadPool {
    /// A pool that passes the result of each job to `done`.
    pub(in crate::server) fn new(name: String, done: Arc<Done>) -> Self {
        let (jobs, queue) = unbounded();
        ReadPool { name, jobs, queue, done, threads: 0, in_flight: 0 }
    }

    /// Hands a job to a thread.
    pub(in crate::server) fn submit(&mut self, job: ReadJob) {
        self.in_flight += 1;
        if self.threads < self.in_flight.min(THREADS_MAX) {
            self.add_thread();
        }
        if self.threads == 0 {
            // The system has refused even the first thread, so the driver has to wait itself.
            let (ticket, result) = job.run();
            return (self.done)(ticket, result);
        }
        self.jobs.send(job).expect("the pool has the receiver");
    }

    /// Records that the driver has got the result of a job.
    pub(in crate::server) fn on_done(&mut self) {
        self.in_flight -= 1;
    }

    fn add_thread(&mut self) {
        let queue = self.queue.clone();
        let done = Arc::clone(&self.done);
        let work = move || queue.into_iter().map(ReadJob::run).for_each(|it| done(it.0, it.1));
        let builder = std::thread::Builder::new().name(self.name.clone()).stack_size(STACK_BYTES);
        match builder.spawn(work) {
            Ok(_) => self.threads += 1,
            Err(error) => log::debug!("cannot start the thread {}: {error}", self.name),
        }
    }
}
