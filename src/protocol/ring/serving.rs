//! Whether a node reaches enough members to serve requests under a bucket policy.
//!
//! This is a forecast from the node's [`View`] for directing clients. No request depends on it.

use super::{BucketPolicy, Level, MemberNumber, View};

/// The numbers of partitions for which requests would be refused for lack of replicas.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Unserved {
    /// The partitions whose keys cannot be read.
    pub reads: usize,
    /// The partitions whose keys cannot be written.
    pub writes: usize,
}

impl View {
    /// Whether this node reaches fewer members, including itself, than it does not reach.
    pub fn is_in_minority(&self) -> bool {
        let up = self.ring.voters().filter(|member| self.is_up(member.number));
        2 * up.count() < self.ring.voters().count()
    }

    /// Whether this node is in a minority that cannot serve a bucket, so that its clients should
    /// try another node. In an even split the other side is no better off.
    pub fn is_cut_off(&self, bucket: &str) -> bool {
        self.is_cut_off_under(&self.ring.policies.of(bucket).copied().unwrap_or_default())
    }

    /// The same for the buckets of a policy.
    pub fn is_cut_off_under(&self, policy: &BucketPolicy) -> bool {
        if !self.is_in_minority() {
            return false;
        }
        let Unserved { reads, writes } = self.unserved(policy);
        // An available bucket is meant to be used on both sides, with the replicas that each has.
        writes > 0 || reads > 0 && !policy.available
    }

    /// The partitions that this node cannot serve under a policy.
    pub fn unserved(&self, policy: &BucketPolicy) -> Unserved {
        // An available request goes to another zone if it must.
        let counts =
            |member: MemberNumber| !policy.local || policy.available || self.is_near(member);
        let takes_hints =
            !policy.strict && (policy.available || policy.write_level.is_one()) && !self.leaves();
        let mut unserved = Unserved::default();
        for partition in &self.ring.partitions {
            let replicas = || partition.row.iter().copied().filter(|member| counts(*member));
            let (all, up) = (replicas().count(), replicas().filter(|it| self.is_up(*it)).count());
            let needed = |level: Level| if policy.available { 1 } else { level.needed(all).max(1) };
            unserved.reads += usize::from(up < needed(policy.read_level));
            unserved.writes +=
                usize::from(all.min(up + usize::from(takes_hints)) < needed(policy.write_level));
        }
        unserved
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::ring::{Liveness, Partition, Peer, Ring, Slot};
    use crate::testing::rings::{member, ring_of};

    /// Whether member 1 can read and write a partition. Members 1 to 3 are in one zone, and 4 and 5
    /// in another.
    fn serves(replicas: [u16; 3], up: &[u16], policy: BucketPolicy) -> (bool, bool) {
        let mut ring = ring_of((1..=5).map(member));
        for (member, zone) in ring.members.iter_mut().zip(["a", "a", "a", "b", "b"]) {
            member.zone = zone.to_owned();
        }
        let replicas = replicas.map(MemberNumber).to_vec();
        let partitions = vec![Partition::settled(Slot::FIRST, replicas)];
        let peer = Peer { liveness: Liveness::Up, shards: 1 };
        let peers = up.iter().map(|number| (MemberNumber(*number), peer)).collect();
        let ring = Arc::new(Ring { partitions, ..ring });
        let unserved = View {
            me: MemberNumber(1),
            ring,
            rolled_back: false,
            memory_rollbacks: 0,
            is_retired: false,
            is_misplaced: false,
            is_avoided: false,
            slow: Vec::new(),
            silent: Vec::new(),
            peers,
        }
        .unserved(&policy);
        (unserved.reads == 0, unserved.writes == 0)
    }

    #[test]
    fn replicas_fallbacks_and_zones_count_as_for_requests() {
        let plain = BucketPolicy::default();
        let (one, local) = (
            BucketPolicy { write_level: Level::One, ..plain },
            BucketPolicy { local: true, ..plain },
        );
        let available = BucketPolicy { available: true, ..plain };
        assert_eq!(serves([1, 2, 4], &[4], plain), (true, true));
        assert_eq!(serves([1, 2, 4], &[], plain), (false, false));
        assert_eq!(serves([1, 2, 4], &[5], plain), (false, false));
        assert_eq!(serves([2, 3, 4], &[], one), (false, true));
        assert_eq!(serves([2, 3, 4], &[], BucketPolicy { strict: true, ..one }), (false, false));
        assert_eq!(serves([1, 2, 4], &[], available), (true, true));
        assert_eq!(serves([2, 3, 4], &[], available), (false, true));
        assert_eq!(
            serves([2, 3, 4], &[], BucketPolicy { strict: true, ..available }),
            (false, false)
        );
        assert_eq!(serves([1, 4, 5], &[], local), (true, true));
        assert_eq!(serves([1, 2, 4], &[4, 5], local), (false, false));
        assert_eq!(serves([1, 2, 4], &[3], local), (false, false));
        assert_eq!(
            serves([2, 3, 4], &[4], BucketPolicy { local: true, ..available }),
            (true, true)
        );
    }
}
