//! A partition: its replica set, and the step by which that is changing.
//!
//! `steps` decides which step comes next.

use serde::{Deserialize, Serialize};

use super::{Epoch, MemberNumber, Slot};
use crate::rules::{Rule, holds};

/// A range of consecutive slots with one replica set. It ends where the next begins.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Partition {
    /// The partition's first slot.
    pub first: Slot,
    /// The replica set: the members that hold the partition. All are equal, whatever their order.
    pub row: Vec<MemberNumber>,
    /// The epoch of the replica set's last change, step or restore. Requests with an older epoch
    /// are fenced. It is 0, and not serialized, if nothing has changed since the founding.
    #[serde(default, skip_serializing_if = "Epoch::is_founding")]
    pub since: Epoch,
    /// The replica change in progress, if any. There is one at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<Change>,
    /// The planned replica set, if it differs from the present one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub goal: Option<Vec<MemberNumber>>,
    /// Former replicas that still have a copy, from which the replicas pull. Each is removed from
    /// this list once it reports that it has dropped its copy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<MemberNumber>,
    /// The replica set before the current rebalancing, once that has changed it. An abort can return
    /// to it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub origin: Vec<MemberNumber>,
}

impl Partition {
    /// A partition without any change so far.
    pub fn settled(first: Slot, replica_set: Vec<MemberNumber>) -> Self {
        Partition {
            first,
            row: replica_set,
            since: Epoch(0),
            change: None,
            goal: None,
            former: Vec::new(),
            origin: Vec::new(),
        }
    }

    /// Whether a member is a replica, was one before a change that is not settled, or will become
    /// one.
    pub fn concerns(&self, member: MemberNumber) -> bool {
        let changes = match &self.change {
            None => false,
            Some(Change::Prepare { incoming, outgoing }) => {
                *incoming == member || *outgoing == Some(member)
            }
            Some(Change::Settle { before, .. }) => before.iter().any(|set| set.contains(&member)),
            Some(Change::Cover { lost, before }) => *lost == member || before.contains(&member),
        };
        changes
            || self.row.contains(&member)
            || self.former.contains(&member)
            || self.goal.as_ref().is_some_and(|goal| goal.contains(&member))
    }

    /// The replica set that the partition will have after the change in progress, if any.
    pub fn heading(&self) -> Vec<MemberNumber> {
        let mut replica_set = self.row.clone();
        match &self.change {
            Some(Change::Prepare { incoming, outgoing: Some(outgoing) }) => {
                replica_set.iter_mut().filter(|it| *it == outgoing).for_each(|it| *it = *incoming);
            }
            Some(Change::Prepare { incoming, outgoing: None }) => replica_set.push(*incoming),
            Some(Change::Settle { .. } | Change::Cover { .. }) | None => {}
        }
        replica_set
    }

    /// The new replica that is still copying, and does not count for quorums yet.
    pub fn incoming(&self) -> Option<MemberNumber> {
        match &self.change {
            Some(Change::Prepare { incoming, .. }) => Some(*incoming),
            Some(Change::Settle { .. } | Change::Cover { .. }) | None => None,
        }
    }

    /// The replica that may still be settling, and the earlier replica sets that it must pull from.
    pub fn settling(&self) -> Option<(MemberNumber, &[Vec<MemberNumber>])> {
        match &self.change {
            Some(Change::Settle { incoming, before }) if self.row.contains(incoming) => {
                Some((*incoming, before))
            }
            Some(Change::Prepare { .. } | Change::Settle { .. } | Change::Cover { .. }) | None => {
                None
            }
        }
    }

    /// Each replica set since the last settled one, without the current set.
    pub fn before(&self) -> &[Vec<MemberNumber>] {
        match &self.change {
            Some(Change::Settle { before, .. }) => before,
            Some(Change::Cover { before, .. }) => std::slice::from_ref(before),
            Some(Change::Prepare { .. }) | None => &[],
        }
    }

    /// Whether former replicas must keep their copies, because the step in progress pulls from
    /// them. A pull from a copy that was dropped would count, and bring nothing.
    pub fn keeps_old_copies(&self) -> bool {
        self.settling().is_some() || !self.before().is_empty() && holds(Rule::KeepCopy)
    }

    /// Whether a quorum may include a member, now or under a replica set that is not settled yet.
    pub fn relies_on(&self, member: MemberNumber) -> bool {
        self.row.contains(&member) || self.before().iter().any(|set| set.contains(&member))
    }

    /// Whether a member is to become a replica, or has become one and is still catching up.
    pub fn awaits(&self, member: MemberNumber) -> bool {
        let is_planned = self.goal.as_ref().is_some_and(|goal| goal.contains(&member));
        self.incoming() == Some(member)
            || self.settling().is_some_and(|(settling, _)| settling == member)
            || is_planned && !self.row.contains(&member)
    }

    /// Whether writes are sent to a member, because it is a replica or an incoming one.
    pub fn is_sent(&self, member: MemberNumber) -> bool {
        self.row.contains(&member) || self.incoming() == Some(member)
    }

    /// Whether a member has a copy, or part of one: whether it is one of the
    /// [`Partition::parties`].
    pub fn is_party(&self, member: MemberNumber) -> bool {
        self.is_sent(member) || self.former.contains(&member) || self.relies_on(member)
    }

    /// All members with a copy, or part of one, each once: present, new and former replicas.
    pub fn parties(&self) -> Vec<MemberNumber> {
        let mut parties = self.row.clone();
        // A removed replica with an empty copy leaves `former` at once, but the step may still
        // have to hear from it.
        let others = self.incoming().into_iter().chain(self.before().iter().flatten().copied());
        for other in others.chain(self.former.iter().copied()) {
            if !parties.contains(&other) {
                parties.push(other);
            }
        }
        parties
    }
}

/// How many members of a replica set of this size a new replica must pull from: `size - majority +
/// 1`. That many overlap every write quorum of the set, and once they are fenced no further quorum
/// can form.
pub fn enough(replicas: usize) -> usize {
    replicas - (replicas / 2 + 1) + 1
}

/// A step in the change from one replica to the next.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Change {
    /// Writes also go to `incoming`, which copies the data. It is not a replica yet, and does not
    /// count for quorums.
    Prepare {
        /// The new replica.
        incoming: MemberNumber,
        /// The old replica, which still counts; `None` if a replica is added.
        outgoing: Option<MemberNumber>,
    },
    /// `incoming` is a replica, but does not count before it has pulled from enough fenced replicas
    /// of each set in `before`. If it came from another zone than the replica that it replaces, the
    /// old zone must be covered for, too.
    ///
    /// If `incoming` is not in the replica set, it was taken out again before it had settled. The
    /// rest then covers for every set in `before`.
    Settle {
        /// The new replica.
        incoming: MemberNumber,
        /// Each replica set since the last settled one, oldest first. Members named here may have
        /// left the cluster.
        before: Vec<Vec<MemberNumber>>,
    },
    /// The replica set has lost one member. The others all count. The set does not change again
    /// until a majority of it has pulled from `lost`, after its fence, or from enough of `before`.
    /// Until then a write may be on less than a majority of the set.
    Cover {
        /// The removed replica. It has a copy, but may have left the cluster.
        lost: MemberNumber,
        /// The previous replica set.
        before: Vec<MemberNumber>,
    },
}
