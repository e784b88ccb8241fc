//! Plans the replica sets of a ring.
//!
//! It turns a ring, whose members have a weight, a zone and may be leaving, into a target for every partition. First
//! the largest partitions are cut until there are [`PARTITIONS_PER_MEMBER`] for each member that stays; a cut is
//! metadata. Then replicas are taken from leaving members, from sets that are too large, and from zones that repeat.
//! Missing replicas go to the members that lack most, and are passed on along paths while that is free. The rest is
//! evened out replica by replica, from members with too much to those with too little, so that nothing moves twice, and
//! replica sets differ. Each set is chosen by itself, not by walking along tokens, which makes this simple: the
//! explicit table is an idea of Garage's layout and Dynamo (SOSP 2007, 6.2, strategy 3).
//!
//! Invariant: pure and deterministic; a replica set has distinct members that stay, as many as copies are wanted and
//! there are members; no zone repeats more often than it must. A partition with a change under way is not cut, and its
//! target follows from what it is changing to. Nothing moves because a member is merely down; but a down member gets no
//! new partitions, unless the others are too few, because these could not go on. Not here: the steps on the way
//! (`steps`).

mod augment;
mod balance;
mod draft;
mod pairs;
mod quota;
#[cfg(test)]
mod tests;

use super::{MemberNumber, PARTITIONS_PER_MEMBER, Ring, SLOTS, Slot};

use self::draft::Draft;
use self::quota::Quota;

/// The planner's target for a ring.
#[derive(Debug, Clone, PartialEq)]
pub struct Target {
    /// Every partition after the cuts, by ascending first slot.
    pub partitions: Vec<Planned>,
    /// The slots that each member should hold, by ascending number; fractional. Down members gain none.
    pub ideal: Vec<f64>,
    /// How many replicas of a set may be in one zone: 1 where all can be in different zones.
    pub zone_repeats: usize,
}

/// The target of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Planned {
    /// Its first slot.
    pub first: Slot,
    /// How many slots it has.
    pub slots: u16,
    /// Its replica set. Members that stay keep their seats; a new one takes the seat of one that goes.
    pub replica_set: Vec<MemberNumber>,
}

/// The slots that each member should hold, by ascending number, if all are up; fractional.
pub fn ideal(ring: &Ring) -> Vec<f64> {
    Quota::of(ring, |_| true).map_or_else(|| vec![0.0; ring.members.len()], |quota| quota.slots)
}

/// The target for a ring, given which members are up; `None` if no member stays.
pub fn plan(ring: &Ring, is_up: impl Fn(MemberNumber) -> bool) -> Option<Target> {
    let quota = Quota::of(ring, is_up)?;
    let staying = quota.slots.iter().filter(|slots| **slots > 0.0).count();
    let mut draft = Draft::of(ring, &quota);
    draft.cut(staying.saturating_mul(PARTITIONS_PER_MEMBER).min(usize::from(SLOTS)));
    draft.remove_excess_replicas();
    draft.fill();
    // Partitions are not joined again. A ring that shrinks has many, and may still cut a few.
    let many = draft.parts.len() + balance::EXTRA_PARTS_PER_MEMBER * staying;
    let most = many.max(balance::MAX_PARTS_PER_MEMBER * staying).min(usize::from(SLOTS));
    draft.pass_on(most);
    draft.even_out(most);
    let partitions = draft.planned(ring);
    Some(Target { partitions, zone_repeats: quota.zone_repeats, ideal: quota.slots })
}
