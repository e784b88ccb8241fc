//! Members that leave, or have left, and what they keep.
//!
//! Invariant: each problem says how it ends. `ring::steps` decides when a member may be removed.

use ringdove_protocol::ring::{Away, MemberNumber, Partition};

use super::diagnosis::Diagnosis;
use super::kinds::Problem;
use super::{Found, Subject};
use crate::register::quorum;

impl Diagnosis<'_> {
    /// Reports a leaving member that answers and has no partitions left, with what still keeps it.
    pub(crate) fn leaving_without_data(&self, number: MemberNumber) -> Option<Found> {
        let has_part = |at: &Partition| {
            at.is_party(number) || at.goal.iter().flatten().any(|replica| *replica == number)
        };
        if !self.is_up(number) || self.ring.partitions.iter().any(has_part) {
            return None;
        }
        let down = self.all_down();
        let (name, back) = (self.name(number), self.recovery_advice(&down, false));
        if !self.decides_without(number) {
            return Some(Problem::LeavingNeeded { name, back }.of(Subject::Members(down)));
        }
        let members = [number].into_iter().chain(down.iter().copied()).collect();
        let problem = Problem::LeavingWithHints { name, down: self.names(&down), back };
        Some(problem.of(Subject::Members(members)))
    }

    /// A member that left while it was down.
    pub(crate) fn left_away(&self, away: &Away, is_rolled_back: bool) -> Found {
        // Another node may have its name by now.
        let id = format!("{:.8}", away.id.to_string());
        let is_taken = self.ring.members.iter().any(|member| member.name == away.name);
        let name = if is_taken { format!("The former {}", away.name) } else { away.name.clone() };
        Problem::LeftWhileDown { name, id, is_rolled_back }.of_member(away.number)
    }

    /// Whether the members that answer would be a quorum of a ring without this member.
    fn decides_without(&self, number: MemberNumber) -> bool {
        let mut left = self.ring.clone();
        left.members.retain(|member| member.number != number);
        quorum(&left, |id| left.member_by_id(id).is_some_and(|member| self.is_up(member.number)))
    }
}
