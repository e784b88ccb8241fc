//! The ring that successors found when so many members were restored from backups that no quorum is
//! left.
//!
//! A successor takes the place of the member that it was: it gets that member's number, weight and
//! partitions, and brings the data that it has. The ring has a new *lineage*, like a forced ring,
//! so all nodes that know it refuse the earlier rings.
//!
//! Invariants:
//!
//! - No member's place is given to two nodes.
//! - If each member has its own successor, partitions stay in their current step.
//! - Retired actor IDs that no founder's data knows of are not listed. A replica whose data is
//!   older than the list would be reset and copied again, but no founder has newer data to copy
//!   from.
//!
//! `control::recovery::succession` decides which nodes may found the ring, and when.

use std::collections::BTreeMap;
use std::hash::Hasher;

use ringdove_protocol::causality::{RetiredActors, Secret};
use ringdove_protocol::ring::steps::set_goals;
use ringdove_protocol::ring::{Epoch, MemberNumber, NodeId, Partition, Ring};
use ringdove_protocol::wire::datagram::FounderInfo;
use siphasher::sip128::{Hasher128, SipHasher24};

use super::force::{FORCED_EPOCH_JUMP, restricted_to};
use super::{ForceError, highest};

/// The nodes that found the ring after another.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Founders {
    /// For each member whose place is taken, the founder that takes it.
    pub places: BTreeMap<NodeId, FounderInfo>,
    /// Earlier members that a founder also was, each with the member whose place that founder
    /// takes.
    pub earlier: BTreeMap<NodeId, NodeId>,
    /// The most retired actor IDs that any founder's data knows of.
    pub retired: u32,
}

/// The ring after `base` in which the founders go on. All other members are out.
pub fn refound(base: &Ring, founders: &Founders) -> Result<Ring, ForceError> {
    let places = &founders.places;
    if places.is_empty() || places.keys().any(|id| base.member_by_id(*id).is_none()) {
        return Err(ForceError::NotLeft);
    }
    // Two foundings after one ring must not be confused, so the epoch depends on the founders' IDs.
    let mut hasher = SipHasher24::new();
    places.values().for_each(|card| hasher.write(&card.id.0.to_le_bytes()));
    let ahead = FORCED_EPOCH_JUMP + (hasher.finish128().h1 % u64::from(FORCED_EPOCH_JUMP)) as u32;
    let epoch = Epoch(base.epoch.0.checked_add(ahead).ok_or(ForceError::TooOften)?);
    let lineage = base.lineage.checked_add(1).ok_or(ForceError::TooOften)?;
    let mut next = if places.len() == base.members.len() {
        Ring { epoch, highest: highest(base), lineage, ..base.clone() }
    } else {
        // Some members have no successor, so their partitions need new replicas, as in a forced
        // ring.
        let inherited = inherited(base, &founders.earlier);
        let mut left = restricted_to(&inherited, &places.keys().copied().collect(), epoch, lineage);
        set_goals(&mut left, |_| true);
        left
    };
    next.previous = base.hash();
    for member in &mut next.members {
        let Some(card) = places.get(&member.id) else { continue };
        member.id = card.id;
        member.name.clone_from(&card.name);
        member.addr = card.addr;
    }
    keep_known_retired_actors(&mut next, founders.retired);
    next.check().map_err(|_| ForceError::NotLeft)?;
    Ok(next)
}

/// A copy of the ring in which each earlier member's partitions belong to the later member that has
/// its disk.
fn inherited(base: &Ring, earlier: &BTreeMap<NodeId, NodeId>) -> Ring {
    let number = |id: &NodeId| base.member_by_id(*id).map(|member| member.number);
    let heirs: BTreeMap<MemberNumber, MemberNumber> =
        earlier.iter().filter_map(|(old, new)| Some((number(old)?, number(new)?))).collect();
    let heir = |replica: &MemberNumber| heirs.get(replica).copied().unwrap_or(*replica);
    let inherit = |old: &Partition| {
        if !old.parties().iter().any(|party| heirs.contains_key(party)) {
            return old.clone();
        }
        let mut replica_set: Vec<MemberNumber> = Vec::new();
        for replica in old.row.iter().map(heir) {
            if !replica_set.contains(&replica) {
                replica_set.push(replica);
            }
        }
        let mut former: Vec<MemberNumber> = old.parties().iter().map(heir).collect();
        former.sort_unstable();
        former.dedup();
        former.retain(|party| !replica_set.contains(party));
        Partition { since: base.epoch, former, ..Partition::settled(old.first, replica_set) }
    };
    Ring { partitions: base.partitions.iter().map(inherit).collect(), ..base.clone() }
}

/// Truncates the list of retired actor IDs to the `known` ones.
fn keep_known_retired_actors(next: &mut Ring, known: u32) {
    let listed = next.dead.actors();
    let Some(first) = listed.get(..known as usize).filter(|first| first.len() < listed.len())
    else {
        return;
    };
    next.dead = RetiredActors::new(first.to_vec()).unwrap_or_default();
    // Contexts that clients still hold count the dropped actor IDs as retired. A new secret makes
    // those contexts invalid.
    let mut hasher = SipHasher24::new();
    hasher.write(b"secret after a restore");
    hasher.write(&next.secret.0);
    hasher.write(&next.previous.to_le_bytes());
    next.members.iter().for_each(|member| hasher.write(&member.id.0.to_le_bytes()));
    next.secret = Secret(hasher.finish128().as_u128().to_le_bytes());
}
