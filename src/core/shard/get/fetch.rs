//! Answers to members that read a key: the other side of `get`.
//!
//! Invariant: clock and entry are of one moment, and bytes go only for values that the requesting member lacks. Not
//! here: how that member uses the answer.

use crate::causality::Dot;
use crate::ring::{MemberNumber, View};
use crate::shard::core::Core;
use crate::shard::core::continuations::{AfterRead, PendingFetch};
use crate::shard::core::loads::Values;
use crate::shard::core::reply::Head;
use crate::shard::core::transitions::is_reader;
use crate::shard::core::unsynced::DeferredAnswer;
use crate::shard::send_buffer::To;
use crate::storage::Disk;
use crate::wire::{Decline, Fetch, FetchRef, Fetched, FetchedRef, Header, Kind, PeerMessage};

/// A member asks what this copy holds of a key.
pub(in crate::shard) fn on_fetch<D: Disk>(
    core: &mut Core<D>,
    from: MemberNumber,
    head: Head,
    fetch: Fetch,
) {
    let asked = |view: &View| is_reader(view.ring.partition(head.slot), view.me);
    if !core.view.as_ref().is_some_and(asked) {
        return core.send(from, head, PeerMessage::Declined(Decline::NotMine));
    }
    if core.loads.len() >= core.config.loads_max {
        return core.send(from, head, PeerMessage::Declined(Decline::Overloaded));
    }
    let entry = core.local_entry(head.slot, &fetch.key);
    let renewals = entry.renewals().only(|dot| !fetch.have.contains(&dot));
    let entry = entry.with_renewals(renewals);
    let clock = core.store.clock(head.slot).clone();
    let mut room = core.config.frame_values_max;
    let mut wanted = Vec::new();
    for (dot, place) in entry.values() {
        if !fetch.have.contains(dot) {
            // Values that do not fit are listed without bytes; the member asks again for the rest.
            if u64::from(place.len) > room && !wanted.is_empty() {
                break;
            }
            room = room.saturating_sub(place.len.into());
            wanted.push((*dot, *place));
        }
    }
    let recovering = core.is_catching_up(head.slot);
    let Fetch { key, synced, have: _ } = fetch;
    let fetching = PendingFetch { to: from, head, key, recovering, synced, clock, entry };
    core.load(wanted, AfterRead::Fetched(fetching));
}

/// Answers a member that has the same value and its renewal, or no value, if nothing about that is unusual. Otherwise returns `false`, and
/// nothing has changed.
pub(in crate::shard) fn fetch_fast<D: Disk>(
    core: &mut Core<D>,
    from: MemberNumber,
    head: Head,
    fetch: &FetchRef<'_>,
) -> bool {
    let Head { slot, token, request, epoch } = head;
    let fits = core.replicas.others(slot).is_some_and(|others| others.replica_set_epoch == epoch)
        && core.loads.len() < core.config.loads_max
        && !core.is_recovering();
    let found = core.store.find(slot, token, fetch.key);
    let same = found.is_some_and(|found| {
        let is_known = |dot: Dot| Some(dot) == fetch.renewal;
        found.value.map(|(dot, _)| dot) == fetch.have
            && (!found.renewed || core.store.renewals(slot, &found).dots().all(is_known))
    });
    if !fits || !same {
        return false;
    }
    let header = Header { slot, epoch: core.epoch(), request, token, ..Header::new(Kind::Fetched) };
    let frame = core.posts.write(header, |out| {
        FetchedRef::put(out, fetch.have, |out| core.store.clock(slot).put_without_gaps(out))
    });
    let Some(frame) = frame else { return false };
    core.send_encoded(To::Member(from), frame);
    true
}

pub(in crate::shard) fn send_fetched<D: Disk>(
    core: &mut Core<D>,
    fetching: PendingFetch,
    mut values: Values,
    whole: bool,
) {
    let PendingFetch { to, head, key, recovering, synced, clock, entry } = fetching;
    let message = if whole {
        // The copy may have caught up during the disk read, but the data in this answer are from before.
        let recovering = recovering || core.is_catching_up(head.slot);
        let entry = entry.map(|dot, _| values.remove(&dot));
        PeerMessage::Fetched(Fetched { recovering, clock, entry })
    } else {
        core.report_corrupt(head.slot, &key);
        PeerMessage::Declined(Decline::Damaged)
    };
    if synced {
        core.answer_when_synced(DeferredAnswer::Copy(to, head, message));
    } else {
        core.send(to, head, message);
    }
}
