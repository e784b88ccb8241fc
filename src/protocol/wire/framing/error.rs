//! Errors in bytes from the network.

use thiserror::Error;

use super::frame::FRAME_BYTES_MAX;
use crate::fields::Malformed;
use crate::wire::{Kind, Way};

/// Bytes that are not a frame of this protocol, or a message that is too large for a frame.
///
/// The frame had no effect. After an error on receiving, close the connection: it is unknown where
/// the next frame starts, and what else the other side gets wrong.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum WireError {
    /// The frame is longer than any frame may be. On receiving, the first bytes of another protocol
    /// look like this, too.
    #[error(
        "a frame of {bytes} bytes, and a frame has at most {FRAME_BYTES_MAX}; \
         or it is not this protocol at all"
    )]
    TooLarge {
        /// The length that the header states, or that of the encoded message.
        bytes: u64,
    },
    /// The frame was corrupted.
    #[error("a frame's checksum is {found:08x} and its header says {expected:08x}")]
    Checksum {
        /// The checksum in the header.
        expected: u32,
        /// The checksum of the received bytes.
        found: u32,
    },
    /// A kind of frame that this release does not know.
    #[error("a frame of the unknown kind {0}")]
    UnknownKind(u8),
    /// A flag that this release does not know, or that this kind does not have.
    #[error("a frame of kind {kind} with the unknown flags {flags:#04x}")]
    UnknownFlags {
        /// The frame's kind.
        kind: Kind,
        /// All flags of the frame.
        flags: u8,
    },
    /// A slot that does not exist.
    #[error("a frame about slot {0}, and there are 16384 from 0")]
    NoSuchSlot(u16),
    /// A body that is invalid for its kind.
    #[error("a frame of kind {kind} with an invalid body: {why}")]
    Body {
        /// The frame's kind.
        kind: Kind,
        /// The error.
        why: Malformed,
    },
    /// A MessagePack body that is invalid for its kind.
    #[error("a frame of kind {kind} with an invalid body: {why}")]
    Pack {
        /// The frame's kind.
        kind: Kind,
        /// The error.
        why: String,
    },
    /// A valid frame that is not allowed here, such as a second handshake, or a response sent by a
    /// client.
    #[error("a frame of kind {kind}, which belongs to the way {:?}, is out of place here", .kind.way())]
    OutOfPlace {
        /// The frame's kind.
        kind: Kind,
    },
}

impl WireError {
    /// Whether the frame's header is reliable, so that an answer may be sent before closing.
    pub fn is_about_body(&self) -> bool {
        match self {
            WireError::Body { .. } | WireError::Pack { .. } | WireError::OutOfPlace { .. } => true,
            WireError::TooLarge { .. }
            | WireError::Checksum { .. }
            | WireError::UnknownKind(_)
            | WireError::UnknownFlags { .. }
            | WireError::NoSuchSlot(_) => false,
        }
    }
}

impl Kind {
    /// Refuses a frame of this kind unless it travels in one of the allowed ways.
    pub fn must_go(self, allowed: &[Way]) -> Result<(), WireError> {
        if allowed.contains(&self.way()) {
            Ok(())
        } else {
            Err(WireError::OutOfPlace { kind: self })
        }
    }
}
