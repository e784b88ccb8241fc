//! The replicas that a read asks: first the local one, then as many others as its level needs.
//!
//! Invariant: each replica is told which values and renewals the coordinator has, and does not send
//! those again.
//!
//! A replica behind a relay is first asked for a *digest*, which lists large values without their
//! bytes. Such a value is usually one that this zone has replaced already, or is about to receive.

use std::collections::BTreeSet;

use ringdove_protocol::causality::{Dot, Seen};
use ringdove_protocol::ring::{MemberNumber, Slot, View};
use ringdove_protocol::wire::{Fetch, Options, PeerMessage};

use super::held::must_stay;
use super::{GetRequest, Purpose};
use crate::shard::core::Core;
use crate::shard::flow_control::latency::Timed;
use crate::shard::quorum::zones;
use crate::shard::replica_sets::votes::readers;
use crate::shard::replies::Head;
use crate::storage::ValuePointer;

/// The replicas whose answers may count for a read, in the order of [`readers`].
pub(super) fn readers_in_scope(view: &View, slot: Slot, options: Options) -> Vec<MemberNumber> {
    let mut readers = readers(view.ring.partition(slot));
    readers.retain(|replica| zones::is_in_scope(view, options, *replica));
    readers
}

/// Fetches from the next untried replica that is up. Does nothing if none is left.
pub(super) fn fetch_from_next(core: &mut Core, id: u64, get: &mut GetRequest) {
    while let Some(replica) = get.untried.pop_front() {
        // The replica may have gone down since the list was made.
        if core.view.as_ref().is_some_and(|view| view.is_up(replica)) {
            // With a level of one or two, the other zone is asked only if this one cannot answer.
            let digest = get.needed > 2
                && !get.options.local
                && get.unreadable.is_empty()
                && core.replicas.is_routed(get.slot(), replica);
            return send_fetch(core, id, get, replica, digest);
        }
    }
}

/// Asks one replica for its entry of the key, with the bytes of all values that this node lacks.
pub(super) fn fetch_from(core: &mut Core, id: u64, get: &mut GetRequest, replica: MemberNumber) {
    send_fetch(core, id, get, replica, false);
}

fn send_fetch(core: &mut Core, id: u64, get: &mut GetRequest, replica: MemberNumber, digest: bool) {
    // Unreadable local values are left out of `have`, so that the replica sends their bytes.
    let readable = get.local.dots().filter(|dot| !get.unreadable.contains(dot));
    let have: BTreeSet<Dot> = readable.chain(get.values.keys().copied()).collect();
    let have = have.into_iter().chain(get.local.renewals().dots()).collect();
    let is_shown = matches!(get.purpose, Purpose::Show | Purpose::ShowPlain);
    let synced =
        get.wants_synced() || is_shown && must_stay(core, get.slot(), get.level, get.options);
    let fetch = Fetch {
        key: get.key.clone(),
        have,
        synced,
        local: get.options.local,
        digest,
        operation: None,
    };
    core.send(replica, Head::key(get.token, id), PeerMessage::Fetch(fetch));
    core.peers.on_request_sent(replica, id, Some(Timed::Fetch), core.now.elapsed);
    get.pending.insert(replica);
}

/// Takes the local entry, as it is now, as this node's answer.
pub(super) fn read_local(core: &Core, get: &mut GetRequest) {
    let (slot, me) = (get.token.slot(), core.me());
    get.local = core.local_entry(slot, &get.key);
    get.local_batch = core.last_change(slot);
    let seen = Seen::of(&get.local.clone().map(|_, _| ()), core.store.clock(slot));
    get.answers.insert(me, seen);
    get.clocks.insert(me, core.store.clock(slot).clone());
    get.was_comparing = core.is_comparing(slot);
    // The local replica is subject to the same rules as any other: it may not count yet.
    let scope = get.options.scope();
    let counts = core.counts_for_level(slot, me, (get.level, scope), get.needed);
    get.set_recovering(me, core.is_catching_up(slot, scope) || !counts);
}

/// Returns the local values to load before the deadline, in case they become the answer.
///
/// At level one, a replica that is catching up answers if no other replica does. That is known only
/// at the deadline, when no time is left for a disk read.
pub(super) fn values_to_read_ahead(core: &Core, get: &GetRequest) -> Vec<(Dot, ValuePointer)> {
    let last = get.takes_last_resort(core) && get.recovering.contains(&core.me());
    if !last || get.reply_to.is_none() || get.loading {
        return Vec::new();
    }
    let here = |dot: &Dot| get.values.contains_key(dot) || get.unreadable.contains(dot);
    core.limit_to_one_request(
        get.local.values().iter().filter(|(dot, _)| !here(dot)).copied().collect(),
    )
}

/// Starts another pass over the replicas for a read that still waits for its floor.
pub(super) fn poll_for_floor(core: &Core, get: &mut GetRequest) {
    // A new pass begins only when the previous one is complete.
    if get.floor.is_empty() || get.loading || !get.untried.is_empty() || !get.pending.is_empty() {
        return;
    }
    let view = core.view.as_ref().expect("admitted only with a ring");
    let others = zones::replicas_in_scope(view, get.slot(), get.options);
    // The missing write may have reached any replica since it answered, including this one.
    get.untried = others.filter(|replica| *replica != view.me && view.is_up(*replica)).collect();
    core.peers.sort_for_read(get.untried.make_contiguous(), core.now.elapsed);
    read_local(core, get);
}

/// The replica that will count in a moment: this one if it is comparing after a reboot, or a new one.
pub(super) fn settling_replica(core: &Core, get: &GetRequest) -> Option<MemberNumber> {
    let view = core.view.as_ref()?;
    match get.was_comparing {
        true => Some(view.me),
        false => view.ring.partition(get.slot()).settling().map(|(member, _)| member),
    }
}

/// Whether the read is worth keeping: a replica that answered is still settling, and the read will
/// have enough answers once that replica counts.
pub(super) fn awaits_settling_replica(core: &Core, get: &GetRequest) -> bool {
    get.reply_to.is_some()
        && settling_replica(core, get).is_some_and(|member| get.recovering.contains(&member))
        && get.counted() + 1 >= get.needed
        && core.now.elapsed < get.deadline
}
