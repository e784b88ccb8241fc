//! Quorum counting: which nodes have a write on disk, and whether they meet its level.
//!
//! Invariants:
//!
//! - A node counts once, however often it answers.
//! - A strict write counts only replicas. A sloppy write also counts fallbacks that keep a hint.
//! - A replica and the fallbacks that stand in for it count once together, because a fallback drops
//!   its hint as soon as the replica has the write.
//!
//! Not here: waiting, timers, and the choice of nodes to ask (`put`).

pub(super) mod zones;

use std::collections::BTreeMap;

use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{FailureReason, Level, literal};

/// Returns how many of a key's replicas a level needs, or a failure if the key has too few.
pub(super) fn replicas_needed(level: Level, replicas: usize) -> Result<usize, FailureReason> {
    let needed = level.needed(replicas);
    if (1..=replicas).contains(&needed) {
        return Ok(needed);
    }
    Err(literal::LevelTooHigh { level, needed, replicas }.build())
}

/// The acknowledgements of one write.
#[derive(Debug, Clone)]
pub(super) struct Acks {
    needed: usize,
    strict: bool,
    /// The replicas that have acknowledged the write, without duplicates.
    replicas: Vec<MemberNumber>,
    /// The fallbacks that keep a hint, each with the replica that it stands in for. `None` marks a
    /// coordinator that keeps hints for all replicas.
    fallbacks: BTreeMap<MemberNumber, Option<MemberNumber>>,
}

impl Acks {
    /// Starts the count for a write that `needed` nodes must acknowledge.
    pub(super) fn new(needed: usize, strict: bool) -> Self {
        Acks { needed, strict, replicas: Vec::new(), fallbacks: BTreeMap::new() }
    }

    /// Forgets all acknowledgements, for a write that is sent anew.
    pub(super) fn clear(&mut self) {
        self.replicas.clear();
        self.fallbacks.clear();
    }

    /// Counts a replica that has the write durably.
    pub(super) fn add_replica(&mut self, member: MemberNumber) {
        if !self.replicas.contains(&member) || !holds(Rule::CountOnce) {
            self.replicas.push(member);
        }
        // A hint for this replica will be dropped on delivery, so it is no additional copy.
        self.fallbacks.retain(|_, stands_for| *stands_for != Some(member));
    }

    /// Counts a fallback that has a hint of the write durably.
    pub(super) fn add_fallback(&mut self, member: MemberNumber, stands_for: Option<MemberNumber>) {
        // All hints for one replica end up as the same copy, so only the first counts.
        if stands_for.is_none_or(|replica| !self.covers(replica)) {
            self.fallbacks.insert(member, stands_for);
        }
    }

    /// Whether this replica is counted already, by itself or through a fallback.
    pub(super) fn covers(&self, replica: MemberNumber) -> bool {
        self.replicas.contains(&replica)
            || self.fallbacks.values().any(|other| *other == Some(replica))
    }

    /// Adapts the count to a new replica set, which may also change how many nodes are needed.
    pub(super) fn change_replica_set(
        &mut self,
        replica_set: &[MemberNumber],
        settling: Option<MemberNumber>,
        needed: usize,
    ) {
        // A member that has joined the set again counts only after it has settled.
        self.replicas.retain(|replica| replica_set.contains(replica) && Some(*replica) != settling);
        // A fallback that has become a replica holds the write only as a hint, which reads do not
        // see. It must acknowledge as a replica.
        self.fallbacks.retain(|fallback, _| !replica_set.contains(fallback));
        self.needed = needed;
    }

    /// How many replicas have the write.
    pub(super) fn replicas(&self) -> u8 {
        saturating_u8(self.replicas.len())
    }

    /// How many fallbacks keep a hint of the write.
    pub(super) fn fallbacks(&self) -> u8 {
        saturating_u8(self.fallbacks.len())
    }

    /// How many nodes must have the write.
    pub(super) fn needed(&self) -> u8 {
        saturating_u8(self.needed)
    }

    /// Whether fallbacks count.
    pub(super) fn is_sloppy(&self) -> bool {
        !self.strict || !holds(Rule::StrictOwners)
    }

    /// Whether at least one node has the write that counts for its level.
    pub(super) fn has_any(&self) -> bool {
        self.counted() > 0
    }

    /// The replicas and fallbacks that a short reply names: only those that count, and together
    /// fewer than are needed. That is how a client recognizes such a reply.
    pub(super) fn below_level(&self) -> (u8, u8) {
        let total = saturating_u8(self.counted()).min(self.needed().saturating_sub(1));
        let replicas = self.replicas().min(total);
        (replicas, total - replicas)
    }

    /// Whether enough nodes have the write for its level.
    pub(super) fn is_met(&self) -> bool {
        self.counted() >= self.needed
    }

    fn counted(&self) -> usize {
        let fallbacks = if self.is_sloppy() { self.fallbacks.len() } else { 0 };
        self.replicas.len() + fallbacks
    }
}

fn saturating_u8(count: usize) -> u8 {
    u8::try_from(count).unwrap_or(u8::MAX)
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::rules::without;

    use super::*;

    const A: MemberNumber = MemberNumber(1);
    const B: MemberNumber = MemberNumber(2);
    const F: MemberNumber = MemberNumber(9);

    #[test]
    fn a_node_counts_once() {
        let twice = || {
            let mut acks = Acks::new(2, false);
            acks.add_replica(A);
            acks.add_replica(A);
            acks.is_met()
        };
        assert!(!twice());
        assert!(without(Rule::CountOnce, twice), "the rule is what keeps it from counting");
    }

    #[test]
    fn strict_counts_replicas_only() {
        let with = |strict| {
            let mut acks = Acks::new(2, strict);
            acks.add_replica(A);
            acks.add_fallback(F, Some(B));
            acks.is_met()
        };
        assert!(with(false));
        assert!(!with(true));
        assert!(without(Rule::StrictOwners, || with(true)));
        let mut acks = Acks::new(2, true);
        acks.add_replica(A);
        acks.add_replica(B);
        assert!(acks.is_met());
    }

    #[test]
    fn two_fallbacks_for_one_replica_count_once() {
        let mut acks = Acks::new(3, false);
        acks.add_replica(A);
        acks.add_fallback(F, Some(B));
        acks.add_fallback(MemberNumber(8), Some(B));
        assert!(!acks.is_met(), "both let go of their hints once the replica has it");
    }

    #[test]
    fn a_replica_and_its_fallback_count_once() {
        for late in [false, true] {
            let mut acks = Acks::new(3, false);
            acks.add_replica(A);
            if late {
                acks.add_fallback(F, Some(B));
                acks.add_replica(B);
            } else {
                acks.add_replica(B);
                acks.add_fallback(F, Some(B));
            }
            assert!(!acks.is_met(), "the fallback lets go of its hint once the replica has it");
        }
    }
}
