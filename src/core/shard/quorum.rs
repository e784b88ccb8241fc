//! Counts the nodes that have a write on disk.
//!
//! Invariant: a node counts once, whatever it resends; a strict request counts replicas only; one fallback counts for a
//! replica, and none beside it, because fallbacks drop their hints once the replica has the write.
//! Not here: waiting, timers, which nodes to ask.

use std::collections::BTreeMap;

use crate::ring::MemberNumber;
use crate::rules::{Rule, holds};
use crate::wire::{Failure, FailureCode, Level};

/// How many of a key's replicas a level needs, if there are that many.
pub(super) fn replicas_needed(level: Level, replicas: usize) -> Result<usize, Failure> {
    let needed = level.needed(replicas);
    if (1..=replicas).contains(&needed) {
        return Ok(needed);
    }
    let message = format!(
        "level {level} needs {needed} replicas, and the key has {replicas}; nothing was done; use a lower level"
    );
    Err(Failure::new(FailureCode::Refused, message))
}

/// The problem when a level needs more replicas than can be reached.
pub(super) fn unreachable_message(level: Level, needed: usize, up: usize) -> String {
    let replicas = if needed == 1 { "replica" } else { "replicas" };
    let reachable = match up {
        0 => "none is".to_owned(),
        1 => "1 is".to_owned(),
        up => format!("{up} are"),
    };
    format!("level {level} needs {needed} {replicas}; {reachable} reachable")
}

/// The acknowledgements of one write.
#[derive(Debug, Clone)]
pub(super) struct Acks {
    needed: usize,
    strict: bool,
    /// Replicas that have the write, each once.
    replicas: Vec<MemberNumber>,
    /// Fallbacks, and the replica that each stands for. A coordinator that keeps hints stands for all of them.
    fallbacks: BTreeMap<MemberNumber, Option<MemberNumber>>,
}

impl Acks {
    /// No node has the write yet; `needed` must.
    pub(super) fn new(needed: usize, strict: bool) -> Self {
        Acks { needed, strict, replicas: Vec::new(), fallbacks: BTreeMap::new() }
    }

    /// Another write takes its place, which no node has yet.
    pub(super) fn clear(&mut self) {
        self.replicas.clear();
        self.fallbacks.clear();
    }

    /// A replica has the write on its synced disk.
    pub(super) fn add_replica(&mut self, member: MemberNumber) {
        if !self.replicas.contains(&member) || !holds(Rule::CountOnce) {
            self.replicas.push(member);
        }
        self.fallbacks.retain(|_, stands_for| *stands_for != Some(member));
    }

    /// A fallback keeps a hint of the write on its synced disk.
    pub(super) fn add_fallback(&mut self, member: MemberNumber, stands_for: Option<MemberNumber>) {
        if stands_for.is_none_or(|replica| !self.covers(replica)) {
            self.fallbacks.insert(member, stands_for);
        }
    }

    /// Whether a replica has the write, or a fallback that stands for it.
    pub(super) fn covers(&self, replica: MemberNumber) -> bool {
        self.replicas.contains(&replica)
            || self.fallbacks.values().any(|other| *other == Some(replica))
    }

    /// The replica set has changed, and perhaps how many must have the write. A hint on a current replica is no copy,
    /// and a member that joined the set again counts only when it has settled.
    pub(super) fn change_replica_set(
        &mut self,
        replica_set: &[MemberNumber],
        settling: Option<MemberNumber>,
        needed: usize,
    ) {
        self.replicas.retain(|replica| replica_set.contains(replica) && Some(*replica) != settling);
        self.fallbacks.retain(|fallback, _| !replica_set.contains(fallback));
        self.needed = needed;
    }

    /// How many replicas have the write.
    pub(super) fn replicas(&self) -> u8 {
        saturating_u8(self.replicas.len())
    }

    /// How many fallbacks keep a hint of it.
    pub(super) fn fallbacks(&self) -> u8 {
        saturating_u8(self.fallbacks.len())
    }

    /// How many nodes must have it.
    pub(super) fn needed(&self) -> u8 {
        saturating_u8(self.needed)
    }

    /// Whether as many nodes have it as the level needs.
    pub(super) fn is_met(&self) -> bool {
        let fallbacks_count = !self.strict || !holds(Rule::StrictOwners);
        let fallbacks = if fallbacks_count { self.fallbacks.len() } else { 0 };
        self.replicas.len() + fallbacks >= self.needed
    }
}

fn saturating_u8(count: usize) -> u8 {
    u8::try_from(count).unwrap_or(u8::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::without;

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
    fn two_who_stand_for_one_owner_count_once() {
        let mut acks = Acks::new(3, false);
        acks.add_replica(A);
        acks.add_fallback(F, Some(B));
        acks.add_fallback(MemberNumber(8), Some(B));
        assert!(!acks.is_met(), "both let go of their hints once the owner has it");
    }

    #[test]
    fn an_owner_and_who_stands_for_it_count_once() {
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
            assert!(!acks.is_met(), "the fallback lets go of its hint once the owner has it");
        }
    }
}
