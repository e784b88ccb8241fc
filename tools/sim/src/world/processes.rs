//! Starting, driving and ending the processes of nodes: what `server` does for real ones.
//!
//! Invariant: as in the real driver, a shard is stepped, then flushed, and then its batches are
//! fsynced one job after the other. Nothing is reported as durable before the disk says so.

use std::time::Duration;

use ringdove_core::shard::Event;
use ringdove_core::storage::{DiskCall, MemoryDisk, NonceChoice, SegmentJob, StoreError, SyncJob};

use crate::event_queue::SimEvent;
use crate::node::Start;
use crate::world::World;

/// How long it takes to make a segment, and to try again after a failure.
const SEGMENT_TAKES: Duration = Duration::from_millis(3);
const SEGMENT_RETRY: Duration = Duration::from_secs(1);

impl World {
    /// Starts a node on its disks as they are.
    pub(crate) fn start(&mut self, node: usize) {
        // A node that never was a member has promised nothing, and keeps its number.
        let was_member = self.cluster.nodes[node].joined
            || self.cluster.ring.member(self.cluster.number(node)).is_some();
        let start = Start {
            drawn: self.actor_nonce_rng.bits(),
            seed: self.actor_nonce_rng.bits(),
            at: self.cluster.now,
            config: self.cluster.mix.config.clone(),
            options: self.cluster.mix.store_options(),
            next: (self.cluster.mix.takes_new_id && was_member)
                .then(|| self.cluster.nodes.next_number()),
        };
        let again = self.cluster.nodes[node].starts > 0;
        let started = self.cluster.nodes[node].start(&start);
        if start.next == Some(self.cluster.number(node)) {
            self.cluster.nodes.renumber(node);
            self.note_new_identity(node);
        }
        let actor_nonce = match started {
            Ok(actor_nonce) => actor_nonce,
            Err(why) => return self.does_not_start(node, &why),
        };
        if std::mem::take(&mut self.cluster.nodes[node].corrupt) {
            // The logs open, so the flipped bit was in their last batches, and these are cut off;
            // or the index hides it.
            if !self.cluster.nodes[node].recovers() {
                self.cluster.note_silent_restore(node);
            }
            self.cluster.excuse();
        }
        self.cluster.check_index(node);
        self.actor_gc.starts(node);
        self.cluster.counts.restarts += u64::from(again);
        self.cluster.counts.actors_kept += u64::from(matches!(actor_nonce, NonceChoice::Kept(_)));
        self.cluster.counts.recoveries += u64::from(self.cluster.nodes[node].recovers());
        self.cluster
            .trace
            .line(self.cluster.now, || format!("n{} starts, {actor_nonce:x?}", node + 1));
        self.cluster.nodes[node].peer_is_up.clear();
        self.cluster.nodes[node].cut_off.clear();
        self.cluster.track_members(node);
        for shard in 0..self.cluster.nodes[node].disks.len() {
            self.cluster.schedule_segment_job(node, shard, SEGMENT_TAKES);
        }
        match self.control {
            Some(_) => self.start_control(node),
            None => self.publish_view(node),
        }
        self.schedule_learning(node);
    }

    /// A store did not open. If a disk failed, the start is retried later; damage is repaired, if a
    /// fault explains it.
    fn does_not_start(&mut self, node: usize, why: &StoreError) {
        self.cluster
            .trace
            .line(self.cluster.now, || format!("n{} does not start: {why}", node + 1));
        // Only an injected fault excuses a store that does not open.
        let failed =
            |disk: &MemoryDisk| DiskCall::ALL.iter().any(|call| disk.failed_calls(*call) > 0);
        match why {
            StoreError::Io(_)
                if self.cluster.nodes[node].full
                    || self.cluster.nodes[node].disks.iter().any(failed) =>
            {
                self.cluster.counts.failed_starts += 1;
            }
            StoreError::Damaged { .. } | StoreError::Foreign { .. }
                if self.cluster.nodes[node].corrupt =>
            {
                self.repair_logs(node);
                self.start(node);
            }
            StoreError::Io(_)
            | StoreError::Damaged { .. }
            | StoreError::Foreign { .. }
            | StoreError::Rotten(_)
            | StoreError::Poisoned(_) => {
                self.cluster.violate("recovery", format!("n{} does not start: {why}", node + 1));
            }
        }
    }

    /// Tells a node's shards its view of the cluster.
    pub(crate) fn publish_view(&mut self, node: usize) {
        if !self.cluster.nodes[node].joined {
            return;
        }
        let view = self.cluster.nodes.view(node, &self.cluster.mix.shards);
        self.cluster.trace.line(self.cluster.now, || {
            let up = view.peers.keys().filter(|peer| view.is_up(**peer));
            let up: Vec<String> = up.map(|peer| format!("n{peer}")).collect();
            format!("n{} sees {}", node + 1, up.join(" "))
        });
        self.step_all(node, |_| Event::View(view.clone()));
    }

