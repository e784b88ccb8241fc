//! Plans the replica sets of a ring.
//!
//! The planner turns a ring, whose members have a weight and a zone and may be leaving, into a
//! target for every partition:
//!
//! 1. The largest partitions are split until there are [`PARTITIONS_PER_MEMBER`] for each member
//!    that stays. A split moves no data.
//! 2. Replicas are removed from leaving members, from sets that are too large, and from zones that
//!    repeat.
//! 3. Missing replicas go to the members furthest below their quota, and are redirected along
//!    augmenting paths while that costs nothing.
//! 4. The remaining imbalance is evened out one replica at a time, so that nothing moves twice and
//!    replica sets differ from each other.
//!
//! Each replica set is chosen by itself, not by walking along tokens, which keeps this simple. The
//! explicit table is an idea of Garage's layout and of Dynamo (SOSP 2007, 6.2, strategy 3).
//!
//! Invariants:
//!
//! - Planning is pure and deterministic.
//! - A replica set has `copies` distinct members that stay, or all of them if there are fewer. No
//!   zone repeats more often than it must. If copies are counted by zone, the first holds for each
//!   zone by itself.
//! - A partition with a change in progress is not split, and is planned from the replica set that
//!   it is changing to.
//! - Nothing moves because a member is merely down. But a down member gets no new partitions, which
//!   could make no progress, unless the others are too few.
//!
//! `steps` takes partitions to their targets.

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
    /// Every partition after the splits, by ascending first slot.
    pub partitions: Vec<Planned>,
    /// The slots that each member should hold, by ascending number; fractional. Down members gain
    /// none.
    pub ideal: Vec<f64>,
    /// How many replicas of a set may be in one zone: 1 where all can be in different zones.
    pub zone_repeats: usize,
}

/// The target of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Planned {
    /// The partition's first slot.
    pub first: Slot,
    /// How many slots it has.
    pub slots: u16,
    /// The planned replica set. Members that stay keep their positions, and a new member takes the
    /// position of one that goes.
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
    // Partitions are never merged. A ring that has shrunk has many per member, and may still split
    // a few.
    let many = draft.parts.len() + balance::EXTRA_PARTS_PER_MEMBER * staying;
    let most = many.max(balance::MAX_PARTS_PER_MEMBER * staying).min(usize::from(SLOTS));
    draft.pass_on(most);
    draft.even_out(most);
    let partitions = draft.planned(ring);
    let zone_repeats = quota.zone_limits.iter().copied().max().unwrap_or(1);
    Some(Target { partitions, zone_repeats, ideal: quota.slots })
}
