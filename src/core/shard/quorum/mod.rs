//! Quorum counting: which nodes have a write on disk, and whether they meet its level.
//!
//! Invariants:
//!
//! - A node counts once, however often it answers.
//! - Only replicas count for a level above `one`, because reads do not see hints ([`HintRole`]).
//!
//! Not here: waiting, timers, and the choice of nodes to ask (`put`).

pub(super) mod zones;

use std::collections::BTreeMap;

use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{FailureReason, Level, Options, literal};

/// Returns how many of a key's replicas a level needs, or a failure if the key has too few.
pub(super) fn replicas_needed(level: Level, replicas: usize) -> Result<usize, FailureReason> {
    let needed = level.needed(replicas);
    if (1..=replicas).contains(&needed) {
        return Ok(needed);
    }
    Err(literal::LevelTooHigh { level, needed, replicas }.build())
}

/// What a hint on a fallback does for the answer to a write. It is delivered in any case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HintRole {
    /// Nothing: the write needs replicas.
    None,
    /// It lets an available write succeed, with a short answer.
    Short,
    /// It meets the level, which is `one`.
    Level,
}

impl HintRole {
    /// The role for a write at this level, which may be strict.
    pub(super) fn of((level, strict): (Level, bool), options: Options) -> Self {
        if !holds(Rule::StrictOwners) || !strict && level.is_one() {
            HintRole::Level
        } else if !strict && options.available {
            HintRole::Short
        } else {
            HintRole::None
        }
    }
}

/// The acknowledgements of one write.
#[derive(Debug, Clone)]
pub(super) struct Acks {
    needed: usize,
    hint_role: HintRole,
    /// The replicas that have acknowledged the write, without duplicates.
    replicas: Vec<MemberNumber>,
    /// The fallbacks that keep a hint, each with the replica that it stands in for. `None` marks a
    /// coordinator that keeps hints for all replicas.
    fallbacks: BTreeMap<MemberNumber, Option<MemberNumber>>,
}

impl Acks {
    /// Starts the count for a write that `needed` nodes must acknowledge.
    pub(super) fn new(needed: usize, hint_role: HintRole) -> Self {
        Acks { needed, hint_role, replicas: Vec::new(), fallbacks: BTreeMap::new() }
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

    /// How many fallbacks keep a hint of the write that counts for its level.
    pub(super) fn fallbacks(&self) -> u8 {
        if self.hint_role == HintRole::Level { saturating_u8(self.fallbacks.len()) } else { 0 }
    }

    /// How many nodes must have the write.
    pub(super) fn needed(&self) -> u8 {
        saturating_u8(self.needed)
    }

    /// Whether a hint can make the write succeed.
    pub(super) fn takes_hints(&self) -> bool {
        self.hint_role != HintRole::None
    }

    /// Whether a replica has the write, or a fallback that may stand in for one.
    pub(super) fn has_any(&self) -> bool {
        self.disks() > 0
    }

    /// The replicas and fallbacks that a short reply names: only those that count, and together
    /// fewer than are needed. That is how a client recognizes such a reply.
    pub(super) fn below_level(&self) -> (u8, u8) {
        let total = saturating_u8(self.disks()).min(self.needed().saturating_sub(1));
        let replicas = self.replicas().min(total);
        (replicas, total - replicas)
    }

    /// Whether enough nodes have the write for its level.
    pub(super) fn is_met(&self) -> bool {
        self.replicas.len() + usize::from(self.fallbacks()) >= self.needed
    }

    fn disks(&self) -> usize {
        let fallbacks = if self.takes_hints() { self.fallbacks.len() } else { 0 };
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
            let mut acks = Acks::new(2, HintRole::None);
            acks.add_replica(A);
            acks.add_replica(A);
            acks.is_met()
        };
        assert!(!twice());
        assert!(without(Rule::CountOnce, twice), "the rule is what keeps it from counting");
    }

    #[test]
    fn a_hint_meets_only_level_one_and_makes_an_available_write_short() {
        let available = Options::NONE.with_available(true);
        let on_a_hint = |level: Level, strict, options| {
            let mut acks = Acks::new(level.needed(3), HintRole::of((level, strict), options));
            acks.add_fallback(F, Some(B));
            let alone = (acks.has_any(), acks.is_met());
            acks.add_replica(A);
            (alone, acks.is_met())
        };
        assert_eq!(on_a_hint(Level::Quorum, false, Options::NONE), ((false, false), false));
        assert_eq!(on_a_hint(Level::Quorum, false, available), ((true, false), false));
        assert_eq!(on_a_hint(Level::Quorum, true, available), ((false, false), false));
        assert_eq!(on_a_hint(Level::One, false, Options::NONE), ((true, true), true));
        assert_eq!(on_a_hint(Level::One, true, Options::NONE), ((false, false), true));
        assert!(without(Rule::StrictOwners, || on_a_hint(Level::Quorum, false, Options::NONE).1));
    }
}
