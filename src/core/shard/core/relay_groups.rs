//! The groups of members that get a write through a relay: those of one other zone.
//!
//! Invariant: there is no group for a zone with
//! at most one replica of the partition. Not here: which member of a group is the relay
//! (`flow_control::relays`).

use ringdove_protocol::ring::{MemberNumber, Partition, View};

/// The members of one other zone that are up and get the writes of a partition. There are at least
/// two.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::shard) struct RelayGroup {
    /// The replicas, in the order of the replica set, but with slow members last. There is at least one.
    pub(in crate::shard) replicas: Vec<MemberNumber>,
    /// The member that is about to join the replica set.
    pub(in crate::shard) incoming: Option<MemberNumber>,
}

impl RelayGroup {
    /// The groups for the writes of a partition that this node coordinates.
    pub(super) fn all_of(view: &View, partition: &Partition) -> Vec<Self> {
        if !partition.row.contains(&view.me) {
            return Vec::new();
        }
        let mut far = partition.row.clone();
        far.retain(|replica| !view.is_near(*replica));
        // The sort is stable, so each zone otherwise keeps the order of the replica set.
        far.sort_by_key(|replica| (view.zone_of(*replica), view.slow.contains(replica)));
        let zones = far.chunk_by(|one, other| view.zone_of(*one) == view.zone_of(*other));
        let groups = zones.filter(|zone| zone.len() > 1).map(|zone| RelayGroup {
            replicas: zone.iter().copied().filter(|replica| view.is_up(*replica)).collect(),
            incoming: partition
                .incoming()
                .filter(|it| view.is_up(*it) && view.zone_of(*it) == view.zone_of(zone[0])),
        });
        groups.filter(|it| it.replicas.len() + usize::from(it.incoming.is_some()) > 1).collect()
    }

    /// Whether a member gets the write by way of this group.
    pub(in crate::shard) fn has(&self, member: MemberNumber) -> bool {
        self.replicas.contains(&member) || self.incoming == Some(member)
    }
}
