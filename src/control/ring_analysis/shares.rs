//! How much of the data each member has, and whether that is its share.
//!
//! Invariant: the result depends on the ring alone. `ring::planner` computes the share that a
//! member should have.

use std::collections::BTreeMap;

use ringdove_protocol::ring::{Member, MemberNumber, Partition, Ring, SLOTS};

/// A member with less than this fraction of its share is a problem. The planner comes much closer.
const MIN_SHARE_FRACTION: f64 = 0.9;

/// How many slots each member has a copy of.
pub(crate) fn shares(ring: &Ring) -> BTreeMap<MemberNumber, u32> {
    let mut shares = BTreeMap::new();
    for (index, partition) in ring.partitions.iter().enumerate() {
        let slots = ring.slots_of(index).count() as u32;
        partition.row.iter().for_each(|replica| *shares.entry(*replica).or_default() += slots);
    }
    shares
}

/// Whether a member should hold data, but has no partition and none is planned for it. With manual
/// joins that lasts until an operator rebalances.
pub(crate) fn is_staged(ring: &Ring, member: &Member) -> bool {
    let named = |at: &Partition| {
        at.is_sent(member.number)
            || at.goal.iter().flatten().any(|replica| *replica == member.number)
    };
    ring.may_hold(member) && !ring.partitions.iter().any(named)
}

/// Whether a member has much less than its share, for example because it was down when replicas
/// were assigned, or a change was cancelled.
pub(crate) fn has_little(slots: f64, fair: f64) -> bool {
    slots < MIN_SHARE_FRACTION * fair
}

/// The number of slots in the partitions that meet a condition.
pub(crate) fn slots_where(ring: &Ring, meets: impl Fn(&Partition) -> bool) -> u32 {
    let partitions = ring.partitions.iter().enumerate().filter(|(_, at)| meets(at));
    partitions.map(|(index, _)| ring.slots_of(index).count() as u32).sum()
}

/// These slots as a share of all keys, such as `12.5 %`. It is rounded up, so that a few are not none.
pub(crate) fn percent(slots: u32) -> String {
    format!("{} %", (1_000.0 * f64::from(slots) / f64::from(SLOTS)).ceil() / 10.0)
}
