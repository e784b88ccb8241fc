//! Sending a write to the replicas, and to fallbacks that keep a hint for unreachable replicas.
//!
//! Invariant: for each write, a fallback stands in for at most one replica. A member whose lanes
//! are full misses a write as if it were down, unless the level cannot be met without such members.

use ringdove_protocol::ring::{MemberNumber, View};
use ringdove_protocol::wire::{
    KeepHint, Payload, PeerMessage, Relay, RivalCheck, Store, StoreReason, WriteBatch,
};

use super::counting::ack_counts;
use super::routes::Routes;
use super::{AckState, PutRequest, delta_bytes};
use crate::shard::core::Core;
use crate::shard::in_flight::continuations::Ready;
use crate::shard::replies::Head;

/// How a write gets to the other replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fanout {
    /// Through a relay where another zone has several replicas, and otherwise directly.
    Relayed,
    /// Directly to each.
    Direct,
    /// As hints, because this node is no replica.
    Hints,
}

/// Sends the delta to the other replicas that are up, and asks fallbacks to keep hints for the
/// rest.
pub(super) fn replicate(
    core: &mut Core,
    view: &View,
    id: u64,
    put: &mut PutRequest,
    fanout: Fanout,
) {
    let (slot, replica) = (put.slot(), fanout != Fanout::Hints);
    let is_direct =
        |core: &Core, it| fanout != Fanout::Relayed || !core.replicas.is_routed(slot, it);
    let replica_set: Vec<MemberNumber> =
        view.ring.replica_set(put.token.slot()).iter().copied().filter(|m| *m != view.me).collect();
    for member in &replica_set {
        // A fallback coordinates only when no replica could take the write, so it treats all as
        // unavailable. Its hints will bring them the write.
        let up = replica && view.is_up(*member);
        put.ack_states.insert(*member, if up { AckState::Pending } else { AckState::Unavailable });
        if up && is_direct(core, *member) {
            send_delta(core, id, put, *member);
        }
    }
    if view.ring.partition(slot).incoming().is_some_and(|member| is_direct(core, member)) {
        send_incoming(core, view, put);
    }
    if fanout == Fanout::Relayed {
        let bytes = put.key.as_bytes().len() + delta_bytes(&put.delta);
        put.routes =
            Routes::begin(core, (id, slot), bytes, put.deadline, |core, to, recipients| {
                if must_miss(core, put, to) {
                    return core.ready.push_back(Ready::NotSent(to, id));
                }
                let relay = Relay { recipients, store: store_of(put) };
                core.send(to, Head::key(put.token, id), Payload::Relay(relay));
            });
    }
    // A coordinating fallback already keeps a hint for every replica. It asks other fallbacks only
    // for as many more disks as the level would have given.
    let wanted = if replica { replica_set.len() } else { usize::from(put.acks.needed()) - 1 };
    let mut unavailable = replica_set;
    unavailable.retain(|member| put.ack_states.get(member) == Some(&AckState::Unavailable));
    // The hints that count for a local write get the first choice of fallbacks.
    unavailable.sort_by_key(|member| !put.is_in_scope(core, *member));
    for member in unavailable.into_iter().take(wanted) {
        send_hint(core, id, put, member);
    }
}

/// Sends the write's delta to one member, under the request ID `id`.
pub(super) fn send_delta(core: &mut Core, id: u64, put: &PutRequest, to: MemberNumber) {
    if must_miss(core, put, to) {
        return core.ready.push_back(Ready::NotSent(to, id));
    }
    let message = match put.as_batch() {
        Some(batch) => Payload::WriteBatch(batch),
        None => PeerMessage::Store(store_of(put)).into(),
    };
    core.send(to, Head::key(put.token, id), message);
}

/// Whether a member's lanes are full, and the write can meet its level with replicas that have room.
fn must_miss(core: &Core, put: &PutRequest, member: MemberNumber) -> bool {
    let lanes = &core.room.lanes;
    let Some(view) = core.view.as_ref().filter(|_| !lanes.is_empty()) else { return false };
    let bytes = put.batch.as_ref().map_or(delta_bytes(&put.delta) as u64, |batch| batch.bytes());
    let can_count = |replica: &&MemberNumber| {
        let is_reached = match put.ack_states.get(replica) {
            Some(AckState::Acked) => true,
            Some(AckState::Unavailable) => false,
            _ => put.as_replica && view.is_up(**replica) && lanes.has_room(**replica, bytes),
        };
        is_reached && put.is_in_scope(core, **replica) && ack_counts(core, put, **replica)
    };
    let replicas = view.ring.replica_set(put.slot());
    !lanes.has_room(member, bytes)
        && replicas.iter().filter(can_count).count() >= put.acks.needed().into()
}

