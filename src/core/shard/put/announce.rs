//! Tells the replicas the operation ID of a delete, which has no value to carry it.
//!
//! Not here: what a retry does with it (`retries`).

use ringdove_protocol::causality::Dot;
use ringdove_protocol::ring::Token;
use ringdove_protocol::wire::{PeerMessage, Remember, WriteAttempt};

use crate::shard::core::Core;
use crate::shard::replies::Head;

/// Notes a delete without a context, and tells the other replicas of it before they get it. One
/// with a context needs none of this, because it removes the same values each time.
pub(in crate::shard) fn announce_delete(core: &mut Core, operation: u128, token: Token, dot: Dot) {
    let Some(view) = core.view.clone().filter(|_| operation != 0) else { return };
    let attempt = WriteAttempt::new(dot, None);
    core.note_attempt(operation, token, || attempt);
    if !core.peers_remember() {
        return;
    }
    for &replica in view.ring.replica_set(token.slot()) {
        if replica != view.me && view.is_up(replica) {
            let head = Head::key(token, core.ids.draw());
            core.send(replica, head, PeerMessage::Remember(Remember { operation, attempt }));
        }
    }
}
