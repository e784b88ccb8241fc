//! Faults of the links between zones, and links that keep writes at a bare quorum.
//!
//! Not here: the loss of a zone's nodes (`world::node_faults`).

use super::{Faults, cut};
use crate::cluster::Cluster;

/// The probability that a node misses all writes, each time that this is decided.
const MISSES_WRITES: f64 = 0.25;
/// The probability that no write crosses to another zone.
const WRITES_STAY: f64 = 0.3;

impl Faults {
    /// Makes the links between zones slow, until the network is healed.
    pub(crate) fn slow_links(&mut self, cluster: &mut Cluster) {
        cluster.network.between_zones = cluster.mix.between_zones() * self.rng.pick(&[3, 10]);
    }

    /// Decides anew which links lose writes. Steps and reads still get through, so a step that
    /// pulls from too few replicas ends without those writes.
    pub(crate) fn miss_writes(&mut self, cluster: &mut Cluster) {
        let network = &mut cluster.network;
        let (nodes, stay) = (network.zones.len(), self.rng.chance(WRITES_STAY));
        network.missing_writes.clear();
        for to in 0..nodes {
            let misses_all = self.rng.chance(MISSES_WRITES);
            let is_far = |from: &usize| network.zones[*from] != network.zones[to];
            let senders = (0..nodes).filter(|from| misses_all || stay && is_far(from));
            network.missing_writes.extend(senders.map(|from| (from, to)));
        }
    }
}

/// Cuts all links between the zone of a node and the other zones.
pub(crate) fn cut_zone(cluster: &mut Cluster, node: usize) {
    let inside = cluster.network.nodes_in(cluster.network.zones[node]);
    for outside in (0..cluster.nodes.len()).filter(|other| !inside.contains(other)) {
        for node in &inside {
            cut(cluster, *node, outside);
            cut(cluster, outside, *node);
        }
    }
    cluster.counts.zone_cuts += u64::from(!cluster.healed);
}
