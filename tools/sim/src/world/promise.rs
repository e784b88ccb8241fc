//! `promise`: while all nodes are ready, any one of them may be stopped or wiped.
//!
//! The checker tries each node in turn. It reads the decided ring and the disks, and knows nothing of
//! the rule that made the nodes ready.

use ringdove_protocol::ring::{MemberNumber, Partition, Scope};

use crate::cluster::Cluster;

/// Describes a node whose loss would cost a key its quorum or a write, if there is one.
pub(crate) fn broken(cluster: &Cluster) -> Option<String> {
    let without_quorum = (0..cluster.nodes.len()).find_map(|stopped| {
        let partitions = &cluster.ring.partitions;
        let partition = partitions.iter().find(|it| !has_quorum(cluster, it, stopped))?;
        Some(format!(
            "all are ready, but without n{} there is no quorum of {partition:?}",
            stopped + 1
        ))
    });
    without_quorum.or_else(|| {
        let (write, node) =
            cluster.replica_sets.write_on_one_disk(&cluster.nodes, &cluster.history)?;
        let write = cluster.history.describe(write);
        Some(format!("all are ready, but only n{} has {write}", node + 1))
    })
}

/// Whether a majority of a partition's replicas counts, or can catch up, without this node.
fn has_quorum(cluster: &Cluster, partition: &Partition, stopped: usize) -> bool {
    let runs = |member: MemberNumber| {
        !cluster.nodes.is_gone(member) && cluster.nodes.index_of(member) != stopped
    };
    let counts = |replica: &&MemberNumber| {
        let duty = cluster.ring.duty(partition, **replica);
        runs(**replica) && duty.is_none_or(|duty| duty.may_count(Scope::Cluster, runs))
    };
    partition.row.iter().filter(counts).count() > partition.row.len() / 2
}
