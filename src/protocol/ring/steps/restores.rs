//! A new epoch for the partitions of members that have lost data.
//!
//! A fencing number consists of a replica set's epoch and of the slot's turn. If a majority loses
//! its latest turns, only a new epoch keeps the numbers growing.
//!
//! Not here: when a shard asks for it (`shard::local_replica::turns`).

use super::{Report, Stage, successor};
use crate::ring::Ring;

/// How many restores a ring remembers. A shard that misses its own reports it again.
const RESTORES_KEPT: usize = 256;

/// The next ring, in which the partitions of the members that have reported a restore have a new
/// epoch. `None` if the ring has all these restores already.
pub fn record_restores(ring: &Ring, reports: &[Report]) -> Option<Ring> {
    let awaited = reports.iter().filter_map(|report| match report.stage {
        Stage::Restored(nonce) if report.is_awaited(ring) => Some((report.by, nonce)),
        _ => None,
    });
    let awaited = Vec::from_iter(awaited.take(RESTORES_KEPT));
    if awaited.is_empty() {
        return None;
    }
    let mut next = successor(ring);
    for partition in &mut next.partitions {
        if awaited.iter().any(|(member, _)| partition.row.contains(member)) {
            partition.since = next.epoch;
        }
    }
    next.restores.extend(awaited.iter().map(|(_, nonce)| *nonce));
    next.restores.drain(..next.restores.len().saturating_sub(RESTORES_KEPT));
    Some(next)
}
