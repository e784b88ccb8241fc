//! Which member takes the place of which, and which members therefore vote on the next ring.
//!
//! Invariants: a replaced member is leaving. Its successor is a member that has not been replaced
//! itself, so every ring has a voter.

use serde::{Deserialize, Serialize};

use super::{Member, MemberNumber, Ring};
use crate::rules::{Rule, holds};

/// The record of a member that another one replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Replacement {
    /// The successor.
    pub by: MemberNumber,
    /// Whether the old member was down when it was replaced. It then has no vote.
    pub was_down: bool,
}

impl Ring {
    /// The member that replaces this one, if there is one.
    pub fn successor_of(&self, member: &Member) -> Option<&Member> {
        match self.placement.replaced.get(&member.number) {
            Some(replacement) => self.member(replacement.by),
            // A ring of an earlier protocol shows only the successors that have the member's name.
            None if member.leaving => self.members.iter().rfind(|later| member.became(later)),
            None => None,
        }
    }

    /// Whether a member counts for quorums of the members.
    ///
    /// A member that was replaced while it was down does not. Otherwise each wipe of a machine would
    /// add a voter that never answers. The answer depends on the ring alone, so all nodes agree on it.
    pub fn has_vote(&self, number: MemberNumber) -> bool {
        let is_succeeded = self.placement.replaced.get(&number).is_some_and(|it| it.was_down);
        !(is_succeeded && holds(Rule::SucceededHasNoVote))
    }

    /// The members that count for quorums of the members.
    pub fn voters(&self) -> impl Iterator<Item = &Member> + Clone {
        self.members.iter().filter(|member| self.has_vote(member.number))
    }

    /// Records that `new` replaces the leaving member `old`, and all members that `old` was replacing.
    pub fn record_replacement(&mut self, old: MemberNumber, new: MemberNumber, is_down: bool) {
        let replaced = &mut self.placement.replaced;
        replaced.values_mut().filter(|it| it.by == old).for_each(|it| it.by = new);
        let was_down = is_down || replaced.get(&old).is_some_and(|it| it.was_down);
        replaced.insert(old, Replacement { by: new, was_down });
    }

    /// Drops the records of members that have left the ring, or that no longer leave.
    pub fn forget_departed(&mut self) {
        let mut placement = std::mem::take(&mut self.placement);
        let is_member = |number: &MemberNumber| self.member(*number).is_some();
        let is_leaving = |number: &MemberNumber| self.member(*number).is_some_and(|it| it.leaving);
        placement.replaced.retain(|old, it| is_leaving(old) && is_member(&it.by));
        placement.next_zones.retain(|number, _| is_member(number));
        placement.planned_around.retain(|number| is_member(number) && !is_leaving(number));
        self.placement = placement;
    }

    /// Whether the records keep the invariants of this module.
    pub(super) fn has_valid_replacements(&self) -> bool {
        let replaced = &self.placement.replaced;
        let is_valid = |(old, it): (&MemberNumber, &Replacement)| {
            self.member(*old).is_some_and(|old| old.leaving)
                && self.member(it.by).is_some()
                && !replaced.contains_key(&it.by)
        };
        replaced.iter().all(is_valid)
    }
}
