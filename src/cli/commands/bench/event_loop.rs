//! The event loop of a benchmark: one thread and one poll.
//!
//! Each round sends all requests that are due, with one write per connection, and then reads all
//! answers that have arrived. So batches grow with the load, without a timer.

use std::collections::VecDeque;
use std::io;
use std::time::{Duration, Instant};

use super::completion::Completion;
use super::links::Links;
use super::requests::{Request, Requests};
use super::schedule::Schedule;
use super::stats::Stats;
use super::timer::thread_time;

/// How long a connection gets no requests after its node answered that it is not ready.
const NOT_READY_BACKOFF: Duration = Duration::from_millis(50);

/// A running benchmark.
pub(super) struct EventLoop {
    pub links: Links,
    pub requests: Requests,
    pub schedule: Schedule,
    pub stats: Stats,
    /// The time that a request may wait for a node that can take it.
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
    pub(super) fn run(mut self) -> io::Result<Results> {
        let begun = thread_time();
        // Requests that no node could take yet.
        let mut waiting = VecDeque::new();
        let mut ended = Vec::new();
        let (mut all, mut in_flight) = (0_u32, 0_usize);
        loop {
            let now = Instant::now();
            self.links.maintain(now, &mut ended);
            let sent = self.send(&mut waiting, now);
            all = all.saturating_add(u32::try_from(sent).unwrap_or(u32::MAX));
            in_flight += sent;
            self.links.write(&mut ended);
            if in_flight == 0 && waiting.is_empty() && self.schedule.is_finished(now) {
                break;
            }
            if ended.is_empty() {
                // Requests that wait for a node can be sent only after an event on a socket. A
                // timer that is already due would make this a busy loop.
                let wakes = self.schedule.next_wakeup().filter(|_| waiting.is_empty());
                self.links.wait(wakes, &mut ended)?;
            }
            in_flight -= ended.len();
            for ended in ended.drain(..) {
                self.end(ended, &mut waiting);
            }
        }
        let spent = thread_time().zip(begun).map(|(now, begun)| now.saturating_sub(begun));
        let took = self.schedule.took(self.stats.last);
        Ok(Results { stats: self.stats, took, client: spent.map(|spent| spent / all.max(1)) })
    }

    /// Sends all requests that are due, as far as nodes can take them. Returns how many were sent.
    fn send(&mut self, waiting: &mut VecDeque<Request>, now: Instant) -> usize {
        let mut sent = 0;
        while let Some(request) = waiting.pop_front().or_else(|| self.next(now)) {
            if now > request.due + self.timeout {
                self.stats.unsent(&request);
                self.schedule.ended(now, true);
                continue;
            }
            let key = self.requests.key(&request);
            let Some(link) = self.links.choose(key.1.slot(), now) else {
                waiting.push_front(request);
                break;
            };
            self.links.send(link, request, &self.requests, key, now);
            sent += 1;
        }
        sent
    }

    fn next(&mut self, now: Instant) -> Option<Request> {
        let (due, counts) = self.schedule.next(now)?;
        let request = self.requests.next(due, counts);
        self.stats.due(&request);
        Some(request)
    }

    fn end(&mut self, ended: Completion, waiting: &mut VecDeque<Request>) {
        if ended.outcome.is_not_ready() {
            self.links.pause_until(ended.link, ended.at + NOT_READY_BACKOFF);
            // The request had no effect, so another node can take it. It keeps its due time, so the
            // detour counts as latency.
            return waiting.push_back(ended.request);
        }
        let at = ended.at;
        let is_accepted = self.stats.end(ended);
        self.schedule.ended(at, !is_accepted);
    }
}
