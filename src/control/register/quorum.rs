//! Quorums of a ring's [voters](Ring::voters): a majority, or exactly half if that half includes the
//! oldest voter.
//!
//! Invariant: any two quorums of one ring overlap. That is all that Paxos needs, because the ring alone
//! says who votes on the next one.

use ringdove_protocol::ring::{Member, NodeId, Ring};
use ringdove_protocol::rules::{Rule, holds};

/// The oldest voter: by the epoch in which it joined, then by number.
fn oldest(ring: &Ring) -> Option<&Member> {
    ring.voters().min_by_key(|member| (member.since, member.number))
}

/// Whether the members for which `has` is true are a quorum of the ring. In a ring of two, the
/// older member alone is one.
pub fn quorum(ring: &Ring, has: impl Fn(NodeId) -> bool) -> bool {
    let voters = ring.voters().count();
    let count = ring.voters().filter(|member| has(member.id)).count();
    let half = 2 * count == voters;
    // Two halves need not overlap, but two halves that both contain the oldest member do.
    let with_oldest = || oldest(ring).is_some_and(|member| has(member.id));
    2 * count > voters || (half && (with_oldest() || !holds(Rule::OldestHalf)))
}

#[cfg(test)]
mod tests {
    use super::super::tests::ring_of;
    use super::*;

    #[test]
    fn two_quorums_meet() {
        for size in 1..=7_u32 {
            let ring = ring_of(&(1..=size).map(u128::from).collect::<Vec<_>>());
            let quorums: Vec<u32> = (0..1 << size)
                .filter(|set| quorum(&ring, |id| set & (1 << (id.0 - 1)) != 0))
                .collect();
            assert!(quorums.contains(&((1 << size) - 1)), "all of {size} can decide");
            for (a, b) in quorums.iter().flat_map(|a| quorums.iter().map(move |b| (a, b))) {
                assert_ne!(a & b, 0, "{a:b} and {b:b} of {size} do not meet");
            }
        }
    }
}
