//! The order in which the replicas of a slot are preferred as the coordinator of its commands.
//!
//! The order is by a hash of the slot and the member (rendezvous hashing). So each replica is first
//! for an equal share of the slots, the share of one that fails is spread over the others, and a
//! change of a replica set moves no slot between two replicas that stay.
//!
//! Invariant: the order depends on the ring alone, and must be the same in every release. Not here:
//! which replicas are skipped (`shard::forward`).

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{MemberNumber, Partition, Slot};

/// Which replica coordinates the commands for the keys of a bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum CoordinatorChoice {
    /// The first reachable one in the key's preference order, so that commands are exact while
    /// nothing fails.
    #[default]
    Preferred,
    /// The node that was asked, if it is a replica. That saves a hop.
    Any,
}

/// A text that is no [`CoordinatorChoice`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("a coordinator is `preferred` or `any`")]
#[non_exhaustive]
pub struct BadCoordinator;

impl CoordinatorChoice {
    /// Whether this is the default.
    #[inline]
    pub fn is_preferred(&self) -> bool {
        *self == CoordinatorChoice::Preferred
    }
}

impl fmt::Display for CoordinatorChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_preferred() { "preferred" } else { "any" })
    }
}

impl FromStr for CoordinatorChoice {
    type Err = BadCoordinator;

    fn from_str(text: &str) -> Result<Self, BadCoordinator> {
        match text {
            "preferred" => Ok(CoordinatorChoice::Preferred),
            "any" => Ok(CoordinatorChoice::Any),
            _ => Err(BadCoordinator),
        }
    }
}

impl Partition {
    /// The rank of a replica as the coordinator of one of this partition's slots. The lowest is
    /// preferred. A replica that has just joined the set comes last, because it is catching up.
    #[inline]
    pub fn coordinator_rank(&self, slot: Slot, replica: MemberNumber) -> u64 {
        // The finalizer of SplitMix64.
        let mut hash = u64::from(slot.number()) << 16 | u64::from(replica.0);
        hash = (hash ^ hash >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        hash = (hash ^ hash >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        match self.settling() {
            Some((settling, _)) if settling == replica => u64::MAX,
            _ => hash ^ hash >> 31,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::SLOTS;

    fn preferred(members: &[u16], slot: Slot) -> u16 {
        let row = Vec::from_iter(members.iter().copied().map(MemberNumber));
        let partition = Partition::settled(Slot::new(0).expect("a slot"), row.clone());
        let first = row.into_iter().min_by_key(|it| partition.coordinator_rank(slot, *it));
        first.expect("a replica").0
    }

    #[test]
    fn each_replica_is_preferred_for_an_equal_share_of_every_shard() {
        for members in [&[1, 2][..], &[1, 2, 3], &[7, 300, 12, 4], &[1, 2, 3, 4, 5]] {
            for shard in 0..4 {
                let slots = || Slot::all().filter(|slot| slot.shard(4) == shard);
                let fair = usize::from(SLOTS) / 4 / members.len();
                for member in members {
                    let share = slots().filter(|it| preferred(members, *it) == *member).count();
                    assert!(share.abs_diff(fair) < fair / 10, "{member} of {members:?}: {share}");
                }
            }
        }
    }

    #[test]
    fn a_new_replica_takes_slots_from_the_others_and_moves_no_further_ones() {
        for slot in Slot::all() {
            let after = preferred(&[4, 3, 2, 1], slot);
            assert!(after == 4 || after == preferred(&[1, 2, 3], slot));
        }
    }

    #[test]
    fn the_order_is_that_of_earlier_releases() {
        let first = Vec::from_iter(Slot::all().take(12).map(|slot| preferred(&[1, 2, 3], slot)));
        assert_eq!(first, [3, 3, 3, 1, 1, 2, 2, 2, 3, 2, 3, 1]);
    }
}
