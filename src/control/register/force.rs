//! The operator's last resort: the next ring without a quorum.
//!
//! When a majority of a ring's members is gone for good, no next ring can be decided. An operator
//! who knows that they are gone, and that no other part of the cluster still runs, can force an
//! epoch among the remaining members. The new ring has a new *lineage*. Nodes that know it refuse
//! earlier lineages with an alarm, so the side that was given up cannot come back and act as if
//! nothing had happened.
//!
//! Invariants: only this module and `refound` make a ring without a quorum, and a node never forces
//! one by itself. Partitions that lost replicas get goals in the forced ring, so that they are
//! replicated again at once.

use std::collections::BTreeSet;

use ringdove_protocol::ring::steps::set_goals;
use ringdove_protocol::ring::{Epoch, Member, MemberNumber, NodeId, Partition, Ring};
use ringdove_protocol::wire::control::ControlMessage;
use thiserror::Error;

use super::{Output, Register, highest};

/// How far a forced epoch jumps ahead. The side that was given up never gets that far.
pub(super) const FORCED_EPOCH_JUMP: u32 = 1_000_000;

/// Why nothing was forced. Nothing happened.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ForceError {
    /// There is no ring to begin with.
    #[error("this node has no ring")]
    NoRing,
    /// A named node is not a member, or this node itself is not named.
    #[error("the members left must be members of the ring, and this node one of them")]
    NotLeft,
    /// The epoch or the lineage would overflow.
    #[error("no more epochs can be forced")]
    TooOften,
}

impl Register {
    /// Makes the next ring of only these members, and sends it to them.
    pub fn force(
        &mut self,
        left: &BTreeSet<NodeId>,
        out: &mut Vec<Output>,
    ) -> Result<Epoch, ForceError> {
        let Some(ring) = self.kept.ring.clone() else { return Err(ForceError::NoRing) };
        let known = left.iter().all(|id| ring.member_by_id(*id).is_some());
        if !known || !left.contains(&self.me) || ring.member_by_id(self.me).is_none() {
            return Err(ForceError::NotLeft);
        }
        let next = forced(&ring, left)?;
        let epoch = next.epoch;
        let sentence = format!(
            "an operator forced epoch {epoch} with {} of {} members; the others are out",
            next.members.len(),
            ring.members.len()
        );
        out.push(Output::Say(log::Level::Error, sentence));
        // Forcing is how an operator resolves a fork.
        self.fork = None;
        self.learn(next.clone(), out);
        for id in left.iter().filter(|id| **id != self.me) {
            out.push(Output::Tell(*id, ControlMessage::Ring(Box::new(next.clone()))));
        }
        Ok(epoch)
    }
}

/// The ring that is forced after this one, with only the members that are `left`.
pub(crate) fn forced(ring: &Ring, left: &BTreeSet<NodeId>) -> Result<Ring, ForceError> {
    if left.is_empty() {
        return Err(ForceError::NotLeft);
    }
    let epoch = ring.epoch.0.checked_add(FORCED_EPOCH_JUMP).ok_or(ForceError::TooOften)?;
    let lineage = ring.lineage.checked_add(1).ok_or(ForceError::TooOften)?;
    let mut next = restricted_to(ring, left, Epoch(epoch), lineage);
    // Every member left gets partitions, whether it answers just now or not.
    set_goals(&mut next, |_| true);
    Ok(next)
}

/// The ring restricted to the members that are `left`. A partition keeps its replicas among them.
/// One that has none is given to as many members as it should have copies.
pub(super) fn restricted_to(
    ring: &Ring,
    left: &BTreeSet<NodeId>,
    epoch: Epoch,
    lineage: u16,
) -> Ring {
    let members: Vec<_> =
        ring.members.iter().filter(|member| left.contains(&member.id)).cloned().collect();
    let here = |number: &MemberNumber| members.iter().any(|member| member.number == *number);
    let partition = |(index, old): (usize, &Partition)| {
        let replica_set: Vec<_> = old.row.iter().copied().filter(here).collect();
        // An unaffected partition keeps its epoch, so its requests are not fenced.
        if replica_set == old.row && old.change.is_none() && old.goal.is_none() {
            let former = old.former.iter().copied().filter(here).collect();
            return Partition { former, origin: Vec::new(), ..old.clone() };
        }
        let replica_set =
            if replica_set.is_empty() { fresh_set(ring, &members, index) } else { replica_set };
        // Other members with a full or partial copy become former replicas, so that they keep it
        // until the replicas have pulled it.
        let lingers = |number: &MemberNumber| here(number) && !replica_set.contains(number);
        let former = old.parties().into_iter().filter(lingers).collect();
        // A step in progress is dropped, because it may wait for a member that is gone.
        Partition { since: epoch, former, ..Partition::settled(old.first, replica_set) }
    };
    let partitions = ring.partitions.iter().enumerate().map(partition).collect();
    let (previous, highest) = (ring.hash(), highest(ring));
    // The others' disks may turn up after all, with data that only they have.
    let out = ring.left_behind(|member| !left.contains(&member.id));
    let away = ring.away.iter().cloned().chain(out).collect();
    let mut next =
        Ring { epoch, previous, members, partitions, highest, lineage, away, ..ring.clone() };
    next.forget_departed();
    next
}

/// A replica set for a partition that has lost all its replicas: the next members from `index` on,
/// as far as their zones have copies.
fn fresh_set(ring: &Ring, members: &[Member], index: usize) -> Vec<MemberNumber> {
    let in_turn = || (0..members.len()).map(|place| &members[(index + place) % members.len()]);
    let mut set = Vec::new();
    for member in in_turn() {
        let copies = ring.placement.by_zone.get(&member.zone).copied().unwrap_or(0);
        if ring.count_in(&set, Some(&member.zone)) < usize::from(copies) {
            set.push(member.number);
        }
    }
    // If no zone with copies is left, the partition still needs replicas.
    if set.is_empty() {
        set.extend(in_turn().take(ring.settings.copies.into()).map(|member| member.number));
    }
    set
}
