//! The replica's side of a write: applying the deltas that other members send, for writes, read
//! repair, hinted handoff and anti-entropy.
//!
//! Invariant: a delta is acknowledged only once it is durable here, and a delta that is rejected
//! changes nothing. Not here: what a delta changes (`local_replica`).

use ringdove_protocol::causality::{Delta, Dot, DotSet, Value, ValueRef};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{MemberNumber, Scope, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{
    Decline, PeerMessage, RivalCheck, Store, StoreReason, StoreRef, WriteAttempt,
};

use super::{check_uncovered, is_simple_delete};
use crate::shard::core::Core;
use crate::shard::core::unsynced::DeferredAnswer;
use crate::shard::flow_control::copy_flow::CopiedBytes;
use crate::shard::in_flight::continuations::{AfterFsync, Coordinator};
use crate::shard::local_replica::written::is_second_write;
use crate::shard::replies::Head;
use crate::shard::rivals;
use crate::storage::FoundKey;

/// The bytes of a delta's key and values.
fn payload_bytes(key: &Key, delta: &Delta<Value>) -> u64 {
    let values = delta.values.iter().map(|(_, value)| value.bytes.len() as u64);
    key.as_bytes().len() as u64 + values.sum::<u64>()
}

/// Applies a member's delta, and acknowledges it once it is durable.
pub(in crate::shard) fn on_store(core: &mut Core, from: MemberNumber, head: Head, store: Store) {
    let Store { key, delta, reason, overwrites, local } = store;
    let head = Head { scope: Scope::of_local(local), ..head };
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
        StoreReason::Hint => count_hint(core, payload_bytes(&key, &delta)),
        StoreReason::Write | StoreReason::Repair => {}
    }
    if reason != StoreReason::Write {
        core.patched.insert(head.slot);
    }
    let dot = delta.dots().next();
    let is_second = is_second_write(&delta);
    if is_second {
        core.first_writes.on_second(Token::of(&key), &delta);
    }
    let is_delete =
        reason == StoreReason::Write && !overwrites && !is_second && delta.deleted.is_some();
    // A `DEL` travels as a plain delete. The coordinator of any other ignores the report.
    let rivals = match is_delete {
        true => rivals::find(
            core,
            Token::of(&key),
            (RivalCheck::All, &DotSet::EMPTY),
            [(&key, &delta)].into_iter(),
        ),
        false => DotSet::EMPTY,
    };
    let live = core.apply(head.slot, &key, delta);
    if !rivals.is_empty() {
        let message = PeerMessage::StoredBeside(rivals);
        return core.answer_when_synced(DeferredAnswer::Vote(from, head, message));
    }
    if overwrites && report_on_overwrite(core, (from, head), key, dot.filter(|_| live.others)) {
        return;
    }
    // Only the acknowledgement of a client's write is a vote in a quorum. The sender of a hint
    // deletes its own copy, so it always waits for the fsync.
    let voted = reason == StoreReason::Write;
    core.when_synced(if voted {
        AfterFsync::Voted(from, head)
    } else {
        AfterFsync::Stored(from, head)
    });
}

/// Answers an overwrite that has been applied, if a plain acknowledgement would not tell all. Returns
/// whether it does. `beside_others` is the overwrite's dot if the key has other values here.
pub(in crate::shard) fn report_on_overwrite(
    core: &mut Core,
    (from, head): (MemberNumber, Head),
    key: Key,
    beside_others: Option<Dot>,
) -> bool {
    if core.is_still_copying(head.slot, head.scope) {
        // By the time this replica counts, it will have copied values that it cannot report now. So
        // the coordinator must ask again.
        let message = PeerMessage::Declined(Decline::Unsettled);
        core.answer_when_synced(DeferredAnswer::Vote(from, head, message));
    } else if core.has_subkeys_to_overwrite(head.token, &key) && holds(Rule::ReportSubkeys) {
        // An empty set of uncovered values says that the key has more than this replica can name. The
        // coordinator then repeats the overwrite as a command.
        let message = PeerMessage::StoredBeside(DotSet::EMPTY);
        core.answer_when_synced(DeferredAnswer::Vote(from, head, message));
    } else if let Some(dot) = beside_others {
        // The overwrite has siblings here, which its coordinator may not know of.
        check_uncovered(core, head.slot, key, dot, Coordinator::Member(from, head));
    } else {
        return false;
    }
    true
}

