//! Zones: which members count for a local request.
//!
//! A local request applies its level to the replicas in its coordinator's zone. Any other request
//! applies it to the whole replica set, and only prefers the own zone.
//!
//! Invariant: a request always needs at least one node. Not here: the counting itself (`quorum`,
//! `get`), and where slots are copied from (`anti_entropy::nearest`).

use ringdove_protocol::ring::{MemberNumber, Slot, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{FailureReason, Level, Options, literal};

use crate::shard::quorum;

/// Whether a member's answer may count for a request that this node coordinates.
pub(in crate::shard) fn is_in_scope(view: &View, options: Options, member: MemberNumber) -> bool {
    !options.local || view.is_near(member) || !holds(Rule::OwnZoneCounts)
}

/// The replicas of a slot to which a request applies its level.
pub(in crate::shard) fn replicas_in_scope(
    view: &View,
    slot: Slot,
    options: Options,
) -> impl Iterator<Item = MemberNumber> {
    let replicas = view.ring.replica_set(slot).iter().copied();
    replicas.filter(move |replica| is_in_scope(view, options, *replica))
}

/// How many nodes a request needs, whether or not there are that many.
pub(in crate::shard) fn needed(view: &View, slot: Slot, level: Level, options: Options) -> usize {
    level.needed(replicas_in_scope(view, slot, options).count()).max(1)
}

/// Returns how many nodes a request needs, or a failure if the key or the zone has too few
/// replicas.
pub(in crate::shard) fn replicas_needed(
    view: &View,
    slot: Slot,
    level: Level,
    options: Options,
) -> Result<usize, FailureReason> {
    let of_all = quorum::replicas_needed(level, view.ring.replica_set(slot).len())?;
    if !options.local {
        return Ok(of_all);
    }
    let replicas = replicas_in_scope(view, slot, options).count();
    let needed = needed(view, slot, level, options);
    // An available request goes on with what the zone has, or with another zone.
    if needed <= replicas || options.available {
        return Ok(needed);
    }
    let zone = view.zone_of(view.me).unwrap_or_default().to_owned();
    Err(literal::TooFewReplicasInZone { zone, level, needed, replicas }.build())
}

/// Whether a request is promised exact answers: it counts a majority of all replicas, and its client
/// has not asked for less.
#[inline]
pub(in crate::shard) fn is_exact(view: &View, slot: Slot, level: Level, options: Options) -> bool {
    let is_majority = || {
        let copies = view.ring.replica_set(slot).len();
        2 * level.needed(copies) > copies
    };
    !options.is_local_or_available() && (level == Level::Quorum || is_majority())
}
