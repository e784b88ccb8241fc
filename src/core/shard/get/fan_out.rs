//! Whom a read asks: the own copy, then as many other replicas as it takes.
//!
//! Invariant: each replica is told which values and renewals are here already, and sends no others.

use std::collections::BTreeSet;

use super::GetRequest;
use crate::causality::{Dot, Seen};
use crate::ring::MemberNumber;
use crate::shard::core::Core;
use crate::shard::core::reply::Head;
use crate::storage::Disk;
use crate::storage::ValuePointer;
use crate::wire::{Fetch, PeerMessage};

/// Asks the next replica that is up.
pub(super) fn fetch_from_next<D: Disk>(core: &mut Core<D>, id: u64, get: &mut GetRequest) {
    while let Some(replica) = get.untried.pop_front() {
        if core.view.as_ref().is_some_and(|view| view.is_up(replica)) {
            return fetch_from(core, id, get, replica);
        }
    }
}

pub(super) fn fetch_from<D: Disk>(
    core: &mut Core<D>,
    id: u64,
    get: &mut GetRequest,
    replica: MemberNumber,
) {
    let readable = get.local.dots().filter(|dot| !get.unreadable.contains(dot));
    let have: BTreeSet<Dot> = readable.chain(get.values.keys().copied()).collect();
    let have = have.into_iter().chain(get.local.renewals().dots()).collect();
    let synced = get.wants_synced();
    let fetch = Fetch { key: get.key.clone(), have, synced };
    core.send(replica, Head::key(get.token, id), PeerMessage::Fetch(fetch));
    core.silent.on_request_sent(replica, core.now.elapsed);
    get.pending.insert(replica);
}

/// Takes the current own copy as this node's answer.
pub(super) fn read_local<D: Disk>(core: &Core<D>, get: &mut GetRequest) {
    let (slot, me) = (get.token.slot(), core.me());
    get.local = core.local_entry(slot, &get.key);
    let seen = Seen::of(&get.local.clone().map(|_, _| ()), core.store.clock(slot));
    get.answers.insert(me, seen);
    let vouches = core.counts_for_level(slot, me, get.level, get.needed);
    get.set_recovering(me, core.is_catching_up(slot) || !vouches);
}

/// Own values that may become the answer: at level one a copy that is catching up answers if no other replica does.
/// They are read ahead, because at the deadline there is no time left for it.
pub(super) fn values_to_read_ahead<D: Disk>(
    core: &Core<D>,
    get: &GetRequest,
) -> Vec<(Dot, ValuePointer)> {
    let last = get.needed == 1 && get.recovering.contains(&core.me());
    if !last || get.reply_to.is_none() || get.loading {
        return Vec::new();
    }
    let here = |dot: &Dot| get.values.contains_key(dot) || get.unreadable.contains(dot);
    core.limit_to_one_request(
        get.local.values().iter().filter(|(dot, _)| !here(dot)).copied().collect(),
    )
}

/// A read that waits for its floor reads the own copy again, and may ask all others once more.
pub(super) fn poll_for_floor<D: Disk>(core: &Core<D>, get: &mut GetRequest) {
    if get.floor.is_empty() || get.loading || !get.untried.is_empty() || !get.pending.is_empty() {
        return;
    }
    let view = core.view.as_ref().expect("admitted only with a ring");
    let others = view.ring.replica_set(get.token.slot()).iter().copied();
    get.untried = others.filter(|replica| *replica != view.me && view.is_up(*replica)).collect();
    read_local(core, get);
}
