//! Faults of disks in use: a full disk, failing calls, and flipped bits.
//!
//! Invariant: a full disk gets free space again by itself, and a call fails only once, so a node
//! needs at most a restart. A flipped bit stays until its log is found to be damaged.
//!
//! Not here: what a power loss destroys (`ringdove_core::storage::MemoryDisk`), and restores and the
//! repair of damaged logs (`world::node_faults`).

use std::time::Duration;

use ringdove_core::storage::{DiskCall, MemoryDisk};

use crate::cluster::Cluster;
use crate::cluster::index::is_index_file;
use crate::event_queue::SimEvent;
use crate::faults::Faults;

/// Old copies kept per node.
const COPIES_KEPT: usize = 4;
/// How long a full disk stays full, on average.
const FULL_FOR: Duration = Duration::from_secs(4);

impl Faults {
    /// Copies a node's directory, running or not.
    pub(crate) fn back_up(&mut self, cluster: &mut Cluster, node: usize) {
        let seed = self.rng.bits();
        let node = &mut cluster.nodes[node];
        let copy = node.copy(seed);
        node.copies.push(copy);
        if node.copies.len() > COPIES_KEPT {
            node.copies.remove(1);
        }
    }

    /// Fills a node's disks for a while, so that no new segment fits. Every second node has a
    /// copy-on-write file system, and cannot overwrite its existing segments either.
    pub(crate) fn fill_disks(&mut self, cluster: &mut Cluster, node: usize) {
        cluster.nodes[node].full = true;
        for disk in &cluster.nodes[node].disks {
            disk.set_capacity(disk.used());
            if node % 2 == 1 {
                disk.refuse_overwrites();
            }
        }
        let wait = self.rng.around(FULL_FOR);
        cluster.schedule_in(wait, SimEvent::FreeSpace { node });
    }

    /// Makes the next call of one of these kinds fail on one of a node's disks.
    pub(crate) fn fail_next(&mut self, cluster: &mut Cluster, node: usize, calls: &[DiskCall]) {
        let call = self.rng.pick(calls);
        let shard = self.rng.index(cluster.nodes[node].disks.len());
        let name = node + 1;
        cluster
            .trace
            .line(cluster.now, || format!("the next {call:?} of n{name}/{shard} will fail"));
        cluster.nodes[node].disks[shard].fail_next(call);
    }

    /// Flips a bit somewhere in what a node wrote.
    pub(crate) fn flip_bit(&mut self, cluster: &mut Cluster, node: usize) {
        let shard = self.rng.index(cluster.nodes[node].disks.len());
        let disk = &cluster.nodes[node].disks[shard];
        let written = disk.contents().into_iter().filter_map(|(name, bytes)| {
            let last = bytes.iter().rposition(|byte| *byte != 0)?;
            // The index has faults of its own, which excuse nothing.
            (!is_index_file(&name)).then_some((name, last as u64))
        });
        let written: Vec<_> = written.collect();
        if written.is_empty() {
            return;
        }
        let (file, last) = &written[self.rng.index(written.len())];
        let bit = self.rng.range(0, last * 8 + 7);
        disk.flip(file, bit);
        cluster.nodes[node].corrupt = true;
        // In the last batch a flipped bit looks like a torn tail. Recovery then cuts off fsynced
        // data, which amounts to a rollback.
        cluster.nodes[node].ever_restored = true;
        cluster.replica_sets.forgot = true;
        cluster.counts.flips += 1;
        let name = node + 1;
        cluster.trace.line(cluster.now, || format!("bit {bit} of n{name}/{shard} {file} flips"));
        cluster.excuse();
    }
}

/// Frees space on a node's disks.
pub(crate) fn make_room(cluster: &mut Cluster, node: usize) {
    cluster.trace.line(cluster.now, || format!("n{}'s disks have room again", node + 1));
    cluster.nodes[node].full = false;
    cluster.nodes[node].disks.iter().for_each(MemoryDisk::make_room);
}