fn store_of(put: &PutRequest) -> Store {
    let (key, delta) = (put.key.clone(), put.delta.clone());
    let (overwrites, local) = (put.overwrites, put.options.local);
    Store { key, delta, reason: StoreReason::Write, overwrites, local }
}

/// Asks the next fallback to keep the delta as a hint for the replica `owed_to`. Does nothing if no
/// fallback is left.
pub(super) fn send_hint(core: &mut Core, id: u64, put: &mut PutRequest, owed_to: MemberNumber) {
    // Each replica counts once, by itself or through one hint, so another hint would add nothing.
    // A hint of a serial operation would not count, and could not bring its turn.
    let is_barrier = put.batch.as_ref().is_some_and(|batch| batch.is_empty());
    if put.acks.covers(owed_to) || put.is_serial() || is_barrier {
        return;
    }
    // A fallback leaves the list when it is tried, so that it never stands in for two replicas.
    while let Some(fallback) = take_fallback(core, put, owed_to) {
        // The list is from the start of the write. The member may have become a replica since.
        let fits = |view: &View| {
            view.is_up(fallback) && !view.ring.replica_set(put.token.slot()).contains(&fallback)
        };
        if core.view.as_ref().is_some_and(fits) && !must_miss(core, put, fallback) {
            let hint = match put.as_batch() {
                Some(batch) => Payload::WriteBatch(WriteBatch {
                    owed_to: Some(owed_to),
                    overwrites: false,
                    rival_check: RivalCheck::None,
                    ..batch
                }),
                None => PeerMessage::KeepHint(KeepHint {
                    owed_to,
                    key: put.key.clone(),
                    delta: put.delta.clone(),
                })
                .into(),
            };
            core.send(fallback, Head::key(put.token, id), hint);
            put.pending_hints.insert(fallback, owed_to);
            return;
        }
    }
}

/// Takes the next fallback off a write's list. A local write keeps the fallbacks of its zone for
/// the replicas of its zone as long as it can, because only those hints count.
fn take_fallback(core: &Core, put: &mut PutRequest, owed_to: MemberNumber) -> Option<MemberNumber> {
    let counts = put.is_in_scope(core, owed_to);
    let alike = put.unused_fallbacks.iter().position(|it| put.is_in_scope(core, *it) == counts);
    put.unused_fallbacks.remove(alike.unwrap_or(0))
}

/// Marks all replicas that have not answered as late, and asks a fallback to stand in for each.
pub(super) fn send_hints_for_late(core: &mut Core, id: u64, put: &mut PutRequest) {
    let late: Vec<MemberNumber> = put
        .ack_states
        .iter_mut()
        .filter(|(_, state)| **state == AckState::Pending)
        .filter(|(member, _)| put.routes.as_ref().is_none_or(|it| !it.defers_hint(**member)))
        .map(|(member, state)| {
            // A late replica's own answer still counts, but it gets no second fallback.
            *state = AckState::Late;
            *member
        })
        .collect();
    for member in late {
        send_hint(core, id, put, member);
    }
}

/// Sends the write to the member that is about to join the replica set, if there is one. That
/// member has no vote yet, so the write does not wait for its answer.
pub(super) fn send_incoming(core: &mut Core, view: &View, put: &PutRequest) {
    let incoming = view.ring.partition(put.token.slot()).incoming();
    let incoming = incoming.filter(|member| *member != view.me && view.is_up(*member));
    if let Some(incoming) = incoming.filter(|_| put.as_replica) {
        // The member may also be asked for a hint, under the write's own ID. With a separate ID,
        // its answer to this frame cannot be mistaken for the answer about the hint.
        let unawaited = core.ids.draw();
        send_delta(core, unawaited, put, incoming);
    }
}
