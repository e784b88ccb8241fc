//! Deltas that arrive from other members: writes, repairs, and hints that were kept.
//!
//! Invariant: a member is told that a delta is stored only once it is durable here, and a declined one changes nothing. Not here:
//! what a delta changes (`core::copy`).

use super::core::Core;
use super::core::continuations::{AfterFsync, Coordinator};
use super::core::reply::Head;
use super::core::unsynced::DeferredAnswer;
use super::put::check_uncovered;
use crate::causality::{Delta, Value};
use crate::key::Key;
use crate::ring::MemberNumber;
use crate::rules::{Rule, holds};
use crate::storage::{Disk, FoundKey};
use crate::wire::{Decline, PeerMessage, Store, StoreReason, StoreRef};

fn payload_bytes(key: &Key, delta: &Delta<Value>) -> u64 {
    let values = delta.values.iter().map(|(_, value)| value.bytes.len() as u64);
    key.as_bytes().len() as u64 + values.sum::<u64>()
}

/// A member sends a delta: a write, a repair, or a hint that it kept.
pub(super) fn on_store<D: Disk>(core: &mut Core<D>, from: MemberNumber, head: Head, store: Store) {
    let Store { key, delta, reason, overwrites } = store;
    if let Some(decline) = reason_to_decline(core, head, &key, &delta, reason) {
        return core.send(from, head, PeerMessage::Declined(decline));
    }
    match reason {
        StoreReason::Repair
            if !holds(Rule::RepairPasses) && is_at_sibling_limit(core, head, &key) =>
        {
            return core.send(from, head, PeerMessage::Declined(Decline::Overloaded));
        }
        StoreReason::Sync => core.metrics.bytes_copied += payload_bytes(&key, &delta),
        StoreReason::Write | StoreReason::Repair | StoreReason::Hint => {}
    }
    let dot = delta.dots().next();
    let live = core.apply(head.slot, &key, delta);
    if overwrites && core.is_still_copying(head.slot) {
        // When this copy counts it will have more values than it could name now: it must be asked again then.
        let message = PeerMessage::Declined(Decline::Unsettled);
        return core.answer_when_synced(DeferredAnswer::Vote(from, head, message));
    }
    if let (true, true, Some(dot)) = (overwrites, live.others, dot) {
        return check_uncovered(core, head.slot, key, dot, Coordinator::Member(from, head));
    }
    let voted = reason == StoreReason::Write;
    core.when_synced(if voted {
        AfterFsync::Voted(from, head)
    } else {
        AfterFsync::Stored(from, head)
    });
}

/// Joins the write of one value if nothing about that is unusual. Otherwise returns `false`, and nothing has changed.
pub(super) fn store_fast<D: Disk>(
    core: &mut Core<D>,
    from: MemberNumber,
    head: Head,
    store: &StoreRef<'_>,
) -> bool {
    let Head { slot, token, epoch, .. } = head;
    let StoreRef { key, seen, dot, value } = *store;
    let bytes = (key.len() + value.as_bytes().len()) as u64;
    let fits = core.replicas.others(slot).is_some_and(|others| others.replica_set_epoch == epoch)
        && core.unsynced.len() < core.config.unsynced_max
        && !core.is_key_memory_full()
        && core.check_disk(bytes, true).is_ok()
        && !core.is_retired(dot.actor);
    let clock = core.store.clock(slot);
    if !fits || clock.contains(dot) || !seen.is_below(clock) {
        return false;
    }
    let found = core.store.find(slot, token, key);
    let replaces = |found: &FoundKey| found.value.is_none_or(|(old, _)| seen.names(old));
    let Some(found) = found.filter(replaces) else { return false };
    core.store.stage_value((slot, token, key), found, dot, value);
    core.staged();
    core.when_synced(AfterFsync::Voted(from, head));
    true
}

fn reason_to_decline<D: Disk>(
    core: &Core<D>,
    head: Head,
    key: &Key,
    delta: &Delta<Value>,
    reason: StoreReason,
) -> Option<Decline> {
    if !core.view.as_ref().is_some_and(|view| view.takes(head.slot)) {
        Some(Decline::NotMine)
    } else if core.is_fenced(head.slot, key, delta, reason) {
        Some(Decline::OtherRing)
    } else if core.unsynced.len() >= core.config.unsynced_max {
        Some(Decline::Overloaded)
    } else {
        core.disk_declines(key, delta)
    }
}

fn is_at_sibling_limit<D: Disk>(core: &Core<D>, head: Head, key: &Key) -> bool {
    core.local_entry(head.slot, key).values().len() >= core.config.siblings_max
}
