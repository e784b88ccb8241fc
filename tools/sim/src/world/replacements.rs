//! An operator who knows only the readiness probe, and wipes all nodes in turn while clients work.
//!
//! No write is excused in such a history, so the checker `lost` demands every acknowledged one. The
//! checker `ready` demands that each node becomes ready without anybody giving data up.

use std::time::Duration;

use crate::world::World;

/// How long a node may take to become ready, over the worst network of a mix.
const READY_WITHIN: Duration = Duration::from_secs(600);

impl World {
    /// Replaces every node by an empty one, if the mix asks for that.
    pub(super) fn replace_all_nodes(&mut self) {
        if !self.cluster.mix.replaces_all {
            return;
        }
        self.run_for(Duration::from_secs(3));
        let mut waiting = Vec::from_iter(0..self.cluster.nodes.len());
        while !waiting.is_empty() && self.cluster.has_no_violation() {
            let node = waiting.swap_remove(self.faults.rng.index(waiting.len()));
            self.destroy(node);
            self.run_for(Duration::from_secs(1));
            self.start(node);
            self.run_until(self.cluster.now + READY_WITHIN, |world| world.is_ready(node));
            let fault = if !self.is_ready(node) {
                Some(format!("n{} is not ready after {READY_WITHIN:?}", node + 1))
            } else {
                let lost = &self.cluster.ring.lost;
                (!lost.is_empty()).then(|| format!("the data of members {lost:?} were given up"))
            };
            self.report("ready", fault);
        }
    }

    /// Lets a random time pass, up to this long.
    fn run_for(&mut self, most: Duration) {
        let length = most.mul_f64(self.faults.rng.fraction());
        self.run_until(self.cluster.now + length, |_| false);
    }

    /// What `/health/ready` of a running node would say.
    fn is_ready(&self, node: usize) -> bool {
        let it = &self.cluster.nodes[node];
        let mut shards = it.process.iter().flat_map(|process| &process.shards);
        it.joined
            && self.cluster.nodes.view(node, &self.cluster.mix.shards).predecessor(&[]).is_none()
            && shards.all(|running| running.shard.metrics().recovering == 0)
    }
}
