//! The index on the disk: its jobs, damage to its files, clean stops, and the move from memory.
//!
//! Invariant: no damage to an index excuses anything. Not here: comparing an index with its log
//! (`cluster::index`).

use std::time::Duration;

use ringdove_core::storage::{FileName, IndexFiles, IndexJob, MemoryDisk};

use crate::cluster::index::is_index_file;
use crate::event_queue::SimEvent;
use crate::random::SimRng;
use crate::world::World;

/// The pause before a job that has failed is tried again.
const RETRY: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
enum IndexFault {
    /// A bit of one file flips.
    Flip,
    /// One file loses its end.
    Truncate,
    /// One file vanishes.
    Remove,
    /// The files of one shard are copied.
    Copy,
    /// Such a copy, of any shard at any time, is put over the files of a stopped node.
    PutBack,
    /// The node saves its index, stops and starts.
    CleanStop,
}

/// The faults of the index.
pub(super) struct IndexFaults {
    rng: SimRng,
    copies: Vec<Vec<(FileName, Vec<u8>)>>,
}

impl IndexFaults {
    pub(super) fn new(seed: u64) -> Self {
        IndexFaults { rng: SimRng::new(seed, "index faults"), copies: Vec::new() }
    }

    fn damage(&mut self, fault: IndexFault, disk: &MemoryDisk) {
        let files = Vec::from_iter(disk.contents().into_iter().filter(|it| is_index_file(&it.0)));
        if files.is_empty() {
            return;
        }
        let (name, bytes) = &files[self.rng.index(files.len())];
        match fault {
            IndexFault::Flip if !bytes.is_empty() => {
                disk.flip(name, self.rng.index(bytes.len() * 8) as u64);
            }
            IndexFault::Truncate => put(disk, name, &bytes[..self.rng.index(bytes.len() + 1)]),
            // An injected failure of this call only means that the fault does not happen.
            IndexFault::Remove => drop(disk.remove(name)),
            IndexFault::Copy => self.copies.push(files),
            IndexFault::PutBack if !self.copies.is_empty() => {
                let copy = &self.copies[self.rng.index(self.copies.len())];
                copy.iter().for_each(|(name, bytes)| put(disk, name, bytes));
            }
            IndexFault::Flip | IndexFault::PutBack | IndexFault::CleanStop => {}
        }
    }
}

fn put(disk: &MemoryDisk, name: &str, bytes: &[u8]) {
    drop(disk.create(name, &mut |out| out.write_all(bytes)));
}

impl World {
    /// Plans the next fault of the index.
    pub(super) fn schedule_index_fault(&mut self) {
        if let Some(mean) = self.cluster.mix.index.and_then(|it| it.fault_every) {
            let wait = self.index_faults.rng.around(mean);
            self.cluster.schedule_in(wait, SimEvent::IndexFault);
        }
    }

    /// Injects a fault of the index, and schedules the next one.
    pub(super) fn index_fault(&mut self) {
        use IndexFault::{CleanStop, Copy, Flip, PutBack, Remove, Truncate};
        let Some(mix) = self.cluster.mix.index.filter(|_| !self.cluster.healed) else { return };
        self.schedule_index_fault();
        let rng = &mut self.index_faults.rng;
        let node = rng.index(self.cluster.nodes.len());
        let shard = rng.index(self.cluster.nodes[node].disks.len());
        let fault = match mix.has_damage {
            true => rng.pick(&[Flip, Flip, Truncate, Remove, Copy, PutBack, CleanStop]),
            false => CleanStop,
        };
        self.cluster.check_index(node);
        self.cluster.trace.line(self.cluster.now, || format!("index of n{}: {fault:?}", node + 1));
        // A profile without crashes promises more, so its nodes keep running.
        let may_stop = self.cluster.mix.has_crashes() && self.cluster.nodes[node].answers();
        match fault {
            CleanStop if may_stop => {
                self.save_index(node);
                self.kill(node);
                self.start(node);
            }
            PutBack if self.cluster.nodes[node].process.is_some() => {}
            _ => self.index_faults.damage(fault, &self.cluster.nodes[node].disks[shard]),
        }
    }

    /// Saves the index of those shards that have nothing in flight, as a stopping driver does.
    fn save_index(&mut self, node: usize) {
        let shards = self.cluster.nodes[node].process.iter_mut().flat_map(|it| &mut it.shards);
        for running in shards.filter(|running| running.index_jobs == 0) {
            // A failure only makes the next start slower.
            drop(running.shard.save_index());
        }
    }

    /// Runs a job of a shard's index.
    pub(super) fn index_job_done(&mut self, node: usize, shard: usize, job: IndexJob) {
        let Some(process) = &mut self.cluster.nodes[node].process else { return };
        let done = job.run();
        let error = done.error().map(ToString::to_string);
        let kind = if done.is_merge() { "merges runs" } else { "writes a cut" };
        process.shards[shard].index_jobs -= 1;
        process.shards[shard].shard.store_mut().on_index_job(done);
        self.cluster.trace.line(self.cluster.now, || {
            format!("n{}/{shard} {kind}: {}", node + 1, error.as_deref().unwrap_or("done"))
        });
        self.cluster.schedule_index_jobs(node, shard, error.map_or(Duration::ZERO, |_| RETRY));
        self.cluster.after_step(node, shard);
    }

    /// Steps a shard for each frame that has waited for a read.
    pub(super) fn step_released(&mut self, node: usize, shard: usize) {
        while let Some(process) = &mut self.cluster.nodes[node].process
            && let Some(event) = process.shards[shard].shard.next_released()
        {
            self.cluster.counts.held_frames += 1;
            self.step(node, shard, event);
        }
    }
}
