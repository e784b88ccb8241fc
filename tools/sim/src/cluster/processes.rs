//! Schedules what a node's process waits for: ticks, fsyncs, deferred reads and new segments.
//!
//! Not here: starting, stepping and ending processes (`world::processes`).

use std::time::Duration;

use crate::cluster::Cluster;
use crate::event_queue::SimEvent;

/// The shortest time to a shard's next tick: a deadline in the past must not stop the clock.
const TICK_MIN: Duration = Duration::from_micros(50);

impl Cluster {
    /// Checks that the process of a node can account for its hints.
    pub(crate) fn check_hint_accounting(&mut self, node: usize) {
        let Some(process) = &self.nodes[node].process else { return };
        for (index, running) in process.shards.iter().enumerate() {
            let metrics = running.shard.metrics();
            let kept = running.shard.store().hints().count() as u64;
            let gone = metrics.hints_delivered + metrics.hints_superseded;
            self.counts.hint_accounts += u64::from(gone > 0);
            self.counts.superseded += metrics.hints_superseded;
            if metrics.hints_created != gone + kept || metrics.hints_pending != kept {
                let what =
                    format!("n{}/{index} keeps {kept} hints, and says {metrics:?}", node + 1);
                return self.violate("hint books", what);
            }
        }
    }

    /// Resumes a paused node, and delivers the events that were queued for it.
    pub(crate) fn resume(&mut self, node: usize, start: u64) {
        if !self.nodes[node].runs(start) {
            return;
        }
        let Some(process) = &mut self.nodes[node].process else { return };
        let Some(waiting) = process.paused.take() else { return };
        waiting.into_iter().for_each(|event| self.schedule_in(Duration::ZERO, event));
        self.nodes[node].pauses += 1;
        self.trace.line(self.now, || format!("n{} goes on", node + 1));
    }

    /// Schedules the flush, the tick and the deferred reads that a shard needs after a step.
    pub(crate) fn after_step(&mut self, node: usize, shard: usize) {
        self.schedule_index_jobs(node, shard, Duration::ZERO);
        let slowdown = self.nodes[node].slowdown;
        let Some(process) = &mut self.nodes[node].process else { return };
        let (start, since) = (process.start, process.since);
        let running = &mut process.shards[shard];
        if !running.flush_due {
            running.flush_due = true;
            let wait = self.disk_rng.micros(0, self.mix.disks.gather) * slowdown;
            self.queue.schedule(self.now + wait, SimEvent::Flush { node, start, shard });
        }
        if let Some(deadline) = running.shard.next_deadline() {
            let at = (since + deadline).max(self.now + TICK_MIN);
            if running.tick_at.is_none_or(|planned| at < planned) {
                running.tick_at = Some(at);
                self.queue.schedule(at, SimEvent::Tick { node, start, shard });
            }
        }
        let has_cold_pages = self.mix.index.is_some_and(|it| it.has_cold_pages);
        if self.mix.disks.later > 0.0 || has_cold_pages {
            let (low, high) = self.mix.disks.read;
            let due = self.nodes[node].disks[shard].take_due_reads();
            if has_cold_pages {
                self.evict_pages(node, shard, due.len());
            }
            for (ticket, result) in due {
                self.counts.later_reads += 1;
                let wait = self.disk_rng.micros(low, high) * slowdown;
                let read = SimEvent::Read { node, start, shard, ticket, result };
                self.queue.schedule(self.now + wait, read);
            }
        }
    }

    /// Schedules a shard's next segment job, if it has one, to complete after `wait`.
    pub(crate) fn schedule_segment_job(&mut self, node: usize, shard: usize, wait: Duration) {
        let slowdown = self.nodes[node].slowdown;
        let Some(process) = &mut self.nodes[node].process else { return };
        let start = process.start;
        if let Some(job) = process.shards[shard].shard.store_mut().segment_job() {
            self.schedule_in(wait * slowdown, SimEvent::Segment { node, start, shard, job });
        }
    }

    /// Schedules the jobs that a shard's index needs. They begin after `wait`.
    pub(crate) fn schedule_index_jobs(&mut self, node: usize, shard: usize, wait: Duration) {
        let slowdown = self.nodes[node].slowdown;
        let Some(process) = &mut self.nodes[node].process else { return };
        let Some((low, high)) = self.mix.index.map(|it| it.job) else { return };
        let start = process.start;
        let running = &mut process.shards[shard];
        while let Some(job) = running.shard.store_mut().index_job() {
            running.index_jobs += 1;
            let at = self.now + wait + self.disk_rng.micros(low, high) * slowdown;
            self.queue.schedule(at, SimEvent::Index { node, start, shard, job: Box::new(job) });
        }
    }

    /// Starts a shard's pending fsync, unless one is in flight.
    pub(crate) fn sync_next(&mut self, node: usize, shard: usize) {
        let Some(process) = &mut self.nodes[node].process else { return };
        let start = process.start;
        let running = &mut process.shards[shard];
        if running.syncing {
            return;
        }
        if let Some(job) = running.unsynced.take() {
            running.syncing = true;
            let end = self.begin_fsync(node);
            self.queue.schedule(end, SimEvent::Synced { node, start, shard, job });
        }
    }

    /// Returns when an fsync that a node begins now will end.
    pub(crate) fn begin_fsync(&mut self, node: usize) -> Duration {
        let node = &mut self.nodes[node];
        let (low, high) = self.mix.disks.sync;
        let delay = node.disk_delay.map(|it| it.each.min(it.until.saturating_sub(self.now)));
        let end =
            self.now + self.disk_rng.micros(low, high) * node.slowdown + delay.unwrap_or_default();
        node.fsync_ends.extend(self.mix.trouble.map(|_| end));
        end
    }
}
