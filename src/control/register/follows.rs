//! The rules for a ring that comes after another.
//!
//! Invariants: member numbers and the indexes of retired actor IDs are never reused, because that
//! could not be undone. A partition changes by one replica and one step at a time. Whether a change
//! is useful is for the planner to say.

use ringdove_protocol::ring::steps::replica_sets_follow;
use ringdove_protocol::ring::{Epoch, Ring, RingError};

/// The highest member number that this ring or an earlier one has assigned.
pub fn highest(ring: &Ring) -> u16 {
    let now = ring.members.iter().map(|member| member.number.0).max().unwrap_or(0);
    now.max(ring.highest)
}

/// The next ring without any change. Every proposal starts from it.
pub fn successor(ring: &Ring) -> Ring {
    let (epoch, previous) = (Epoch(ring.epoch.0 + 1), ring.hash());
    Ring { epoch, previous, highest: highest(ring), ..ring.clone() }
}

/// Whether `next` may be the ring after `ring`.
pub fn follows(next: &Ring, ring: &Ring) -> Result<(), RingError> {
    let refuse = |why: &str| Err(RingError(why.to_owned()));
    next.check()?;
    if next.cluster != ring.cluster || next.secret != ring.secret {
        return refuse("it is of another cluster than the one before");
    }
    if next.lineage != ring.lineage {
        return refuse("only an operator begins a new lineage");
    }
    if next.epoch.0 != ring.epoch.0 + 1 || next.previous != ring.hash() {
        return refuse("it does not follow the one before");
    }
    // Clocks and contexts refer to retired actors by a count, which means a prefix of this list.
    if !next.dead.actors().starts_with(ring.dead.actors()) {
        return refuse("it does not list the retired actors of the one before, in their order");
    }
    if !next.lost.starts_with(&ring.lost) {
        return refuse("it does not list the lost members of the one before, in their order");
    }
    // The data may already use the features of the newer protocol.
    if next.protocol < ring.protocol {
        return refuse("it has an older protocol than the one before");
    }
    if highest(next) < highest(ring) {
        return refuse("it forgets which member numbers were given");
    }
    for member in &next.members {
        match (ring.member(member.number), ring.member_by_id(member.id)) {
            (Some(old), _) if old.id == member.id && old.since == member.since => {}
            (Some(_), _) => return refuse("a member's number, id and age stay together"),
            (None, Some(_)) => return refuse("a member keeps its number"),
            // Actor IDs contain the member number, so its old dots would pass for the new member's.
            (None, None) if member.number.0 <= highest(ring) => {
                return refuse("a number that was given once is given again");
            }
            // Age picks the leader and breaks ties in quorums, so it cannot be claimed.
            (None, None) if member.since != next.epoch => {
                return refuse("a new member is as old as the ring that brings it in");
            }
            (None, None) => {}
        }
    }
    replica_sets_follow(next, ring)
}
