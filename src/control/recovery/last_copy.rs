//! Checks whether other members have replicas of all of a node's data, so that it may discard a
//! damaged part.
//!
//! `roll_call` asks whether those members run, and `server` does the salvage.

use std::collections::BTreeSet;

use ringdove_protocol::ring::{Member, NodeId, Partition};

use crate::state::ControlState;

/// Whether the data of a node exists elsewhere.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum OtherReplicas {
    /// Each of the node's partitions has another replica that runs.
    Present,
    /// Each partition has another replica, but for some none runs. Lists the names of the members
    /// that would do.
    Silent(Vec<String>),
    /// The node has the only replica of some partition, or is in no ring that could tell.
    Missing,
}

impl ControlState {
    /// Whether other members have this node's data; `runs` says which of them are known to run.
    pub fn other_replicas(&self, runs: impl Fn(NodeId) -> bool) -> OtherReplicas {
        let Some(ring) = self.newest_ring() else { return OtherReplicas::Missing };
        let own = self.own_numbers(ring);
        if own.is_empty() {
            // The node was removed, and may have writes that never reached the others.
            return OtherReplicas::Missing;
        }
        let is_held = |partition: &&Partition| own.iter().any(|own| partition.is_party(*own));
        let mut silent = BTreeSet::new();
        for partition in ring.partitions.iter().filter(is_held) {
            // A new replica that is still catching up may be copying from this very node.
            let copying = partition.settling().map(|(incoming, _)| incoming);
            let others = partition.row.iter().filter(|replica| {
                !own.contains(replica) && !ring.lost.contains(replica) && copying != Some(**replica)
            });
            let others: Vec<&Member> = others.filter_map(|number| ring.member(*number)).collect();
            if others.is_empty() {
                return OtherReplicas::Missing;
            }
            if !others.iter().any(|member| runs(member.id)) {
                silent.extend(others.iter().map(|member| member.name.clone()));
            }
        }
        if silent.is_empty() {
            OtherReplicas::Present
        } else {
            OtherReplicas::Silent(silent.into_iter().collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::ChaCha8Rng;
    use ringdove_protocol::ring::{Change, MemberNumber, Ring};
    use ringdove_protocol::testing::rings::{member, ring_of};

    use super::*;

    /// The verdict for member 1 of a ring, if the members with these numbers run.
    fn verdict(ring: &Ring, running: &[u16]) -> OtherReplicas {
        let fresh = ControlState::new(&mut ChaCha8Rng::seed_from_u64(1));
        let state = ControlState { id: member(1).id, ring: Some(ring.clone()), ..fresh };
        state.other_replicas(|id| running.iter().any(|number| member(*number).id == id))
    }

    #[test]
    fn each_partition_needs_another_replica_that_is_complete_and_runs() {
        let three = ring_of((1..=3).map(member));
        assert_eq!(verdict(&three, &[3]), OtherReplicas::Present);
        assert_eq!(
            verdict(&three, &[]),
            OtherReplicas::Silent(vec![member(2).name, member(3).name])
        );
        let five = ring_of((1..=5).map(member));
        assert!(matches!(verdict(&five, &[2]), OtherReplicas::Silent(_)));
        assert_eq!(verdict(&five, &[2, 3, 4]), OtherReplicas::Present);

        assert_eq!(verdict(&ring_of([member(1)]), &[]), OtherReplicas::Missing);
        assert_eq!(verdict(&ring_of((2..=4).map(member)), &[2, 3, 4]), OtherReplicas::Missing);
        let mut one_copy = three.clone();
        one_copy.partitions[0].row = vec![MemberNumber(1)];
        assert_eq!(verdict(&one_copy, &[2, 3]), OtherReplicas::Missing);
        let mut handing_over = three;
        handing_over.partitions[0].row = vec![MemberNumber(2)];
        handing_over.partitions[0].change =
            Some(Change::Settle { incoming: MemberNumber(2), before: vec![vec![MemberNumber(1)]] });
        assert_eq!(verdict(&handing_over, &[2, 3]), OtherReplicas::Missing);
    }
}