/// Applies a write of one value, or a delete, on the fast path. Returns `false`, and changes nothing, if the
/// write needs the slow path.
pub(in crate::shard) fn store_fast(
    core: &mut Core,
    from: MemberNumber,
    head: Head,
    store: &StoreRef<'_>,
) -> bool {
    let Head { slot, token, epoch, .. } = head;
    let StoreRef { key, seen, dot, value } = *store;
    let bytes = (key.len() + value.map_or(0, |it| it.as_bytes().len())) as u64;
    // Every reason to decline, including the epoch fence, leads to the slow path.
    let fits = core.replicas.others(slot).is_some_and(|others| others.replica_set_epoch == epoch)
        && core.unsynced.len() < core.config.unsynced_max
        && !core.is_key_memory_full()
        && core.check_disk(bytes, true).is_ok()
        && !core.is_retired(dot.actor);
    let clock = core.store.clock(slot);
    // A known dot is a duplicate, and a context beyond the clock would leave a residual context.
    if !fits || clock.contains(dot) || !seen.is_below(clock) {
        return false;
    }
    let has_seen_all = value.is_some() || seen.is_all_of(clock);
    let found = core.store.find(slot, token, key);
    // A value that the writer had not seen would stay as a sibling.
    let replaces = |found: &FoundKey| found.value.is_none_or(|(old, _)| seen.names(old));
    let Some(found) = found.filter(replaces) else { return false };
    match value {
        Some(value) => {
            core.observe(value.stamp());
            let attempt = || WriteAttempt::new(dot, ValueRef::bytes_in(value.as_bytes()));
            core.note_attempt(value.operation(), token, attempt);
            core.store.stage_value((slot, token, key), found, dot, value);
        }
        None if !is_simple_delete(&found) || core.first_writes.has(token) => return false,
        // Another delete may have come first.
        None if !has_seen_all && core.store.has_deletes(slot) => return false,
        None => core.store.stage_delete((slot, token, key), dot),
    }
    core.staged_in(slot);
    core.key_changed(token, key, Some(dot));
    core.when_synced(AfterFsync::Voted(from, head));
    true
}

/// Returns why this replica cannot store a delta, or `None` if it can.
fn reason_to_decline(
    core: &Core,
    head: Head,
    key: &Key,
    delta: &Delta<Value>,
    reason: StoreReason,
) -> Option<Decline> {
    if !core.view.as_ref().is_some_and(|view| view.takes(head.slot)) {
        Some(Decline::NotMine)
    } else if core.is_fenced(head.slot, key, delta, reason) {
        // The sender will soon learn that the actor is fenced or retired (see `actor_gc`).
        Some(Decline::OtherRing)
    } else if core.unsynced.len() >= core.config.unsynced_max {
        // Backpressure: too many acknowledgements already wait for the disk.
        Some(Decline::Overloaded)
    } else {
        core.disk_declines(key, delta)
    }
}

fn is_at_sibling_limit(core: &Core, head: Head, key: &Key) -> bool {
    core.local_entry(head.slot, key).values().len() >= core.config.siblings_max
}

/// Counts a backlog of hints as a copy, so that the status shows its progress.
fn count_hint(core: &mut Core, bytes: u64) {
    let now = core.now.elapsed;
    core.copying.on_hint(now, bytes);
    // A large hint was counted as its pieces arrived.
    if core.copying.receives_hints(now) && !core.offers_delta(bytes) {
        // Its sender keeps to the rate too, and pulls get only what is left of it.
        core.charge_copy_rate(bytes as i64);
        core.copying.meter.on_copied(
            now,
            core.load_shedder.worked,
            CopiedBytes { all: bytes, values: 0 },
        );
    }
}
