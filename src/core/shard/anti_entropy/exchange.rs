//! The state of one slot while it is pulled.
//!
//! Not here: its requests (`pull`), and its pages (`page`).

use ringdove_protocol::causality::DotSet;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Epoch, MemberNumber, Slot};

/// The state of a slot that is being pulled from a peer.
#[derive(Debug, Clone)]
pub(in crate::shard) struct Exchange {
    pub(in crate::shard) peer: MemberNumber,
    pub(in crate::shard) slot: Slot,
    /// A random number that the pages of this exchange repeat.
    pub(in crate::shard) nonce: u64,
    /// The key at which the last page ended.
    pub(in crate::shard) after: Option<Key>,
    /// The peer's clock when the exchange began.
    pub(in crate::shard) began: Option<DotSet>,
    /// The epoch of the peer's ring when the exchange began.
    pub(in crate::shard) epoch: Option<Epoch>,
    /// The local clock after the previous page, if any page so far was part of a full list.
    pub(in crate::shard) had: Option<DotSet>,
    /// Whether a request waits for the exchange. No round has told whether its peer is recovering.
    pub(in crate::shard) is_urgent: bool,
    /// The peer of the first page.
    pub(super) first_source: MemberNumber,
    /// Whether its end shows that the slot has caught up with that peer.
    pub(super) is_proof: bool,
    /// Whether that peer only shares the work of another, which is asked if this one has nothing.
    pub(super) is_substitute: bool,
    pub(super) may_change_source: bool,
    pub(super) bytes_from_source: u64,
    /// A part of the local clock that is cheap to send with each request.
    pub(super) small_clock: Option<DotSet>,
}

impl Exchange {
    pub(super) fn new(slot: Slot, peer: MemberNumber, nonce: u64) -> Self {
        Exchange {
            peer,
            slot,
            nonce,
            after: None,
            began: None,
            epoch: None,
            had: None,
            is_urgent: false,
            first_source: peer,
            is_proof: true,
            is_substitute: false,
            may_change_source: false,
            bytes_from_source: 0,
            small_clock: None,
        }
    }

    /// Leaves the rest to the first source, because another has failed. Returns `false` if it was the first.
    pub(super) fn return_to_first_source(&mut self) -> bool {
        self.may_change_source = false;
        std::mem::replace(&mut self.peer, self.first_source) != self.first_source
    }
}
