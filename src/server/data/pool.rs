//! Threads that do a shard's blocking work: reads that miss the page cache, and the jobs of its index.
//!
//! Threads are started when jobs would otherwise queue, so a node whose data is cached has none for
//! reads.
//!
//! Invariant: every job is run. The queue is bounded by the shard's limits on requests and jobs in
//! flight.

use std::sync::Arc;

use crossbeam_channel::{Receiver, Sender, unbounded};

/// The stack of a thread that only does I/O. A whole stack counts against `ulimit -d` and `ulimit -v`.
pub(super) const STACK_BYTES: usize = 256 << 10;

/// The driver's handle to the threads. They end when it is dropped and the queue is empty.
pub(in crate::server) struct Pool<J> {
    name: String,
    jobs: Sender<J>,
    queue: Receiver<J>,
    run: Arc<dyn Fn(J) + Send + Sync>,
    threads: usize,
    threads_max: usize,
    in_flight: usize,
}

impl<J: Send + 'static> Pool<J> {
    /// A pool of at most `threads_max` threads that pass each job to `run`.
    pub(in crate::server) fn new(
        name: String,
        threads_max: usize,
        run: impl Fn(J) + Send + Sync + 'static,
    ) -> Self {
        let (jobs, queue) = unbounded();
        Pool { name, jobs, queue, run: Arc::new(run), threads: 0, threads_max, in_flight: 0 }
    }

    /// Hands a job to a thread.
    pub(in crate::server) fn submit(&mut self, job: J) {
        self.in_flight += 1;
        if self.threads < self.in_flight.min(self.threads_max) {
            self.add_thread();
        }
        if self.threads == 0 {
            // The system has refused even the first thread, so the driver has to wait itself.
            return (self.run)(job);
        }
        self.jobs.send(job).expect("the pool has the receiver");
    }

    /// Records that the driver has got the result of a job.
    pub(in crate::server) fn on_done(&mut self) {
        self.in_flight -= 1;
    }

    /// Whether the driver waits for the result of any job.
    pub(in crate::server) fn is_busy(&self) -> bool {
        self.in_flight > 0
    }

    fn add_thread(&mut self) {
        let queue = self.queue.clone();
        let run = Arc::clone(&self.run);
        let builder = std::thread::Builder::new().name(self.name.clone()).stack_size(STACK_BYTES);
        match builder.spawn(move || queue.into_iter().for_each(&*run)) {
            Ok(_) => self.threads += 1,
            Err(error) => log::debug!("cannot start the thread {}: {error}", self.name),
        }
    }
}
