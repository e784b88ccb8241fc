//! The operator's last resort: the next ring without a quorum.
//!
//! When a majority of a ring's members is gone for good, the next ring cannot be decided any more. An operator who
//! knows that they are gone, and that no other half of the cluster runs somewhere, forces an epoch among the members
//! left. The new ring has a new *lineage*: nodes that know it refuse earlier lineages, with an alarm, so the half that
//! was given up cannot come back and act as if nothing had happened.
//!
//! Invariant: only this and `refound` make a ring without a quorum, and a node never forces one by itself. Partitions
//! that lost replicas have goals from the start, so that they get new ones at once. Not here: the steps there.

use std::collections::BTreeSet;

use thiserror::Error;

use super::{Output, Register, highest};
use crate::ring::steps::set_goals;
use crate::ring::{Epoch, MemberNumber, NodeId, Partition, Ring};
use crate::wire::control::ControlMessage;

/// How far a forced epoch goes ahead: further than the side that was given up ever gets.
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
    /// It was forced too often.
    #[error("no more epochs can be forced")]
    TooOften,
}

impl Register {
    /// Makes the next ring of these members alone, and sends it to them.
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
        let epoch = ring.epoch.0.checked_add(FORCED_EPOCH_JUMP).ok_or(ForceError::TooOften)?;
        let lineage = ring.lineage.checked_add(1).ok_or(ForceError::TooOften)?;
        let mut next = restricted_to(&ring, left, Epoch(epoch), lineage);
        // Every member left gets partitions, whether it answers just now or not.
        set_goals(&mut next, |_| true);
        let sentence = format!(
            "an operator forced epoch {epoch} with {} of {} members; the others are out",
            next.members.len(),
            ring.members.len()
        );
        out.push(Output::Say(log::Level::Error, sentence));
        self.fork = None;
        self.learn(next.clone(), out);
        for id in left.iter().filter(|id| **id != self.me) {
            out.push(Output::Tell(*id, ControlMessage::Ring(Box::new(next.clone()))));
        }
        Ok(Epoch(epoch))
    }
}

/// The ring of the members left. A partition keeps its replicas among them; one without any is given to `copies`
/// members.
pub(super) fn restricted_to(
    ring: &Ring,
    left: &BTreeSet<NodeId>,
    epoch: Epoch,
    lineage: u16,
) -> Ring {
    let members: Vec<_> =
        ring.members.iter().filter(|member| left.contains(&member.id)).cloned().collect();
    let here = |number: &MemberNumber| members.iter().any(|member| member.number == *number);
    let copies = usize::from(ring.settings.copies);
    let partition = |(index, old): (usize, &Partition)| {
        let replica_set: Vec<_> = old.row.iter().copied().filter(here).collect();
        if replica_set == old.row && old.change.is_none() && old.goal.is_none() {
            let former = old.former.iter().copied().filter(here).collect();
            return Partition { former, ..old.clone() };
        }
        let places =
            (0..members.len()).map(|place| members[(index + place) % members.len()].number);
        let replica_set =
            if replica_set.is_empty() { places.take(copies).collect() } else { replica_set };
        // Other members with a copy, or a part of one, let the replicas pull it before they drop it.
        let lingers = |number: &MemberNumber| here(number) && !replica_set.contains(number);
        let former = old.parties().into_iter().filter(lingers).collect();
        Partition { since: epoch, former, ..Partition::settled(old.first, replica_set) }
    };
    let partitions = ring.partitions.iter().enumerate().map(partition).collect();
    let (previous, highest) = (ring.hash(), highest(ring));
    // The others' disks may turn up after all, with data that only they have.
    let out = ring.left_behind(|member| !left.contains(&member.id));
    let away = ring.away.iter().cloned().chain(out).collect();
    Ring { epoch, previous, members, partitions, highest, lineage, away, ..ring.clone() }
}
