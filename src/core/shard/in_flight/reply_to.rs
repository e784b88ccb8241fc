//! The sender of a request, and the header of the frame that brought it.
//!
//! Not here: answers (`reply`).

use crate::ring::{Epoch, MemberNumber, Slot, Token};
use crate::shard::event::Origin;
use crate::wire::Frame;

/// The header of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::shard) struct Head {
    /// The slot.
    pub(in crate::shard) slot: Slot,
    /// The key's token, or 0.
    pub(in crate::shard) token: Token,
    /// The sender's request ID.
    pub(in crate::shard) request: u64,
    /// The epoch of a received frame, 0 for one that is made here.
    pub(in crate::shard) epoch: Epoch,
}

impl Head {
    /// The header of a received frame.
    pub(in crate::shard) fn of<M>(frame: &Frame<M>) -> Self {
        Head { slot: frame.slot, token: frame.token, request: frame.request, epoch: frame.epoch }
    }

    /// The header of a frame about a key.
    pub(in crate::shard) fn key(token: Token, request: u64) -> Self {
        Head { slot: token.slot(), token, request, epoch: Epoch(0) }
    }

    /// The header of a frame about a slot.
    pub(in crate::shard) fn slot(slot: Slot, request: u64) -> Self {
        Head { slot, token: Token(0), request, epoch: Epoch(0) }
    }
}

/// The sender of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::shard) enum ReplyTo {
    /// A client of this node.
    Client(Origin),
    /// A member that forwarded a client's request.
    Member(MemberNumber, u64),
    /// This shard itself, which looks for expired values or deletes them under this request ID.
    Shard(u64),
}
