//! Who is sent a write: the replicas, and fallbacks that keep a hint for those that cannot be reached.
//!
//! Invariant: a fallback stands for one replica per write.

use super::{AckState, PutRequest};
use crate::ring::{MemberNumber, View};
use crate::shard::core::Core;
use crate::shard::core::reply::Head;
use crate::storage::Disk;
use crate::wire::{KeepHint, PeerMessage, Store, StoreReason};

/// Sends the delta to the other replicas that are up, and hints for those that are not.
pub(super) fn replicate<D: Disk>(
    core: &mut Core<D>,
    view: &View,
    id: u64,
    put: &mut PutRequest,
    replica: bool,
) {
    let replica_set: Vec<MemberNumber> =
        view.ring.replica_set(put.token.slot()).iter().copied().filter(|m| *m != view.me).collect();
    for member in &replica_set {
        let up = replica && view.is_up(*member);
        put.ack_states.insert(*member, if up { AckState::Pending } else { AckState::Unavailable });
        if up {
            send_delta(core, id, put, *member);
        }
    }
    send_incoming(core, view, put);
    // A fallback that coordinates keeps hints for all replicas itself; others are asked only for as many more disks
    // as the level needs.
    let wanted = if replica { replica_set.len() } else { usize::from(put.acks.needed()) - 1 };
    let away = replica_set
        .iter()
        .filter(|member| put.ack_states.get(member) == Some(&AckState::Unavailable));
    for member in away.take(wanted).copied().collect::<Vec<_>>() {
        send_hint(core, id, put, member);
    }
}

pub(super) fn send_delta<D: Disk>(core: &mut Core<D>, id: u64, put: &PutRequest, to: MemberNumber) {
    let (key, delta) = (put.key.clone(), put.delta.clone());
    let store = Store { key, delta, reason: StoreReason::Write, overwrites: put.overwrites };
    core.send(to, Head::key(put.token, id), PeerMessage::Store(store));
}

/// Asks the next fallback to keep the delta for an unreachable replica.
pub(super) fn send_hint<D: Disk>(
    core: &mut Core<D>,
    id: u64,
    put: &mut PutRequest,
    owed_to: MemberNumber,
) {
    if put.acks.covers(owed_to) {
        return;
    }
    while let Some(fallback) = put.unused_fallbacks.pop_front() {
        // It may be a replica of the slot by now.
        let fits = |view: &View| {
            view.is_up(fallback) && !view.ring.replica_set(put.token.slot()).contains(&fallback)
        };
        if core.view.as_ref().is_some_and(fits) {
            let hint = KeepHint { owed_to, key: put.key.clone(), delta: put.delta.clone() };
            core.send(fallback, Head::key(put.token, id), PeerMessage::KeepHint(hint));
            put.pending_hints.insert(fallback, owed_to);
            return;
        }
    }
}

/// Replicas that have not answered yet are late: fallbacks are asked in their place.
pub(super) fn send_hints_for_late<D: Disk>(core: &mut Core<D>, id: u64, put: &mut PutRequest) {
    let late: Vec<MemberNumber> = put
        .ack_states
        .iter_mut()
        .filter(|(_, seat)| **seat == AckState::Pending)
        .map(|(member, seat)| {
            *seat = AckState::Late;
            *member
        })
        .collect();
    for member in late {
        send_hint(core, id, put, member);
    }
}

/// A joining replica gets the write too, but does not count: no write waits for its answer. It may also be asked
/// for a hint, under the write's own ID.
pub(super) fn send_incoming<D: Disk>(core: &mut Core<D>, view: &View, put: &PutRequest) {
    let incoming = view.ring.partition(put.token.slot()).incoming();
    let incoming = incoming.filter(|member| *member != view.me && view.is_up(*member));
    if let Some(incoming) = incoming.filter(|_| put.as_replica) {
        let unheard = core.ids.draw();
        send_delta(core, unheard, put, incoming);
    }
}
