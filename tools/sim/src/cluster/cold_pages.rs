//! The checker `blocking`: no shard waits for a read, whichever pages the page cache has lost.
//!
//! Pages are evicted only while their shard has neither requests nor reads in flight, because a real cache
//! keeps a page for much longer than a request takes.

use std::time::Duration;

use ringdove_core::shard::BlockingReads;

use crate::cluster::Cluster;

/// The least time between two evictions.
const EVICTION_INTERVAL: Duration = Duration::from_millis(20);

impl Cluster {
    /// Evicts a shard's pages if it is time, after a step in which it has begun this many reads.
    pub(crate) fn evict_pages(&mut self, node: usize, shard: usize, begun: usize) {
        let it = &mut self.nodes[node];
        let Some(process) = &mut it.process else { return };
        let running = &mut process.shards[shard];
        let reads = &mut running.reads;
        reads.in_flight += begun;
        if self.now >= reads.next_eviction
            && reads.in_flight == 0
            && running.shard.metrics().requests == 0
        {
            reads.next_eviction = self.now + EVICTION_INTERVAL;
            it.disks[shard].evict_pages();
        }
    }

    /// Notes that a shard has handled the result of a read.
    pub(crate) fn on_read_handled(&mut self, node: usize, shard: usize) {
        if let Some(process) = &mut self.nodes[node].process {
            let reads = &mut process.shards[shard].reads;
            reads.in_flight = reads.in_flight.saturating_sub(1);
        }
    }

    /// Notes the reads for which a shard has waited in one step. The checkers' own reads do not count.
    pub(crate) fn check_blocking_reads(&mut self, node: usize, shard: usize, reads: BlockingReads) {
        if self.mix.forbids(reads) {
            self.violate(
                "blocking",
                format!("shard {shard} of n{} has waited for a read", node + 1),
            );
        }
    }
}
