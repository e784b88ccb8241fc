//! Evens out the load: members above their quota give replicas to members below it.
//!
//! Invariants: every step brings its two members, taken together, closer to their quotas, so the
//! process ends. A replica that is new in this plan moves first, because redirecting it costs
//! nothing.

use std::cmp::Reverse;

use super::draft::Draft;
use super::pairs::MemberIndex;

/// The most partitions per member that splitting for balance may create.
pub(super) const MAX_PARTS_PER_MEMBER: usize = 24;
/// How many more partitions per member may be created if there are that many already.
pub(super) const EXTRA_PARTS_PER_MEMBER: usize = 4;

/// How far from its quota a member may stay: 1%, or half a slot if that is more.
const TOLERANCE: f64 = 0.01;

/// How many others are tried for a detour through a third member.
const MAX_DETOURS: usize = 4;

impl Draft<'_> {
    /// Moves replicas until all members are near their quota, or no move helps. Splits partitions
    /// until there are `most`.
    pub(super) fn even_out(&mut self, most: usize) {
        let mut stuck = vec![false; self.load.len()];
        while let Some(member) = self.furthest(&stuck) {
            stuck[member] = !self.rebalance_member(member, most);
        }
    }

    /// Brings a member closer to its quota by one transfer, with the most unbalanced partner that
    /// allows one. Returns whether it did.
    fn rebalance_member(&mut self, member: MemberIndex, most: usize) -> bool {
        let over = self.excess(member) > 0.0;
        let mut tried = vec![false; self.load.len()];
        let mut pairs = Vec::new();
        tried[member] = true;
        while let Some(other) = self.other_side(over, &tried) {
            tried[other] = true;
            let (from, to) = if over { (member, other) } else { (other, member) };
            // A slot is the smallest unit, so a transfer could not narrow this gap.
            if self.excess(from) - self.excess(to) <= 1.0 {
                break;
            }
            if self.transfer(from, to, most) {
                return true;
            }
            pairs.push((from, to));
        }
        pairs.into_iter().take(MAX_DETOURS).any(|(from, to)| self.transfer_via_third(from, to))
    }

    /// The member furthest from its quota, beyond tolerance.
    fn furthest(&self, stuck: &[bool]) -> Option<MemberIndex> {
        let away = |member: &MemberIndex| self.excess(*member).abs();
        let beyond = |member: &MemberIndex| {
            !stuck[*member] && away(member) > (TOLERANCE * self.quota.slots[*member]).max(0.5)
        };
        let rate = |member: &MemberIndex| self.excess_rate(*member).abs();
        let members = (0..self.load.len()).filter(|member| self.quota.slots[*member] > 0.0);
        members.filter(beyond).max_by(|a, b| rate(a).total_cmp(&rate(b)).then(b.cmp(a)))
    }

    /// The untried member that is furthest from its quota in the opposite direction, in slots.
    fn other_side(&self, over: bool, tried: &[bool]) -> Option<MemberIndex> {
        let away = |member: &MemberIndex| self.excess(*member) * if over { -1.0 } else { 1.0 };
        let members = (0..self.load.len()).filter(|m| !tried[*m] && self.quota.slots[*m] > 0.0);
        members.max_by(|a, b| away(a).total_cmp(&away(b)).then(b.cmp(a)))
    }

    /// Transfers one replica from `from` to `to`, if that helps. It is a whole partition of a
    /// fitting size, or a piece split off a larger one.
    fn transfer(&mut self, from: MemberIndex, to: MemberIndex, most: usize) -> bool {
        let apart = self.excess(from) - self.excess(to);
        let (spare, lack) = (self.excess(from).max(0.0), (-self.excess(to)).max(0.0));
        let wanted = if spare.min(lack) >= 1.0 { spare.min(lack) } else { apart / 2.0 };
        let wanted = wanted.round().max(1.0);
        let fitting = |at: &usize| self.fits(&self.parts[*at], to, Some(from));
        let size = |at: usize| f64::from(self.parts[at].slots);
        // Prefer partitions whose transfer copies no extra data, then those whose replicas share
        // little with `to`, then the largest that fits.
        let free = |at: usize| {
            let base = &self.parts[at].base;
            base.contains(&to) || !base.contains(&from)
        };
        let alike = |at: usize| self.in_common(at, to, from);
        let rank = |at: usize| (free(at), Reverse(alike(at)), self.parts[at].slots, spread(at, to));
        let held = self.held[from].iter().copied();
        let fitting: Vec<usize> = held.filter(fitting).collect();
        let best =
            fitting.iter().copied().filter(|at| size(*at) <= wanted).max_by_key(|at| rank(*at));
        let whole = |at: &usize| self.parts[*at].splittable && self.parts.len() < most;
        let cut = fitting.iter().copied().filter(|at| size(*at) > wanted).filter(whole);
        let cut =
            cut.min_by_key(|at| (!free(*at), alike(*at), self.parts[*at].slots, spread(*at, to)));
        // As a last resort overshoot, as long as the gap between the two members still narrows.
        let least = fitting.iter().copied().filter(|at| size(*at) < apart);
        let least = least.min_by_key(|at| (self.parts[*at].slots, spread(*at, to)));
        let at = match (best, cut, least) {
            (Some(at), _, _) => at,
            (None, Some(at), _) => {
                self.cut_off(at, wanted as u16);
                at
            }
            (None, None, Some(at)) => at,
            (None, None, None) => return false,
        };
        let position = self.position_of(at, from);
        self.assign(at, position, to);
        true
    }

    /// Transfers a replica from `from` to a third member, which gives an equally large one to `to`.
    /// Used where zones forbid a direct transfer.
    fn transfer_via_third(&mut self, from: MemberIndex, to: MemberIndex) -> bool {
        let apart = self.excess(from) - self.excess(to);
        let fits = |at: usize, giver, taker| self.fits(&self.parts[at], taker, Some(giver));
        let found = (0..self.load.len()).find_map(|middle| {
            let second = self.held[middle].iter().copied().filter(|at| fits(*at, middle, to));
            let second: Vec<usize> = second.collect();
            let first = self.held[from].iter().copied().filter(|at| fits(*at, from, middle));
            let mut pairs = first.flat_map(|at| second.iter().map(move |other| (at, *other)));
            let parts = pairs.find(|(a, b)| {
                let (a, b) = (f64::from(self.parts[*a].slots), f64::from(self.parts[*b].slots));
                a == b && a < apart
            })?;
            (middle != from && middle != to && parts.0 != parts.1).then_some((middle, parts))
        });
        let Some((middle, (first, second))) = found else {
            return false;
        };
        let in_first = self.position_of(first, from);
        let in_second = self.position_of(second, middle);
        self.assign(first, in_first, middle);
        self.assign(second, in_second, to);
        true
    }

    pub(super) fn position_of(&self, at: usize, member: MemberIndex) -> usize {
        let position =
            self.parts[at].replica_set.iter().position(|replica| *replica == Some(member));
        position.expect("a member that holds a partition is in its replica set")
    }
}

/// Hashes a partition and a member to break ties, so that a member shares partitions with many
/// others.
fn spread(at: usize, member: MemberIndex) -> u64 {
    let mut x = (at as u64) << 20 ^ member as u64;
    // The finaliser of SplitMix64 (Steele, Lea, Flood, OOPSLA 2014).
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}
