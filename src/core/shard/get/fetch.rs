//! The replica's side of a read: answering a coordinator's `Fetch`.
//!
//! Invariant: the clock and the entry in an answer are from the same moment, and bytes are sent
//! only for values that the coordinator lacks. Not here: what the coordinator does with the answer
//! (`get`).

use ringdove_protocol::causality::Dot;
use ringdove_protocol::ring::{MemberNumber, Scope, View};
use ringdove_protocol::wire::{
    Decline, Fetch, FetchRef, Fetched, FetchedRef, Header, Kind, PeerMessage,
};

use crate::shard::core::Core;
use crate::shard::core::unsynced::DeferredAnswer;
use crate::shard::in_flight::continuations::{AfterRead, PendingFetch};
use crate::shard::in_flight::loads::Values;
use crate::shard::in_flight::send_buffer::To;
use crate::shard::replica_sets::votes::is_reader;
use crate::shard::replies::Head;

/// The largest value whose bytes are in a digest. Up to this size they cost less than the round
/// trip that the coordinator would need if it lacks them.
const DIGEST_VALUE_BYTES_MAX: u32 = 4 << 10;

/// Answers a coordinator's request for this replica's entry of a key. Returns the request if there is
/// no room for the answer yet, or if the answer would count only a moment later.
pub(super) fn answer_fetch(
    core: &mut Core,
    from: MemberNumber,
    head: Head,
    fetch: Fetch,
) -> Option<Fetch> {
    let asked = |view: &View| is_reader(view.ring.partition(head.slot), view.me);
    // A node that is not in the replica set may lack writes, so it must not answer.
    if !core.view.as_ref().is_some_and(asked) {
        core.send(from, head, PeerMessage::Declined(Decline::NotMine));
        return None;
    }
    let may_wait_for_fsync = core.unsynced.answers.len() < core.config.unsynced_max;
    if core.loads.len() >= core.config.loads_max
        || fetch.synced && !core.is_durable(head.slot) && !may_wait_for_fsync
    {
        core.send(from, head, PeerMessage::Declined(Decline::Overloaded));
        return None;
    }
    if core.is_comparing(head.slot) {
        return Some(fetch);
    }
    let entry = core.local_entry(head.slot, &fetch.key);
    let renewals = entry.renewals().only(|dot| !fetch.have.contains(&dot));
    let entry = entry.with_renewals(renewals);
    // The clock is copied before the disk read. A later clock could cover a value that this entry
    // lacks, and the coordinator would take that value for deleted.
    let clock = core.store.clock(head.slot).clone();
    let mut room = core.config.frame_values_max;
    let mut wanted = Vec::new();
    for (dot, pointer) in entry.values() {
        if !fetch.have.contains(dot) && (!fetch.digest || pointer.len <= DIGEST_VALUE_BYTES_MAX) {
            // Values that do not fit are listed without their bytes, and the coordinator asks
            // again. The first is always sent, so that each round makes progress.
            if u64::from(pointer.len) > room && !wanted.is_empty() {
                break;
            }
            room = room.saturating_sub(pointer.len.into());
            wanted.push((*dot, *pointer));
        }
    }
    let bytes = wanted.iter().map(|(_, pointer)| u64::from(pointer.len)).sum();
    if bytes > DIGEST_VALUE_BYTES_MAX.into()
        && !fetch.digest
        && !core.room.lanes.has_room(from, bytes)
    {
        return Some(fetch);
    }
    let mut memory = None;
    if let Some(limits) = core.room.memory.as_ref().filter(|_| core.room.is_large(bytes)) {
        memory = limits.fetched.try_take(bytes);
        if memory.is_none() {
            return Some(fetch);
        }
        core.room.fetched_bytes += bytes;
    }
    let Fetch { key, synced, local, operation, have: _, digest: _ } = fetch;
    let head = Head { scope: Scope::of_local(local), ..head };
    let recovering = core.is_catching_up(head.slot, head.scope);
    let has_subkeys = core.store.is_typed(head.token, key.as_bytes());
    let recalled = operation.map(|it| core.recall(it, head.token));
    let fetching = PendingFetch {
        to: from,
        head,
        key,
        recovering,
        has_subkeys,
        recalled,
        synced,
        memory,
        clock,
        entry,
    };
    core.load(wanted, AfterRead::Fetched(fetching));
    None
}

/// Answers a `Fetch` on the fast path, which applies if this replica has exactly the coordinator's
/// value (or neither has one) and no other renewal. Otherwise returns `false`, and changes nothing.
pub(in crate::shard) fn fetch_fast(
    core: &mut Core,
    from: MemberNumber,
    head: Head,
    fetch: &FetchRef<'_>,
) -> bool {
    let Head { slot, token, request, epoch, .. } = head;
    // A fast answer cannot say that it does not count, so this replica must count under the
    // coordinator's epoch.
    let fits = core.replicas.others(slot).is_some_and(|others| others.replica_set_epoch == epoch)
        && core.loads.len() < core.config.loads_max
        && !core.is_recovering()
        && (!fetch.synced || core.is_durable(slot));
    let found = core.store.find_plain(slot, token, fetch.key);
    let same = found.is_some_and(|found| {
        let is_known = |dot: Dot| Some(dot) == fetch.renewal;
        found.value.map(|(dot, _)| dot) == fetch.have
            && (!found.renewed || core.store.renewals(slot, &found).dots().all(is_known))
    });
    if !fits || !same {
        return false;
    }
    let header = Header { slot, epoch: core.epoch(), request, token, ..Header::new(Kind::Fetched) };
    let (has_subkeys, clock) = (core.store.is_typed(token, fetch.key), core.store.clock(slot));
    let frame = core.send_buffer.write(header, |out| {
        FetchedRef::put(out, fetch.have, has_subkeys, |out| clock.put_without_gaps(out))
    });
    // A clock with a gap needs the full encoding of the slow path.
    let Some(frame) = frame else { return false };
    core.send_encoded(To::Member(from), frame);
    true
}

/// Sends the answer to a `Fetch` once its values are loaded. `whole` is false if some could not be
/// read.
pub(in crate::shard) fn send_fetched(
    core: &mut Core,
    fetching: PendingFetch,
    mut values: Values,
    whole: bool,
) {
    let PendingFetch {
        to,
        head,
        key,
        recovering,
        has_subkeys,
        recalled,
        synced,
        memory,
        clock,
        entry,
    } = fetching;
    let message = if whole {
        // The replica may have caught up during the disk read, but this answer holds older data.
        let recovering = recovering || core.is_catching_up(head.slot, head.scope);
        let entry = entry.map(|dot, _| values.remove(&dot));
        PeerMessage::Fetched(Fetched { recovering, has_subkeys, clock, entry, recalled })
    } else {
        // The replica declines instead of leaving the value out, which would look like a delete.
        core.report_corrupt(head.slot, &key);
        PeerMessage::Declined(Decline::Damaged)
    };
    // The coordinator will take the answer as proof that the data is on this disk.
    if synced && !core.is_durable(head.slot) {
        core.answer_when_synced(DeferredAnswer::Copy(to, head, message, memory));
    } else {
        core.room.fetched_bytes -= memory.map_or(0, |it| it.bytes());
        core.send(to, head, message);
    }
}
