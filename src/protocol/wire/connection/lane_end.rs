//! The last frame on a lane's connection when another connection replaces it.
//!
//! It is a `Stored` with the request ID of lane checks, which no check is answered with. Not here:
//! what its receiver does (`server`).

use super::lane_check::LaneCheck;
use crate::ring::{Epoch, Slot, Token};
use crate::wire::{Frame, Kind, Payload, PeerMessage};

/// Says that all further frames come over the new connection.
#[derive(Debug, Clone, Copy)]
pub struct LaneEnd;

impl LaneEnd {
    /// The frame to send on the lane of a slot.
    pub fn frame(slot: Slot, epoch: Epoch) -> Frame<Payload> {
        let message = PeerMessage::Stored.into();
        Frame { slot, epoch, request: LaneCheck::REQUEST, token: Token(0), message }
    }

    /// Whether a frame is that one.
    #[inline]
    pub fn is(frame: &Frame<Payload>) -> bool {
        frame.request == LaneCheck::REQUEST && frame.message.kind() == Kind::Stored
    }
}