    /// Kills a node's process. Its completed writes survive in the page cache.
    pub(crate) fn kill(&mut self, node: usize) {
        self.cluster.check_hint_accounting(node);
        self.cluster.count_index(node);
        // The counters were read above, because they are lost with the process.
        if !self.cluster.nodes[node].end_process() {
            return;
        }
        self.cluster.trace.line(self.cluster.now, || format!("n{} is killed", node + 1));
        for other in 0..self.cluster.nodes.len() {
            if other != node {
                self.faults.lose_lane(&mut self.cluster, node, other);
            }
        }
        self.clients.lose(&mut self.cluster, node);
        self.callers.lose(&mut self.cluster, node);
        self.lister.lose(&mut self.cluster, node);
        self.followers.lose(&mut self.cluster, node);
    }

    /// Delivers a tick to a shard whose deadline has come.
    pub(crate) fn tick(&mut self, node: usize, shard: usize) {
        let now = self.cluster.now;
        if let Some(process) = &mut self.cluster.nodes[node].process {
            let planned = &mut process.shards[shard].tick_at;
            if planned.is_some_and(|at| at <= now) {
                *planned = None;
            }
        }
        self.step(node, shard, Event::Tick);
    }

    /// Ends a driver's round: appends what the shard has staged, and queues the fsync.
    pub(crate) fn flush(&mut self, node: usize, shard: usize) {
        let Some(process) = &mut self.cluster.nodes[node].process else { return };
        let running = &mut process.shards[shard];
        let blocking_before = running.shard.unforeseen_reads();
        let flushed = running.shard.flush();
        let blocking_reads = running.shard.unforeseen_reads().since(blocking_before);
        // An append that found no space is retried only after a while.
        running.flush_due = running.shard.store().append_blocked().is_some();
        if running.flush_due {
            let start = process.start;
            self.cluster.schedule_in(SEGMENT_RETRY, SimEvent::Flush { node, start, shard });
        }
        self.cluster.check_blocking_reads(node, shard, blocking_reads);
        self.cluster.schedule_segment_job(node, shard, SEGMENT_TAKES);
        self.cluster.schedule_index_jobs(node, shard, Duration::ZERO);
        self.take_flushed(node, shard, flushed);
    }

    fn take_flushed(
        &mut self,
        node: usize,
        shard: usize,
        flushed: Result<Option<SyncJob>, StoreError>,
    ) {
        let Some(process) = &mut self.cluster.nodes[node].process else { return };
        let running = &mut process.shards[shard];
        match flushed {
            Ok(None) => {}
            Ok(Some(job)) => {
                match &mut running.unsynced {
                    Some(waiting) => {
                        // Group commit: the queued fsync covers this batch, too.
                        waiting.upto = job.upto;
                        waiting.handles.extend(job.handles);
                    }
                    none => *none = Some(job),
                }
                self.cluster.sync_next(node, shard);
            }
            Err(why) => {
                if !running.poisoned {
                    running.poisoned = true;
                    self.step(node, shard, Event::SyncFailed(why.to_string()));
                }
            }
        }
    }

    /// Runs a segment job. A job that fails is retried later.
    pub(crate) fn segment_made(&mut self, node: usize, shard: usize, job: SegmentJob) {
        let made = job.run();
        let wait = if made.result.is_ok() { SEGMENT_TAKES } else { SEGMENT_RETRY };
        match (made.removes(), &made.result) {
            (true, Ok(())) => self.cluster.counts.compactions += 1,
            (false, Err(_)) if made.makes() => self.cluster.counts.segments_refused += 1,
            (true, Err(_)) | (false, Ok(()) | Err(_)) => {}
        }
        let Some(process) = &mut self.cluster.nodes[node].process else { return };
        let store = process.shards[shard].shard.store_mut();
        let waited_for = store.no_room_for(0).is_some();
        store.on_segment(made);
        self.cluster.schedule_segment_job(node, shard, wait);
        // Staged records were waiting for this segment, and can be appended now.
        if waited_for {
            self.flush(node, shard);
        }
    }

    /// Completes an fsync, and tells the shard its result.
    pub(crate) fn synced(&mut self, node: usize, shard: usize, job: &SyncJob) {
        let result = job.run();
        let Some(process) = &mut self.cluster.nodes[node].process else { return };
        let running = &mut process.shards[shard];
        running.syncing = false;
        match result {
            Ok(()) if running.poisoned => {}
            Ok(()) => {
                let name = node + 1;
                let upto = job.upto;
                self.cluster
                    .trace
                    .line(self.cluster.now, || format!("n{name}/{shard} synced up to {}", upto.0));
                let mut excuse = std::mem::take(&mut running.excuse_due);
                // The reset of a slot may be in a later batch, which is not durable yet.
                if excuse && running.unsynced.is_some() {
                    (running.excuse_due, excuse) = (true, false);
                }
                self.step(node, shard, Event::Synced(upto));
                if excuse {
                    self.cluster.excuse();
                }
            }
            Err(why) => {
                running.poisoned = true;
                self.cluster.counts.failed_syncs += 1;
                self.cluster
                    .trace
                    .line(self.cluster.now, || format!("n{}/{shard} fsync fails", node + 1));
                self.step(node, shard, Event::SyncFailed(why.to_string()));
            }
        }
        self.cluster.sync_next(node, shard);
    }
}
