//! The loop of a benchmark: starts the requests that are due, and counts those that have ended.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_lite::future;

use super::clients::Clients;
use super::requests::{Request, Requests, Workload};
use super::schedule::Schedule;
use super::stats::Stats;

/// A running benchmark.
pub(super) struct EventLoop {
    pub clients: Clients,
    pub requests: Requests,
    pub workload: Arc<Workload>,
    pub schedule: Schedule,
    pub stats: Stats,
    /// The time that a request may wait for a client that can take it.
    pub timeout: Duration,
}

/// What a benchmark measured.
pub(super) struct Results {
    pub stats: Stats,
    /// The length of the measured period, without the warm-up.
    pub took: Duration,
    /// The client's CPU time per request; `None` if the system does not report it.
    pub client: Option<Duration>,
}

impl EventLoop {
    /// Runs until the last request has ended.
    pub(super) async fn run(mut self) -> Results {
        let begun = process_time();
        // The request that is due next, if no client had room for it.
        let mut waiting = None;
        let (mut all, mut in_flight) = (0_u32, 0_usize);
        loop {
            let now = Instant::now();
            let started = self.start_due(&mut waiting, now);
            all = all.saturating_add(u32::try_from(started).unwrap_or(u32::MAX));
            in_flight += started;
            if in_flight == 0 && self.schedule.is_finished(now) {
                break;
            }
            // Only the end of a request makes room, so a timer that is due would be a busy loop.
            let wakes = self.schedule.next_wakeup().filter(|_| waiting.is_none());
            // On a single core the requests cannot run before this task lets them.
            future::yield_now().await;
            for ended in self.clients.ended(wakes).await {
                in_flight -= 1;
                self.schedule.ended(ended.at, ended.outcome.is_err());
                self.stats.end(ended);
            }
        }
        let spent = process_time().zip(begun).map(|(now, begun)| now.saturating_sub(begun));
        let took = self.schedule.took(self.stats.last);
        Results { stats: self.stats, took, client: spent.map(|spent| spent / all.max(1)) }
    }

    /// Starts all requests that are due, as far as clients have room. Returns how many they were.
    fn start_due(&mut self, waiting: &mut Option<Request>, now: Instant) -> usize {
        let mut started = 0;
        while let Some(request) = waiting.take().or_else(|| self.next(now)) {
            let deadline = request.due + self.timeout;
            if now > deadline {
                self.stats.unsent(&request);
                self.schedule.ended(now, true);
                continue;
            }
            let Some(client) = self.clients.choose() else {
                *waiting = Some(request);
                break;
            };
            self.clients.start(client, request, &self.workload, deadline);
            started += 1;
        }
        started
    }

    fn next(&mut self, now: Instant) -> Option<Request> {
        let (due, counts) = self.schedule.next(now)?;
        let request = self.requests.next(due, counts);
        self.stats.due(&request);
        Some(request)
    }
}

/// The CPU time of this process; `None` if the system does not report it.
fn process_time() -> Option<Duration> {
    Duration::try_from(rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime)).ok()
}
