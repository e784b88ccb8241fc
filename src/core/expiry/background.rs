//! Which replica removes what no request meets, when it does, and what must stay behind.

use std::time::Duration;

use ringdove_protocol::causality::Renewal;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{CLOCK_SKEW_MAX_MS, Slot, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::Level;

/// How much later each further replica removes a value. It is long because many values that expire
/// at once take the first replica a while, and it needs no help with them.
const REPLICA_STAGGER_MS: u64 = 30_000;
/// Anti-entropy gets this long to bring the writes of a member that was down.
const CATCH_UP_TIME: Duration = Duration::from_secs(30);
/// A replica can be away for this many milliseconds before gossip declares it down.
const UNNOTICED_MS: u64 = 3_000;

/// When it is this node's turn to remove a value with this deadline, if it may at all. The first live
/// replica does so at once, and each further one some time later.
pub(crate) fn turn_at(view: &View, slot: Slot, deadline: u64) -> Option<u64> {
    if !view.is_replica(slot) {
        return None;
    }
    let replicas = view.ring.replica_set(slot);
    let mut live = replicas.iter().filter(|replica| view.is_up(**replica));
    // Without a majority, a renewal that this side has missed may still keep the value.
    if live.clone().count() < Level::Quorum.needed(replicas.len()) {
        return None;
    }
    let turn = live.position(|replica| *replica == view.me)?;
    Some(deadline.saturating_add(turn as u64 * REPLICA_STAGGER_MS))
}

/// The time by which the background removal judges a key.
///
/// The requests of a serial bucket have the time of the replica that coordinates them, which need not be
/// this one. So a key there is removed only once it has expired by every clock.
pub(crate) fn removal_time(now_ms: u64, key: &Key) -> u64 {
    now_ms.saturating_sub(if key.is_serial() { CLOCK_SKEW_MAX_MS } else { 0 })
}

/// Whether a replica that was away may have missed a renewal, and its write with `KEEPTTL` has not
/// arrived. The renewal must then outlast its value, as a TTL record.
pub(crate) fn may_be_missed(
    view: &View,
    slot: Slot,
    renewal: &Renewal,
    since_outage: Option<Duration>,
) -> bool {
    let replicas = view.ring.replica_set(slot);
    let is_short = renewal.deadline.is_some_and(|at| at < renewal.began + UNNOTICED_MS);
    let is_healing = since_outage.is_some_and(|since| since < CATCH_UP_TIME);
    let is_missing = replicas.iter().any(|it| !view.is_up(*it));
    replicas.len() > 1 && (is_short || is_healing || is_missing) && holds(Rule::KeptTtlFollows)
}

/// A TTL record whose writer had seen nothing that the local copy lacks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HeldTtlRecord {
    pub(crate) has_ended: bool,
    /// Whether it was written again after its deadline, only to end the members that a copy lacked.
    pub(crate) is_rewritten: bool,
    /// Whether its key has members or increments.
    pub(crate) has_members: bool,
    /// Whether its key has a TTL record that has not ended.
    pub(crate) has_running_record: bool,
    /// Whether the current request has removed the last of the members.
    pub(crate) was_emptied: bool,
    pub(crate) is_serial: bool,
    pub(crate) is_short_of_room: bool,
}

impl HeldTtlRecord {
    /// Whether it may be deleted. `is_settled` tells whether no write can arrive any more whose
    /// coordinator did not know of it.
    pub(crate) fn may_go(self, is_settled: impl FnOnce() -> bool) -> bool {
        // A long outage of one replica must not fill the others with the records of expired keys.
        // A serial bucket has no late writes to wait for.
        let makes_room = !self.has_members && (self.is_short_of_room || self.is_serial);
        if self.has_ended {
            // A running record reaches late writes too.
            let is_superseded = self.has_members && self.has_running_record;
            return is_superseded
                || makes_room
                || self.is_rewritten
                || is_settled()
                || !holds(Rule::EndedTtlStays);
        }
        // A value with `KEEPTTL` may arrive after the deletes of the members that it replaces.
        !self.has_members
            && (self.was_emptied || makes_room || is_settled() || !holds(Rule::KeptTtlFollows))
    }
}
