//! Redirects replicas that this plan moves anyway, which costs nothing, until the loads are even.
//!
//! A replica that is new in this plan may as well go to another member. Often the member that lacks
//! slots already has that partition. Then a third member takes it and passes on another of its own
//! new replicas, and so on. This is an augmenting path (Ford, Fulkerson 1956). Only imbalance that
//! no such path removes costs an extra move, in `balance`.
//!
//! Invariants: every path takes slots from a member with too many to one with too few, and leaves
//! the load of those in between unchanged, so the process ends. Partitions with a change in
//! progress are left alone.

use std::collections::VecDeque;

use super::draft::Draft;
use super::pairs::MemberIndex;

/// Paths are searched only while the number of new replicas times members is at most this. Beyond
/// it, only direct transfers are made.
const PAIRS_MAX: usize = 1 << 20;

/// One edge of a path: a new replica of a partition goes to another member.
#[derive(Debug, Clone, Copy)]
struct Pass {
    at: usize,
    from: MemberIndex,
    to: MemberIndex,
}

impl Draft<'_> {
    /// Redirects new replicas until no path leads from a member above its quota to one below it.
    /// Splits partitions until there are `most`.
    pub(super) fn pass_on(&mut self, most: usize) {
        let new = (0..self.parts.len()).flat_map(|at| self.new_replicas(at)).count();
        if new.saturating_mul(self.load.len()) > PAIRS_MAX {
            return;
        }
        let mut stuck = vec![false; self.load.len()];
        while let Some(from) = self.fullest(&stuck) {
            match self.path(from, most) {
                Some(path) => self.follow(&path),
                None => stuck[from] = true,
            }
        }
    }

    /// A part's new members.
    fn new_replicas(&self, at: usize) -> impl Iterator<Item = MemberIndex> {
        let part = &self.parts[at];
        part.replicas().filter(|replica| !part.base.contains(replica))
    }

    /// The member most above quota, by 1 or more.
    fn fullest(&self, stuck: &[bool]) -> Option<MemberIndex> {
        let members = (0..self.load.len()).filter(|at| !stuck[*at] && self.excess(*at) >= 1.0);
        members.max_by(|a, b| self.excess(*a).total_cmp(&self.excess(*b)).then(b.cmp(a)))
    }

    /// The shortest path of new replicas from `from` to a member that lacks slots, by breadth-first
    /// search.
    fn path(&self, from: MemberIndex, most: usize) -> Option<Vec<Pass>> {
        let mut came: Vec<Option<Pass>> = vec![None; self.load.len()];
        let mut next = VecDeque::from([from]);
        while let Some(giver) = next.pop_front() {
            for to in 0..self.load.len() {
                if to == from || came[to].is_some() || self.quota.slots[to] <= 0.0 {
                    continue;
                }
                let path = trace(&came, from, giver);
                // Every edge of the path may split a partition.
                if self.parts.len() + path.len() >= most {
                    return None;
                }
                let Some(at) = self.movable_part(giver, to, &path) else { continue };
                came[to] = Some(Pass { at, from: giver, to });
                if self.excess(to) <= -1.0 {
                    return Some(trace(&came, from, to));
                }
                next.push_back(to);
            }
        }
        None
    }

    /// The largest partition, not yet on the path, of which `giver` has a new replica that `to`
    /// could take.
    fn movable_part(&self, giver: MemberIndex, to: MemberIndex, path: &[Pass]) -> Option<usize> {
        let fits = |at: &usize| {
            let part = &self.parts[*at];
            part.splittable
                && !part.base.contains(&giver)
                && self.fits(part, to, Some(giver))
                && path.iter().all(|pass| pass.at != *at)
        };
        let held = self.held[giver].iter().copied().filter(fits);
        held.max_by_key(|at| self.parts[*at].slots)
    }

    /// Passes as many slots along a path as both ends and every part on it allow.
    fn follow(&mut self, path: &[Pass]) {
        let (first, last) = (path[0].from, path[path.len() - 1].to);
        let both = self.excess(first).min(-self.excess(last)).round() as u16;
        let least = path.iter().map(|pass| self.parts[pass.at].slots).min();
        let slots = least.unwrap_or(1).min(both).max(1);
        for Pass { at, from, to } in path {
            if self.parts[*at].slots > slots {
                self.cut_off(*at, slots);
            }
            let position = self.position_of(*at, *from);
            self.assign(*at, position, *to);
        }
    }
}

/// The path from `from` to `to`.
fn trace(came: &[Option<Pass>], from: MemberIndex, to: MemberIndex) -> Vec<Pass> {
    let (mut path, mut at) = (Vec::new(), to);
    while at != from {
        let Some(pass) = came[at] else { break };
        path.push(pass);
        at = pass.from;
    }
    path.reverse();
    path
}
