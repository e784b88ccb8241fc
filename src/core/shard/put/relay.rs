//! The relay's and the recipients' side of a write from another zone. The relay passes the write on
//! at once. Then it handles the write as a `Store` from the coordinator, as each recipient does.
//!
//! Invariants:
//!
//! - A relay keeps no state, and answers for no other member.
//! - It passes a write on even if it declines the write itself, and only to members of its ring.
//! - Each recipient checks the coordinator's epoch, not the relay's.
//!
//! Not here: the coordinator's side (`put::routes`), and applying the write (`replica_write`).

use ringdove_protocol::ring::{Epoch, MemberNumber};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{
    Frame, Header, Kind, Payload, PeerMessage, Recipient, Relay, RelayRef, Relayed, Store,
};

use super::delta_bytes;
use crate::shard::core::Core;
use crate::shard::in_flight::send_buffer::To;
use crate::shard::replies::Head;

/// Passes a coordinator's write on. Returns the frame that this node must then handle itself.
pub(in crate::shard) fn pass_on(
    core: &mut Core,
    coordinator: MemberNumber,
    head: Head,
    Relay { recipients, store }: Relay,
) -> Frame<Payload> {
    // The relay's own epoch would let recipients answer for a replica set that has been replaced.
    let epoch =
        if holds(Rule::RelayIsFenced) { head.epoch } else { core.replica_set_epoch(head.slot) };
    let bytes = delta_bytes(&store.delta) as u64;
    for Recipient { member, request } in recipients {
        // If the write needs a recipient whose lanes are full, its coordinator sends it directly.
        if may_receive(core, coordinator, member) && core.room.lanes.has_room(member, bytes) {
            let relayed = Relayed { coordinator, epoch, store: store.clone() };
            core.send(member, Head { request, ..head }, Payload::Relayed(relayed));
        }
    }
    store_frame(head, head.epoch, store)
}

/// [`pass_on`] for the fast path, where this node is known to have the coordinator's epoch.
pub(in crate::shard) fn pass_on_fast(
    core: &mut Core,
    coordinator: MemberNumber,
    header: &Header,
    relay: &RelayRef<'_>,
) {
    let mut encoded = None;
    for Recipient { member, request } in relay.recipients() {
        if !may_receive(core, coordinator, member) {
            continue;
        }
        // The replicas all answer under one request ID, so they share a frame.
        let frame = match encoded.take() {
            Some((same, frame)) if same == request => Some(frame),
            _ => {
                core.send_buffer.write(Header { kind: Kind::Relayed, request, ..*header }, |out| {
                    RelayRef::put_origin(out, coordinator, header.epoch);
                    out.extend_from_slice(relay.store);
                    Some(())
                })
            }
        };
        let frame = frame.expect("it is shorter than the frame that brought the write");
        core.send_encoded(To::Member(member), frame.clone());
        encoded = Some((request, frame));
    }
}

/// Returns the coordinator of a write that a relay has passed on, and the frame that it would have
/// sent directly.
pub(in crate::shard) fn as_direct(head: Head, relayed: Relayed) -> (MemberNumber, Frame<Payload>) {
    (relayed.coordinator, store_frame(head, relayed.epoch, relayed.store))
}

fn may_receive(core: &Core, coordinator: MemberNumber, member: MemberNumber) -> bool {
    member != coordinator && core.is_peer(member)
}

fn store_frame(head: Head, epoch: Epoch, store: Store) -> Frame<Payload> {
    let Head { slot, token, request, .. } = head;
    Frame { slot, epoch, request, token, message: PeerMessage::Store(store).into() }
}
