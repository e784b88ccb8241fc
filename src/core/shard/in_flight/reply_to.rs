//! Where the reply to a request goes, and the header fields that the reply repeats.
//!
//! Not here: sending the reply (`replies`).

use ringdove_protocol::ring::{Epoch, MemberNumber, Scope, Slot, Token};
use ringdove_protocol::wire::Frame;

use crate::shard::event::Origin;

/// The fields of a frame's header that say what it is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::shard) struct Head {
    /// The slot, which also selects the receiver's shard.
    pub(in crate::shard) slot: Slot,
    /// The key's position on the ring, or 0 if there is no key.
    pub(in crate::shard) token: Token,
    /// The sender's request ID.
    pub(in crate::shard) request: u64,
    /// The epoch of a received frame. It is 0 in a header made here, because `send` fills it in.
    pub(in crate::shard) epoch: Epoch,
    /// The quorums for which the sender of a received write or read would count the answer.
    pub(in crate::shard) scope: Scope,
}

impl Head {
    /// The header of a received frame.
    pub(in crate::shard) fn of<M>(frame: &Frame<M>) -> Self {
        Head { token: frame.token, epoch: frame.epoch, ..Head::slot(frame.slot, frame.request) }
    }

    /// The header of a frame about a key.
    pub(in crate::shard) fn key(token: Token, request: u64) -> Self {
        Head { slot: token.slot(), token, request, epoch: Epoch(0), scope: Scope::Cluster }
    }

    /// The header of a frame about a slot.
    pub(in crate::shard) fn slot(slot: Slot, request: u64) -> Self {
        Head { slot, token: Token(0), request, epoch: Epoch(0), scope: Scope::Cluster }
    }
}

/// Where the reply to a request goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::shard) enum ReplyTo {
    /// A client of this node.
    Client(Origin),
    /// A member that forwarded a client's request, with its request ID.
    Member(MemberNumber, u64),
    /// This shard itself, which reads or deletes expired values under this request ID.
    Shard(u64),
    /// The group of typed requests with this ID.
    Group(u64),
    /// The batched command with this ID.
    Batched(u64),
    /// The watchers of the key with this ID.
    Watch(u64),
    /// Nobody: the request cleans up a counter or a collection in the background.
    Sweeper,
    /// The background pass that prunes and repairs histories.
    HistorySweep,
}
