//! Slots that pairs of members share.
//!
//! When a member leaves, its partitions go to members that do not hold them yet. If the same few
//! members share many partitions, some members cannot get their share of those, and other
//! partitions have to move for balance alone. So the planner makes replica sets differ from each
//! other. This also spreads the data at risk when two members fail together.
//!
//! Invariant: the count of a pair is symmetric. `balance` uses the counts to choose members.

/// With more members replica sets differ anyway, and the pairs would take much memory.
const MEMBERS_MAX: usize = 2048;

/// An index into the ring's list of members.
pub(super) type MemberIndex = usize;

/// Slots by pair of members.
#[derive(Debug)]
pub(super) struct Pairs {
    members: usize,
    slots: Vec<u32>,
}

impl Pairs {
    /// No pair shares a slot yet.
    pub fn new(members: usize) -> Self {
        let members = if members > MEMBERS_MAX { 0 } else { members };
        Pairs { members, slots: vec![0; members * members] }
    }

    /// Adds `slots`, maybe negative, to a member's pair with each of `others`.
    pub fn count(
        &mut self,
        member: MemberIndex,
        others: impl Iterator<Item = MemberIndex>,
        slots: i32,
    ) {
        if self.members == 0 {
            return;
        }
        for other in others.filter(|other| *other != member) {
            for at in [member * self.members + other, other * self.members + member] {
                self.slots[at] = self.slots[at].saturating_add_signed(slots);
            }
        }
    }

    /// The sum of the slots that a member shares with each of these.
    pub fn with(&self, member: MemberIndex, others: impl Iterator<Item = MemberIndex>) -> u32 {
        if self.members == 0 {
            return 0;
        }
        others.map(|other| self.slots[member * self.members + other]).sum()
    }
}
